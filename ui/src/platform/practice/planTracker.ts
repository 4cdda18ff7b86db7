// Reports the progress of the plans that the user has executed, from the simulator's events.

import type { PlanExecution, PlannedMigration, PlannedMigrationState } from '../../api/generated/contract';
import type { EventKind } from '../../api/generated/practice';
import { toTimestamp } from '../../domain/simulatedTime';
import { uuidV7 } from '../../domain/uuid';
import type { PracticeState } from './controller';

/** A plan's migrations, with IDs for the instances and hosts. */
export type PlanSteps = readonly (readonly Omit<PlannedMigration, 'state'>[])[];

export interface PlanTracker {
  /** Starts to follow a plan that is being executed. `state` is the state before its first event. */
  readonly add: (plan: { id?: string; purpose: string; steps: PlanSteps }, state: PracticeState) => void;
  readonly forget: (id: string) => void;
  /** Updates and returns the executions. Those of an earlier timeline are dropped. */
  readonly list: (state: PracticeState) => PlanExecution[];
}

interface TrackedPlan {
  readonly timeline: number;
  eventsSeen: number;
  execution: PlanExecution;
}

export function createPlanTracker(): PlanTracker {
  let plans: TrackedPlan[] = [];
  return {
    add: ({ id = uuidV7(), purpose, steps }, { timeline, eventCount, snapshot }) => {
      const waiting = steps.map((step) => ({ moves: step.map((migration) => ({ ...migration, state: 'waiting' as const })) }));
      const execution: PlanExecution = { id, purpose, begun_at: toTimestamp(snapshot.now_s), progress: 'running', steps: waiting, sleep: [] };
      // The newest comes first, because the UI sorts by start time and a paused clock gives plans the same one.
      plans.unshift({ timeline, eventsSeen: eventCount, execution });
    },
    forget: (id) => {
      plans = plans.filter(({ execution }) => execution.id !== id);
    },
    list: ({ timeline, events, eventCount }) => {
      plans = plans.filter((plan) => plan.timeline === timeline);
      for (const plan of plans) {
        const unseen = events.slice(Math.max(0, events.length - (eventCount - plan.eventsSeen)));
        plan.execution = unseen.reduce((execution, { kind }) => applyEvent(execution, kind), plan.execution);
        plan.eventsSeen = eventCount;
      }
      return plans.map(({ execution }) => execution);
    },
  };
}

/** For each event, the state of the migration that it concerns, and the state that follows. */
const TRANSITIONS: Readonly<Partial<Record<EventKind['event'], readonly [PlannedMigrationState, PlannedMigrationState]>>> = {
  migration_started: ['waiting', 'moving'],
  migrated: ['moving', 'done'],
  migration_failed: ['moving', 'failed'],
  plan_aborted: ['waiting', 'failed'],
};

function applyEvent(execution: PlanExecution, kind: EventKind): PlanExecution {
  const transition = TRANSITIONS[kind.event];
  if (!transition || !('instance' in kind)) return execution;
  const [before, after] = transition;
  // A plan that has ended starts nothing, but its running migrations still finish.
  if (before === 'waiting' && execution.progress !== 'running') return execution;
  const affected = execution.steps.flatMap(({ moves }) => moves).find(({ name, state }) => name === kind.instance && state === before);
  if (!affected) return execution;
  const steps = execution.steps.map(({ moves }) => ({
    moves: moves.map((migration) => (migration === affected ? { ...migration, state: after } : migration)),
  }));
  const states = steps.flatMap(({ moves }) => moves.map(({ state }) => state));
  return { ...execution, steps, progress: states.includes('failed') ? 'stopped' : states.every((state) => state === 'done') ? 'done' : 'running' };
}
