// A scripted power schedule.

import type { ApiError, HostShutdown, PoolHost, PoolPowerStatus, PowerSchedule } from '../../api/generated/contract';

type Refusal = 'clock' | 'quorum' | 'updating';

const refuse = (why: Refusal): ApiError => ({ code: 'wrong_state', message: 'the host stays on', details: { why: `power.${why}` } });

export class ScriptedPower {
  schedule: PowerSchedule = { hosts: [], wake: null, shutdown: null };
  /** The names of the hosts that stay on for HA's quorum. */
  voters: readonly string[] = [];
  /** Why hosts have stayed on at the shutdown time, by name. */
  shutdownProblems: Readonly<Record<string, Refusal>> = {};
  /** The names of the hosts that do not answer a request to shut down. */
  silent: readonly string[] = [];

  status(hosts: readonly PoolHost[]): PoolPowerStatus {
    const describe = ({ id, name, host, link }: PoolHost) => ({
      host: host?.id ?? id,
      name,
      is_up: link.state === 'connected',
      has_wake_on_lan: (host?.wakes_on ?? []).length > 0,
      alarm_problem: null,
      shutdown_problem: this.shutdownProblems[name] ? refuse(this.shutdownProblems[name]) : null,
      is_schedule_pending: link.state !== 'connected' && this.schedule.hosts.includes(host?.id ?? id),
      is_needed_for_quorum: this.voters.includes(name),
    });
    return { schedule: this.schedule, next_wake_at: null, next_shutdown_at: null, hosts: hosts.map(describe) };
  }

  shutDown(hosts: readonly PoolHost[], ids: readonly string[]): HostShutdown[] {
    const chosen = this.status(hosts).hosts.filter(({ host, name }) => ids.includes(host) && !this.silent.includes(name));
    return chosen.map(({ host, name, is_needed_for_quorum }) => ({ host, name, error: is_needed_for_quorum ? refuse('quorum') : null }));
  }
}
