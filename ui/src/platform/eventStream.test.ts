import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import { subscribeToEvents } from './eventStream';
import type { UiEventListener } from './platform';

const EVENT = '{"kind":"read_again"}';

let sockets: FakeSocket[];

class FakeSocket {
  onopen: (() => void) | null = null;
  onmessage: ((message: { data: string }) => void) | null = null;
  onclose: (() => void) | null = null;
  readonly close = vi.fn<() => void>();

  constructor() {
    sockets.push(this);
  }
}

const fetch = vi.fn<typeof globalThis.fetch>();
const listener = { onEvent: vi.fn<UiEventListener['onEvent']>(), onDisconnect: vi.fn<() => void>() };

beforeEach(() => {
  sockets = [];
  vi.stubGlobal('WebSocket', FakeSocket);
  vi.stubGlobal('fetch', fetch);
});

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
  vi.resetAllMocks();
});

it('keeps no HTTP connection, and reconnects to a server that has fallen silent until it is unsubscribed', async () => {
  vi.useFakeTimers();
  const unsubscribe = subscribeToEvents('token', '', listener);
  sockets[0]?.onopen?.();
  for (const data of [EVENT, '']) {
    await vi.advanceTimersByTimeAsync(10_000);
    sockets[0]?.onmessage?.({ data });
  }
  expect(listener.onEvent.mock.calls).toEqual([[{ kind: 'read_again' }]]);
  expect(listener.onDisconnect).not.toHaveBeenCalled();

  await vi.advanceTimersByTimeAsync(15_000);
  unsubscribe();
  await vi.advanceTimersByTimeAsync(60_000);
  expect(sockets.map((socket) => socket.close.mock.calls.length)).toEqual([1, 1]);
  expect([fetch.mock.calls.length, listener.onDisconnect.mock.calls.length]).toEqual([0, 1]);
});

it('reads server-sent events where a WebSocket does not open', async () => {
  fetch.mockResolvedValue(new Response(`:\n\ndata: ${EVENT}\n\n`));
  const unsubscribe = subscribeToEvents('token', '', listener);
  sockets[0]?.onclose?.();

  await vi.waitFor(() => expect(listener.onEvent.mock.calls).toEqual([[{ kind: 'read_again' }]]));
  unsubscribe();
});
