import { screen } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { initI18n } from '../../i18n';
import { fixtureId, buildPool, buildStorage } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/**
 * Renders two clustered hosts that each allocate `allocatedMib` on a NAS. tiny-1 has its disk on the NAS, tiny-2 on
 * its host.
 */
function renderPool(allocatedMib: number) {
  const peers = [{ machine: fixtureId(900_001), name: 'pc1', state: 'up' } as const];
  const snapshot = buildPool(
    [1, 2].map((number) => ({ number, name: `pc${String(number)}`, gib: 16, clusterPeers: peers })),
    [1, 2].map((number) => ({ number, host: 2, name: `tiny-${String(number)}`, mib: 512, snapshots: [] })),
  );
  const storages = [{ ...buildStorage('nas', '/mnt/nas'), promised_mib: allocatedMib }];
  const hosts = snapshot.machines.map((host) => ({ ...host, usage: host.usage && { ...host.usage, storages } }));
  const instances = snapshot.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: instance.spec.name === 'tiny-1' ? { ...instance, spec: { ...instance.spec, disks: [{ size_mib: 1024, storage: 'nas' }] } } : instance,
  }));
  const scene = openScene('one', { pool: { ...snapshot, machines: hosts, instances } });
  session = scene.session;
  return scene;
}

it('names the storage that the disk tile excludes', async () => {
  renderPool(2048);
  expect(await screen.findByRole('link', { name: 'Local disks allocated' })).toHaveAttribute(
    'data-tip',
    expect.stringMatching(/Not included: 4\sGiB on nas\.$/),
  );
});

it('does not mention a storage that holds no disks', async () => {
  renderPool(0);
  expect(await screen.findByRole('link', { name: 'Disk allocated' })).not.toHaveAttribute('data-tip');
});

it('counts an instance on a NAS as unreplicated without reporting its disk as at risk', async () => {
  renderPool(1024);
  await screen.findByText('1 instance has no replica or backup');
  const note = await screen.findByText(/The disks of tiny-1 are on shared storage/);
  expect(note.textContent).toMatch(/^(?:(?!tiny-1).)*tiny-2(?:(?!tiny-1).)*The disks of tiny-1 /);
});
