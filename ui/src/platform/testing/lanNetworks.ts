// The pool's LAN networks and the hosts' interfaces for the scripted platform.

import type { Command, HostLink, NamedLanNetwork, Task } from '../../api/generated/contract';

const LAN_COMMANDS = ['list_lan_networks', 'set_lan_network', 'remove_lan_network', 'list_host_interfaces', 'change_host_interface'] as const;

type LanCommand = Extract<Command, { name: (typeof LAN_COMMANDS)[number] }>;

export function isLanNetworkCommand(command: Command): command is LanCommand {
  return LAN_COMMANDS.some((name) => name === command.name);
}

/** The first host of the scene `hardware` has it. */
export const SAMPLE_LAN_NETWORK: NamedLanNetwork = { name: 'dmz', settings: { vlan: 20, interface: 'eno2' } };

export const SAMPLE_LINKS: readonly HostLink[] = [
  { name: 'eno1', kind: 'nic', port_of: null, has_carrier: true, addresses: ['192.168.1.10/24'] },
  { name: 'eno2', kind: 'nic', port_of: null, has_carrier: false, addresses: [] },
  { name: 'eno3', kind: 'nic', port_of: 'br0', has_carrier: true, addresses: [] },
  { name: 'br0', kind: 'bridge', port_of: null, has_carrier: true, addresses: [] },
];

export function createRunningTask(kind: Task['kind'], name: string): Task {
  const now = new Date().toISOString();
  return {
    id: '00000000-0000-7000-8000-0000000000b0',
    kind,
    target: { name, instance: null, destination: null },
    started_by: null,
    state: 'running',
    percent: null,
    steps: [],
    error: null,
    started_at: now,
    updated_at: now,
    finished_at: null,
    dismissed: false,
    can_cancel: false,
    can_retry: false,
  };
}

export class ScriptedLanNetworks {
  private readonly networks = new Map([[SAMPLE_LAN_NETWORK.name, SAMPLE_LAN_NETWORK]]);

  handle({ name, args }: LanCommand): unknown {
    switch (name) {
      case 'list_lan_networks':
        return [...this.networks.values()];
      case 'set_lan_network':
        this.networks.set(args.name, { name: args.name, settings: args.request.settings });
        return null;
      case 'list_host_interfaces':
        return SAMPLE_LINKS;
      case 'change_host_interface':
        return createRunningTask('interface_change', args.request.name);
      case 'remove_lan_network':
        this.networks.delete(args.name);
        return null;
    }
  }
}
