import { expect, it } from 'vitest';

import { CommandRefused } from '../platform';
import { buildInstance } from '../platform/testing/scenes';
import { runBulkAction, type BulkTarget } from './bulkActions';

const tenInstances: readonly BulkTarget[] = Array.from({ length: 10 }, (_, index) => ({
  host: 'atlas',
  instance: buildInstance({ number: index, host: 1, name: `web-${String(index)}`, mib: 128 }),
}));

/**
 * Returns an action whose calls stay pending until the test settles them. `answers` holds one resolver per call, in
 * call order.
 */
function createDeferredAction() {
  const answers: ((refused?: CommandRefused) => void)[] = [];
  const act = () =>
    new Promise<never>((resolve, reject) => {
      answers.push((refused) => (refused ? reject(refused) : resolve(undefined as never)));
    });
  return { act, answers };
}

const nextTick = () => new Promise((resolve) => setTimeout(resolve));

it('skips queued instances after an abort and counts those already started', async () => {
  const { act, answers } = createDeferredAction();
  const controller = new AbortController();
  const progress: number[] = [];
  const result = runBulkAction(tenInstances, act, { signal: controller.signal, onProgress: (count) => progress.push(count) });
  await nextTick();
  expect(answers).toHaveLength(4);
  answers[0]?.();
  await nextTick();
  expect(answers).toHaveLength(5);
  controller.abort();
  answers.slice(1).forEach((settle) => settle());
  expect(await result).toEqual([]);
  expect(answers).toHaveLength(5);
  expect(progress).toEqual([1, 2, 3, 4, 5]);
});

it('continues with the other instances when one fails', async () => {
  const { act, answers } = createDeferredAction();
  const error = { code: 'timed_out', message: 'too long', details: {} } as const;
  const refused = new CommandRefused({ error, machine: 'atlas', request_id: '1' });
  const result = runBulkAction(tenInstances, act, { signal: new AbortController().signal, onProgress: () => undefined });
  for (let index = 0; index < tenInstances.length; index += 1) {
    await nextTick();
    answers[index]?.(index === 2 ? refused : undefined);
  }
  expect(await result).toEqual([{ placed: tenInstances[2], error: refused.error }]);
});
