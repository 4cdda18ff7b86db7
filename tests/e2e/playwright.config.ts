import { defineConfig } from '@playwright/test';

import { chromiumPath } from './support/chromium.ts';

/** End-to-end tests of the UI in Chromium, against a real agent, real guests and a real SSH server. */
export default defineConfig({
  testDir: 'specs',
  globalSetup: './support/image.ts',
  // Run one test at a time: guests are emulated, and the test host has two cores.
  workers: 1,
  fullyParallel: false,
  forbidOnly: true,
  // The report lists a test that passes only on its retry as flaky.
  retries: process.env.CI ? 1 : 0,
  timeout: 120_000,
  expect: { timeout: 15_000 },
  reporter: [['list']],
  outputDir: 'test-results',
  use: {
    viewport: { width: 1280, height: 800 },
    locale: 'en-US',
    colorScheme: 'light',
    screenshot: 'only-on-failure',
    // Recording competes with the guests for the CPU.
    trace: process.env.CI ? 'on-first-retry' : 'retain-on-failure',
    launchOptions: {
      executablePath: chromiumPath(),
      // Chromium's sandbox does not start as root.
      args: ['--no-sandbox', '--disable-dev-shm-usage'],
    },
  },
});
