// The choices in a replication form.

import type { checkHaAvailability } from './highAvailability';
import type { Message } from './message';
import { SYNCHRONOUS_INTERVAL } from './synchronousReplication';

export interface ReplicationSettings {
  readonly intervalMinutes: number;
  /** The state of the HA checkbox, which applies only with an interval and in a pool with HA. */
  readonly isHaProtected: boolean;
}

type HaAvailability = ReturnType<typeof checkHaAvailability>;

/** Converts the settings to the members of a request. */
export function toReplicationRequest({ intervalMinutes, isHaProtected }: ReplicationSettings, haAvailability: HaAvailability) {
  return { every_minutes: intervalMinutes, failover: intervalMinutes === SYNCHRONOUS_INTERVAL || (isHaProtected && haAvailability === 'ready') };
}

/** Returns why the pool cannot replicate synchronously, or undefined if it can. */
export function poolSynchronousDisabledReason(haAvailability: HaAvailability): Message | undefined {
  return haAvailability === 'ready' ? undefined : { key: `sync.blocked.ha.${haAvailability}` };
}
