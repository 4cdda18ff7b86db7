import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the lazily imported dialog, so that the test does not time out on it under load.
import '../BackupDialogs';
import type { Task } from '../../../api/generated/contract';
import { initI18n } from '../../../i18n';
import { buildFileRestoreTask } from '../../../platform/testing/backupFiles';
import type { Script } from '../../../platform/testing/scripted';
import type { Session } from '../../../session';
import { openScene } from '../../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the newest backup of the first host by way of the restore form. */
async function browse(script: Partial<Script> = {}) {
  const scene = openScene('storages', script);
  session = scene.session;
  const host = await vi.waitUntil(() => session.pool.getState().pool.order[0]);
  act(() => session.view.getState().openDialog({ kind: 'restore', host }));
  const click = async (name: string) => scene.user.click(await screen.findByRole('button', { name }, { timeout: 10_000 }));
  await click('Browse files…');
  const sent = (name: string) => scene.platform.commands.filter((command) => command.name === name);
  return { ...scene, host, click, sent };
}

it('explains volumes that cannot be opened, and saves a file from a later page by its exact path', async () => {
  const { user, click, sent } = await browse();
  expect(await screen.findByText(/^sda3 is encrypted/, {}, { timeout: 10_000 })).toBeVisible();
  expect(screen.queryByRole('button', { name: 'sda3' })).toBeNull();
  await click('vg0/root');
  await click('etc');
  expect(within(screen.getByRole('navigation', { name: 'Location' })).getByText('etc')).toHaveFocus();
  expect(await screen.findByRole('button', { name: 'Download localtime' })).toHaveAccessibleDescription(/symbolic link/);
  await click('Download 报告 100%.txt');
  expect(await screen.findByText('Saved as /home/ada/Downloads/报告 100%.txt')).toBeVisible();
  expect(sent('backup_download_start')).toMatchObject([{ args: { request: { volume: 'vg0/root', path: '/etc/报告 100%25.txt' } } }]);
  expect(sent('backup_download_discard')).toEqual([]);
  await click('Volumes');
  await user.click(within(screen.getByRole('dialog')).getByRole('button', { name: 'Close' }));
  await waitFor(() => expect(sent('backup_session_close')).toHaveLength(1));
});

it('blocks navigation during an archive, and discards it when cancelled', async () => {
  const { click, sent } = await browse();
  await click('vg0/root');
  await click('Download folder');
  await screen.findByRole('button', { name: 'Cancel download' });
  expect(screen.getByRole('button', { name: 'Volumes' })).toHaveAccessibleDescription(/^Wait for the download/);
  await click('Cancel download');
  await waitFor(() => expect(sent('backup_download_discard')).toHaveLength(1));
});

it('leaves the transfer to a browser', async () => {
  const { platform, click, sent } = await browse();
  const downloadInBrowser = vi.fn(() => Promise.resolve());
  Object.assign(platform, { downloadInBrowser });
  await click('vg0/root');
  await click('Download etc');
  expect(await screen.findByText(/^Your browser is downloading etc.tar/)).toBeVisible();
  expect(downloadInBrowser).toHaveBeenCalledOnce();
  expect(sent('backup_download_step')).toEqual([]);
});

it('opens a new session after the old one has expired', async () => {
  const { click, sent } = await browse({
    refuse: ({ name }) => (name === 'backup_session_list' ? { code: 'backup_session_not_found', message: 'expired', details: {} } : undefined),
  });
  await click('vg0/root');
  await click('Open backup again');
  await waitFor(() => expect(sent('backup_session_open')).toHaveLength(2));
});

it('restores beside the present file by default, and follows the task', async () => {
  const { platform, host, click, sent } = await browse();
  const report = (fields: Partial<Task>) => act(() => platform.emit({ kind: 'task', placed: { machine: host, task: buildFileRestoreTask(fields) } }));
  await click('vg0/root');
  await click('etc');
  await click('Restore 报告 100%.txt');
  await click('Restore into instance');

  await click('Cancel restore');
  expect(sent('backup_session_restore')).toMatchObject([
    { args: { request: { volume: 'vg0/root', path: '/etc/报告 100%25.txt', folder: null, replace: false } } },
  ]);
  expect(sent('task_control')).toMatchObject([{ args: { machine: host, action: 'cancel' } }]);

  report({ can_cancel: false });
  await waitFor(() => expect(screen.getByRole('button', { name: 'Cancel restore' })).toHaveAccessibleDescription(/too late/));
  report({ state: 'succeeded' });
  expect(await screen.findByText('Restored as /etc/报告 100%25.txt')).toBeVisible();
  await click('Back to files');
  expect(await screen.findByRole('button', { name: 'Restore localtime' })).toHaveAttribute('aria-disabled', 'false');
});

it('explains a refused restore, and keeps the form for another folder', async () => {
  const { user, click, sent } = await browse({
    refuse: ({ name }) =>
      name === 'backup_session_restore' ? { code: 'backup_failed', message: 'no', details: { why: 'no_folder', path: '/srv/50%' } } : undefined,
  });
  await click('vg0/root');
  await click('Restore etc');
  const folder = screen.getByLabelText('Destination folder');
  await user.type(folder, 'srv/50%{Enter}');
  expect(sent('backup_session_restore')).toEqual([]);

  await user.clear(folder);
  await user.type(folder, '/srv/50%');
  await user.click(screen.getByRole('checkbox', { name: /^Replace/ }));
  await click('Replace in instance');
  expect(await screen.findByText(/^The instance has no folder/)).toBeVisible();
  expect(sent('backup_session_restore')).toMatchObject([{ args: { request: { path: '/etc', folder: '/srv/50%25', replace: true } } }]);
  expect(folder).toHaveValue('/srv/50%');
});
