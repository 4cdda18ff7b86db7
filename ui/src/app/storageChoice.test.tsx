// Choosing where data goes: a host's default storage, the storage of each disk, and the host's memory limit.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/backups/BackupDialogs';
import '../features/capacity/MemoryLimitDialog';
import '../features/instances/DiskDialog';
import '../features/migration/MigrationDialog';
import '../features/replication/ReplicationDialog';
import './pages/HaPage';
import './pages/StoragePage';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { OpenDialog } from '../session/view';
import { openScene } from '../testing/openScene';

const ATLAS = fixtureId(2);
const BOREA = fixtureId(3);
const CYGNUS = fixtureId(4);
const DB = fixtureId(100_001);
const SHOP = fixtureId(100_003);

let app: ReturnType<typeof openScene>;
const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command).map(({ args }) => args);
const enter = async (label: string | RegExp, value: string) => fireEvent.change(await screen.findByLabelText(label), { target: { value } });
const openDialog = (dialog: OpenDialog) => act(() => app.session.view.getState().openDialog(dialog));
const optionsOf = async (label: string) =>
  [...(await screen.findByLabelText<HTMLSelectElement>(label, { selector: 'select' })).options].map(({ text }) => text);

async function submit() {
  fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());
  await waitFor(() => expect(document.querySelector('dialog')).toBeNull());
}

async function open(scene = 'disks') {
  app = openScene(scene);
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
}

beforeEach(() => initI18n('en'));
afterEach(() => app.session.dispose());

it.each([
  ['disks', DB, ['Automatic', 'Local disk', 'bulk', 'ssd']],
  ['storages', fixtureId(100_002), ['Automatic', 'Local disk', 'bulk', 'nas']],
])('offers the local disk by name: %s', async (scene, id, expected) => {
  await open(scene);
  openDialog({ kind: 'instance_disk', id });
  expect(await optionsOf('Storage')).toEqual(expected);
});

it('names the automatic storage of a migration, and forgets a choice when the target changes', async () => {
  await open();
  openDialog({ kind: 'migrate', id: SHOP, to: BOREA });
  expect(await optionsOf('Target storage')).toEqual(['Automatic (ssd)', 'Local disk (340 GiB free)', 'ssd (2.4 TiB free)']);

  await enter('Target storage', 'ssd');
  await enter('Target host', CYGNUS);
  await submit();
  expect(sent('instance_migrate')).toEqual([{ machine: ATLAS, instance: SHOP, action: { kind: 'move', to: CYGNUS } }]);
});

it('migrates each disk to its chosen storage', async () => {
  await open();
  openDialog({ kind: 'migrate', id: DB, to: BOREA });
  await enter(/^Target storage for disk 1/, 'default');
  await submit();
  expect(sent('instance_migrate_to_storages')).toMatchObject([{ storages: ['default', null] }]);
});

it('returns a replica’s storage to automatic', async () => {
  await open();
  for (const storage of ['ssd', '']) {
    openDialog({ kind: 'replication', id: DB });
    await enter(/^Target storage for disk 2/, storage);
    await submit();
    await waitFor(() =>
      expect(
        app.session.pool
          .getState()
          .pool.instances.get(ATLAS)
          ?.find(({ id }) => id === DB)?.copy?.storages,
      ).toEqual([null, storage || null]),
    );
  }
});

it('restores each disk to its chosen storage', async () => {
  await open();
  openDialog({ kind: 'restore', host: ATLAS, instance: DB });
  await enter(/^Target storage for disk 2/, 'bulk');
  await submit();
  expect(sent('host_backups')).toContainEqual({
    machine: ATLAS,
    action: { kind: 'restore', order: expect.objectContaining({ storages: [null, 'bulk'] }) as unknown },
  });
});

it('names the storages of a failover in the recovery report', async () => {
  await open();
  act(() => app.session.view.getState().navigate({ page: 'ha' }));
  expect((await screen.findByText('Storage: ssd')).closest('td')).toHaveTextContent('Manual failover to borea');
});

it('sets a host’s default storage, and reopens an evacuated one', async () => {
  await open();
  act(() => app.session.view.getState().navigate({ page: 'storage' }));
  const badgesOf = async (location: string) => (await screen.findByLabelText(location, { selector: 'button' })).parentElement;
  const choose = async (location: string, action: string) => {
    fireEvent.click(await screen.findByLabelText(`Actions for ${location}`));
    fireEvent.click(screen.getByText(action));
  };

  await choose('Local disk on atlas', 'Set as default');
  await waitFor(async () => expect(await badgesOf('Local disk on atlas')).toHaveTextContent('Default'));
  expect(sent('set_default_storage')).toEqual([{ host: ATLAS, request: { storage: 'default' } }]);

  expect(await badgesOf('old on borea')).toHaveTextContent('No new data');
  await choose('old on borea', 'Reopen storage');
  expect(sent('reopen_storage')).toEqual([{ host: BOREA, name: 'old' }]);
});

it('sets and removes a host’s memory limit', async () => {
  await open();
  openDialog({ kind: 'memory_limit', host: ATLAS });
  expect(await screen.findByLabelText('Memory limit, MiB')).toHaveValue('');
  await enter('Memory limit, MiB', '8 GiB');
  expect(screen.getByText(/already have 14 GiB. They keep running/)).toBeVisible();
  await submit();

  openDialog({ kind: 'memory_limit', host: ATLAS });
  expect(await screen.findByLabelText('Memory limit, MiB')).toHaveValue('8192');
  await enter('Memory limit, MiB', '');
  await submit();
  expect(sent('set_memory_limit')).toEqual([
    { host: ATLAS, request: { limit_mib: 8192 } },
    { host: ATLAS, request: {} },
  ]);
});
