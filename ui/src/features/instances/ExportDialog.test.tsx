import { act, screen } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the lazily imported dialog, so that the test does not time out on it under load.
import './ExportDialog';
import { initI18n } from '../../i18n';
import type { Script } from '../../platform/testing/scripted';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the dialog for a running instance that has snapshots, and chooses a folder. */
async function openDialog(script: Partial<Script> = {}) {
  const scene = openScene('snapshots', { chosenFile: () => '/home/ada/vms', ...script });
  session = scene.session;
  const { id, snapshots } = await vi.waitUntil(() =>
    [...session.pool.getState().pool.instances.values()].flat().find((instance) => instance.state === 'running' && instance.snapshots?.length),
  );
  act(() => session.view.getState().openDialog({ kind: 'export', id, snapshot: undefined }));
  await scene.user.click(await screen.findByRole('button', { name: 'Choose folder…' }));
  const snapshot = snapshots?.[0]?.id ?? '';
  const start = () => scene.user.click(screen.getByRole('button', { name: 'Export instance' }));
  const chooseSnapshot = () => scene.user.selectOptions(screen.getByLabelText('Disks to export'), snapshot);
  const sent = (name: string) => scene.platform.commands.filter((command) => command.name === name);
  return { user: scene.user, id, snapshot, start, chooseSnapshot, sent };
}

it('exports a running instance only from a snapshot, and lists the files and what to check', async () => {
  const { id, snapshot, start, chooseSnapshot, sent } = await openDialog();
  await start();
  expect(sent('export_start')).toEqual([]);
  await chooseSnapshot();
  await start();
  expect(await screen.findByText('Saved in /home/ada/vms.')).toBeVisible();
  expect(sent('export_start')).toMatchObject([{ args: { target: { instance: id, folder: '/home/ada/vms' }, request: { format: 'ova', snapshot } } }]);
  expect(screen.getByRole('region', { name: 'Exported files' })).toHaveTextContent('web.ova');
  expect(screen.getByText(/^The disks move to a SATA controller/)).toBeVisible();
  expect(sent('export_discard')).toEqual([]);
});

it('resumes after a lost connection, and reports the end in a toast once the dialog is closed', async () => {
  let isConnected = false;
  const { user, start, chooseSnapshot, sent } = await openDialog({
    refuse: ({ name }) => (name === 'export_step' && !isConnected ? { code: 'unreachable', message: 'lost', details: { why: 'broken' } } : undefined),
  });
  await chooseSnapshot();
  await start();
  expect(await screen.findByText(/^The connection was interrupted/)).toBeVisible();
  isConnected = true;
  act(() => {
    screen.getByRole('button', { name: 'Resume export' }).click();
    session.view.getState().openDialog(undefined);
  });
  await user.click(await screen.findByRole('button', { name: 'Show export' }));
  expect(await screen.findByText('Saved in /home/ada/vms.')).toBeVisible();
  expect(sent('export_start')).toHaveLength(1);
});

it('deletes the files of an export that is cancelled during a step', async () => {
  const { id, sent } = await openDialog();
  const { hosts, instances } = session.pool.getState().pool;
  const instance = await vi.waitUntil(() => [...instances.values()].flat().find((candidate) => candidate.id === id));
  await act(async () => {
    await session.exports.start([...hosts.keys()][0] ?? '', instance, '/home/ada/vms', { format: 'libvirt' });
    session.exports.discard(id);
  });
  await vi.waitFor(() => expect(sent('export_discard')).toHaveLength(1));
  expect(sent('export_step')).toHaveLength(1);
});
