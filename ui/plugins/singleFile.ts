// Builds a page as one HTML file that loads nothing else.

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Plugin } from 'vite';

const NOTICES_SCRIPT = fileURLToPath(new URL('../../host-runner/crates/shared/packages/notices.mjs', import.meta.url));

export interface SingleFileOptions {
  /** Names the entry page, and the code whose licences the file carries. */
  readonly product: 'practice' | 'stick';
  /** Whether its script may send requests to the server that it has come from. */
  readonly connectsTo: 'none' | 'self';
  readonly outDir: string;
  readonly fileName: string;
}

/** Inlines the script, styles, fonts and licence notices into the entry page. */
export function singleFile({ product, connectsTo, outDir, fileName }: SingleFileOptions): Plugin {
  return {
    name: 'single-file',
    enforce: 'post',
    config: () => ({
      build: {
        outDir,
        emptyOutDir: false,
        assetsInlineLimit: Number.MAX_SAFE_INTEGER,
        chunkSizeWarningLimit: Number.MAX_SAFE_INTEGER,
        cssCodeSplit: false,
        rollupOptions: { input: `${product}.html`, output: { inlineDynamicImports: true } },
      },
    }),
    generateBundle: {
      // Vite rewrites dynamic imports in this hook too, and must finish first.
      order: 'post',
      handler(_, bundle) {
        const take = (extension: string): string => {
          const [file, ...others] = Object.values(bundle).filter((output) => output.fileName.endsWith(extension));
          if (!file || others.length > 0) this.error(`expected exactly one ${extension} file in the bundle`);
          Reflect.deleteProperty(bundle, file.fileName);
          return file.type === 'chunk' ? file.code : Buffer.from(file.source).toString();
        };
        const source = inlinePage({ html: take('.html'), script: take('.js'), style: take('.css'), notices: collectNotices(outDir, product) }, connectsTo);
        const leftOver = Object.keys(bundle);
        if (leftOver.length > 0) this.error(`cannot inline ${leftOver.join(', ')}`);
        this.emitFile({ type: 'asset', fileName, source });
      },
    },
  };
}

function inlinePage({ html, script, style, notices }: Record<'html' | 'script' | 'style' | 'notices', string>, connectsTo: string): string {
  // In a script element, these sequences would end the element or change how the rest of it is parsed.
  const code = script.replace(/<(?=\/script|!--)/gi, '\\x3C');
  const policy = [
    "default-src 'none'",
    `script-src 'sha256-${createHash('sha256').update(code).digest('base64')}' 'wasm-unsafe-eval'`,
    `connect-src '${connectsTo}'`,
    "style-src 'unsafe-inline'",
    'img-src data:',
    'font-src data:',
    "base-uri 'none'",
    "form-action 'none'",
  ].join('; ');
  // Replacer functions, because `$` is special in a replacement string.
  return html
    .replace(/<script type="module"[^>]*><\/script>/, () => `<meta http-equiv="Content-Security-Policy" content="${policy}" />`)
    .replace(/<link rel="stylesheet"[^>]*>/, () => `<style>${style}</style>`)
    .replace('</body>', () => `<script type="module">${code}</script>\n<!--\n${notices.replace(/--!?>/g, '- ->')}-->\n</body>`);
}

/** The file is passed around on its own, so it carries the licences of the code in it. */
function collectNotices(dir: string, product: string): string {
  const path = join(dir, 'third-party.txt');
  mkdirSync(dir, { recursive: true });
  execFileSync(process.execPath, [NOTICES_SCRIPT, path, product]);
  return readFileSync(path, 'utf8');
}
