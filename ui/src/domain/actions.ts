// Rules for when instance actions are available and which of them lose data.

import type { Instance, InstanceAction, ConnectionState } from '../api/generated/contract';
import { phaseOf, type Phase, type PhaseInput } from './lifecycle';
import type { Message } from './message';
import { sealedReason } from './rehearsal';

/** Instance actions in display order. */
export const INSTANCE_ACTIONS: readonly InstanceAction[] = ['start', 'stop', 'restart', 'force_stop', 'reset', 'delete'];

/** The phases in which the host accepts each action. For a phase unknown to this app version, the host decides. */
const ALLOWED_PHASES: Readonly<Record<InstanceAction, readonly Phase[]>> = {
  start: ['stopped', 'failed', 'unknown'],
  stop: ['starting', 'booting', 'crashed', 'ready', 'paused', 'unknown'],
  restart: ['booting', 'crashed', 'ready', 'paused', 'unknown'],
  force_stop: ['starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'unknown'],
  reset: ['stopped', 'starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'failed', 'unknown'],
  delete: ['creating', 'stopped', 'starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'failed', 'unknown'],
};

/** Returns the tooltip explaining why an action is disabled, or undefined if it is allowed. */
export function actionDisabledReason(
  action: InstanceAction,
  instance: PhaseInput & Partial<Pick<Instance, 'spec' | 'rehearsal'>>,
  connection: Pick<ConnectionState, 'state'>,
): Message | undefined {
  if (connection.state !== 'connected') return { key: 'blocked.link' };
  if (action === 'reset' && instance.rehearsal) return sealedReason(instance);
  if (action === 'reset' && instance.spec?.image === '') return { key: 'blocked.no_image' };
  const phase = phaseOf(instance);
  if (ALLOWED_PHASES[action].includes(phase)) return undefined;
  return { key: `blocked.${phase}` };
}

/** Returns why the console cannot be opened, or undefined if it can. */
export function consoleDisabledReason(instance: PhaseInput, connection: Pick<ConnectionState, 'state'>): Message | undefined {
  if (connection.state !== 'connected') return { key: 'blocked.link' };
  const phase = phaseOf(instance);
  if (phase === 'unreachable') return { key: 'blocked.unreachable' };
  return ['starting', 'booting', 'crashed', 'ready', 'paused', 'stopping'].includes(phase)
    ? undefined
    : { key: `blocked.console.${phase === 'creating' ? 'creating' : 'off'}` };
}

/** Whether an action destroys data. A diskless guest holds everything in memory, so stopping it loses data too. */
export function losesData(instance: Pick<Instance, 'spec'>, action: InstanceAction): boolean {
  return action === 'delete' || action === 'reset' || (action !== 'start' && instance.spec.disks.length === 0);
}
