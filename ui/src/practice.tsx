// Entry point of the practice pool's HTML file.

import { mountPractice } from './app/mountPractice';
import { loadEngine } from './platform/practice/engine';

const engine = await loadEngine();
if (!engine) throw new Error('this page was built without the simulator; build it with `make practice`');
await mountPractice(engine);
