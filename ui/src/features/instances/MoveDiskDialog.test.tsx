import { act, screen, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the lazily imported modules, so that the test does not time out on them under load.
import './MoveDiskDialog';
import '../../app/pages/InstancePage';
import type { Storage } from '../../api/generated/contract';
import { initI18n } from '../../i18n';
import { buildStorage, SCENES } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

const STORAGES: Storage[] = [
  buildStorage('away', '/mnt/away', 'it is not mounted'),
  { ...buildStorage('full', '/mnt/full'), free_mib: 1 },
  buildStorage('nas', '/mnt/nas'),
  { ...buildStorage('vms', 'rbd:vms'), kind: 'ceph' },
];

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the dialog from the Hardware tab of a running QEMU instance that has snapshots. */
async function openDialog() {
  const pool = SCENES['snapshots']?.();
  if (!pool) throw new Error('no scene');
  const machines = pool.machines.map((host) => ({ ...host, usage: host.usage && { ...host.usage, storages: STORAGES } }));
  const instances = pool.instances.map(({ machine, instance }) => ({
    machine,
    instance: { ...instance, engine: instance.engine && { ...instance.engine, kind: 'qemu' as const } },
  }));
  const scene = openScene('snapshots', { pool: { ...pool, machines, instances } });
  session = scene.session;
  const { id } = await vi.waitUntil(() =>
    [...session.pool.getState().pool.instances.values()].flat().find((instance) => instance.state === 'running' && instance.snapshots?.length),
  );
  act(() => session.view.getState().navigate({ page: 'instance', id, tab: 'hardware' }));
  await scene.user.click(await screen.findByRole('button', { name: /^Move disk…/ }));
  const dialog = within(await screen.findByRole('dialog'));
  return {
    user: scene.user,
    dialog,
    choose: (storage: string) => scene.user.selectOptions(dialog.getByLabelText('Target storage'), storage),
    submit: () => scene.user.click(dialog.getByRole('button', { name: 'Move disk' })),
    requests: () => scene.platform.commands.flatMap((command) => (command.name === 'move_disk' ? [command.args.request] : [])),
  };
}

it('proposes a storage that has room, and shows the move on the Hardware tab', async () => {
  const { dialog, submit, requests } = await openDialog();
  expect(dialog.getByText(/Its snapshots move with it/)).toBeVisible();
  await submit();
  expect(requests()).toEqual([{ disk: 0, storage: 'nas' }]);
  expect(await screen.findByText('Moving disk 1 to: nas')).toBeVisible();
  expect(screen.getByRole('button', { name: /^Resize…/ })).toHaveAttribute('aria-disabled', 'true');
});

it('refuses an unusable storage, and deletes snapshots only with consent', async () => {
  const { user, dialog, choose, submit, requests } = await openDialog();
  for (const storage of ['away', 'full', 'vms']) {
    await choose(storage);
    await submit();
  }
  expect(requests()).toEqual([]);
  await user.click(dialog.getByRole('checkbox', { name: /^Delete the instance’s/ }));
  await submit();
  expect(requests()).toEqual([{ disk: 0, storage: 'vms', delete_snapshots: true }]);
});
