import type { CarriedPlan, PoolMachine } from '../api/generated/contract';
import { pendingMoves } from './carried';
import { NO_INSTANCES, type Pool } from './pool';

/** An instance that has run elsewhere for so long is at home there. */
const SETTLED_MS = 24 * 3_600_000;

/** What is not as it was before a machine was lost. */
export interface Aftermath {
  readonly machine: PoolMachine;
  /** Its instances that the pool has started elsewhere, and that are not about to move, by id. */
  readonly displaced: readonly string[];
  /** The plan that brings such instances back now. */
  readonly plan: CarriedPlan | undefined;
  /** What it still had of such instances, by id. */
  readonly leftovers: readonly string[];
}

/** That of each machine that answers again, and has any. */
export function aftermathOf(pool: Pool, nowMs: number): readonly Aftermath[] {
  const pending = pendingMoves(pool);
  const recent = [...pool.instances.values()].flat().filter(({ recovered }) => recovered && nowMs - Date.parse(recovered.at) < SETTLED_MS);
  return [...pool.machines.values()].flatMap((machine) => {
    if (machine.link.state !== 'connected') return [];
    const held = pool.instances.get(machine.id) ?? NO_INSTANCES;
    const away = recent.filter((one) => one.recovered?.from === machine.host?.id && !held.includes(one)).map(({ id }) => id);
    const displaced = away.filter((id) => !pending.has(id));
    const plan = away.map((id) => pending.get(id)).find((move) => move?.plan && move.to === machine.host?.id)?.plan;
    const leftovers = held.filter(({ left_of: leftOf, state }) => leftOf !== undefined && state !== 'deleting').map(({ id }) => id);
    return plan || displaced.length + leftovers.length > 0 ? [{ machine, displaced, plan, leftovers }] : [];
  });
}
