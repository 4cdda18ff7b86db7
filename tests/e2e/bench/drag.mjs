// Measures frame times during a drag over a scripted pool of 200 hosts and 4,000 instances with changing usage.
//
// A frame time is the interval between two animation frames while the card is dragged across the map.
import { openPool, percentile } from './harness.mjs';

const DRAGS = 3;
const MOVES = 240;

/** Prints `bench drag_frame_p95_ms VALUE ms`. */
export async function measureDrag(page) {
  await openPool(page, { scene: 'large', hosts: 200, instances: 4000 });
  const frames = [];
  for (let drag = 0; drag < DRAGS; drag += 1) frames.push(...(await recordDrag(page)));
  const at = (share) => percentile(frames, share).toFixed(1);
  console.log(`drag: ${frames.length} frames, median ${at(0.5)} ms, p99 ${at(0.99)} ms`);
  console.log(`bench drag_frame_p95_ms ${at(0.95)} ms`);
}

/** Drags the first card across the map and its auto-scroll edge, then cancels the drag. */
async function recordDrag(page) {
  const card = await page.locator('[data-template-id]').first().boundingBox();
  const map = await page.locator('[data-pool-map]').boundingBox();
  await page.mouse.move(card.x + 40, card.y + 20);
  await page.mouse.down();
  await page.mouse.move(map.x + 40, map.y + 120, { steps: 4 });
  await page.locator('[data-fit]').first().waitFor();
  await page.evaluate(() => {
    window.frames_ms = [];
    let last = performance.now();
    const tick = (now) => {
      window.frames_ms.push(now - last);
      last = now;
      window.measuring = requestAnimationFrame(tick);
    };
    window.measuring = requestAnimationFrame(tick);
  });
  for (let move = 0; move < MOVES; move += 1) {
    const turn = (move / MOVES) * Math.PI * 8;
    await page.mouse.move(map.x + map.width * (0.5 + 0.46 * Math.sin(turn)), map.y + map.height * (0.5 + 0.48 * Math.sin(turn / 3.1)));
  }
  const frames = await page.evaluate(() => {
    cancelAnimationFrame(window.measuring);
    return window.frames_ms.slice(2);
  });
  if (!(await page.locator('[data-fit="best"]').count())) throw new Error('the drag ended by itself');
  await page.keyboard.press('Escape');
  await page.mouse.up();
  return frames;
}
