// Builds the UI's test page and opens it on a scripted pool, without a server.

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';

import type { BrowserContext, Page } from '@playwright/test';

import { REPO_ROOT } from './process.ts';

const UI_DIR = join(REPO_ROOT, 'ui');

/** Never resolved: requests to this origin are intercepted and answered from the built files. */
const ORIGIN = 'https://window.test';

/** The languages that the UI supports. */
export const LANGUAGES = ['en', 'zh-CN'] as const;

/** A scripted pool and the names of the views that use it. */
interface Scene {
  readonly scene: string;
  readonly views: readonly string[];
}

/** The API that the test page exposes as the global `stage`. */
export interface Stage {
  /** Defined in `ui/src/testing/views.ts`. */
  readonly views: readonly { readonly name: string; readonly scene: string }[];
  readonly show: (name: string) => Promise<void>;
  /** Makes **Add host** ask for the host key and for consent to an installation, and then succeed. */
  readonly scriptInstallation: () => void;
  /** Makes the pool one that has never had backups, and so has no recovery key. */
  readonly disableBackups: () => void;
  readonly choose: (settings: { theme?: 'light' | 'dark'; language?: string }) => Promise<void>;
}

declare global {
  // Only `var` declares a property of `globalThis`.
  // eslint-disable-next-line no-var
  var stage: Stage;
}

/** Global setup: builds the test page, which runs the UI against a scripted pool. */
export default function buildTestPage(): void {
  execFileSync('npx', ['vite', 'build', '--mode', 'testing', '--logLevel', 'error'], { cwd: UI_DIR, stdio: 'inherit' });
}

/** Serves the built test page to a browser context by intercepting its requests. */
export async function serveTestPage(context: BrowserContext): Promise<void> {
  await context.route(`${ORIGIN}/**`, (route) => {
    const { pathname } = new URL(route.request().url());
    return route.fulfill({ path: join(UI_DIR, 'dist-testing', pathname) });
  });
}

/** Loads the test page with the given scene and waits until it is ready. */
export async function openScene(page: Page, scene: string): Promise<void> {
  await page.goto(`${ORIGIN}/testing.html?scene=${scene}`);
  await page.waitForFunction(() => 'stage' in globalThis);
}

/** Returns all views grouped by scene, because loading a scene is slower than switching views. */
export async function listScenes(page: Page): Promise<readonly Scene[]> {
  await openScene(page, 'empty');
  const views = await page.evaluate(() => stage.views);
  return [...new Set(views.map(({ scene }) => scene))].map((scene) => ({
    scene,
    views: views.filter((view) => view.scene === scene).map(({ name }) => name),
  }));
}
