// Describes the planner's reports: summaries, reasons for and against migrations, and before/after metrics.

import type {
  StalePlanError,
  Instance,
  LeftOutReason,
  Move,
  PlanRequest,
  PlanReport,
  PoolState,
  RecoveryStatus,
  StaysAwakeReason,
} from '../api/generated/contract';
import { summarizeHa } from './highAvailability';
import type { Message } from './message';
import { findHostByAgentId } from './migration';
import type { Pool } from './pool';
import { completeReplica } from './replicas';
import { describeRefusal } from './placement';
import { failsOverAutomatically } from './synchronousReplication';

/** Resolves a host or instance id to its name, for use within a sentence. */
export type NameLookup = (id: string) => string;

/** All of a plan's migrations, in order. */
export function plannedMigrations(plan: Pick<PlanReport, 'steps'>): readonly Move[] {
  return plan.steps.flatMap((step) => step.moves);
}

/** Whether a host is disconnected, in which case its failure plan is no longer hypothetical. */
export function isHostDisconnected({ hosts }: Pick<Pool, 'hosts'>, hostId: string): boolean {
  return hosts.get(hostId)?.link.state !== 'connected';
}

/** What happens to an instance when its host fails. */
export interface FailureImpact {
  readonly instance: Instance;
  /**
   * - `by_itself`: fails over automatically
   * - `by_hand`: needs a manual failover to its replica
   * - `replaced`: its service starts a replacement
   * - `awaited`: a stateful member that its service waits for
   * - `anew`: diskless, and must be recreated
   * - `not`: unavailable until the host returns
   */
  readonly outcome: 'by_itself' | 'by_hand' | 'replaced' | 'awaited' | 'anew' | 'not';
  /** The host on which the instance would start, if known. */
  readonly replicaHostId: string | undefined;
}

/** The impact of a host's failure, real or hypothetical, on each of its running instances, except the disposable copies in a rehearsal. */
export function assessFailureImpact(pool: Pool, hostId: string): readonly FailureImpact[] {
  const ha = summarizeHa(pool);
  // Automatic failover needs quorum without the failed host.
  const hasQuorum = isHostDisconnected(pool, hostId) ? ha?.state === 'ready' : ha?.toleratesFailure === true;
  const hostIdOf = (agentId: string) => findHostByAgentId(pool, agentId)?.id;
  return (pool.instances.get(hostId) ?? [])
    .filter(({ wanted_running: shouldRun, rehearsal }) => shouldRun && !rehearsal)
    .map((instance): FailureImpact => {
      const { spec } = instance;
      const isStateful = spec.placement?.keeps_data === true;
      if (spec.placement?.service !== undefined && !isStateful) return { instance, outcome: 'replaced', replicaHostId: undefined };
      if (spec.disks.length === 0 && !isStateful) return { instance, outcome: 'anew', replicaHostId: undefined };
      const replica = completeReplica(instance);
      const replicaHostId = replica && hostIdOf(replica.machine);
      if (replicaHostId === undefined) return { instance, outcome: isStateful ? 'awaited' : 'not', replicaHostId };
      return { instance, outcome: failsOverAutomatically(instance) && hasQuorum ? 'by_itself' : 'by_hand', replicaHostId };
    });
}

/** A lower bound on a plan's duration: each step takes as long as its longest migration. */
export function planDurationMs(plan: Pick<PlanReport, 'steps'>): number {
  const longest = plan.steps.map((step) => Math.max(0, ...step.moves.map((migration) => migration.duration_s)));
  return longest.reduce((sum, seconds) => sum + seconds, 0) * 1000;
}

/** Summarizes a plan in one sentence. */
export function summarizePlan(request: PlanRequest, plan: PlanReport, nameOf: NameLookup): Message {
  const migrationCount = plannedMigrations(plan).length;
  const count = plan.stranded.length > 0 ? plan.stranded.length : migrationCount;
  switch (request.ask) {
    case 'drain': {
      const values = { host: nameOf(request.machine), count };
      if (plan.stranded.length > 0) return { key: isOnlyCpuShort(plan) ? 'plan.drain.too_busy' : 'plan.drain.stranded', values };
      if (migrationCount > 0) return { key: 'plan.drain.migrations', values };
      return { key: request.excluded?.length ? 'maintenance.nothing' : 'plan.drain.empty', values };
    }
    case 'failure': {
      const values = { host: nameOf(request.machine), count };
      if (plan.stranded.length > 0) return { key: isOnlyCpuShort(plan) ? 'plan.recovery.too_busy' : 'plan.failure.stranded', values };
      return migrationCount === 0 ? { key: 'plan.failure.nothing', values } : { key: 'plan.failure.starts', values };
    }
    case 'balance':
      if (migrationCount > 0) return { key: 'plan.balance.migrations', values: { count: migrationCount } };
      // An overload that no migration can relieve must not be reported as balanced.
      return plan.after.highest_cpu_load > 1
        ? { key: 'plan.balance.no_help', values: { percent: Math.round(plan.after.highest_cpu_load * 100) } }
        : { key: 'plan.balance.nothing' };
    case 'consolidate': {
      const suspendCount = plan.power.filter(({ change }) => change === 'sleep').length;
      return suspendCount === 0
        ? { key: 'plan.consolidate.nothing' }
        : { key: 'plan.consolidate.sleeps', values: { count: suspendCount, watts: Math.round(savedWatts(plan)) } };
    }
    case 'what_if':
      if (plan.stranded.length > 0) return { key: 'plan.what_if.stranded', values: { count } };
      return migrationCount === 0 ? { key: 'plan.what_if.nothing' } : { key: 'plan.what_if.migrations', values: { count: migrationCount } };
  }
}

/** Whether any instance is stranded only by the CPU load limit, which the user may choose to override. */
export function isBlockedByLoad({ stranded }: Pick<PlanReport, 'stranded'>): boolean {
  return stranded.some(({ refusals }) => refusals.length > 0 && refusals.every(({ reason }) => reason === 'too_busy'));
}

/**
 * Whether CPU load is the only reason that instances are stranded. It needs its own message because the top bar
 * reports capacity only.
 */
function isOnlyCpuShort({ stranded }: Pick<PlanReport, 'stranded'>): boolean {
  const refusals = stranded.flatMap((instance) => instance.refusals);
  return refusals.length > 0 && refusals.every(({ reason }) => reason === 'too_busy');
}

function savedWatts(plan: Pick<PlanReport, 'before' | 'after'>): number {
  return Math.max(0, plan.before.power_w - plan.after.power_w);
}

/**
 * Whether a plan entry migrates an existing instance. A recovery or initial placement starts it afresh and transfers
 * nothing.
 */
export function isMigration({ reason }: Pick<Move, 'reason'>): boolean {
  return reason.reason !== 'recover' && reason.reason !== 'placed';
}

/** Explains why a plan relocates an instance. Returns undefined if the plan's title already does. */
export function describeMigrationReason({ reason, from }: Pick<Move, 'reason' | 'from'>, nameOf: NameLookup): Message | undefined {
  switch (reason.reason) {
    case 'drain':
      return undefined;
    case 'recover':
      return { key: 'plan.reason.recover' };
    case 'balance':
      return describeBalanceGain('plan.reason.balance', reason.gain, {});
    case 'exchange':
      return describeBalanceGain('plan.reason.exchange', reason.gain, {
        count: reason.with.length,
        instance: reason.with[0] === undefined ? '' : nameOf(reason.with[0]),
      });
    case 'overload':
      return { key: 'plan.reason.overload', values: { percent: Math.round(reason.load * 100) } };
    case 'empty_for_sleep':
      return { key: 'plan.reason.empty_for_sleep' };
    case 'makes_room':
      return { key: 'plan.reason.makes_room', values: { instance: nameOf(reason.instance) } };
    case 'placed':
      return { key: from === null ? 'plan.reason.placed' : 'plan.reason.recover' };
    case 'breaks_rule':
      return describeRefusal(reason.rule, from === null ? '' : nameOf(from));
  }
}

/** A gain that rounds to zero is described without a number. */
function describeBalanceGain(key: 'plan.reason.balance' | 'plan.reason.exchange', gain: number, extraValues: Record<string, string | number>): Message {
  if (toPoints(gain) <= 0) return { key: 'plan.reason.balance_little' };
  return { key, values: { ...extraValues, points: toPoints(gain) } };
}

/** Converts a fraction to percentage points, rounded to one decimal. */
function toPoints(fraction: number): number {
  return Math.round(fraction * 1000) / 10;
}

/** Instances that a plan leaves in place for the same reasons. */
export interface SkippedGroup {
  /** Empty if the reasons concern the entire pool. */
  readonly names: readonly string[];
  readonly reasons: readonly Message[];
}

/**
 * Groups the instances that a plan leaves in place by reason, in order of first occurrence. `labelOf` returns an
 * instance's display label.
 */
export function groupSkippedInstances(
  plan: Pick<PlanReport, 'left_out'>,
  nameOf: NameLookup,
  labelOf: (id: string, name: string) => string,
): readonly SkippedGroup[] {
  const groups = new Map<string, { names: string[]; reasons: readonly Message[] }>();
  for (const skipped of plan.left_out) {
    const reasons = describeSkipReason(skipped.reason, nameOf);
    const key = JSON.stringify(reasons);
    const group = groups.get(key) ?? { names: [], reasons };
    if (skipped.name !== null) group.names.push(skipped.instance === null ? skipped.name : labelOf(skipped.instance, skipped.name));
    groups.set(key, group);
  }
  return [...groups.values()];
}

/** Explains why a plan leaves something in place. If no other host fits, returns the refusals of the closest match. */
export function describeSkipReason(reason: LeftOutReason, nameOf: NameLookup): readonly Message[] {
  switch (reason.reason) {
    case 'fixed':
      return [{ key: 'plan.left.fixed' }];
    case 'pinned':
      return [{ key: 'plan.left.pinned' }];
    case 'stopped':
      return [{ key: 'plan.left.stopped' }];
    case 'cooldown':
      return [{ key: 'plan.left.cooldown', values: { count: Math.ceil(reason.remaining_s / 60) } }];
    case 'gain_too_small':
      if (toPoints(reason.gain) <= 0) return [{ key: 'plan.left.gain_none' }];
      return [{ key: 'plan.left.gain_too_small', values: { gain: toPoints(reason.gain), needed: toPoints(reason.needed) } }];
    case 'moves_spent':
      return [{ key: 'plan.left.moves_spent', values: { count: reason.moves_max } }];
    case 'no_place':
      return describeNoValidHost(reason.nearest, reason.refusals, nameOf);
    case 'balanced_enough':
      return [
        {
          key: 'plan.left.balanced_enough',
          values: { imbalance: toPoints(reason.imbalance), threshold: toPoints(reason.threshold) },
        },
      ];
    case 'stays_awake':
      return [describeStaysAwake(reason.why, nameOf(reason.machine))];
    case 'too_busy':
      return [{ key: 'plan.left.too_busy', values: { host: nameOf(reason.machine) } }];
  }
}

function describeStaysAwake(why: StaysAwakeReason, hostName: string): Message {
  switch (why.because) {
    case 'recovery':
      return { key: 'plan.left.awake.recovery', values: { host: hostName } };
    case 'awake_min':
      return { key: 'plan.left.awake.min', values: { host: hostName, count: why.machines } };
    case 'saves_too_little':
      return {
        key: 'plan.left.awake.saves_too_little',
        values: { host: hostName, saved: Math.round(why.saved_w), needed: Math.round(why.needed_w) },
      };
  }
}

/** Explains why no host can take an instance, using the refusals of the closest match. */
export function describeNoValidHost(
  nearest: string | null,
  refusals: Extract<LeftOutReason, { reason: 'no_place' }>['refusals'],
  nameOf: NameLookup,
): readonly Message[] {
  if (nearest === null) {
    // A pinned instance is not checked against other hosts, so it has no closest match.
    const pinned = refusals.find((refusal) => refusal.reason === 'pinned_elsewhere');
    return [pinned === undefined ? { key: 'plan.left.alone' } : describeRefusal(pinned, pinned.machine)];
  }
  // The instance alone would fit, but not together with the others from its host.
  if (refusals.length === 0) return [{ key: 'plan.left.room_alone', values: { host: nameOf(nearest) } }];
  return refusals.map((refusal) => describeRefusal(refusal, nameOf(nearest)));
}

/** Describes in one line whether the pool has capacity for a host failure. */
export function describeFailoverCapacity(recovery: RecoveryStatus, nameOf: NameLookup): Message {
  switch (recovery.verdict) {
    case 'recoverable':
      return { key: 'recovery.any' };
    case 'not_judged':
      return { key: 'recovery.not_judged' };
    case 'stranding':
      return {
        key: isOnlyCpuShort(recovery) ? 'plan.recovery.too_busy' : 'recovery.stranding',
        values: { host: nameOf(recovery.failure), count: recovery.stranded.length },
      };
  }
}

/** Describes the change that made a plan stale. */
export function describeStalePlan(changed: StalePlanError, nameOf: NameLookup): Message {
  switch (changed.changed) {
    case 'machine_gone':
      return { key: 'plan.changed.machine_gone', values: { host: changed.name } };
    case 'machine_offer':
      return { key: 'plan.changed.machine_offer', values: { host: nameOf(changed.machine) } };
    case 'machine_holds':
      return { key: 'plan.changed.machine_holds', values: { host: nameOf(changed.machine) } };
    case 'instance_gone':
      return { key: 'plan.changed.instance_gone', values: { instance: changed.name } };
    case 'instance_elsewhere':
      return changed.is === null
        ? { key: 'plan.changed.instance_nowhere', values: { instance: changed.name } }
        : { key: 'plan.changed.instance_elsewhere', values: { instance: changed.name, host: changed.is } };
    case 'instance_needs':
      return { key: 'plan.changed.instance_needs', values: { instance: changed.name } };
  }
}

/** One pool metric before and after a plan. */
export interface PlanMetric {
  readonly name: 'cpu' | 'fullest' | 'memory' | 'unevenness' | 'power' | 'awake';
  readonly unit: 'percent' | 'points' | 'watts' | 'count';
  readonly before: number;
  readonly after: number;
}

/** The metrics by which a plan is judged. Loads range from 0 to 1; imbalance is in percentage points. */
export function planMetrics({ before, after }: { before: PoolState; after: PoolState }): readonly PlanMetric[] {
  const metric = (name: PlanMetric['name'], unit: PlanMetric['unit'], select: (state: PoolState) => number): PlanMetric => ({
    name,
    unit,
    before: select(before),
    after: select(after),
  });
  return [
    metric('cpu', 'percent', (state) => state.mean_load.cpu),
    metric('fullest', 'percent', (state) => state.highest_cpu_load),
    metric('memory', 'percent', (state) => state.mean_load.memory),
    metric('unevenness', 'points', (state) => toPoints(state.imbalance)),
    metric('awake', 'count', (state) => state.machines_awake),
    metric('power', 'watts', (state) => Math.round(state.power_w)),
  ];
}
