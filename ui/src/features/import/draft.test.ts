import { expect, it } from 'vitest';

import type { InstanceSpec } from '../../api/generated/contract';
import { withAvailableNetwork } from '../../domain/vmImport';
import { buildSourceVm } from '../../platform/testing/imports';
import { buildHost } from '../../platform/testing/scenes';
import { checkDraft, createDrafts, hasProblems, toSpec, type ImportDraft } from './draft';

const HARDWARE = {
  firmware: 'secure_boot',
  cpu_topology: { sockets: 2, threads_per_core: 1 },
  nics: [{ mac: 'a', trunk: [30, 40] }, { mac: 'b' }, { mac: 'c' }],
  boot_order: [
    { kind: 'nic', index: 1 },
    { kind: 'nic', index: 2 },
    { kind: 'disk', index: 1 },
  ],
} satisfies InstanceSpec['hardware'];
const ROUTER = buildSourceVm(100, 'router', { vcpus: 4, gib: 2, disksGib: [8, 8], vlans: [20, 0, 50], hardware: HARDWARE });

function draftWith(change: Partial<ImportDraft>): ImportDraft {
  const [draft] = createDrafts([ROUTER], null, new Set());
  if (!draft) throw new Error('no draft');
  return { ...draft, ...change };
}

const nic = (network: ImportDraft['nics'][number]['network'], vlan = '', isolated = '') => ({ network, vlan, isolated });

it('leaves the proposed spec unchanged by default', () => expect(toSpec(draftWith({}))).toEqual(ROUTER.spec));

it('gives VMs with the same name different ones', () =>
  expect(createDrafts([ROUTER, ROUTER], null, new Set(['router'])).map(({ name }) => name)).toEqual(['router-2', 'router-3']));

it('keeps MAC addresses and the boot order with their NICs when one is left out', () => {
  const { networks, hardware } = toSpec(draftWith({ nics: [nic('pool'), nic('none'), nic('isolated', '50', 'lab')] }));
  expect(networks).toEqual([{}, {}]);
  expect(hardware?.nics).toEqual([
    { mac: 'a', trunk: [] },
    { mac: 'c', isolated_network: 'lab' },
  ]);
  expect(hardware?.boot_order).toEqual([
    { kind: 'nic', index: 1 },
    { kind: 'disk', index: 1 },
  ]);
});

it('puts every disk on the chosen storage pool, and drops a topology that no longer applies', () => {
  const { disks, hardware } = toSpec(draftWith({ storage: 'nas', vcpus: '3' }));
  expect(disks.map(({ storage }) => storage)).toEqual(['nas', 'nas']);
  expect(hardware).not.toHaveProperty('cpu_topology');
});

it.each<Partial<ImportDraft>>([{ name: 'My VM' }, { vcpus: '0' }, { memoryMib: 'lots' }, { nics: [nic('lan', '4095')] }, { nics: [nic('isolated')] }])(
  'rejects %o',
  (change) => {
    expect(hasProblems(checkDraft(draftWith({}), false))).toBe(false);
    expect(hasProblems(checkDraft(draftWith(change), false))).toBe(true);
  },
);

it('proposes the pool network only if no host can bridge to its LAN', () => {
  const options = { number: 1, name: 'atlas', gib: 8, threads: 4 };
  expect(withAvailableNetwork(ROUTER.spec, [buildHost(options)]).networks[0]).toEqual({});
  expect(withAvailableNetwork(ROUTER.spec, [buildHost(options), buildHost({ ...options, clusterPeers: [] })])).toBe(ROUTER.spec);
});
