// The manual's Markdown pages, and the addresses that their headings and links have in HTML. The generator in
// `ui/manual` and the plain edition share these rules, so a link from the UI works in both.

import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join, posix } from 'node:path';
import { fileURLToPath } from 'node:url';

const REPOSITORY_DIR = fileURLToPath(new URL('../..', import.meta.url));
const DOCS_PATH = 'host-runner/docs';

export const DOCS_DIR = join(REPOSITORY_DIR, DOCS_PATH);

/** Where `make manual` writes the site. */
export const BUILT_MANUAL_DIR = join(REPOSITORY_DIR, 'target/manual/html');

/** Holds the site's digest once it is complete. The app's build script watches this file, and creates it empty. */
export const BUILT_MANUAL_STAMP = join(REPOSITORY_DIR, 'target/manual/digest');

/** Returns the version of the product that the manual describes. */
export function readVersion(): string {
  return /^version = "(.+)"$/m.exec(readFileSync(join(REPOSITORY_DIR, 'Cargo.toml'), 'utf8'))?.[1] ?? '';
}

/** The files of a site, by path. */
export type Site = Map<string, string | Buffer>;

export type LinkTarget =
  /** A page of the manual, or an address on the Internet. */
  | { readonly kind: 'page'; readonly href: string }
  /** A file that the site has to include at `path`. */
  | { readonly kind: 'attachment'; readonly href: string; readonly path: string; readonly content: string | Buffer }
  /** A directory, or a page for developers, that only the repository has. */
  | { readonly kind: 'repository'; readonly path: string };

/** Lists the files below a directory, in a fixed order and with `/` as the separator. */
export function listFiles(dir: string): string[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' })
    .filter((path) => statSync(join(dir, path)).isFile())
    .map((path) => path.replaceAll('\\', '/'))
    .sort();
}

/** Lists the manual's pages, such as `decisions/README.md`. */
export function listPages(): string[] {
  return listFiles(DOCS_DIR).filter((path) => path.endsWith('.md'));
}

export function readPage(page: string): string {
  return readFileSync(join(DOCS_DIR, page), 'utf8');
}

/** Returns a page's path in the site. */
export function htmlPathOf(page: string): string {
  return page.replace(/README\.md$/, 'index.md').replace(/\.md$/, '.html');
}

/** Returns a function that gives each heading of one page the anchor that it has on GitHub. */
export function createAnchorNamer(): (heading: string) => string {
  const counts = new Map<string, number>();

  return (heading) => {
    const name = heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-');
    const count = counts.get(name) ?? 0;

    counts.set(name, count + 1);
    return count === 0 ? name : `${name}-${count}`;
  };
}

/** Resolves a link on a page. Throws if the repository lacks its file. */
export function resolveLink(page: string, href: string): LinkTarget {
  if (/^(#|[a-z]+:)/.test(href)) return { kind: 'page', href };

  const [file = '', anchor] = href.split('#');
  const source = posix.join(DOCS_PATH, posix.dirname(page), file);
  const stats = statSync(join(REPOSITORY_DIR, source), { throwIfNoEntry: false });
  if (!stats) throw new Error(`${DOCS_PATH}/${page} links to ${href}, which does not exist`);

  const isMarkdown = source.endsWith('.md');
  if (isMarkdown && source.startsWith(`${DOCS_PATH}/`)) {
    return { kind: 'page', href: anchor === undefined ? htmlPathOf(file) : `${htmlPathOf(file)}#${anchor}` };
  }
  if (isMarkdown || stats.isDirectory()) return { kind: 'repository', path: source };

  const { path, content } = readAttachment(source);
  return { kind: 'attachment', href: posix.relative(posix.dirname(page), path), path, content };
}

function readAttachment(source: string): { readonly path: string; readonly content: string | Buffer } {
  const path = `files/${posix.basename(source)}`;
  const content = readFileSync(join(REPOSITORY_DIR, source));
  if (/\.(json|png)$/.test(source)) return { path, content };

  // A browser would download a script or a YAML file instead of showing it, and the app's window cannot download.
  return { path: `${path}.html`, content: preformattedPage(posix.basename(source), escapeHtml(content.toString())) };
}

export function escapeHtml(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;');
}

/** Returns a page that shows `html` with its line breaks, and needs no other file. */
export function preformattedPage(title: string, html: string): string {
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>${escapeHtml(title)}</title>
<style>pre { max-width: 130ch; margin: 24px auto; padding: 0 16px; font-size: 14px; line-height: 1.5; white-space: pre-wrap; overflow-wrap: anywhere }</style>
</head>
<body><pre>${html}</pre></body>
</html>
`;
}
