// Entry point of the practice pool's HTML file.

import { mountPractice } from './app/mountPractice';
import { formatRoute } from './domain/route';
import { loadEngine } from './platform/practice/engine';

/** In both languages, because the translations may be what failed to load. */
const START_FAILURE =
  'The practice pool cannot start. It needs Chrome or Edge 111, Firefox 113, Safari 16.4 or later, with WebAssembly enabled. ' +
  '练习资源池无法启动。需要 Chrome 或 Edge 111、Firefox 113、Safari 16.4 或更高版本，并启用 WebAssembly。';

async function start(): Promise<void> {
  const engine = await loadEngine();
  if (!engine) throw new Error('this page was built without the simulator; build it with `make practice`');
  if (location.hash === '') history.replaceState(null, '', formatRoute({ page: 'lessons' }));
  await mountPractice(engine);
}

// No top-level await: the bundle puts dynamically imported modules after this one, so they would never be initialized.
start().catch((error: unknown) => {
  document.body.textContent = `${START_FAILURE} (${String(error)})`;
});
