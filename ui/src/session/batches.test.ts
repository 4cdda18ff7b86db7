import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import type { BatchStepStatus } from '../api/generated/contract';
import type { Platform } from '../platform';
import { PROGRESS_POLL_INTERVAL_MS, runBatch } from './batches';

const PENDING: BatchStepStatus = { state: 'pending', error: null };
const SUCCEEDED: BatchStepStatus = { state: 'succeeded', error: null };

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

function startBatch() {
  const call = vi.fn<(name: string, args: unknown) => Promise<unknown>>().mockResolvedValue(null);
  const onProgress = vi.fn();
  const controller = new AbortController();
  const command = { batch: '', end: (): void => undefined };
  const start = (batch: string) => new Promise((resolve) => Object.assign(command, { batch, end: () => resolve('result') }));
  const result = runBatch({ call: call as Platform['call'] }, start, { onProgress, signal: controller.signal });
  return { call, onProgress, controller, command, result };
}

const nextPoll = () => vi.advanceTimersByTimeAsync(PROGRESS_POLL_INTERVAL_MS);

it('reports progress despite a failed poll, and stops polling at the end', async () => {
  const { call, onProgress, command, result } = startBatch();
  call.mockRejectedValueOnce(new Error('offline')).mockResolvedValue([SUCCEEDED, PENDING]);
  await nextPoll();
  await nextPoll();
  expect(call).toHaveBeenLastCalledWith('batch_progress', { batch: command.batch });
  expect(onProgress.mock.calls).toEqual([[{ done: 1, count: 2 }]]);

  command.end();
  expect(await result).toBe('result');
  expect(vi.getTimerCount()).toBe(0);
});

it('repeats a cancellation, which may have arrived before the batch', async () => {
  const { call, controller, command, result } = startBatch();
  const cancellations = () => call.mock.calls.filter(([name]) => name === 'batch_cancel').map(([, args]) => args);
  controller.abort();
  expect(cancellations()).toEqual([{ batch: command.batch }]);
  await nextPoll();
  expect(cancellations()).toHaveLength(2);

  command.end();
  expect(await result).toBe('result');
});

it('ignores progress that arrives after the result', async () => {
  const { call, onProgress, command, result } = startBatch();
  call.mockImplementation(async () => {
    command.end();
    await result;
    return [PENDING];
  });
  await nextPoll();
  expect(call).toHaveBeenCalledOnce();
  expect(onProgress).not.toHaveBeenCalled();
  expect(vi.getTimerCount()).toBe(0);
});
