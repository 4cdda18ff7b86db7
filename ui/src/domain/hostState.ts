// A host's state as one word, for badges and for sorting.

import type { PoolHost } from '../api/generated/contract';
import { plannedDowntime } from './health';
import type { Message } from './message';
import { describeConnection } from './placement';

/** From most to least urgent. */
export const HOST_STATES = ['refused', 'unreachable', 'connecting', 'restarts', 'asleep', 'maintenance', 'gateway', 'witness', 'online'] as const;
export type HostState = (typeof HOST_STATES)[number];

export function hostStateOf(host: PoolHost): HostState {
  if (host.link.state !== 'connected') return plannedDowntime(host) ?? host.link.state;
  // A gateway or a witness always reports that it is draining, because it accepts no instances.
  if (host.host?.door) return 'gateway';
  if (host.host?.witness) return 'witness';
  return host.draining ? 'maintenance' : 'online';
}

export function describeHostState(host: PoolHost): Message {
  const state = hostStateOf(host);
  // The description of a refusal names its cause and does not depend on the time.
  return state === 'refused' ? describeConnection(host.link, 0) : { key: `host.state.${state}` };
}
