// Summarizes the pool's high availability (HA) state from the reports of its hosts.

import type { HaState, HaStatus, Instance, PoolHost } from '../api/generated/contract';
import { joinStateOf } from './clusterNetwork';
import type { Pool } from './pool';
import { failsOverAutomatically } from './synchronousReplication';

/** HA needs this many voters: hosts in the cluster network, and the witness container. With fewer, any failure breaks quorum. */
export const HA_MIN_HOSTS = 3;

/** The pool's HA state, as reported by its hosts. */
export interface HaSummary {
  readonly state: HaState;
  /** The hosts that count towards quorum. */
  readonly voters: readonly PoolHost[];
  /** The number of voters, including any that have not been added to this app. */
  readonly voterCount: number;
  /** Whether the witness container votes. Undefined unless it is one of the voters. */
  readonly witness: 'voting' | 'missing' | undefined;
  /** The unreachable voters, if their absence has broken quorum; otherwise empty. */
  readonly missingVoters: readonly PoolHost[];
  /** The hosts that report having no quorum. */
  readonly withoutQuorum: readonly PoolHost[];
  /** The error that prevents HA from working, as reported by a host. */
  readonly error: string | undefined;
  /** Whether quorum would survive one more host failure. */
  readonly toleratesFailure: boolean;
  /** The instances that fail over automatically. */
  readonly protectedInstances: readonly Instance[];
}

/** Whether HA is enabled (`ready`), can be enabled (`begin`) or needs more hosts (`few`). */
export function checkHaAvailability(pool: Pick<Pool, 'hosts' | 'instances'>): 'ready' | 'begin' | 'few' {
  if (summarizeHa(pool)) return 'ready';
  return countPossibleVoters(pool) >= HA_MIN_HOSTS ? 'begin' : 'few';
}

/** Counts the hosts in the cluster network, and the witness container once it has joined. */
export function countPossibleVoters(pool: Pick<Pool, 'hosts'>): number {
  const joined = [...pool.hosts.values()].filter((host) => joinStateOf(host) === 'linked');
  const hasWitness = joined.some(({ link, host }) => link.state === 'connected' && host?.pool?.witness_container !== undefined);
  return joined.length + Number(hasWitness);
}

/** The hint shown beside the HA option for each result of `checkHaAvailability`. */
export const HA_AVAILABILITY_HINTS = { ready: 'ha.protect.hint', begin: 'ha.protect.off', few: 'ha.protect.few' } as const;

/** Merges the hosts' HA reports, which may disagree. Returns undefined if HA is not enabled. */
export function summarizeHa(pool: Pick<Pool, 'hosts' | 'instances'>): HaSummary | undefined {
  const reports = [...pool.hosts.values()].flatMap((host) => {
    const status = host.link.state === 'connected' ? host.host?.failover : undefined;
    return status ? [{ host, failover: status }] : [];
  });
  const preferred = reports.find(({ failover }) => failover.state === 'ready') ?? reports[0];
  if (!preferred) return undefined;
  const isVoter = ({ host }: PoolHost) => host !== null && preferred.failover.machines.includes(host.id);
  const voters = [...pool.hosts.values()].filter(isVoter);
  const missing = voters.filter(({ link }) => link.state !== 'connected');
  const witness = witnessVote(preferred.failover, preferred.host.host?.pool?.witness_container);
  const missingCount = missing.length + Number(witness === 'missing');
  const isMajorityMissing = preferred.failover.state === 'cut_off' && missingCount * 2 > preferred.failover.machines.length;
  // The hosts notice a failure before this app's connection times out, so the failed host's last report may be among them.
  const silent = new Set(reports.flatMap(({ failover }) => failover.silent ?? []));
  const available = voters.filter(({ link, host }) => link.state === 'connected' && host !== null && !silent.has(host.id));
  const instances = [...pool.instances.values()].flat();
  return {
    state: preferred.failover.state,
    voters,
    voterCount: preferred.failover.machines.length,
    witness,
    missingVoters: isMajorityMissing ? missing : [],
    withoutQuorum: reports.filter(({ failover }) => lacksQuorum(failover)).map(({ host }) => host),
    toleratesFailure: (available.length + Number(witness === 'voting') - 1) * 2 > preferred.failover.machines.length,
    error: preferred.failover.trouble ?? reports.find(({ failover }) => failover.trouble !== undefined)?.failover.trouble,
    protectedInstances: instances.filter(failsOverAutomatically),
  };
}

function witnessVote({ machines, voting }: HaStatus, witness: string | undefined): HaSummary['witness'] {
  if (witness === undefined || !machines.includes(witness)) return undefined;
  return voting?.includes(witness) ? 'voting' : 'missing';
}

/** Counts the voters that the app knows: its hosts, and the witness container. */
export function countKnownVoters({ voters, witness }: HaSummary): number {
  return voters.length + Number(witness !== undefined);
}

function lacksQuorum({ state }: HaStatus): boolean {
  return state === 'cut_off';
}

/** Whether too few voting hosts would remain for automatic failover without this one. */
export function isNeededForQuorum(pool: Pool, hostId: string): boolean {
  const ha = summarizeHa(pool);
  return ha !== undefined && countKnownVoters(ha) === HA_MIN_HOSTS && ha.voters.some(({ id }) => id === hostId);
}
