// Backup scenarios: setup, recovery keys, repository checks and restores.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import type { UserEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/BackupsPage';
import './pages/InstancePage';
import '../features/backups/BackupDialogs';
import type { BackupActionResult, BackupStatus } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { CommandRefused } from '../platform';
import { LOST_HOST_BACKUPS } from '../platform/testing/backups';
import { fixtureId, SCENES, buildStorage } from '../platform/testing/scenes';
import type { Script, ScriptedPlatform } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

async function openPage(scene: string, script: Partial<Script> = {}) {
  const app = openScene(scene, script);
  session = app.session;
  await app.user.click(await screen.findByRole('link', { name: 'Backups' }));
  await screen.findByRole('button', { name: /^More actions for job .* only$/ });
  return app;
}

const rowOf = (table: 'Jobs' | 'By instance' | 'Repositories by host', name: string) =>
  within(screen.getByRole('table', { name: table })).getByRole('row', { name: new RegExp(`^${name}`) });
const actionsSent = ({ commands }: ScriptedPlatform) =>
  commands.flatMap((command) =>
    command.name === 'host_backups' && !['look', 'list_restore_tests', 'list_restore_points'].includes(command.args.action.kind) ? [command.args] : [],
  );

async function openNewJob(scene = 'seven') {
  const app = await openPage(scene);
  await app.user.click(screen.getByRole('button', { name: 'New backup job' }));
  await screen.findByLabelText('Instances to back up');
  return app;
}

async function chooseJobAction(user: UserEvent, job: string, action: string) {
  await user.click(await screen.findByRole('button', { name: `More actions for job ${job}` }));
  await user.click(screen.getByRole('menuitem', { name: action }));
}

async function chooseHostJobAction(user: UserEvent, action: string) {
  await user.click(screen.getByRole('button', { name: /^More actions for job .* only$/ }));
  await user.click(screen.getByRole('menuitem', { name: action }));
}

async function createJob(user: UserEvent) {
  await user.click(screen.getByRole('button', { name: 'New backup job' }));
  await user.click(await screen.findByRole('button', { name: 'Create job' }));
  await screen.findByRole('button', { name: 'More actions for job Nightly' });
}

async function openRestore(scene = 'storages', script: Partial<Script> = {}) {
  const app = await openPage(scene, script);
  await app.user.click(screen.getByRole('button', { name: 'Restore from backup…' }));
  return app;
}

async function chooseHostAction(user: UserEvent, hostName: string, action: string) {
  await user.click(screen.getByRole('button', { name: `More backup actions for ${hostName}` }));
  await user.click(screen.getByRole('menuitem', { name: action }));
}

const NO_RESTORE_POINTS: BackupActionResult = { restore_points: { points: [], expiry: { manual_days: 90, deleted_days: 30 }, hosts: [] } };

/** Replaces every host's backup status. */
function overrideStatus(platform: ScriptedPlatform, change: Partial<BackupStatus>, rest: BackupActionResult = {}) {
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'host_backups' ? ({ ...rest, backups: { instances: [], ...change } } as typeof response) : response;
  });
  return act(() => session.backups.refresh([fixtureId(1)]));
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('summarizes the last backups, and lists the instances with the most urgent first', async () => {
  await openPage('backed_up');
  expect(screen.getByText('Last backups').parentElement).toHaveTextContent('1 failed3 of 6 up to date · 1 unknown');
  expect(screen.getByText('build and wiki')).toBeVisible();
  expect(screen.getByRole('region', { name: 'Needs attention' })).toHaveTextContent(/Backup of nvr failed on atlas.*attach the disk or mount the share/);
  expect(rowOf('Jobs', 'atlas only')).toHaveTextContent('4 on 1 hostDaily at 02:00/mnt/nas7 daily · 8 weekly');
  expect(rowOf('Repositories by host', 'borea')).toHaveTextContent('No job');
  const names = within(screen.getByRole('table', { name: 'By instance' })).getAllByRole('link');
  expect(names.map(({ textContent }) => textContent)).toEqual(['nvr', 'build', 'wiki', 'git', 'files', 'mail', 'shop']);
  expect(await within(rowOf('By instance', 'nvr')).findByRole('cell', { name: '6' })).toBeVisible();
});

it('shows a stalled restore among the problems, and in the row of its host', async () => {
  const pool = SCENES['backed_up']?.();
  if (!pool) throw new Error('no such scene');
  const restoring = { target: 'vault', percent: 30, problem: { code: 'backup_failed', message: 'no route', details: {} } } as const;
  const instances = pool.instances.map((placed) =>
    placed.instance.spec.name === 'shop' ? { ...placed, instance: { ...placed.instance, restoring } } : placed,
  );
  await openPage('backed_up', { pool: { ...pool, instances } });

  expect(screen.getByRole('region', { name: 'Needs attention' })).toHaveTextContent('The restore of shop is stalledThe backup cannot be read.');
  expect(rowOf('Repositories by host', 'atlas')).toHaveTextContent('The restore of shop is stalled');
});

it('restores the instance of the clicked row from its latest restore point', async () => {
  const { user, platform } = await openPage('backed_up');
  await within(rowOf('By instance', 'shop')).findByRole('cell', { name: '8' });
  await user.click(within(rowOf('By instance', 'shop')).getByRole('button', { name: 'Restore…' }));
  await screen.findByLabelText('Restore point');
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(actionsSent(platform)).toMatchObject([{ machine: fixtureId(2), action: { order: { backup: 'shop-5h', new_name: 'shop-restored' } } }]);
});

it('warns if the source lacks the lost instance that the user asked for', async () => {
  const { user } = await openPage('backed_up');
  await user.click(within(rowOf('By instance', 'git')).getByRole('button', { name: 'Restore…' }));
  await user.click(await screen.findByRole('button', { name: 'List backups' }));
  expect(await screen.findByText(/^This source has no backup of the requested instance/)).toBeVisible();
});

it('pins a restore point, and deletes only one that is not pinned', async () => {
  const { user } = await openPage('backed_up');
  await user.click(within(rowOf('By instance', 'shop')).getByRole('link'));
  const choose = async (action: string) => {
    const [newest] = await screen.findAllByRole('button', { name: /^More actions for the restore point/ });
    if (newest) await user.click(newest);
    await user.click(screen.getByRole('menuitem', { name: new RegExp(`^${action}`) }));
  };
  await choose('Pin restore point');
  await screen.findByText('Pinned');
  await choose('Delete restore point');
  expect(screen.queryByRole('dialog')).toBeNull();
  await user.keyboard('{Escape}');
  await choose('Unpin restore point');
  await screen.findByText('Newest, never expires');
  await choose('Delete restore point');
  await user.click(await screen.findByRole('button', { name: 'Delete restore point' }));
  await waitFor(() => expect(screen.getAllByRole('button', { name: /^More actions for the restore point/ })).toHaveLength(7));
});

it('asks to confirm the expiry rule for the backups from before the upgrade', async () => {
  const { user, platform } = await openPage('backed_up');
  await user.click(await screen.findByRole('button', { name: 'Confirm rule…' }));
  await user.type(await screen.findByLabelText('Days to keep manual backups'), '0');
  await user.click(screen.getByRole('button', { name: 'Confirm rule' }));
  await screen.findByRole('button', { name: 'Edit rule…' });
  expect(screen.getByRole('region', { name: 'Expiry rule' })).toHaveTextContent('900 days');
  expect(actionsSent(platform)).toMatchObject([{ action: { kind: 'set_expiry', expiry: { manual_days: 900, deleted_days: 30 } } }]);
});

it('lists a failed host’s restore point without the recovery key, and asks for the key at the restore', async () => {
  const { user, platform } = await openPage('backed_up');
  const call = platform.call.bind(platform);
  const points = LOST_HOST_BACKUPS.map((backup) => ({
    ...backup,
    taken_by: backup.machine,
    target: { folder: '/mnt/old' },
    sequence: 1,
    needs_key: true,
    retention: 'unmanaged',
  }));
  const list = { restore_points: { points, expiry: { manual_days: 90, deleted_days: 30 }, hosts: [] } };
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) =>
    JSON.stringify(args).includes('list_restore_points') ? (list as never) : call(name, args),
  );
  await user.click(screen.getByRole('button', { name: 'Restore from backup…' }));
  const key = `AGE-SECRET-KEY-1${'Q'.repeat(58)}`;
  await user.click(await screen.findByLabelText('Recovery key'));
  expect(screen.getByRole('button', { name: 'Restore instance' })).toHaveAttribute('aria-disabled', 'true');
  await user.paste(key);
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(actionsSent(platform)).toMatchObject([{ action: { order: { backup: 'c0ffee5', place: { folder: '/mnt/old', key } } } }]);
});

it('does not report a backup that waits for a migration as failed, nor its instance as backed up', async () => {
  const { platform } = await openPage('storages');
  const { backups } = await session.platform.call('host_backups', { machine: fixtureId(1), action: { kind: 'look' } });
  const problem = { code: 'backup_failed', message: 'it is migrating', details: { why: 'migrating' } } as const;
  const instances = (backups?.instances ?? []).map(({ instance, name }) => ({
    instance,
    name,
    added_mib: 0,
    size_mib: 0,
    is_late: false,
    is_left_out: false,
    problem,
  }));
  await overrideStatus(platform, { ...backups, instances }, NO_RESTORE_POINTS);
  expect(screen.queryByRole('region', { name: 'Needs attention' })).toBeNull();
  await waitFor(() => expect(screen.getAllByText('Not backed up')[0]?.parentElement).toHaveTextContent('files'));
});

it('shows an instance as not backed up on every page if its host cannot use the job’s target', async () => {
  const { user, platform } = await openPage('storages');
  await createJob(user);
  const { backups } = await session.platform.call('host_backups', { machine: fixtureId(1), action: { kind: 'look' } });
  const problem = { code: 'backup_failed', message: 'directory /mnt/nas does not exist on this host', details: {} } as const;
  const instances = backups?.instances ?? [];
  const obstacles = Object.fromEntries(instances.map(({ instance }) => [instance, 'target_unusable'] as const));
  await overrideStatus(platform, { instances, jobs: (backups?.jobs ?? []).map((job) => ({ ...job, problem })) }, { obstacles });
  expect(rowOf('By instance', 'files')).toHaveTextContent('Target unusable');
  expect(screen.getByText('This computer cannot use the target of job Nightly')).toBeVisible();
  expect(screen.getAllByText('Not backed up')[0]?.parentElement).toHaveTextContent('files');

  await user.click(screen.getByRole('link', { name: 'Pool' }));
  expect(await screen.findByText(/^0 of \d+ scheduled/)).toBeVisible();
});

it('shows a failed restore and retries it', async () => {
  const { user, platform } = await openPage('storages');
  await overrideStatus(platform, { failed: [{ name: 'files', problem: { code: 'backup_failed', message: 'the share is gone', details: {} } }] });
  expect(screen.getByRole('region', { name: 'Needs attention' })).toHaveTextContent(/Restore of files failed on this computer.*The share is gone/);
  await user.click(screen.getByRole('button', { name: 'Retry restore' }));
  expect(actionsSent(platform)).toMatchObject([{ action: { kind: 'again' } }]);
});

it('creates the job of a single host on that host, and shows a new recovery key once', async () => {
  const { user, platform } = await openNewJob();
  const boreas = [...session.pool.getState().pool.hosts.values()].find(({ name }) => name === 'boreas');
  platform.backupHosts.clear();
  await user.selectOptions(screen.getByLabelText('Runs on'), 'boreas only');
  const dialogCounts = new Set<number>();
  const observer = new MutationObserver(() => dialogCounts.add(document.querySelectorAll('dialog').length));
  observer.observe(document.body, { childList: true, subtree: true });
  await user.click(screen.getByRole('button', { name: 'Create job' }));
  expect(await screen.findByText(/^AGE-SECRET-KEY-1/)).toBeInTheDocument();
  observer.disconnect();
  expect([...dialogCounts], 'exactly one dialog is open throughout').toEqual([1]);
  expect(actionsSent(platform)).toMatchObject([{ machine: boreas?.id, action: { kind: 'save_job', spec: { host: boreas?.host?.id } } }]);
  expect(screen.getByText(/^This key decrypts the backups of boreas, this computer/)).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'I have saved the key' }));
  expect(rowOf('Jobs', 'Nightly')).toHaveTextContent('/mnt/nas');
  expect(screen.queryByText(/^AGE-SECRET-KEY-1/)).toBeNull();
});

it('keeps the recovery key on screen until the user confirms saving it', async () => {
  const { user, session: appSession } = openScene('seven');
  session = appSession;
  act(() => session.view.getState().openDialog({ kind: 'recovery_key', host: '', key: 'AGE-SECRET-KEY-1QQQQ', problem: undefined }));
  const dialog = await screen.findByRole('dialog');
  expect(
    within(dialog)
      .getAllByRole('button')
      .map((button) => button.textContent),
  ).toEqual(['Copy', 'I have saved the key', 'Print']);
  expect(within(dialog).getByRole('button', { name: 'Copy' })).toHaveFocus();
  await user.keyboard('{Escape}');
  fireEvent(dialog, new Event('cancel', { cancelable: true }));
  fireEvent.mouseDown(dialog);
  expect(screen.getByText(/^AGE-SECRET-KEY-1/)).toBeInTheDocument();
  await user.click(within(dialog).getByRole('button', { name: 'I have saved the key' }));
  expect(screen.queryByText(/^AGE-SECRET-KEY-1/)).toBeNull();
});

it('restores the selected restore point as a new instance', async () => {
  const { user, platform } = await openRestore();
  const restorePoints = await screen.findByLabelText('Restore point');
  const [, second] = within(restorePoints).getAllByRole('option');
  if (!second) throw new Error('expected at least two restore points');
  await user.selectOptions(restorePoints, second);
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  const restores = () => platform.commands.map(({ args }) => args).filter((args) => JSON.stringify(args).includes('"restore"'));
  await waitFor(() => expect(restores()).toHaveLength(1));
  expect(restores()[0]).toMatchObject({ action: { order: { backup: 'files-29h', new_name: 'files-restored' } } });
});

it.each([
  ['is unreachable', 2, true],
  ['is reachable', 3, false],
])('offers to restore as the original instance only if its host is down: the host %s', async (_description, hostNumber, isOffered) => {
  const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
  const instances = scene.instances.map((placed) =>
    placed.instance.spec.name === 'files' ? { machine: fixtureId(hostNumber), instance: { ...placed.instance, id: fixtureId(901) } } : placed,
  );
  const { user, platform } = await openRestore('replicated', { pool: { ...scene, instances } });
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
  await user.click(screen.getByRole('button', { name: 'List backups' }));
  await screen.findByLabelText('Restore point');
  expect(within(screen.getByRole('combobox', { name: 'Instance' })).getAllByRole('option')[0]).toHaveTextContent(/^All instances/);
  expect(screen.queryByLabelText('Restore as') !== null).toBe(isOffered);
  if (isOffered) {
    await user.selectOptions(screen.getByLabelText('Restore as'), 'Original instance (same name and pool IP address)');
    expect(screen.getByText(/^Use this only if atlas is powered off\./)).toBeVisible();
  }
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  const restoreRequest = () => platform.commands.map(({ args }) => JSON.stringify(args)).find((args) => args.includes('"restore"'));
  await waitFor(() => expect(restoreRequest()).toBeDefined());
  expect(restoreRequest()?.includes('new_name')).toBe(!isOffered);
});

it.each([
  [undefined, undefined],
  ['Local disk', 'default'],
  [/^bulk \(/, 'bulk'],
])('includes a storage in the restore request only if one was selected: %s', async (option, storage) => {
  const { user, platform } = await openRestore();
  const select = await screen.findByLabelText(/^Target storage for disk 1/);
  if (option !== undefined) await user.selectOptions(select, within(select).getByRole('option', { name: option }));
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  const restoreRequest = () => platform.commands.map(({ args }) => JSON.stringify(args)).find((args) => args.includes('"restore"'));
  await waitFor(() => expect(restoreRequest()).toBeDefined());
  expect(/"storages":\["(\w*)"/.exec(restoreRequest() ?? '')?.[1]).toBe(storage);
});

it('shows restic’s error for a damaged repository and asks before removing damaged backups', async () => {
  const { user, platform } = await openPage('storages');
  await chooseHostAction(user, 'this computer', 'Check repository');
  expect(await screen.findByText(/^restic reported: pack eaa6ee51: does not exist/)).toBeVisible();
  expect(screen.getByText(/^Backups that cannot be restored \(2\): files/)).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Remove damaged backups…' }));
  expect(JSON.stringify(platform.commands)).not.toContain('remove_damaged');
  await user.click(screen.getByRole('button', { name: 'Remove permanently' }));
  expect(await screen.findByText('No damage')).toBeVisible();
});

it('shows how to fix unreadable backup settings', async () => {
  const { platform } = await openPage('storages');
  await overrideStatus(platform, { settings_problem: { code: 'backup_failed', message: 'backups are suspended: move the file away', details: {} } });
  expect(screen.getByText(/Backups are suspended: move the file away\./)).toBeVisible();
});

it('limits a host’s own job to the selected instances, and keeps its host', async () => {
  const { user, platform } = await openPage('storages');
  await chooseHostJobAction(user, 'Edit job…');
  await user.selectOptions(await screen.findByLabelText('Instances to back up'), 'Selected instances');
  const boxes = within(screen.getByRole('dialog')).getAllByRole<HTMLInputElement>('checkbox');
  // The last ones are the days of the week.
  const checkboxes = boxes.slice(0, -7);
  for (const checkbox of checkboxes) if (checkbox.checked) await user.click(checkbox);
  expect(screen.getByRole('button', { name: 'Save job' })).toHaveAttribute('aria-disabled', 'true');
  await user.click(screen.getByRole('checkbox', { name: /^files/ }));
  await user.click(screen.getByRole('button', { name: 'Save job' }));
  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  const host = session.pool.getState().pool.hosts.get(fixtureId(1))?.host?.id;
  expect(actionsSent(platform)).toMatchObject([{ action: { spec: { host, selection: { instances: [expect.any(String)], groups: [] } } } }]);
});

it('lists other hosts’ backups stored on a host, even after it has left the cluster network', async () => {
  const { user, platform } = await openRestore();
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of other hosts, stored on this host');
  await user.click(screen.getByRole('button', { name: 'List backups' }));
  await screen.findByLabelText('Instance');
  const localHostId = [...session.pool.getState().pool.hosts.values()][0]?.host?.id;
  expect(platform.commands.map(({ args }) => args)).toContainEqual(expect.objectContaining({ place: { machine: localHostId, key: '' } }));
});

async function openPoolPlan(script: Partial<Script> = {}) {
  const { user, platform } = await openRestore('storages', script);
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
  // The field is prefilled with the host's own backup folder.
  expect(screen.getByLabelText('Folder')).not.toHaveValue('');
  await user.clear(screen.getByLabelText('Folder'));
  await user.type(screen.getByLabelText('Folder'), '/mnt/nas');
  await user.click(screen.getByRole('button', { name: 'List backups' }));
  await user.selectOptions(await screen.findByLabelText('Instance'), 'All instances and pool configuration');
  await user.click(screen.getByRole('button', { name: 'Show plan' }));
  return { user, platform };
}

it('shows the plan for a pool, and restores the instances that the user chooses', async () => {
  const { user, platform } = await openPoolPlan();
  expect(await screen.findByText(/do not say whether wiki had been deleted/)).toBeInTheDocument();
  expect(screen.getByRole('checkbox', { name: /^retired/ })).not.toBeChecked();
  expect(actionsSent(platform)).toEqual([]);

  await user.click(screen.getByRole('checkbox', { name: /^wiki/ }));
  await user.click(screen.getByRole('checkbox', { name: /^retired/ }));
  await screen.findByRole('checkbox', { name: /^retired.*Goes to borea/ });
  expect(screen.getByRole('button', { name: 'Restore pool' })).toHaveAccessibleDescription(/would be duplicated/);
  await user.click(screen.getByRole('button', { name: 'Restore pool' }));

  expect(await screen.findByText('Restoring 2 instances.')).toBeInTheDocument();
  const request = { place: { folder: '/mnt/nas', key: '' }, scope: 'everything', include: [fixtureId(902)], exclude: [fixtureId(903)] };
  expect(actionsSent(platform).map(({ action }) => action)).toEqual([{ kind: 'restore_pool', request }]);
});

it('plans the restore of a pool again after a failure, without asking for the key again', async () => {
  let attempts = 0;
  const { user } = await openPoolPlan({
    refuse: ({ name }) => (name === 'preview_pool_restore' && ++attempts === 1 ? { code: 'internal', message: 'timed out', details: {} } : undefined),
  });
  await user.click(await screen.findByRole('button', { name: 'Recalculate' }));
  expect(await screen.findByText('Instances (2 of 3 selected)')).toBeVisible();
  expect(screen.getByRole('button', { name: 'Restore pool' })).toHaveAttribute('aria-disabled', 'false');
});

it('does not start a restore of the pool that includes nothing', async () => {
  const { user, platform } = await openPoolPlan();
  await user.selectOptions(await screen.findByLabelText('What to restore'), 'Only the instances');
  await user.click(screen.getByRole('checkbox', { name: /^files/ }));
  await user.click(screen.getByRole('checkbox', { name: /^wiki/ }));
  await screen.findByText('Instances (0 of 3 selected)');
  await user.click(screen.getByRole('button', { name: 'Restore pool' }));
  expect(actionsSent(platform)).toEqual([]);
  expect(screen.queryByText(/would be duplicated/)).toBeNull();
});

it('lists what a restore of the pool left out, even if its form was closed meanwhile', async () => {
  const { user, platform } = await openPoolPlan();
  await screen.findByText('Instances (2 of 3 selected)');
  const restored = { instances: 2, templates: 0, problems: [{ code: 'internal', message: 'cannot restore the storages', details: {} }] };
  let finish: (result: never) => void = () => undefined;
  vi.spyOn(platform, 'call').mockImplementationOnce(() => new Promise((resolve) => (finish = resolve)));
  await user.click(screen.getByRole('button', { name: 'Restore pool' }));
  await user.click(screen.getByRole('button', { name: 'Cancel' }));

  finish({ restored } as never);
  expect(await screen.findByText('The restore has started, except for the following.')).toBeVisible();
});

it('shows an instance’s status and restore points in its Backups tab, and restores the chosen one', async () => {
  const { user, platform } = await openPage('backed_up');
  await user.click(within(rowOf('By instance', 'mail')).getByRole('link'));
  expect(await screen.findByRole('region', { name: 'Backup status' })).toHaveTextContent('SucceededLast backup5 hours ago');
  const points = within(await screen.findByRole('table', { name: 'Restore points' }));
  const [, , third] = await points.findAllByRole('button', { name: 'Restore…' });
  await user.click(third ?? document.body);
  await screen.findByRole('combobox', { name: 'Restore point' });
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(actionsSent(platform)).toMatchObject([{ action: { order: { backup: 'mail-53h' } } }]);
});

it('deletes a host’s own job, and then lists its instances as not backed up', async () => {
  const { user } = await openPage('storages');
  await chooseHostJobAction(user, 'Delete job…');
  await user.click(await screen.findByRole('button', { name: 'Delete job' }));
  await waitFor(() => expect(rowOf('By instance', 'files')).toHaveTextContent('Not backed up'));
});

it('prints the recovery key', async () => {
  const print = vi.spyOn(window, 'print').mockImplementation(() => undefined);
  const { user, platform } = await openPage('storages');
  await user.click(screen.getByRole('button', { name: 'Replace recovery key…' }));
  const confirm = await screen.findByRole('button', { name: 'Replace recovery key' });
  expect(actionsSent(platform)).toEqual([]);
  await user.click(confirm);
  await user.click(await screen.findByRole('button', { name: 'Print' }));
  expect(print).toHaveBeenCalledOnce();
  const sheet = screen.getByRole('region', { name: 'Print' });
  for (const text of ['AGE-SECRET-KEY-1', 'Printed on', '/mnt/nas', 'Restore from backup…', 'Keep this sheet secret']) expect(sheet).toHaveTextContent(text);
  expect(sheet).not.toHaveTextContent('No response');
  print.mockRestore();
});

it('reveals the typed recovery key on request', async () => {
  const { user } = await openRestore();
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
  expect(screen.getByLabelText('Recovery key')).toHaveAttribute('type', 'password');
  await user.click(screen.getByRole('button', { name: 'Show' }));
  expect(screen.getByLabelText('Recovery key')).toHaveAttribute('type', 'text');
});

it('lists backups on Enter and reports a truncated key as incomplete', async () => {
  const { user, platform } = await openRestore();
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
  const error = { code: 'backup_failed', message: 'invalid Bech32 encoding', details: {} } as const;
  vi.spyOn(platform, 'call').mockRejectedValue(new CommandRefused({ error, machine: null, request_id: '1' }));
  await user.type(screen.getByLabelText('Recovery key'), 'AGE{Enter}');
  expect(await screen.findByText(/^The key is incomplete/)).toBeVisible();
  await user.type(screen.getByLabelText('Recovery key'), '-');
  expect(screen.queryByText(/^The key is incomplete/)).toBeNull();
});

it('keeps the restore form open if the name is taken', async () => {
  const refusal = { code: 'name_taken', message: 'taken', details: { name: 'files-restored' } } as const;
  const { user } = await openRestore('storages', { refuse: ({ args }) => (JSON.stringify(args).includes('"restore"') ? refusal : undefined) });
  await screen.findByLabelText('Restore point');
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));

  expect(await within(screen.getByRole('dialog')).findByText('An instance named files-restored already exists.')).toBeVisible();
});

it('shows progress from submitting a restore until the host responds', async () => {
  const { user, platform } = await openRestore();
  await screen.findByLabelText('Restore point');
  let failRestore: () => void = () => undefined;
  const pendingRestore = new Promise<never>((_resolve, reject) => {
    failRestore = () =>
      reject(new CommandRefused({ error: { code: 'backup_failed', message: 'the share is gone', details: {} }, machine: null, request_id: '1' }));
  });
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation((name, args) => (JSON.stringify(args).includes('"restore"') ? pendingRestore : call(name, args)));
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(screen.getByRole('progressbar', { name: /^Opening the backup repository/ }).closest('[data-form-note]')).toBeVisible();
  failRestore();
  await screen.findByText(/The share is gone/);
  expect(screen.queryByRole('progressbar', { name: /^Opening the backup repository/ })).toBeNull();
});

it.each([
  ['inside', 3, 'same', /^Use this only if atlas is powered off\. .* the restored instance takes precedence/],
  ['outside', 5, 'new', /starts disconnected.* If atlas has failed permanently, choose “Original instance”\. .* the instance runs twice/],
])(
  'explains a restore from a failed host, and what happens if it returns: target %s the cluster network',
  async (_description, hostNumber, restoreAs, description) => {
    const scene = SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] };
    const instances = scene.instances.map((placed) =>
      placed.instance.spec.name === 'files' ? { ...placed, instance: { ...placed.instance, id: fixtureId(901) } } : placed,
    );
    const { user, session: appSession } = openScene('replicated', { pool: { ...scene, instances } });
    session = appSession;
    await waitFor(() => expect(session.pool.getState().read).toBe(true));
    act(() => session.view.getState().openDialog({ kind: 'restore', host: fixtureId(hostNumber), instance: fixtureId(901), fromOtherHost: true }));
    await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
    await user.type(await screen.findByLabelText('Folder'), '/mnt/nas{Enter}');
    const select = await screen.findByLabelText('Restore as');
    expect(select).toHaveValue(restoreAs);
    expect(restoreAs === 'same' ? screen.getByRole('button', { name: 'Restore instance' }) : select).toHaveAccessibleDescription(description);
  },
);

it.each(['New backup job', 'Restore from backup…'])(
  'suggests only available storages that are not on the local disk as the backup folder: %s',
  async (buttonName) => {
    const scene = SCENES['storages']?.() ?? { version: 1, machines: [], instances: [] };
    const onLocalDisk = { ...buildStorage('own', '/srv/own'), total_mib: 100_000, available_mib: 50_000 };
    const storages = [onLocalDisk, buildStorage('nas', '/mnt/share'), buildStorage('gone', '/mnt/gone', 'it has not answered for 41 s')];
    const hosts = scene.machines.map((host) => ({
      ...host,
      usage: host.usage && { ...host.usage, storages, disk_total_mib: onLocalDisk.total_mib, disk_available_mib: onLocalDisk.available_mib },
    }));
    const { user } = await openPage('storages', { pool: { ...scene, machines: hosts } });
    await user.click(await screen.findByRole('button', { name: buttonName }));
    if (buttonName !== 'New backup job')
      await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
    await user.click(await screen.findByRole('button', { name: 'Use storage nas' }));
    expect(screen.getByLabelText('Folder')).toHaveValue('/mnt/share');
    expect(screen.getAllByRole('button', { name: /^Use storage/ })).toHaveLength(1);
  },
);

it('replaces the restore button with a progress bar while the restore runs', async () => {
  const { user, platform, session: appSession } = openScene('replicated');
  session = appSession;
  const call = platform.call.bind(platform);
  let hasStarted = false;
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    hasStarted ||= JSON.stringify(args).includes('"restore"');
    return hasStarted && name === 'host_backups' ? ({ backups: { instances: [], work: { name: '', is_restore: true } } } as typeof response) : response;
  });
  await user.click(await screen.findByRole('button', { name: /^files, / }));
  await user.click(await screen.findByRole('tab', { name: 'Backups' }));
  await user.click(await screen.findByRole('button', { name: 'Restore from backup on borea…' }));
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, in a folder');
  await user.type(await screen.findByLabelText('Folder'), '/mnt/nas{Enter}');
  await screen.findByLabelText('Restore point');
  await user.click(screen.getByRole('button', { name: 'Restore instance' }));
  expect(await screen.findByRole('progressbar', { name: 'Restoring an instance on borea' })).toBeVisible();
  expect(screen.queryByRole('button', { name: /^Restore from backup/ })).toBeNull();
});

it('suggests the backup folder that another host uses', async () => {
  const { user } = await openNewJob();
  await user.selectOptions(screen.getByLabelText('Runs on'), 'boreas only');
  await user.clear(screen.getByLabelText('Folder'));
  const { backups } = await session.platform.call('host_backups', { machine: fixtureId(1), action: { kind: 'look' } });
  await user.click(await screen.findByRole('button', { name: /^\/.*, same as on this computer$/ }));
  expect(screen.getByLabelText('Folder')).toHaveValue(backups?.keep?.folder);
});

it('runs a host’s backups now, and warns that the latest writes may be missing', async () => {
  const { user, platform } = await openPage('storages');
  expect(screen.getByRole('region', { name: 'Jobs' })).toHaveTextContent('may miss writes from the last minute');
  await user.click(screen.getByRole('button', { name: 'Run now' }));
  expect(actionsSent(platform)).toEqual([{ machine: fixtureId(1), action: { kind: 'run_job', id: `job-of-${fixtureId(1)}` } }]);
});

it('creates a job for the whole pool, runs it, and shows the results of all hosts in one run', async () => {
  const { user, platform } = await openPage('backed_up');
  await createJob(user);
  expect(actionsSent(platform)).toMatchObject([{ action: { kind: 'save_job', spec: { schedule: { start: '02:00' }, target: { folder: '/mnt/nas' } } } }]);
  await waitFor(() => expect(rowOf('By instance', 'wiki')).toHaveTextContent('Succeeded'));
  await user.click(within(rowOf('Jobs', 'Nightly')).getByRole('button', { name: 'Run now' }));
  await waitFor(() => expect(rowOf('Jobs', 'Nightly')).toHaveTextContent('5 of 6 succeeded'));
  await chooseJobAction(user, 'Nightly', 'Show run history');
  const results = within(await screen.findByRole('table', { name: 'Results by instance' }));
  expect(results.getByRole('row', { name: /^nvr atlas Failed/ })).toBeVisible();
  expect(results.getByRole('row', { name: /^wiki borea Succeeded/ })).toBeVisible();
  expect(screen.getByRole('dialog')).toHaveTextContent(/Results from \w+ are missing.*attach the disk/);
});

it('pauses a job, and asks before deleting it', async () => {
  const { user } = await openPage('backed_up');
  await createJob(user);
  await chooseJobAction(user, 'Nightly', 'Pause job');
  await waitFor(() => expect(rowOf('By instance', 'wiki')).toHaveTextContent('Not backed up'));
  await chooseJobAction(user, 'Nightly', 'Delete job…');
  await user.click(await screen.findByRole('button', { name: 'Delete job' }));
  await waitFor(() => expect(screen.queryByRole('row', { name: /^Nightly/ })).toBeNull());
});

it('backs up one instance now, to the target that the user chooses', async () => {
  const { user, platform } = await openPage('backed_up');
  await user.click(screen.getByRole('button', { name: 'New backup job' }));
  await user.clear(await screen.findByLabelText('Folder'));
  await user.type(screen.getByLabelText('Folder'), '/mnt/usb');
  await user.selectOptions(screen.getByRole('combobox', { name: 'Retention' }), 'Custom');
  await user.type(screen.getByLabelText('Hourly'), '48');
  await user.click(screen.getByRole('button', { name: 'Create job' }));
  await screen.findByRole('button', { name: 'More actions for job Nightly' });

  await user.click(within(rowOf('By instance', 'mail')).getByRole('link'));
  await user.click(await screen.findByRole('button', { name: 'Back up now…' }));
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup target' }), '/mnt/usb');
  await user.click(screen.getByRole('button', { name: 'Back up now' }));

  await screen.findByText('The backup of mail has started.');
  expect(actionsSent(platform)).toMatchObject([
    { action: { kind: 'save_job', spec: { retention: { hourly: 48, daily: 7 } } } },
    { action: { kind: 'back_up_instance', target: { folder: '/mnt/usb' } } },
  ]);
});

it('keeps the job form and its input if the name is taken', async () => {
  const refusal = { code: 'name_taken', message: 'taken', details: { name: 'Weekly', why: 'backup_job' } } as const;
  const { user } = await openPage('backed_up', { refuse: ({ args }) => (JSON.stringify(args).includes('"save_job"') ? refusal : undefined) });
  await user.click(screen.getByRole('button', { name: 'New backup job' }));
  await screen.findByLabelText('Instances to back up');
  const form = within(screen.getByRole('dialog'));
  await user.clear(form.getByLabelText('Name'));
  await user.type(form.getByLabelText('Name'), 'Weekly');
  await user.click(form.getByRole('button', { name: 'Create job' }));

  expect(await form.findByText('A backup job named “Weekly” already exists.')).toBeVisible();
  expect(form.getByLabelText('Name')).toHaveValue('Weekly');
});

it('keeps the job form open if the target is refused', async () => {
  const { user } = await openPage('backed_up');
  await user.click(screen.getByRole('button', { name: 'New backup job' }));
  await user.clear(await screen.findByLabelText('Folder'));
  await user.type(screen.getByLabelText('Folder'), '/nowhere');
  await user.click(screen.getByRole('button', { name: 'Create job' }));
  await screen.findByText(/There is no folder \/nowhere/);
  expect(screen.getByText(/^\w+ refused the job$/)).toBeVisible();
  expect(screen.queryByText(/^AGE-SECRET-KEY-1/)).toBeNull();
});
