import type { Session } from '.';
import { findDrainedInstances, type HostPlanExecution } from '../domain/planExecution';
import { showCommandError } from './instances';

/** Reverses a plan's migrations. That also opens a drained host to new instances. */
export async function undoPlan({ platform, pool, toasts }: Pick<Session, 'platform' | 'pool' | 'toasts'>, { host, plan }: HostPlanExecution): Promise<void> {
  const drained = findDrainedInstances(pool.getState().pool, plan);
  try {
    await platform.call('plan_control', { machine: host, plan: plan.id, action: 'undo' });
    if (drained) toasts.getState().show({ kind: 'said', message: { key: 'execution.back.begun', values: { count: drained.instances.length } } });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}
