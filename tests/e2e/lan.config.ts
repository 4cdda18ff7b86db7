import { defineConfig } from '@playwright/test';

import config from './playwright.config.ts';

/** The browser's part of the tests in `tests/integration/web_console.rs`, which run the hosts. */
export default defineConfig(config, {
  testDir: 'lan',
  globalSetup: [],
  retries: 0,
  timeout: 900_000,
  expect: { timeout: 120_000 },
  outputDir: 'test-results/lan',
  use: { ignoreHTTPSErrors: true, actionTimeout: 45_000 },
});
