import type { Session } from '.';
import { findDrainedInstances, type HostPlanExecution } from '../domain/planExecution';
import { showCommandError } from './instances';

/** Reverses a plan's migrations. A drained host is first set to accept instances again. */
export async function undoPlan({ platform, pool, toasts }: Pick<Session, 'platform' | 'pool' | 'toasts'>, { host, plan }: HostPlanExecution): Promise<void> {
  const drained = findDrainedInstances(pool.getState().pool, plan);
  try {
    if (drained?.host.draining) await platform.call('host_drain_set', { machine: drained.host.id, draining: false });
    await platform.call('plan_control', { machine: host, plan: plan.id, action: 'undo' });
    if (drained) toasts.getState().show({ kind: 'said', message: { key: 'execution.back.begun', values: { count: drained.instances.length } } });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}
