// PCs that have booted from the USB stick, for the scripted platform.

import type { Command, PhysicalDisk, WaitingHostDetails } from '../../api/generated/contract';
import { CommandRefused } from '../platform';
import { createRunningTask, SAMPLE_LINKS } from './lanNetworks';

const COMMANDS = ['list_waiting_hosts', 'inspect_waiting_host', 'check_waiting_host', 'host_onboard', 'get_stick_image'] as const;

type OnboardingCommand = Extract<Command, { name: (typeof COMMANDS)[number] }>;

export function isOnboardingCommand(command: Command): command is OnboardingCommand {
  return COMMANDS.some((name) => name === command.name);
}

export const SAMPLE_WORDS = 'abandon ability zoo zone';

function createDisk(device: string, sizeGib: number, signatures: string[]): PhysicalDisk {
  const usage = signatures.length > 0 ? 'has_data' : 'empty';
  const serial = `S-${device}`;
  return {
    id: serial,
    serial,
    device,
    model: 'WD Blue',
    size_mib: sizeGib * 1024,
    usage,
    signatures,
    mount_points: [],
    storages: [],
    health: { state: 'unknown', findings: [] },
  };
}

const SAMPLE_DISKS = [createDisk('sda', 500, ['gpt', 'ntfs']), createDisk('sdb', 4, []), createDisk('sdc', 250, [])];

export const SAMPLE_PC: WaitingHostDetails = {
  host: {
    id: '00000000-0000-4000-8000-0000000000c0',
    name: 'pc-3f9a',
    address: '192.168.1.50',
    agent_version: '0.5.0',
    api_revision: 6,
    stage: 'ready',
    cpus: 4,
    memory_mib: 16_384,
    disks_mib: SAMPLE_DISKS.map((disk) => disk.size_mib),
    problems: [],
  },
  disks: SAMPLE_DISKS,
  nics: SAMPLE_LINKS.slice(0, 2).map((nic) => ({ ...nic, addresses: nic.has_carrier ? ['192.168.1.50'] : [] })),
  ssh_fingerprint: 'SHA256:3f9a',
  report: null,
  failure: null,
};

export class ScriptedOnboarding {
  /** No PC waits until a test sets this. */
  pc: WaitingHostDetails | undefined;

  handle({ name, args }: OnboardingCommand): unknown {
    switch (name) {
      case 'list_waiting_hosts':
        return this.pc ? [this.pc.host] : [];
      case 'inspect_waiting_host':
        if (args.request.words === SAMPLE_WORDS) return this.pc;
        throw new CommandRefused({
          error: { code: 'onboarding_failed', message: 'wrong words', details: { why: 'wrong_words' } },
          machine: null,
          request_id: '',
        });
      case 'host_onboard':
        return createRunningTask('host_onboarding', args.request.installation?.name ?? SAMPLE_PC.host.name);
      case 'check_waiting_host':
      case 'get_stick_image':
        return null;
    }
  }
}
