import { describe, expect, it } from 'vitest';

import { buildInstance } from '../../platform/testing/scenes';
import { needsRestart } from './changeEffects';
import { updateFromForm, supportedHypervisors, formFromSpec } from './editForm';

const spec = { ...buildInstance({ number: 1, host: 1, name: 'web-1', mib: 128 }).spec, disks: [{ size_mib: 8 }] };

describe('editing an instance', () => {
  it('produces no update if nothing changed', () => {
    expect(updateFromForm(formFromSpec(spec), spec)).toBeUndefined();
  });

  it('changes the group without a restart and rejects an invalid group name', () => {
    const change = updateFromForm({ ...formFromSpec(spec), group: 'shop' }, spec);
    expect(change).toEqual({ group: 'shop' });
    expect(change && needsRestart(change, { spec })).toBe(false);
    expect(updateFromForm({ ...formFromSpec(spec), group: 'My shop' }, spec)).toBeUndefined();
  });

  it('changes the hypervisor with a restart, and excludes QEMU if the network is limited', () => {
    const change = updateFromForm({ ...formFromSpec(spec), engine: 'qemu' }, spec);
    expect(change).toEqual({ engine: 'qemu' });
    expect(change && needsRestart(change, { spec })).toBe(true);
    expect(supportedHypervisors(spec)).toContain('qemu');
    expect(supportedHypervisors({ ...spec, networks: [{ limit: { mbit_per_second: 20 } }] })).not.toContain('qemu');
  });

  it('updates the SSH keys and rejects text that is not a key', () => {
    const withCloudInit = { ...spec, first_boot: { user: 'ada', ssh_keys: ['ssh-ed25519 AAAAlaptop'], time_zone: null } };
    expect(updateFromForm({ ...formFromSpec(withCloudInit), sshKeys: 'ssh-ed25519 AAAAlaptop\n' }, withCloudInit)).toBeUndefined();
    expect(updateFromForm({ ...formFromSpec(withCloudInit), sshKeys: ' ssh-ed25519 AAAAdesk' }, withCloudInit)).toEqual({ ssh_keys: ['ssh-ed25519 AAAAdesk'] });
    expect(updateFromForm({ ...formFromSpec(withCloudInit), sshKeys: 'my key' }, withCloudInit)).toBeUndefined();
  });

  it('adds a LAN interface on a VLAN, and changes or clears the VLAN', () => {
    const single = { ...spec, networks: [{}] };
    expect(updateFromForm({ ...formFromSpec(single), audience: 'lan', vlan: '20' }, single)?.networks).toEqual([{}, { lan: { vlan: 20 } }]);
    const tagged = { ...spec, networks: [{}, { lan: { vlan: 20 }, limit: { mbit_per_second: 5 } }] };
    expect(updateFromForm({ ...formFromSpec(tagged), vlan: '' }, tagged)).toEqual({ networks: [{}, { lan: {}, limit: { mbit_per_second: 5 } }] });
    expect(updateFromForm({ ...formFromSpec(tagged), vlan: '4095' }, tagged)).toBeUndefined();
    expect(updateFromForm({ ...formFromSpec(tagged), audience: 'me', vlan: 'x' }, tagged)?.networks).toEqual([{}]);
  });

  it('never adds, removes or retags custom NICs', () => {
    const layouts: Pick<typeof spec, 'networks' | 'hardware'>[] = [
      { networks: [{ lan: { vlan: 5 } }] },
      { networks: [{}, { lan: {} }, { lan: { vlan: 5 } }] },
      { networks: [{}, {}], hardware: { nics: [{}, { isolated_network: 'lab' }] } },
      { networks: [{}, { lan: {} }], hardware: { nics: [{}, { trunk: [7] }] } },
    ];
    for (const custom of layouts.map((layout) => ({ ...spec, ...layout }))) {
      for (const audience of ['network', 'lan']) expect(updateFromForm({ ...formFromSpec(custom), audience, vlan: '9' }, custom)?.networks).toBeUndefined();
    }
  });

  it('changes the start order without a restart', () => {
    const change = updateFromForm({ ...formFromSpec(spec), priority: '10' }, spec);
    expect(change).toEqual({ autostart: { priority: 10, delay_s: 0 } });
    expect(change && needsRestart(change, { spec })).toBe(false);
    expect(updateFromForm({ ...formFromSpec(spec), priority: '101' }, spec)).toBeUndefined();
  });
});
