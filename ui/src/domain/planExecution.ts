// Tracks the progress of plans that hosts execute, and the migrations that are still pending.

import type { PlannedMigration, PlanExecution, Instance, PlanRequest, PoolHost } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatPercent } from './format';
import type { Message } from './message';
import { isMigrating, partitionByRecoverability, findHostByAgentId, migrationRestartReason } from './migration';
import { formatNameList } from './displayNames';
import { findInstance, NO_INSTANCES, type Pool } from './pool';

/** A plan and the host that executes it. */
export interface HostPlanExecution {
  readonly host: string;
  readonly plan: PlanExecution;
}

/** All current and past plan executions, most recently started first. */
export function listPlanExecutions(pool: Pick<Pool, 'hosts'>): readonly HostPlanExecution[] {
  const executions = [...pool.hosts.values()].flatMap(({ id, plans }) => plans.map((plan) => ({ host: id, plan })));
  return executions.sort((a, b) => Date.parse(b.plan.begun_at) - Date.parse(a.plan.begun_at));
}

/** Finds a later plan that has reverted, or is reverting, this plan's migrations. */
export function findRevertingPlan(pool: Pick<Pool, 'hosts'>, plan: PlanExecution): HostPlanExecution | undefined {
  const origins = new Set(planMigrations(plan).migrations.map(({ instance, from }) => `${instance} ${from}`));
  const laterReverts = listPlanExecutions(pool).filter(
    ({ plan: candidate }) => candidate.purpose === 'undo' && Date.parse(candidate.begun_at) > Date.parse(plan.begun_at),
  );
  return laterReverts.find(({ plan: candidate }) => planMigrations(candidate).migrations.some(({ instance, to }) => origins.has(`${instance} ${to}`)));
}

/** A plan's migrations in order, and the number completed. */
export function planMigrations(plan: PlanExecution): { readonly migrations: readonly PlannedMigration[]; readonly done: number } {
  const migrations = plan.steps.flatMap((step) => step.moves);
  return { migrations, done: migrations.filter(({ state }) => state === 'done').length };
}

/** Whether a plan can still start migrations. */
export function isPlanActive({ progress }: PlanExecution): boolean {
  return progress === 'running' || progress === 'paused';
}

/** A migration that is in progress or queued. */
export interface PendingMigration {
  /** Agent id of the destination host. */
  readonly to: string;
  readonly isQueued: boolean;
  /** The plan that the migration belongs to, if any. */
  readonly plan: PlanExecution | undefined;
}

/** Migrations in progress or queued, by instance id. */
export function findPendingMigrations(pool: Pool): ReadonlyMap<string, PendingMigration> {
  const pending = new Map<string, PendingMigration>();
  for (const { plan } of listPlanExecutions(pool).filter((execution) => isPlanActive(execution.plan))) {
    for (const { instance, from, to, state } of planMigrations(plan).migrations) {
      // The plan's state lags slightly behind, so check that the instance is still on the source host.
      const isPending = (state === 'waiting' || state === 'moving') && findInstance(pool, instance)?.host.host?.id === from;
      if (isPending) pending.set(instance, { to, isQueued: state === 'waiting', plan });
    }
  }
  for (const { id, moving: migration } of [...pool.instances.values()].flat()) {
    if (isMigrating(migration)) pending.set(id, { to: migration.machine, isQueued: false, plan: pending.get(id)?.plan });
  }
  return pending;
}

/**
 * Finds the instance that replaced a migration's instance after the plan started. A reinstalled instance keeps its
 * name but gets a new id.
 */
export function findReplacementInstance(pool: Pool, plan: PlanExecution, { instance, name, from }: PlannedMigration): Instance | undefined {
  const host = findHostByAgentId(pool, from);
  if (!host || findInstance(pool, instance)) return undefined;
  const instances = pool.instances.get(host.id) ?? NO_INSTANCES;
  return instances.find(({ spec, created_at: createdAt }) => spec.name === name && Date.parse(createdAt) >= Date.parse(plan.begun_at));
}

/** The migrations of a stopped plan that are still possible, as instance and destination host ids. */
export function remainingMigrations(pool: Pool, plan: PlanExecution): readonly { readonly instance: string; readonly to: string }[] {
  if (plan.progress !== 'stopped') return [];
  return planMigrations(plan).migrations.flatMap((migration) => {
    const located = findInstance(pool, findReplacementInstance(pool, plan, migration)?.id ?? migration.instance);
    const destination = findHostByAgentId(pool, migration.to);
    const isRemaining = migration.state !== 'done' && located?.host.host?.id === migration.from && !isMigrating(located.instance.moving);
    return isRemaining && destination ? [{ instance: located.instance.id, to: destination.id }] : [];
  });
}

/** A plan's progress from 0 to 100, including the partial progress of running migrations. */
export function planProgressPercent(pool: Pool, plan: PlanExecution): number {
  const { migrations, done } = planMigrations(plan);
  const runningPercents = migrations
    .filter(({ state }) => state === 'moving')
    .map(({ instance }) => findInstance(pool, instance)?.instance.moving?.percent ?? 0);
  const overall = runningPercents.reduce((sum, percent) => sum + percent, done * 100) / Math.max(1, migrations.length);
  // A fully transferred instance still has to be handed over.
  return done < migrations.length ? Math.min(overall, 99) : overall;
}

/** Describes a plan's progress, consistently with its progress bar. */
export function describePlanProgress(pool: Pool, plan: PlanExecution, i18n: I18n): string {
  const { migrations, done } = planMigrations(plan);
  const summary = i18n.t(`execution.${plan.progress}`, { done, count: migrations.length });
  const percent = planProgressPercent(pool, plan);
  if (!isPlanActive(plan) || percent <= (done * 100) / Math.max(1, migrations.length)) return summary;
  const count = migrations.filter(({ state }) => state === 'moving').length;
  return i18n.t('execution.under_way', { made: summary, count, share: formatPercent(percent / 100, i18n.locale) });
}

/**
 * Returns the host that a plan drained and those of its instances that are still on other hosts, or undefined if
 * there are none. While that host is in maintenance mode, the user must be able to migrate them back.
 */
export function findDrainedInstances(
  pool: Pool,
  { purpose, steps }: PlanExecution,
): { readonly host: PoolHost; readonly instances: readonly Instance[] } | undefined {
  if (purpose !== 'drain') return undefined;
  const done = steps.flatMap(({ moves: migrations }) => migrations).filter(({ state }) => state === 'done');
  const host = [...pool.hosts.values()].find(({ host }) => host?.id === done[0]?.from);
  if (!host) return undefined;
  const located = done.flatMap(({ instance }) => findInstance(pool, instance) ?? []);
  const instances = located.filter((entry) => entry.host.id !== host.id).map(({ instance }) => instance);
  return instances.length > 0 ? { host, instances } : undefined;
}

/** Returns the most recent drain of a host. */
export function findDrainOf(pool: Pick<Pool, 'hosts'>, { host }: PoolHost): HostPlanExecution | undefined {
  // A drain may also migrate instances of other hosts, to free capacity.
  const emptiesHost = ({ from, why }: PlannedMigration) => from === host?.id && (why ?? 'emptied') === 'emptied';
  return listPlanExecutions(pool).find(({ plan }) => plan.purpose === 'drain' && planMigrations(plan).migrations.some(emptiesHost));
}

/** Names the instances that must restart if the plan is reverted. Returns undefined if all can migrate live. */
export function describeRevertRestarts(pool: Pool, plan: PlanExecution, i18n: I18n): string | undefined {
  const names = planMigrations(plan).migrations.flatMap(({ instance, from, state }) => {
    const [located, origin] = [findInstance(pool, instance), findHostByAgentId(pool, from)];
    const needsRestart =
      state === 'done' && located && origin && located.host.id !== origin.id && migrationRestartReason(located.instance, located.host, origin);
    return needsRestart ? [located.instance.spec.name] : [];
  });
  return names.length === 0 ? undefined : i18n.t('execution.back.restarts', { names: formatNameList(names, i18n), count: names.length });
}

/** Returns why a plan cannot be executed, or undefined if it can. A failure plan requires the host to have failed. */
export function executeDisabledReason(pool: Pool, request: PlanRequest): Message | undefined {
  if (request.ask === 'failure') {
    const { link } = pool.hosts.get(request.machine) ?? {};
    if (link?.state !== 'unreachable') return { key: 'plan.apply.simulation_only' };
    return partitionByRecoverability(pool, request.machine).recoverable.length === 0 ? { key: 'plan.apply.no_replicas' } : undefined;
  }
  const joined = [...pool.hosts.values()].filter(({ host }) => host?.links !== undefined);
  return joined.length < 2 ? { key: 'plan.apply.no_cluster_network' } : undefined;
}
