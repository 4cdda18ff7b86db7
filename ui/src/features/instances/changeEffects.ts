// What applying an update does to a running instance.

import type { Instance, InstanceUpdate } from '../../api/generated/contract';

/** The members of an update that never require a restart. */
const LIVE_MEMBERS: readonly string[] = [
  'note',
  'description',
  'tags',
  'group',
  'ports',
  'udp_ports',
  'autostart',
  'disks_mib',
  'storage',
] satisfies (keyof InstanceUpdate)[];

/** Whether a running instance must restart to apply an update. Disks grow live, and some instances can hot-plug one. */
export function needsRestart(change: InstanceUpdate, { spec, takes_disks: canHotPlug = false }: Pick<Instance, 'spec' | 'takes_disks'>): boolean {
  const isResize = Object.keys(change).every((member) => member === 'vcpus' || member === 'memory_mib');
  if (isResize && spec.hardware?.hotplug) return (change.vcpus ?? spec.vcpus) < spec.vcpus;
  const addsDisk = (change.disks_mib?.length ?? 0) > spec.disks.length;
  return Object.keys(change).some((member) => !LIVE_MEMBERS.includes(member)) || (addsDisk && !canHotPlug);
}

/** Whether changing its port forwards breaks an instance's connections: a microVM in user-mode networking gets a new passt process. */
export function portChangeDisconnects({ address, engine }: Pick<Instance, 'address' | 'engine'>): boolean {
  return address === undefined && engine?.kind === 'microvm';
}
