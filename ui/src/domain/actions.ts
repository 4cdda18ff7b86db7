import type { Instance, InstanceAction, Link } from '../api/generated/contract';
import { phaseOf, type Phase, type PhaseFacts } from './lifecycle';
import type { Message } from './message';

/** The actions in the order in which they are offered. */
export const ACTIONS: readonly InstanceAction[] = ['start', 'stop', 'restart', 'force_stop', 'reset', 'delete'];

/** In which phases the host accepts each action. Of a phase that this window does not know the host is the judge. */
const PERMITTED: Readonly<Record<InstanceAction, readonly Phase[]>> = {
  start: ['stopped', 'failed', 'unknown'],
  stop: ['starting', 'booting', 'crashed', 'ready', 'paused', 'unknown'],
  restart: ['booting', 'crashed', 'ready', 'paused', 'unknown'],
  force_stop: ['starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'unknown'],
  reset: ['stopped', 'starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'failed', 'unknown'],
  delete: ['creating', 'stopped', 'starting', 'booting', 'crashed', 'ready', 'paused', 'stopping', 'failed', 'unknown'],
};

/** Why an action cannot be done now, in words that a tooltip can show; undefined means go ahead. */
export function blocked(
  action: InstanceAction,
  instance: PhaseFacts,
  link: Link,
): Message | undefined {
  if (link.state !== 'connected') return { key: 'blocked.link' };
  const phase = phaseOf(instance);
  if (PERMITTED[action].includes(phase)) return undefined;
  return { key: `blocked.${phase}` };
}

/** Why the console cannot be opened now; undefined means go ahead. */
export function consoleBlocked(instance: PhaseFacts, link: Link): Message | undefined {
  if (link.state !== 'connected') return { key: 'blocked.link' };
  const phase = phaseOf(instance);
  return ['starting', 'booting', 'crashed', 'ready', 'paused', 'stopping'].includes(phase)
    ? undefined
    : { key: `blocked.console.${phase === 'creating' ? 'creating' : 'off'}` };
}

/** Whether an action takes something away that a person may want to keep: with no disk, all that is in a guest is in its memory. */
export function loses(instance: Pick<Instance, 'spec'>, action: InstanceAction): boolean {
  return action === 'delete' || action === 'reset' || (action !== 'start' && instance.spec.disks.length === 0);
}
