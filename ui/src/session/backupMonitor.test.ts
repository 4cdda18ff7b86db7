import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import { fixtureId, buildPool } from '../platform/testing/scenes';
import { ScriptedPlatform, TEST_SETTINGS } from '../platform/testing/scripted';
import { startSession, type Session } from '.';

const INTERVAL_MS = 5000;

let platform: ScriptedPlatform;
let session: Session;

beforeEach(async () => {
  vi.useFakeTimers();
  platform = new ScriptedPlatform({ pool: buildPool([{ number: 2, name: 'atlas', gib: 16 }], []) });
  session = startSession(platform, TEST_SETTINGS);
  await vi.waitFor(() => expect(session.pool.getState().read).toBe(true));
});
afterEach(() => {
  session.dispose();
  vi.useRealTimers();
});

const pollCount = () => platform.commands.filter(({ name }) => name === 'host_backups').length;

it('shares one poll among its watchers, at the shortest interval, and stops with the last of them', async () => {
  const stops = [session.backups.watch(60_000), session.backups.watch(INTERVAL_MS)];
  await vi.advanceTimersByTimeAsync(INTERVAL_MS * 2.5);
  expect(pollCount()).toBe(3);
  for (const stop of stops) stop();
  await vi.advanceTimersByTimeAsync(120_000);
  expect(pollCount()).toBe(3);
});

it('discards a response that a refresh has overtaken', async () => {
  let respond: (result: never) => void = () => undefined;
  vi.spyOn(platform, 'call').mockReturnValueOnce(new Promise<never>((resolve) => (respond = resolve)));
  session.backups.watch(INTERVAL_MS);
  await session.backups.refresh([fixtureId(2)]);
  respond({ backups: { instances: [] } } as never);
  await vi.advanceTimersByTimeAsync(0);
  expect(session.backups.store.getState().reports.get(fixtureId(2))?.status?.keep).toBeDefined();
});
