import { defineConfig } from '@playwright/test';

import config from './playwright.config.ts';

/** The browser's part of a test in `tests/integration/web_console.rs`, which runs the hosts and fails one. */
export default defineConfig(config, {
  testDir: 'failover',
  globalSetup: [],
  retries: 0,
  timeout: 240_000,
  expect: { timeout: 120_000 },
  outputDir: 'test-results/failover',
  use: { ignoreHTTPSErrors: true },
});
