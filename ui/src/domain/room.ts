import type { HostUsage, Instance, PoolMachine } from '../api/generated/contract';
import { holdsMemory, phaseOf } from './lifecycle';

/** A machine with less than this is almost full, however large its disk is. */
const LITTLE_MIB = 10_240;

/** What is free on a machine's disk where that is little: servers that meet a full one are held. Undefined where there is enough, or nothing is known. */
export function littleRoom(usage: HostUsage | null | undefined): number | undefined {
  const available = usage?.disk_available_mib;
  if (!usage || available === undefined) return undefined;
  return available < Math.min(LITTLE_MIB, usage.disk_total_mib / 20) ? available : undefined;
}

/** What of the offered memory is neither promised nor free: the engines take it, those of the instances that run and that of the next one. */
export function enginesMib({ host, usage }: PoolMachine): number {
  return host && usage ? Math.max(0, host.memory_offered_mib - usage.memory_promised_mib - usage.memory_free_mib) : 0;
}

/** The memory that a machine has promised. One that is out of reach last said so before its instances were started elsewhere: those count no more. */
export function promisedMib({ link, usage }: PoolMachine, instances: readonly Instance[]): number {
  const said = usage?.memory_promised_mib ?? 0;
  if (link.state === 'connected') return said;
  return Math.min(said, instances.reduce((sum, one) => sum + (holdsMemory(phaseOf(one)) ? one.spec.memory_mib : 0), 0));
}
