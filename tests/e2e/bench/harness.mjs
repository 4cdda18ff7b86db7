// What the UI benchmarks share: the test page on a local server, Chromium, and statistics.
import { execFileSync } from 'node:child_process';
import { createReadStream, existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { extname, join, normalize } from 'node:path';
import { fileURLToPath } from 'node:url';

import { chromium } from '@playwright/test';

const UI = fileURLToPath(new URL('../../../ui', import.meta.url));
const PAGE = join(UI, 'dist-testing');
const TYPES = { '.html': 'text/html', '.js': 'text/javascript', '.css': 'text/css', '.woff2': 'font/woff2' };

/** Builds and serves the test page, and calls each benchmark in turn with a browser page of its own. */
export async function runBenchmarks(benchmarks) {
  execFileSync('npx', ['vite', 'build', '--mode', 'testing', '--logLevel', 'error'], { cwd: UI, stdio: 'inherit' });
  const browser = await launchChromium();
  const server = createServer(serveFile);
  try {
    await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
    for (const benchmark of benchmarks) {
      const page = await browser.newPage({ baseURL: `http://127.0.0.1:${server.address().port}`, viewport: { width: 1280, height: 800 } });
      await benchmark(page);
      await page.close();
    }
  } finally {
    await browser.close();
    server.close();
  }
}

/** Starts headless Chromium. */
export function launchChromium() {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
    args: ['--no-sandbox', '--disable-dev-shm-usage'],
  });
}

function serveFile(request, response) {
  const path = join(PAGE, normalize(new URL(request.url ?? '/', 'http://localhost').pathname));
  if (!path.startsWith(PAGE) || !existsSync(path)) {
    response.writeHead(404).end();
    return;
  }
  response.writeHead(200, {
    'content-type': TYPES[extname(path)] ?? 'application/octet-stream',
    // A cross-origin isolated page gets a timer resolution of 5 µs instead of 100, so 16.67 ms is not reported as 16.8.
    'cross-origin-opener-policy': 'same-origin',
    'cross-origin-embedder-policy': 'require-corp',
  });
  createReadStream(path).pipe(response);
}

/** Opens the map of a scene whose usage keeps changing. Throws unless the pool has the given size. */
export async function openPool(page, { scene, hosts, instances }) {
  await page.goto(`/testing.html?scene=${scene}&churn=1`);
  await page
    .locator('[data-machine-id]')
    .nth(hosts - 1)
    .waitFor({ state: 'attached' });
  const [hostCount, instanceCount] = await page.evaluate(() => [
    document.querySelectorAll('[data-machine-id]').length,
    document.querySelectorAll('[data-instance-id]').length,
  ]);
  if (hostCount !== hosts || instanceCount !== instances) throw new Error(`the pool has ${hostCount} hosts and ${instanceCount} instances`);
}

/** Returns the value that a `share` of `values`, from 0 to 1, lies below. */
export function percentile(values, share) {
  return values.toSorted((a, b) => a - b)[Math.min(values.length - 1, Math.floor(values.length * share))];
}
