import { afterEach, expect, it, vi } from 'vitest';

import { createHttpPlatform } from './http';

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

it('reconnects to a server that has fallen silent, until it is unsubscribed', async () => {
  vi.useFakeTimers();
  const fetch = vi.fn<typeof globalThis.fetch>(
    (_, request) => new Promise((_resolve, reject) => request?.signal?.addEventListener('abort', () => reject(new Error('aborted')))),
  );
  vi.stubGlobal('fetch', fetch);
  const onDisconnect = vi.fn<() => void>();
  const unsubscribe = createHttpPlatform('token').subscribe({ onEvent: () => undefined, onDisconnect });
  await vi.advanceTimersByTimeAsync(30_000);
  unsubscribe();
  await vi.advanceTimersByTimeAsync(60_000);
  expect([fetch.mock.calls.length, onDisconnect.mock.calls.length]).toEqual([2, 1]);
});
