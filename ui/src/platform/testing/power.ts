// A scripted power schedule.

import type { HostShutdown, PoolHost, PoolPowerStatus, PowerSchedule } from '../../api/generated/contract';

export class ScriptedPower {
  schedule: PowerSchedule = { hosts: [], wake: null, shutdown: null };
  /** The names of the hosts that stay on for HA's quorum. */
  voters: readonly string[] = [];

  status(hosts: readonly PoolHost[]): PoolPowerStatus {
    const describe = ({ id, name, host, link }: PoolHost) => ({
      host: host?.id ?? id,
      name,
      is_up: link.state === 'connected',
      has_wake_on_lan: (host?.wakes_on ?? []).length > 0,
      alarm_problem: null,
      shutdown_problem: null,
      is_schedule_pending: link.state !== 'connected' && this.schedule.hosts.includes(host?.id ?? id),
      is_needed_for_quorum: this.voters.includes(name),
    });
    return { schedule: this.schedule, next_wake_at: null, next_shutdown_at: null, hosts: hosts.map(describe) };
  }

  shutDown(hosts: readonly PoolHost[], ids: readonly string[]): HostShutdown[] {
    const error = { code: 'wrong_state', message: 'its vote is needed', details: { why: 'power.quorum' } } as const;
    const chosen = this.status(hosts).hosts.filter(({ host }) => ids.includes(host));
    return chosen.map(({ host, name, is_needed_for_quorum }) => ({ host, name, error: is_needed_for_quorum ? error : null }));
  }
}
