// Hints and status text about instances, on the instance page and elsewhere.

import { act, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import './pages/HostPage';
import type { Instance } from '../api/generated/contract';
import { listUnreplicatedInstances } from '../domain/pool';
import { initI18n } from '../i18n';
import { fixtureId, buildInstance, buildPool } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const HOMEBOX = buildInstance({ number: 1, host: 2, name: 'homebox', mib: 1024, user: 'ada' });

/** Renders the app with a single instance and opens its page. */
async function openPage(instance: Instance) {
  const pool = { ...buildPool([{ number: 2, name: 'atlas', gib: 8 }], []), instances: [{ machine: fixtureId(2), instance }] };
  const app = openScene('one', { pool });
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id }));
  return { ...app, page: await screen.findByRole('region', { name: 'Instance' }) };
}

it.each([true, false])('explains what “ready” means during a slow boot, and mentions the display if there is one (%s)', async (hasScreen) => {
  const startedAt = new Date(Date.now() - 60_000).toISOString();
  const { page } = await openPage({ ...HOMEBOX, progress: 'powered_on', boot_ms: null, started_at: startedAt, has_screen: hasScreen });
  expect(page).toHaveTextContent('can take several minutes. The instance is marked ready when its console shows a login prompt or one of its ports responds.');
  expect(page.textContent.includes('Some guests show the login prompt only under “Display”.')).toBe(hasScreen);
});

it('warns that the user may not exist in a custom image until cloud-init has reported', async () => {
  const warning = 'The user ada exists only if the image has cloud-init';
  const waiting = { ...HOMEBOX, spec: { ...HOMEBOX.spec, image: 'homebox' }, first_boot: { has_ended: false, errors: [] } };
  const { page, platform } = await openPage(waiting);
  const update = (instance: Instance) => act(() => platform.updatePool({ instances: [{ machine: fixtureId(2), instance }] }));
  expect(page).toHaveTextContent(warning);
  update({ ...waiting, first_boot: { has_ended: true, errors: [] } });
  await waitFor(() => expect(page).not.toHaveTextContent(warning));
});

it('shows no cloud-init warning for a catalogue image', async () => {
  const { page } = await openPage({ ...HOMEBOX, spec: { ...HOMEBOX.spec, image: 'ubuntu-24-04' } });
  await waitFor(() => expect(page).not.toHaveTextContent('only if the image has cloud-init'));
});

it('does not report a stopped orphaned instance as a failure', async () => {
  const failure = { code: 'may_run_elsewhere', message: 'web-1 has started again', log: '', at: HOMEBOX.created_at } as const;
  const { page } = await openPage({ ...HOMEBOX, spec: { ...HOMEBOX.spec, disks: [{ size_mib: 64 }] }, state: 'stopped', left_of: 'web-1', failure });
  expect(page).toHaveTextContent('This orphaned instance holds the disks that web-1 had on this host');
  expect(page).not.toHaveTextContent('The instance is not running correctly');
});

const instanceWithNote = (number: number, name: string, note: string): Instance => {
  const instance = buildInstance({ number, host: 2, name, mib: 1024 });
  return { ...instance, spec: { ...instance.spec, note, disks: [{ size_mib: 64 }] } };
};
const ORPHAN: Instance = { ...instanceWithNote(3, 'tiny-29-before', '王伟'), state: 'stopped', left_of: 'tiny-29' };

it.each([
  ['instance_created', ORPHAN, 'The old disks of tiny-29 on atlas were kept as tiny-29-before'],
  ['instance_deleted', ORPHAN, 'tiny-29-before deleted'],
  ['instance_created', instanceWithNote(3, 'tiny-01', '王伟'), 'Instance “tiny-01（王伟）” was created on atlas'],
  ['instance_created', instanceWithNote(3, 'tiny-20', '马超'), 'Instance “马超” was created on atlas'],
] as const)('names an instance by its note alone only if the note is unambiguous: %s %#', async (kind, instance, expected) => {
  const { platform } = await openPage(instanceWithNote(1, 'tiny-29', '王伟'));
  act(() => platform.updatePool({ instances: [{ machine: fixtureId(2), instance }] }));
  await waitFor(() => expect(session.pool.getState().pool.places.size).toBe(2));
  const subject = { machine: 'atlas', instance: instance.spec.name, instance_id: instance.id };
  act(() => session.activity.getState().add({ id: 5000, at: instance.created_at, kind, ...subject, took_ms: null, error: null, request_id: fixtureId(9) }));
  expect(await screen.findByText(expected)).toBeVisible();
});

it('does not count an orphaned instance as lacking a replica', async () => {
  await openPage(ORPHAN);
  expect(listUnreplicatedInstances(session.pool.getState().pool)).toEqual([]);
});

it('shows the running count as a lower bound while a host with instances is unreachable', async () => {
  const link = { state: 'refused', error: { code: 'authentication_failed', message: '', details: {} } } as const;
  const pool = buildPool(
    [
      { number: 2, name: 'atlas', gib: 8 },
      { number: 3, name: 'nuc', gib: 8, link },
    ],
    [
      { number: 1, host: 2, name: 'web', mib: 1024 },
      { number: 2, host: 3, name: 'mail', mib: 1024 },
    ],
  );
  session = openScene('one', { pool }).session;
  expect(await screen.findByText('2 hosts · at least 1 running')).toBeVisible();
});

it('names the jump host whose password SSH may ask for', async () => {
  const { page } = await openPage({ ...HOMEBOX, address: '10.77.0.2' });
  expect(page).toHaveTextContent('SSH uses atlas as a jump host and may ask for its password first.');
});

it('does not suggest dragging a template onto a host in maintenance mode', async () => {
  const pool = buildPool([{ number: 2, name: 'atlas', gib: 8 }], []);
  session = openScene('one', { pool: { ...pool, machines: pool.machines.map((host) => ({ ...host, draining: true })) } }).session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().navigate({ page: 'host', id: fixtureId(2) }));
  expect(await screen.findByText('No instances. This host is in maintenance mode.')).toBeVisible();
});
