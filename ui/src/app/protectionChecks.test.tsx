// The preview of what a removal, a drain or a new backup target costs, and the check of the outcome.

import { act, cleanup, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/backups/BackupDialogs';
import '../features/hosts/PowerDialog';
import '../features/hosts/RemoveHostDialog';
import '../features/hosts/UninstallDialog';
import '../features/maintenance/EnterMaintenanceDialog';
import '../features/plans/PlanPanel';
import './pages/HostsPage';
import type { ApiError, HostRecovery, PlanExecution } from '../api/generated/contract';
import { defaultSchedule } from '../domain/schedule';
import { initI18n } from '../i18n';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { COMPARISONS_MAX, SETTLE_MS } from '../session/protectionChecks';
import { PREVIEW_INTERVAL_MS } from '../session/useProtectionPreview';
import type { OpenDialog } from '../session/view';
import { openScene } from '../testing/openScene';

const [ATLAS, BOREA] = [fixtureId(2), fixtureId(3)];
const [ATLAS_AGENT, BOREA_AGENT] = [fixtureId(900_002), fixtureId(900_003)];
const PLAN = fixtureId(800_000);

const TIMED_OUT: ApiError = { code: 'internal', message: 'timed out', details: {} };

let session: Session;

beforeEach(async () => {
  await initI18n('en');
  vi.useFakeTimers({ shouldAdvanceTime: true, toFake: ['setTimeout', 'clearTimeout'] });
});
afterEach(() => {
  session.dispose();
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** `web` runs on atlas. `db` runs on borea, and replicates to a third host. */
function twoHosts({ hasReplica = true, replicaHost = fixtureId(70) } = {}) {
  const copy = { machine: replicaHost, every_minutes: 15 };
  return buildPool(
    [
      { number: 2, name: 'atlas', gib: 64, clusterPeers: [{ machine: BOREA_AGENT, name: 'borea', state: 'up' }] },
      { number: 3, name: 'borea', gib: 64, clusterPeers: [{ machine: ATLAS_AGENT, name: 'atlas', state: 'up' }] },
    ],
    [
      { number: 1, host: 2, name: 'web', mib: 512 },
      { number: 2, host: 3, name: 'db', mib: 512, ...(hasReplica && { copy }) },
    ],
  );
}

async function openPool(script: Partial<Script> = {}) {
  const { user, platform, ...app } = openScene('two', { pool: twoHosts(), ...script });
  session = app.session;
  await screen.findByRole('region', { name: 'Needs attention' });

  const press = async (name: string) => {
    const button = await screen.findByRole('button', { name });
    await waitFor(() => expect(button).toHaveAttribute('aria-disabled', 'false'));
    await user.click(button);
  };
  const setReplica = (hasReplica: boolean) => act(() => platform.updatePool({ instances: twoHosts({ hasReplica }).instances }));
  const setDrain = (progress: PlanExecution['progress']) => {
    const plan = { id: PLAN, purpose: 'drain', begun_at: '2026-03-02T02:00:00Z', progress, steps: [], sleep: [] };
    act(() => platform.updatePool({ hosts: twoHosts().machines.map((host) => (host.id === BOREA ? { ...host, plans: [plan] } : host)) }));
  };
  return { user, platform, press, setReplica, setDrain };
}

const openDialog = (dialog: OpenDialog) => act(() => session.view.getState().openDialog(dialog));
const pass = (periods = COMPARISONS_MAX + 1) => act(() => vi.advanceTimersByTimeAsync(periods * SETTLE_MS));

async function findAlerts() {
  act(() => session.view.getState().navigate({ page: 'pool' }));
  return screen.findByRole('region', { name: 'Needs attention' });
}

it('reports what a removal cost beyond its preview, until the protection is back', async () => {
  vi.spyOn(document, 'hasFocus').mockReturnValue(false);
  const { platform, press, setReplica } = await openPool();
  openDialog({ kind: 'remove_host', host: ATLAS });
  await screen.findByText(/^web will be lost with the host/);
  await press('Remove host');
  const previews = platform.commands.length;
  setReplica(false);
  await pass();

  const title = 'Removing atlas cost more protection than announced';
  expect(platform.notifications).toEqual([{ title, text: 'Affected: db.' }]);
  const asked = platform.commands.slice(previews).flatMap((command) => (command.name === 'preview_protection' ? [command.args.host] : []));
  expect(new Set(asked)).toEqual(new Set([BOREA]));

  await press('Show alert');
  const alerts = await screen.findByRole('region', { name: 'Needs attention' });
  await waitFor(() => expect(alerts).toHaveTextContent(`${title}db has lost its replica. Replicate it to another host.Enable replication…`));
  await press('Check again');
  expect(await screen.findByText('Protection is still missing.')).toBeVisible();

  setReplica(true);
  await press('Check again');
  await waitFor(() => expect(alerts).not.toHaveTextContent(title));
});

it('verifies an uninstallation as a removal', async () => {
  const { user, platform, press, setReplica } = await openPool();
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation((name, args) =>
    name === 'agent_uninstall' ? Promise.resolve({ outcome: 'removed' } as never) : call(name, args),
  );
  openDialog({ kind: 'uninstall', host: ATLAS });
  await screen.findByText(/^web will be lost with the host/);
  await user.click(screen.getByRole('checkbox'));
  await press('Uninstall');
  setReplica(false);
  await pass();
  expect(await findAlerts()).toHaveTextContent('Removing atlas cost more protection than announced');
});

it('names the losses of a drain beforehand, and stays quiet if it costs no more', async () => {
  const { platform, press, setReplica, setDrain } = await openPool();
  platform.backupTargetHost = BOREA_AGENT;
  openDialog({ kind: 'enter_maintenance', host: ATLAS });
  expect(await screen.findByText('web will no longer be backed up.')).toBeVisible();
  await press('Enter maintenance');
  setDrain('done');

  // The replica is absent only for a moment.
  setReplica(false);
  act(() => platform.updatePool({ instances: twoHosts({ hasReplica: false }).instances.map((placed) => ({ ...placed, machine: BOREA })) }));
  await pass(1);
  expect(session.protection.store.getState().checks).toHaveLength(1);
  act(() => platform.updatePool({ instances: twoHosts().instances.map((placed) => ({ ...placed, machine: BOREA })) }));
  await pass();
  expect(session.protection.store.getState().checks).toEqual([]);
});

it('keeps the preview of a drain current, and does not blame the drain for what was lost before it', async () => {
  const { platform, press, setDrain } = await openPool();
  openDialog({ kind: 'enter_maintenance', host: ATLAS });
  await waitFor(() => expect(screen.getByRole('button', { name: 'Enter maintenance' })).toHaveAttribute('aria-disabled', 'false'));

  // Someone else makes borea the target, which ends the backups of db at once.
  platform.backupTargetHost = BOREA_AGENT;
  await act(() => vi.advanceTimersByTimeAsync(PREVIEW_INTERVAL_MS));
  expect(await screen.findByText('web will no longer be backed up.')).toBeVisible();

  await press('Enter maintenance');
  setDrain('done');
  await pass();
  expect(session.protection.store.getState().checks).toEqual([]);
});

it('says so if a preview can no longer be kept current', async () => {
  let isDown = false;
  await openPool({ refuse: ({ name }) => (isDown && name === 'preview_protection' ? TIMED_OUT : undefined) });
  openDialog({ kind: 'remove_host', host: ATLAS });
  await screen.findByText(/^web will be lost with the host/);

  isDown = true;
  await act(() => vi.advanceTimersByTimeAsync(PREVIEW_INTERVAL_MS));
  expect(await screen.findByText('The effect on backups and replicas could not be checked.')).toBeVisible();
  expect(screen.getByText(/^web will be lost with the host/)).toBeVisible();
});

it('verifies a drain once it is cancelled, even in a window that was closed meanwhile', async () => {
  const first = await openPool();
  await act(() => session.plans.generate({ ask: 'drain', machine: ATLAS }));
  await first.press('Execute plan');
  first.setDrain('running');
  first.setReplica(false);
  await pass();
  expect(await findAlerts()).not.toHaveTextContent('than announced');
  session.dispose();
  cleanup();

  const second = await openPool({ pool: twoHosts({ hasReplica: false }) });
  second.setDrain('stopped');
  await pass();
  expect(await findAlerts()).toHaveTextContent('Draining atlas cost more protection than announced');

  await second.press('Dismiss alert');
  session.dispose();
  cleanup();
  await openPool();
  expect(session.protection.store.getState().checks).toEqual([]);
});

it('verifies a job’s new target, although the form was closed before the host answered', async () => {
  const { user, platform, press } = await openPool();
  const spec = {
    name: 'Nightly',
    schedule: defaultSchedule(),
    retention: { daily: 7, weekly: 0, monthly: 0 },
    target: { folder: '/mnt/nas' },
    is_paused: false,
  };
  await platform.call('host_backups', { machine: ATLAS, action: { kind: 'save_job', id: 'nightly', spec } });
  openDialog({ kind: 'backup_job', job: { id: 'nightly', spec, recovery_key: '', changed_at: '', scheduled_since: '' } });
  await user.type(await screen.findByLabelText('Folder'), '/new');

  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    if (JSON.stringify(args).includes('save_job')) {
      session.view.getState().openDialog(undefined);
      await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
      platform.backupTargetHost = ATLAS_AGENT;
    }
    return call(name, args);
  });
  await press('Save job');
  await pass(COMPARISONS_MAX + 2);
  expect(await findAlerts()).toHaveTextContent('The new target of Nightly cost more protection than announcedweb is no longer backed up.');
});

it('says so if no host answers afterwards', async () => {
  let isDown = false;
  const { press } = await openPool({ refuse: ({ name }) => (isDown && name === 'preview_protection' ? TIMED_OUT : undefined) });
  openDialog({ kind: 'remove_host', host: ATLAS });
  await press('Remove host');
  isDown = true;
  await pass();

  const alerts = await findAlerts();
  expect(alerts).toHaveTextContent('Protection could not be checked after removing atlas');
  isDown = false;
  await press('Check again');
  await waitFor(() => expect(alerts).not.toHaveTextContent('could not be checked'));
});

it('waits for the preview before a drain, but not for ever', async () => {
  const { platform } = await openPool();
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation((name, args) => (name === 'preview_protection' ? new Promise(() => undefined) : call(name, args)));
  openDialog({ kind: 'enter_maintenance', host: ATLAS });
  const form = within(await screen.findByRole('dialog'));
  await form.findByText(/^atlas can be drained/);

  const enter = form.getByRole('button', { name: 'Enter maintenance' });
  expect(enter).toHaveAttribute('aria-disabled', 'true');
  await pass(2);
  expect(enter).toHaveAttribute('aria-disabled', 'false');
});

it.each([
  ['a drain', { kind: 'enter_maintenance', host: ATLAS }],
  ['a shutdown', { kind: 'power', host: ATLAS, action: 'off' }],
] as const)('names the replica that %s leaves on the host', async (_, dialog) => {
  await openPool({ pool: twoHosts({ replicaHost: ATLAS_AGENT }) });
  openDialog(dialog);
  expect(await screen.findByText('Without a replica: db.')).toBeVisible();
});

it('promises no failover without HA, and no backups that would not outlive the host', async () => {
  const { platform } = await openPool();
  expect(await screen.findByText('No automatic failover')).toBeVisible();

  const recovery = { outcome: { kind: 'down' }, data_loss: { kind: 'everything' }, gap: null, fix: null } as const;
  const report: HostRecovery[] = [{ host: ATLAS, fenced: [], instances: [{ ...recovery, instance: fixtureId(1), backup_obstacle: 'same_disk' }] }];
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'recovery_report' ? (report as typeof response) : response;
  });
  await act(() => vi.advanceTimersByTimeAsync(15_000));
  expect(await screen.findByText('1 unprotected')).toBeVisible();
});
