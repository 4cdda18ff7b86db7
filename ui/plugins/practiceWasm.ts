// Embeds the practice pool's WebAssembly module in the bundle. A page opened from `file://` cannot fetch it.

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import type { Plugin } from 'vite';

/** Where `make practice` writes the module and the HTML file. */
export const PRACTICE_DIR = fileURLToPath(new URL('../../target/practice', import.meta.url));

const WASM_PATH = join(PRACTICE_DIR, 'practice.wasm');
const MODULE_ID = 'virtual:practice-wasm';
const RESOLVED_ID = `\0${MODULE_ID}`;

/** Provides `virtual:practice-wasm`. Unless `required`, the UI also builds without the module, which needs another toolchain. */
export function practiceWasm({ required }: { readonly required: boolean }): Plugin {
  return {
    name: 'practice-wasm',
    resolveId: (id) => (id === MODULE_ID ? RESOLVED_ID : undefined),
    load(id) {
      if (id !== RESOLVED_ID) return undefined;
      const wasm = existsSync(WASM_PATH) ? readFileSync(WASM_PATH) : Buffer.of();
      const base64 = wasm.length === 0 ? '' : gzipSync(wasm).toString('base64');
      if (required && base64 === '') this.error(`${WASM_PATH} is not built; run \`make practice\``);
      return `export default '${base64}';`;
    },
  };
}
