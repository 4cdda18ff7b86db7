import type { PoolMachine } from '../api/generated/contract';
import { isUnderWay } from './moves';
import { NO_INSTANCES, type Pool } from './pool';

/** An instance that has run elsewhere for so long is at home there. */
const SETTLED_MS = 24 * 3_600_000;

/** What is not as it was before a machine was lost. */
export interface Aftermath {
  readonly machine: PoolMachine;
  /** Its instances that the pool has started elsewhere, by id. */
  readonly displaced: readonly string[];
  /** What it still had of such instances, by id. */
  readonly leftovers: readonly string[];
}

/** That of each machine that answers again, and has any. */
export function aftermathOf({ machines, instances }: Pool, nowMs: number): readonly Aftermath[] {
  const recent = [...instances.values()].flat().filter(({ recovered, moving }) => recovered && nowMs - Date.parse(recovered.at) < SETTLED_MS && !isUnderWay(moving));
  return [...machines.values()].flatMap((machine) => {
    if (machine.link.state !== 'connected') return [];
    const held = instances.get(machine.id) ?? NO_INSTANCES;
    const displaced = recent.filter((one) => one.recovered?.from === machine.host?.id && !held.includes(one)).map(({ id }) => id);
    const leftovers = held.filter(({ left_of: leftOf, state }) => leftOf !== undefined && state !== 'deleting').map(({ id }) => id);
    return displaced.length + leftovers.length > 0 ? [{ machine, displaced, leftovers }] : [];
  });
}
