// An instance that runs while its data is still being restored.

import { act, screen, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import type { Instance } from '../api/generated/contract';
import { findFailoverCleanups } from '../domain/failoverCleanup';
import { isResolved, type HostProblem } from '../domain/health';
import { poolFromSnapshot } from '../domain/pool';
import { initI18n } from '../i18n';
import { buildInstance, buildPool, fixtureId } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openInstance(overrides: Partial<Instance>) {
  const built = buildInstance({ number: 1, host: 2, name: 'web', mib: 512 });
  const instance: Instance = { ...built, spec: { ...built.spec, disks: [{ size_mib: 1024 }] }, ...overrides };
  const pool = { ...buildPool([{ number: 2, name: 'atlas', gib: 8 }], []), instances: [{ machine: fixtureId(2), instance }] };
  const { user, ...app } = openScene('one', { pool });
  session = app.session;
  await user.click(await screen.findByRole('button', { name: /^web, .* · 42% restored/ }));
  return { user, card: within(await screen.findByRole('region', { name: 'Restoring from vault' })) };
}

it('shows the progress on the map and the page, and why snapshots wait', async () => {
  const { user, card } = await openInstance({ restoring: { target: 'vault', percent: 42 } });
  expect(card.getByRole('progressbar', { name: '42% restored' })).toHaveAttribute('value', '42');
  expect(card.getByText(/Keep the backup’s target available/)).toBeVisible();

  await user.click(screen.getByRole('tab', { name: 'Snapshots' }));
  const [take] = await screen.findAllByRole('button', { name: /^Take snapshot/ });
  expect(take).toHaveAttribute('aria-disabled', 'true');
});

it('explains a guest that waits for its target once', async () => {
  const { card } = await openInstance({
    state: 'paused',
    failure: { code: 'restore_incomplete', message: 'the guest is paused', log: '', at: '2026-01-31T14:05:00Z' },
    restoring: { target: 'vault', percent: 42, problem: { code: 'backup_failed', message: 'cannot read the backup: no route', details: {} } },
  });
  expect(card.getByText(/The guest is paused, and continues by itself/)).toBeVisible();
  expect(screen.queryByText('The guest is paused.')).toBeNull();
});

it('reports a stall while the guest waits for its data, although other data arrives', async () => {
  const { card } = await openInstance({
    state: 'paused',
    failure: { code: 'restore_incomplete', message: 'the guest is paused', log: '', at: '2026-01-31T14:05:00Z' },
    restoring: { target: 'vault', percent: 42 },
  });
  expect(card.getByText(/The guest is paused, and continues by itself/)).toBeVisible();

  const paused = [...session.pool.getState().pool.instances.values()].flat();
  const resumed = paused.map((instance): Instance => ({ ...instance, state: 'running' }));
  const text = { key: 'problem.restore_stalled' } as const;
  const problem: HostProblem = { id: 'stall', kind: 'restore_stalled', instance: fixtureId(100_001), title: text, description: text, canWait: false };
  expect([isResolved(problem, paused), isResolved(problem, resumed)]).toEqual([false, true]);
});

it('still knows the replaced instance after its replacement was renamed', async () => {
  const orphan = (number: number, name: string, time: string): Instance => ({
    ...buildInstance({ number, host: 2, name: `${name}-before`, mib: 512, state: 'stopped', left_of: name }),
    created_at: `2026-01-31T${time}Z`,
  });
  const [earlier, replaced, later] = [orphan(2, 'mail', '13:59:59'), orphan(3, 'shop', '14:00:02'), orphan(4, 'wiki', '14:05:00')];
  await openInstance({
    restoring: { target: 'vault', percent: 42 },
    restored: { at: '2026-01-31T14:00:00Z', source: 'backup', name: 'c0ffee', data_at: '2026-01-31T02:00:00Z' },
  });

  const { hosts, instances } = session.pool.getState().pool;
  const placed = [...[...instances.values()].flat(), earlier, later, replaced].map((instance) => ({ machine: fixtureId(2), instance }));
  const [cleanup] = findFailoverCleanups(poolFromSnapshot({ version: 1, machines: [...hosts.values()], instances: placed }), 0);
  expect(cleanup?.orphans).toEqual([earlier.id, later.id]);
});

it('advises keeping the replaced instance until the restore has ended', async () => {
  const restored = { ...buildInstance({ number: 1, host: 2, name: 'web', mib: 512 }), restoring: { target: 'vault', percent: 42 } };
  const replaced = buildInstance({ number: 2, host: 2, name: 'web-before', mib: 512, state: 'stopped', left_of: 'web' });
  const unrelated = buildInstance({ number: 3, host: 2, name: 'mail-before', mib: 512, state: 'stopped', left_of: 'mail' });
  const instances = [restored, replaced, unrelated].map((instance) => ({ machine: fixtureId(2), instance }));
  ({ session } = openScene('one', { pool: { ...buildPool([{ number: 2, name: 'atlas', gib: 8 }], []), instances } }));
  await screen.findByRole('button', { name: /^web, / });

  const [cleanup] = findFailoverCleanups(session.pool.getState().pool, 0);
  expect(cleanup?.orphans).toEqual([unrelated.id]);

  act(() => session.view.getState().navigate({ page: 'instance', id: replaced.id }));
  expect(await screen.findByText(/it has the only complete disks/)).toBeVisible();
  expect(screen.queryByRole('button', { name: 'Delete orphaned instance…' })).toBeNull();
});
