// A host's physical disks: their health, their use as storage, mirrors and evacuation.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/disks/EvacuateDiskDialog';
import '../features/disks/ReplaceDiskDialog';
import '../features/disks/UseDiskDialog';
import './pages/HostPage';
import type { ApiError } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import { openScene } from '../testing/openScene';

const ATLAS = fixtureId(2);
const CYGNUS = fixtureId(4);

let app: ReturnType<typeof openScene>;
const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command).map(({ args }) => args);
const click = async (label: string) => fireEvent.click(await screen.findByLabelText(label));
const enter = async (label: string, value: string) => fireEvent.change(await screen.findByLabelText(label), { target: { value } });
const submit = async (label: string) => fireEvent.click(await screen.findByText(label));
const dialogClosed = () => waitFor(() => expect(document.querySelector('dialog')).toBeNull());
const rowOf = async (serial: string) => (await screen.findByText(serial, { selector: 'td code' })).closest('tr') ?? expect.fail();
const refusing = (command: string, error: ApiError): Partial<Script> => ({ refuse: ({ name }) => (name === command ? error : undefined) });

function openDisks(host: string, script: Partial<Script> = {}) {
  app = openScene('disks', script);
  act(() => app.session.view.getState().navigate({ page: 'host', id: host, tab: 'disks' }));
}

beforeEach(() => initI18n('en'));
afterEach(() => app.session.dispose());

it('opens on the failing disk, and says why a disk in use cannot be erased', async () => {
  openDisks(ATLAS);
  expect(await screen.findByText(/spare blocks are running out. It has had 1,312 media errors. Evacuate/)).toBeVisible();
  expect(await rowOf('ZW60C3C3')).toHaveTextContent('Healthyasleep');

  const inUse = await rowOf('575836F6F6F6');
  expect(within(inUse).queryByText('Use this disk…')).toBeNull();
  fireEvent.click(inUse);
  expect(screen.getByText(/part of an active volume, so it cannot be erased/)).toBeVisible();
  expect(screen.getByText('This kind of disk does not report its health.')).toBeVisible();
});

it('erases a disk with data only once its serial number is typed, and names the storage as the other hosts do', async () => {
  openDisks(CYGNUS);
  await click('Use this disk… (sdc)');
  await enter('Mirror with', '2239E66D4D4D');
  await enter('Serial number of sdd', 'ZW60C3C3');
  await submit('Erase and create storage');
  expect(sent('create_disk_storage')).toEqual([]);

  await enter('Serial number of sdd', ' 2239e66d4d4d');
  await submit('Erase and create storage');
  await dialogClosed();
  const disks = [{ id: 'ZW60C3C3' }, { id: '2239E66D4D4D', confirmation: '2239e66d4d4d' }];
  expect(sent('create_disk_storage')).toEqual([{ host: CYGNUS, request: { name: 'ssd', disks, make_default: true } }]);
  await waitFor(async () => expect(await rowOf('ZW60C3C3')).toHaveTextContent('Storage: ssdSynchronizing: 0%'));
});

it('asks for the serial number if the host finds data on a disk that looked empty', async () => {
  openDisks(CYGNUS, refusing('create_disk_storage', { code: 'wrong_state', message: '', details: { why: 'disk_has_data', disk: 'ZW60C3C3' } }));
  await click('Use this disk… (sdc)');
  await submit('Erase and create storage');
  expect(await screen.findByLabelText('Serial number of sdc')).toHaveValue('');
});

it('does not offer a second erasure if the storage has not become the default', async () => {
  openDisks(CYGNUS);
  const { platform } = app;
  await click('Use this disk… (sdc)');
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation((name, args) =>
    name === 'create_disk_storage' ? Promise.resolve({ name: 'ssd', is_default: false } as never) : call(name, args),
  );

  await submit('Erase and create storage');
  await dialogClosed();
  expect(screen.getByText(/^Storage ssd was added, but has not become the default/)).toBeVisible();
});

it('attaches a former storage, and rebuilds a mirror on an empty disk', async () => {
  openDisks(ATLAS);
  await click('Attach (sde)');
  expect(await screen.findByText('Storage archive is attached to atlas, with its data.')).toBeVisible();

  await click('Replace disk… (sdb)');
  await submit('Erase and rebuild');
  await dialogClosed();
  expect(sent('replace_mirror_disk')).toEqual([{ host: ATLAS, name: 'bulk', request: { disk: { id: 'ZW60C3C3' } } }]);
  expect(await screen.findByText('Rebuilding: 37%')).toBeVisible();
  expect(screen.getByLabelText('Replace disk… (sda)')).toHaveAccessibleDescription('Wait until the mirror is in sync.');
});

it('leads from the alert to the plan of an evacuation, which starts only on request', async () => {
  app = openScene('disks');
  expect(await screen.findByText(/It holds db, files, and shop. No other copy exists of files./)).toBeVisible();
  await submit('Evacuate disk…');

  const plan = await screen.findByLabelText('Plan');
  expect(plan).toHaveTextContent(/^filesCannot move: no other.*dbMigrates to borea.*shopMoves to the local disk.*Images.*5.2 GiB$/);
  expect(sent('evacuate_storage')).toEqual([]);

  await submit('Start evacuation');
  await dialogClosed();
  expect(sent('evacuate_storage')).toEqual([{ host: ATLAS, name: 'ssd' }]);
});
