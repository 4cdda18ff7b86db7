import { useMemo } from 'react';

import type { Move, PlanReport } from '../../api/generated/contract';
import { reservedMib } from '../../domain/elastic';
import { listPlanExecutions } from '../../domain/planExecution';
import { holdsMemory, phaseOf } from '../../domain/lifecycle';
import { assessFailureImpact, plannedMigrations } from '../../domain/plans';
import { currentInstanceLabel, findInstance } from '../../domain/pool';
import { feasibleMigrations } from '../../domain/simulation';
import type { BlockSpec } from '../../domain/mapLayout';
import { useSession } from '../../session';

/** Effect of the previewed plan or the simulation on one host. */
export interface PlannedChanges {
  readonly arriving: readonly (Omit<BlockSpec, 'rank'> & { readonly name: string })[];
  readonly departing: ReadonlySet<string>;
  /** IDs of the instances, on any host, for which the plan finds no destination. */
  readonly stranded: ReadonlySet<string>;
  /** Whether the changes come from a simulation, in which ghosts can be dragged again. */
  readonly isSimulated: boolean;
  /** Change in allocated memory, in MiB. Negative if more leaves than arrives. */
  readonly memoryDeltaMib: number;
}

const NO_IDS: ReadonlySet<string> = new Set();

const NO_CHANGES: PlannedChanges = { arriving: [], departing: NO_IDS, stranded: NO_IDS, isSimulated: false, memoryDeltaMib: 0 };

/**
 * Returns the previewed plan, unless it is stale or already executing: a migrating instance already counts on both
 * hosts.
 */
export function usePreviewedPlan(): PlanReport | undefined {
  const session = useSession();
  const generated = session.plans.store((state) => (state.stale ? undefined : state.plan));
  const hasStarted = session.pool(({ pool }) => generated !== undefined && listPlanExecutions(pool).some(({ plan }) => plan.id === generated.id));
  return hasStarted ? undefined : generated?.report;
}

/** Returns the changes to one host from the previewed plan or, if there is none, from the simulation. */
export function usePlannedChanges(hostId: string): PlannedChanges {
  const session = useSession();
  const report = usePreviewedPlan();
  const failedHostId = session.plans.store(({ request }) => (request?.ask === 'failure' ? request.machine : undefined));
  const schedule = session.simulation.store((state) => (state.on && !report ? state.schedule : undefined));
  // The dragged instance has no destination until it is dropped.
  const draggedId = session.drag((state) => state.lifted?.source?.instance);
  return useMemo(() => {
    const simulated = schedule ? feasibleMigrations(schedule).filter(({ instance }) => instance !== draggedId) : [];
    const { pool } = session.pool.getState();
    const impacts = failedHostId === undefined ? [] : assessFailureImpact(pool, failedHostId);
    const planned = (report ? plannedMigrations(report) : []).flatMap((migration) => {
      const impact = failedHostId === undefined ? undefined : impacts.find(({ instance }) => instance.id === migration.instance);
      // An instance with a disk can restart only on the host that holds its replica.
      return impact === undefined || impact.outcome === 'anew' ? [migration] : [{ ...migration, to: impact.replicaHostId ?? '' }];
    });
    const migrations: readonly Pick<Move, 'instance' | 'name' | 'from' | 'to'>[] = report ? planned : simulated;
    const incoming = migrations.filter(({ to }) => to === hostId);
    const outgoing = migrations.filter(({ from }) => from === hostId);
    const stranded = report && report.stranded.length > 0 ? new Set(report.stranded.map(({ instance }) => instance)) : NO_IDS;
    if (incoming.length + outgoing.length + stranded.size === 0) return NO_CHANGES;
    const memoryOf = (id: string) => {
      const instance = findInstance(pool, id)?.instance;
      return { memoryMib: instance ? reservedMib(instance) : 0, holdsMemory: instance !== undefined && holdsMemory(phaseOf(instance)) };
    };
    const totalAllocatedMib = (subset: typeof migrations) =>
      subset.reduce((sum, { instance }) => sum + (memoryOf(instance).holdsMemory ? memoryOf(instance).memoryMib : 0), 0);
    return {
      arriving: incoming.map(({ instance: id, name }) => ({ id, name: currentInstanceLabel(pool, id, name), ...memoryOf(id) })),
      departing: new Set(outgoing.map(({ instance }) => instance)),
      stranded,
      isSimulated: !report,
      memoryDeltaMib: totalAllocatedMib(incoming) - totalAllocatedMib(outgoing),
    };
  }, [report, failedHostId, schedule, draggedId, hostId, session]);
}
