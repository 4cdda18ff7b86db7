import { join } from 'node:path';
import react from '@vitejs/plugin-react';
import type { Plugin } from 'vite';
import { defineConfig } from 'vitest/config';

import { manual } from './plugins/manual';
import { PRACTICE_DIR, practiceWasm } from './plugins/practiceWasm';
import { singleFile, type SingleFileOptions } from './plugins/singleFile';

/**
 * Tests that need no DOM. Starting a worker and a DOM for each file would take far longer than running it, so they share
 * their workers and modules: none of them may mock a module, or leave a global or a fake timer behind.
 */
const LOGIC_TESTS = [
  'src/boundaries.test.ts',
  'src/{domain,styles}/**/*.test.ts',
  'src/features/!(console)/**/*.test.ts',
  'src/features/console/keystrokes.test.ts',
  'src/i18n/contract.test.ts',
  'src/platform/testing/scripted.test.ts',
  'src/primitives/OsIcon.test.ts',
  'src/session/{backups,bulkActions}.test.ts',
];

/** What `npm run test-app` runs: the slow tests of the whole app, and all that need the module from `make practice`. */
const APP_TESTS = ['src/app/**/*.test.{ts,tsx}', 'src/platform/practice/practice.test.ts', 'src/session/lessons/player.test.ts'];

const SINGLE_FILES: Readonly<Record<string, SingleFileOptions>> = {
  practice: { product: 'practice', outDir: PRACTICE_DIR, fileName: 'millpond-practice.html', connectsTo: 'none' },
  stick: { product: 'stick', outDir: join(PRACTICE_DIR, '../stick'), fileName: 'index.html', connectsTo: 'self' },
};

const DOM_OPTIONS = { environment: 'jsdom', setupFiles: ['src/testing/setup.ts'] };

/**
 * Makes the first painted frame the final one. Blocks rendering until the script has run, and preloads the fonts so
 * that the first layout does not search for fallbacks.
 */
function firstFrame(): Plugin {
  return {
    name: 'first-frame',
    transformIndexHtml: {
      order: 'post',
      handler: (html, { bundle = {} }) => ({
        html: html.replace('<script type="module"', '<script type="module" blocking="render"'),
        tags: Object.keys(bundle)
          .filter((file) => file.startsWith('assets/') && file.endsWith('.woff2'))
          .map((file) => ({
            tag: 'link',
            attrs: { rel: 'preload', as: 'font', type: 'font/woff2', crossorigin: true, href: `./${file}` },
            injectTo: 'head-prepend' as const,
          })),
      }),
    },
  };
}

/**
 * `vite build` builds the UI. `vite build --mode testing` builds the test page, which runs the UI against a scripted
 * pool for screenshots and the drag benchmark. The production bundle never contains the scripted pool.
 * `vite build --mode practice` builds the practice pool as one HTML file, and `--mode stick` the page on the USB stick.
 */
export default defineConfig(({ mode }) => ({
  plugins: [react(), practiceWasm({ required: mode === 'practice' }), SINGLE_FILES[mode] ? singleFile(SINGLE_FILES[mode]) : [firstFrame(), manual()]],
  // Relative URLs work under both Tauri's custom protocol and the development server.
  base: './',
  build: {
    target: 'es2022',
    // Every supported web view preloads modules natively. The polyfill would call `fetch`, which the content security
    // policy forbids.
    modulePreload: { polyfill: false },
    outDir: mode === 'testing' ? 'dist-testing' : 'dist',
    emptyOutDir: true,
    chunkSizeWarningLimit: 900,
    rollupOptions: { input: mode === 'testing' ? 'testing.html' : 'index.html' },
  },
  // The built-in lessons are the only sources outside this directory.
  server: { fs: { allow: ['.', '../host-runner/crates/clients/practice/lessons'] } },
  // Dependency pre-bundling for `make dev` defaults to an older browser target, with which noVNC cannot start.
  optimizeDeps: { esbuildOptions: { target: 'es2022' } },
  test: {
    projects: [
      { extends: true, test: { name: 'logic', include: LOGIC_TESTS, environment: 'node', pool: 'threads' } },
      { extends: true, test: { name: 'dom', include: ['src/**/*.test.{ts,tsx}'], exclude: [...LOGIC_TESTS, ...APP_TESTS], ...DOM_OPTIONS } },
      { extends: true, test: { name: 'app', include: APP_TESTS, ...DOM_OPTIONS } },
    ],
    // Vitest reuses workers by pool, not by project. Only the logic tests run in threads; the others get a process each.
    poolOptions: { threads: { isolate: false } },
    // Each project adds its own to these.
    setupFiles: ['src/testing/node18.ts'],
    css: false,
    testTimeout: 60_000,
    // By default Vitest leaves one core idle, which is half of a two-core computer.
    maxWorkers: '100%',
    // The report marks a test that passes only on its retry.
    retry: process.env.CI ? 1 : 0,
  },
}));
