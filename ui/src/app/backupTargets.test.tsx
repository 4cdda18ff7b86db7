// Scenarios with S3 and SFTP targets and off-site copies.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/BackupsPage';
import '../features/backups/BackupDialogs';
import type { BackupAction, BackupActionResult, BackupStatus, S3Bucket } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { CommandRefused } from '../platform';
import { SFTP_HOST_KEY } from '../platform/testing/backupTargets';
import type { ScriptedPlatform } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const BUCKET: S3Bucket = { endpoint: 'https://s3.example.com', bucket: 'vault', prefix: '', region: '', access_key_id: 'KEY', is_dns_style: false };
const RETENTION = { daily: 7, weekly: 0, monthly: 0 };
const SAVE_VAULT: BackupAction = { kind: 'save_target', id: 'vault', target: { spec: { name: 'Vault', s3: BUCKET } } };
const SAVE_JOB: BackupAction = {
  kind: 'save_job',
  id: 'nightly',
  spec: {
    name: 'Nightly',
    schedule: { start: '02:00', time_zone: 'UTC', every_hours: 24, days: [] },
    retention: RETENTION,
    target: { folder: '/mnt/nas' },
    is_paused: false,
  },
};
const COPY_TO_VAULT: BackupAction = { kind: 'set_offsite_copy', job: 'nightly', copy: { target: { folder: 'target:vault' }, retention: RETENTION } };

let session: Session;

async function openPage(...setup: BackupAction[]) {
  const app = openScene('backed_up');
  session = app.session;
  const link = await screen.findByRole('link', { name: 'Backups' });
  for (const action of setup) await app.platform.call('host_backups', { machine: '', action });
  await app.user.click(link);
  await refresh();
  await screen.findByRole('button', { name: 'Add target' });
  return app;
}

const refresh = () => act(() => session.backups.refresh([...session.pool.getState().pool.order]));
const lastSent = ({ commands }: ScriptedPlatform, kind: BackupAction['kind']) =>
  commands.flatMap((command) => (command.name === 'host_backups' && command.args.action.kind === kind ? [command.args.action] : [])).at(-1);
const button = (name: string) => screen.getByRole('button', { name });

function fill(values: Record<string, string>) {
  for (const [label, value] of Object.entries(values)) fireEvent.change(within(screen.getByRole('dialog')).getByLabelText(label), { target: { value } });
}

function changeStatus(platform: ScriptedPlatform, change: (status: BackupStatus, host: string) => BackupStatus) {
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    const status = name === 'host_backups' ? (response as BackupActionResult).backups : undefined;
    return status ? ({ backups: change(status, (args as { machine: string }).machine) } as typeof response) : response;
  });
  return refresh();
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('tests an S3 target, and forgets the result when its settings change', async () => {
  const { user, platform } = await openPage();
  await user.click(button('Add target'));
  await screen.findByLabelText('Endpoint');
  fill({ Name: 'Vault', Endpoint: ' s3.example.com', Bucket: 'missing', 'Access key ID': 'KEY', 'Secret access key': 'secret' });
  await user.click(button('Test connection'));
  await screen.findByText('The bucket does not exist.');
  fill({ Bucket: 'vault' });
  expect(screen.queryByText('The bucket does not exist.')).toBeNull();
  await user.click(button('Save target'));
  await screen.findByText('https://s3.example.com/vault');
  expect(lastSent(platform, 'save_target')).toMatchObject({ target: { spec: { name: 'Vault', s3: BUCKET }, secret_access_key: 'secret' } });
});

it('saves an SFTP target only with a host key that the user has confirmed for that server', async () => {
  const { user, platform } = await openPage();
  await user.click(button('Add target'));
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Type' }), 'SFTP server');
  await screen.findByText(/^ssh-ed25519 .* millpond-backups$/);
  const confirmHostKey = async () => {
    await user.click(button('Save target'));
    expect(lastSent(platform, 'save_target')).toBeUndefined();
    await user.click(button('Test connection'));
    await screen.findByText(`ssh-ed25519 ${SFTP_HOST_KEY.fingerprint}`);
    await user.click(button('Trust host key'));
    await screen.findByText(/^Connection works/);
  };
  fill({ Name: 'NAS', Server: 'nas', User: 'backup', Folder: '/srv' });
  await confirmHostKey();
  fill({ Server: 'other' });
  await confirmHostKey();
  await user.click(button('Save target'));
  expect(lastSent(platform, 'save_target')).toMatchObject({ target: { spec: { sftp: { host: 'other', port: 22, host_key: SFTP_HOST_KEY.key } } } });
});

it('enables an off-site copy, and restores from it without the recovery key', async () => {
  const { user, platform } = await openPage(SAVE_VAULT, SAVE_JOB);
  await user.click(await screen.findByRole('button', { name: 'More actions for job Nightly' }));
  await user.click(screen.getByRole('menuitem', { name: 'Configure off-site copy…' }));
  await screen.findByLabelText('Upload limit (Mbit/s)');
  fill({ 'Upload limit (Mbit/s)': '50' });
  await user.click(button('Enable off-site copy'));
  await within(screen.getByRole('table', { name: 'Jobs' })).findByText('Up to date');
  expect(lastSent(platform, 'set_offsite_copy')).toEqual({ ...COPY_TO_VAULT, copy: { ...COPY_TO_VAULT.copy, upload_mbit_per_s: 50 } });

  await user.click(button('Restore from backup…'));
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, on Vault');
  screen.getByText(/Not needed for this host’s own off-site copies/);
  await user.click(button('List backups'));
  expect(platform.commands.filter(({ name }) => name === 'backups_find').at(-1)).toMatchObject({ args: { place: { folder: 'target:vault', key: '' } } });
});

it('leads to the off-site copy if a restore fails, and drops the error with its source', async () => {
  const { user, platform } = await openPage(SAVE_VAULT, SAVE_JOB, COPY_TO_VAULT);
  const refusal = new CommandRefused({ error: { code: 'backup_failed', message: 'the share is gone', details: {} }, machine: null, request_id: '1' });
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    if (JSON.stringify(args).includes('"restore"')) throw refusal;
    return name === 'backups_find' ? ([] as never) : call(name, args);
  });

  await user.click(button('Restore from backup…'));
  await screen.findByLabelText('Restore point');
  const form = within(screen.getByRole('dialog'));
  await user.click(form.getByRole('button', { name: 'Restore instance' }));
  expect(await form.findByText(/^The job also keeps an off-site copy on Vault\./)).toBeVisible();

  await user.selectOptions(form.getByRole('combobox', { name: 'Backup source' }), 'Backups of any host, on Vault');
  expect(form.queryByText(/The share is gone/)).toBeNull();

  await user.click(form.getByRole('button', { name: 'List backups' }));
  expect(await form.findByText(/listed only with the recovery key/)).toBeVisible();
});

it('reports a failing copy with its cause', async () => {
  const { platform } = await openPage(SAVE_VAULT, SAVE_JOB, COPY_TO_VAULT);
  const problem = { code: 'backup_failed', message: 'cannot use backup target Vault: timed out', details: {} } as const;
  await changeStatus(platform, (status) => ({
    ...status,
    jobs: (status.jobs ?? []).map((view) => ({ ...view, ...(view.offsite && { offsite: { ...view.offsite, problem } }) })),
  }));
  await screen.findAllByText(/^Off-site copy of Nightly failed on/);
  expect(screen.getAllByText(/timed out/).length).toBeGreaterThan(0);
  expect(within(screen.getByRole('table', { name: 'Jobs' })).queryByText('Up to date')).toBeNull();
});

it.each([
  ['warns if a slow save has undone another edit', 'eu-west', true],
  ['stays quiet if the other save changed nothing', '', false],
])('%s', async (_description, region, isUndone) => {
  const { user, platform } = await openPage(SAVE_VAULT);
  const call = platform.call.bind(platform);
  const { backups } = await session.platform.call('host_backups', { machine: session.pool.getState().pool.order[0] ?? '', action: { kind: 'look' } });
  const [target] = backups?.remote_targets ?? [];
  if (!target) throw new Error('expected a target');

  // Someone else's save is stored, and shows in a poll, while the host has yet to store this one.
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    if (!JSON.stringify(args).includes('save_target')) return call(name, args);
    await call('host_backups', { machine: '', action: { kind: 'save_target', id: 'vault', target: { spec: { name: 'Vault', s3: { ...BUCKET, region } } } } });
    await session.backups.refresh(session.pool.getState().pool.order);

    const saved = { ...target, spec: { ...target.spec, name: 'Safe' }, changed_at: new Date(Date.now() + 1000).toISOString() };
    return { backups: { instances: [], remote_targets: [saved] } } as never;
  });

  act(() => session.view.getState().openDialog({ kind: 'backup_target', host: session.pool.getState().pool.order[0] ?? '', target }));
  await screen.findByRole('dialog');
  fill({ Name: 'Safe' });
  await user.click(button('Save target'));

  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  expect(screen.queryByText('Saving Safe undid someone else’s change') !== null).toBe(isUndone);
});

it('locks a target after saying that it is final, and stops locking it', async () => {
  const { user, platform } = await openPage(SAVE_VAULT);
  const openLock = async () => {
    await user.click(await screen.findByRole('button', { name: 'More actions for target Vault' }));
    await user.click(screen.getByRole('menuitem', { name: 'Lock backups…' }));
    await screen.findByText(/cannot be undone/);
  };

  await openLock();
  fill({ Days: '3650' });
  await user.click(button('Lock backups'));
  expect(lastSent(platform, 'set_target_lock')).toBeUndefined();

  fill({ Days: '14' });
  await user.click(button('Lock backups'));
  await within(screen.getByRole('table', { name: 'S3 and SFTP targets' })).findByText('14 days');

  await openLock();
  await user.click(screen.getByRole('checkbox', { name: 'Lock new backups' }));
  await user.click(button('Stop locking'));
  await screen.findByText('Not locked');
});

it('lists the backups of a locked target as of a date, and withdraws them when the date changes', async () => {
  const { user, platform } = await openPage(SAVE_VAULT, { kind: 'set_target_lock', id: 'vault', days: 30 });
  await user.click(button('Restore from backup…'));
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Backup source' }), 'Backups of any host, on Vault');
  await user.click(await screen.findByRole('checkbox', { name: /as of an earlier date/ }));

  fill({ 'As of': '2027-01-03T18:30' });
  await user.click(button('List backups'));
  const folder = `target:vault@${new Date(2027, 0, 3, 18, 30, 59, 999).toISOString()}`;
  expect(platform.commands.filter(({ name }) => name === 'backups_find').at(-1)).toMatchObject({ args: { place: { folder } } });
  await screen.findByLabelText('Restore point');

  fill({ 'As of': '2027-01-02T18:30' });
  expect(screen.queryByLabelText('Restore point')).toBeNull();
});
