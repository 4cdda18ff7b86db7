// Measures the practice pool's HTML file in Chromium. Each result is a line `bench NAME VALUE UNIT`.
//
//   make bench SUITE=practice
import { readFileSync, statSync } from 'node:fs';

import { launchChromium, percentile } from './harness.mjs';

const FILE = new URL('../../../target/practice/millpond-practice.html', import.meta.url);
const MODULE = new URL('practice.wasm', FILE);
const ROUNDS = 7;
const DAY = { hosts: 12, instances: 100, seconds: 86_400 };

const browser = await launchChromium();
try {
  console.log(`bench practice_file_mib ${(statSync(FILE).size / 2 ** 20).toFixed(2)} MiB`);
  await report('practice_start_ms', (page) => measureStart(page, `${FILE.href}#/pool`, '[data-machine-id]'));
  await report('empty_page_start_ms', (page) => measureStart(page, 'data:text/html,<p>', 'p'));
  await report('practice_day_ms', (page) => page.evaluate(simulateDay, { base64: readFileSync(MODULE, 'base64'), ...DAY }));
} finally {
  await browser.close();
}

/** Prints the median of `measure`. Each round has a new browser profile, so that nothing is cached. */
async function report(name, measure) {
  const results = [];
  for (let round = 0; round < ROUNDS; round++) {
    const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    results.push(await measure(page));
    await page.close();
  }
  console.log(`bench ${name} ${percentile(results, 0.5).toFixed(0)} ms`);
}

/** Returns the time from the navigation until the end of the first frame that shows `selector`. */
async function measureStart(page, url, selector) {
  await page.addInitScript((selector) => {
    globalThis.shownAt = new Promise((resolve) => {
      const check = () => (document.querySelector(selector) ? setTimeout(() => resolve(performance.now())) : requestAnimationFrame(check));
      requestAnimationFrame(check);
    });
  }, selector);
  await page.goto(url);
  return page.evaluate(() => globalThis.shownAt);
}

/** Runs in the page: enlarges the example pool, turns on all automation, and returns the time that a day takes. */
async function simulateDay({ base64, hosts, instances, seconds }) {
  const { exports } = (await WebAssembly.instantiate(Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)))).instance;
  const request = (name, args) => {
    const bytes = new TextEncoder().encode(JSON.stringify({ name, args }));
    const address = exports.reserve_request(bytes.length);
    new Uint8Array(exports.memory.buffer).set(bytes, address);
    const length = exports.handle_request();
    const response = JSON.parse(new TextDecoder().decode(new Uint8Array(exports.memory.buffer, exports.response_address(), length)));
    if ('error' in response) throw new Error(`${name}: ${JSON.stringify(response.error)}`);
    return response.ok;
  };
  const apply = (action) => request('apply', { actions: [action] });
  const setup = request('demo_setup', {});
  request('start', { setup });
  for (let index = setup.hosts.length; index < hosts; index++) apply({ kind: 'add_host', host: { ...setup.hosts[0], name: `extra-${index}` } });
  const { snapshot } = request('observe', { events_seen: 0, samples_seen: null });
  const templates = setup.templates.filter(({ load, spread }) => load.kind !== 'constant' && !spread);
  for (let index = snapshot.instances.length; index < instances; index++) {
    apply({ kind: 'create_instance', template: templates[index % templates.length], name: null, host: null });
  }
  apply({ kind: 'set_automation', automation: { high_availability: true, rebalancing: true, power_saving: true } });
  const startedAt = performance.now();
  request('advance_to', { at_s: setup.start_s + seconds });
  return performance.now() - startedAt;
}
