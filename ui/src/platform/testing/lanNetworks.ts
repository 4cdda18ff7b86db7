// The pool's LAN networks for the scripted platform.

import type { Command, NamedLanNetwork } from '../../api/generated/contract';

const LAN_COMMANDS = ['list_lan_networks', 'set_lan_network', 'remove_lan_network'] as const;

type LanCommand = Extract<Command, { name: (typeof LAN_COMMANDS)[number] }>;

export function isLanNetworkCommand(command: Command): command is LanCommand {
  return LAN_COMMANDS.some((name) => name === command.name);
}

/** The first host of the scene `hardware` has it. */
export const SAMPLE_LAN_NETWORK: NamedLanNetwork = { name: 'dmz', settings: { vlan: 20, interface: 'eno2' } };

export class ScriptedLanNetworks {
  private readonly networks = new Map([[SAMPLE_LAN_NETWORK.name, SAMPLE_LAN_NETWORK]]);

  handle({ name, args }: LanCommand): unknown {
    switch (name) {
      case 'list_lan_networks':
        return [...this.networks.values()];
      case 'set_lan_network':
        this.networks.set(args.name, { name: args.name, settings: args.request.settings });
        return null;
      case 'remove_lan_network':
        this.networks.delete(args.name);
        return null;
    }
  }
}
