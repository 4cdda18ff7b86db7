// Simulation mode: orders hypothetical migrations into steps and explains those that are impossible.

import type { Instance, PoolHost, Refusal } from '../api/generated/contract';
import type { MessageKey } from '../i18n/en';
import type { Message } from './message';
import { isMigrating } from './migration';
import { findInstance, type Pool } from './pool';
import { createCapacityTracker } from './simulatedCapacity';
import { describeRefusal } from './placement';

/** A hypothetical migration. The instance stays on its host. */
export interface SimulatedMigration {
  readonly instance: string;
  /** The instance's name, kept in case the instance is deleted during the simulation. */
  readonly name: string;
  readonly to: string;
}

/** A simulated migration that is possible, with its source host. */
export interface FeasibleMigration extends SimulatedMigration {
  readonly from: string;
}

/** A simulated migration that is currently impossible. */
export interface BlockedMigration extends SimulatedMigration {
  readonly reason: Refusal | MessageKey;
}

/** The simulated migrations, evaluated against the current pool. */
export interface MigrationSchedule {
  /** Migrations within a step can run concurrently. Later steps need the capacity that earlier ones free. */
  readonly steps: readonly (readonly FeasibleMigration[])[];
  readonly excluded: readonly BlockedMigration[];
}

export const EMPTY_SCHEDULE: MigrationSchedule = { steps: [], excluded: [] };

/** All feasible migrations, in execution order. */
export function feasibleMigrations({ steps }: MigrationSchedule): readonly FeasibleMigration[] {
  return steps.flat();
}

/**
 * Orders simulated migrations into steps, deterministically. The hosts can still refuse a migration when it is
 * executed.
 */
export function scheduleMigrations(pool: Pool, migrations: readonly SimulatedMigration[]): MigrationSchedule {
  const excluded: BlockedMigration[] = [];
  let unscheduled: UnscheduledMigration[] = [];
  for (const migration of migrations) {
    const located = findInstance(pool, migration.instance);
    if (!located) {
      excluded.push({ ...migration, reason: 'simulation.left.gone' });
      continue;
    }
    const reason = findObstacle(pool, located, migration.to);
    if (reason !== undefined) excluded.push({ ...migration, reason });
    else unscheduled.push({ migration: { ...migration, from: located.host.id }, instance: located.instance });
  }
  const capacity = createCapacityTracker(pool);
  const steps: FeasibleMigration[][] = [];
  for (;;) {
    const step = unscheduled.filter(({ migration, instance }) => capacity.take(migration.to, instance) === undefined);
    if (step.length === 0) break;
    // The source host's capacity is freed only after the step completes.
    for (const { migration, instance } of step) capacity.leave(migration.from, instance);
    unscheduled = unscheduled.filter((entry) => !step.includes(entry));
    steps.push(step.map(({ migration }) => migration));
  }
  for (const { migration, instance } of unscheduled) {
    const reason = capacity.take(migration.to, instance);
    if (reason) excluded.push({ ...migration, reason });
  }
  return { steps, excluded };
}

interface UnscheduledMigration {
  readonly migration: FeasibleMigration;
  readonly instance: Instance;
}

/** Returns what prevents a migration, other than a lack of capacity. */
function findObstacle(
  pool: Pool,
  { host: source, instance }: { readonly host: PoolHost; readonly instance: Instance },
  destinationId: string,
): Refusal | MessageKey | undefined {
  const destination = pool.hosts.get(destinationId);
  if (!destination) return 'simulation.left.machine_gone';
  if (source.id === destinationId) return 'simulation.left.there';
  if (instance.rehearsal) return 'error.wrong_state.rehearsal';
  if (isMigrating(instance.moving)) return 'migration.blocked.migrating';
  if (instance.restoring) return 'error.restore_incomplete';
  if (instance.state === 'creating' || instance.state === 'deleting') return `blocked.${instance.state}`;
  if (source.link.state !== 'connected') return 'blocked.link';
  if (destination.link.state !== 'connected') return { reason: destination.asleep ? 'asleep' : 'unreachable' };
  if (destination.draining) return { reason: 'draining' };
  // If the pool has no cluster network at all, that is reported once rather than for each migration.
  const areBothJoined = source.host?.links !== undefined && destination.host?.links !== undefined;
  return areBothJoined || !poolHasClusterNetwork(pool) ? undefined : 'migration.no_cluster_network';
}

/** Whether at least two hosts are in the cluster network, which any migration requires. */
export function poolHasClusterNetwork({ hosts }: Pick<Pool, 'hosts'>): boolean {
  return [...hosts.values()].filter(({ host }) => host?.links !== undefined).length > 1;
}

/**
 * The connected hosts that share no cluster network with the source host. Empty when simulating in a pool with no
 * cluster network, so that migrations can be explored before hosts join.
 */
export function hostsWithoutRouteFrom(pool: Pool, sourceId: string, isSimulation: boolean): readonly string[] {
  if (isSimulation && !poolHasClusterNetwork(pool)) return [];
  const isSourceJoined = pool.hosts.get(sourceId)?.host?.links !== undefined;
  const others = [...pool.hosts.values()].filter(({ id, link }) => id !== sourceId && link.state === 'connected');
  return others.filter(({ host }) => !isSourceJoined || host?.links === undefined).map(({ id }) => id);
}

/** Returns why the simulated migrations cannot be executed, or undefined if they can. */
export function executeSimulationDisabledReason(pool: Pool, { steps }: MigrationSchedule): Message | undefined {
  if (steps.length === 0) return { key: 'simulation.nothing' };
  return poolHasClusterNetwork(pool) ? undefined : { key: 'plan.apply.no_cluster_network' };
}

/** Explains why a simulated migration is excluded. */
export function describeBlockedMigration({ reason }: BlockedMigration, hostName: string): Message {
  return typeof reason === 'string' ? { key: reason, values: { host: hostName } } : describeRefusal(reason, hostName);
}
