import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the lazily imported dialog, so that the test does not time out on it under load.
import '../BackupDialogs';
import { initI18n } from '../../../i18n';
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
  return { ...scene, click, sent };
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
