import type { PoolMachine } from '../api/generated/contract';
import { carriedIn, movesIn } from './carried';
import { isUnderWay } from './moves';
import { NO_INSTANCES, type Pool } from './pool';

/** An instance that has run elsewhere for so long is at home there. */
const SETTLED_MS = 24 * 3_600_000;

/** What is not as it was before a machine was lost. */
export interface Aftermath {
  readonly machine: PoolMachine;
  /** Its instances that the pool has started elsewhere, and that are not about to move, by id. */
  readonly displaced: readonly string[];
  /** What it still had of such instances, by id. */
  readonly leftovers: readonly string[];
}

/** That of each machine that answers again, and has any. */
export function aftermathOf({ machines, instances }: Pool, nowMs: number): readonly Aftermath[] {
  const open = carriedIn({ machines }).filter(({ plan }) => plan.progress === 'running' || plan.progress === 'paused');
  const planned = new Set(open.flatMap(({ plan }) => movesIn(plan).moves.map(({ instance }) => instance)));
  const staying = [...instances.values()].flat().filter(({ id, moving }) => !isUnderWay(moving) && !planned.has(id));
  const recent = staying.filter(({ recovered }) => recovered && nowMs - Date.parse(recovered.at) < SETTLED_MS);
  return [...machines.values()].flatMap((machine) => {
    if (machine.link.state !== 'connected') return [];
    const held = instances.get(machine.id) ?? NO_INSTANCES;
    const displaced = recent.filter((one) => one.recovered?.from === machine.host?.id && !held.includes(one)).map(({ id }) => id);
    const leftovers = held.filter(({ left_of: leftOf, state }) => leftOf !== undefined && state !== 'deleting').map(({ id }) => id);
    return displaced.length + leftovers.length > 0 ? [{ machine, displaced, leftovers }] : [];
  });
}
