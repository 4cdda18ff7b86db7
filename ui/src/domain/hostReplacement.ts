// Chooses the hosts of a host replacement or a quorum recovery, and finds the one to show.

import type { PlacedTask, PoolHost, PoolMember } from '../api/generated/contract';
import type { Pool } from './pool';
import { isRunning, needsAttention, sortTasks, type TasksById } from './tasks';

/** How long a replacement that needs no attention stays on the High availability page. */
const FINISHED_SHOWN_MS = 24 * 60 * 60 * 1000;

/** The connected hosts in the cluster network. Any of them knows the pool's members, and can replace another. */
export function listNetworkHosts({ hosts }: Pick<Pool, 'hosts'>): readonly PoolHost[] {
  return [...hosts.values()].filter(({ link, host }) => link.state === 'connected' && host?.links !== undefined && !host.door);
}

/** The members that can be replaced. A removed one may still be the target of backup jobs. */
export function listReplaceable(members: readonly PoolMember[]): readonly PoolMember[] {
  const replaceable = members.filter(({ left, replaced_at: replacedAt }) => !left || replacedAt === undefined);
  return replaceable.sort((a, b) => Number(a.left) - Number(b.left) || a.name.localeCompare(b.name));
}

/** Lists the hosts that could take the place of `old`, starting with the one that joined last. */
export function listSuccessors(members: readonly PoolMember[], connected: readonly PoolHost[], old: string | undefined): readonly PoolHost[] {
  const joinedAt = ({ host }: PoolHost) => Date.parse(members.find(({ machine }) => machine === host?.id)?.joined_at ?? '') || 0;
  return connected.filter(({ host }) => host?.id !== old).sort((a, b) => joinedAt(b) - joinedAt(a));
}

/** A cluster store that has lost its majority. */
export interface LostQuorum {
  /** A host that is left. */
  readonly survivor: PoolHost;
  /** The agent IDs of the voting hosts that are down or were removed. */
  readonly failed: readonly string[];
}

/** Returns undefined unless no host has quorum, and too many voting hosts are down to get it back. */
export function findLostQuorum(pool: Pick<Pool, 'hosts'>): LostQuorum | undefined {
  const connected = listNetworkHosts(pool);
  const survivor = connected.find(({ host }) => host?.failover !== undefined);
  if (!survivor?.host?.failover || connected.some(({ host }) => host?.failover?.state === 'ready')) return undefined;
  const peers = survivor.host.links?.machines ?? [];
  const isDown = (id: string) => {
    const known = [...pool.hosts.values()].find(({ host }) => host?.id === id);
    return known ? known.link.state !== 'connected' : !peers.some(({ machine, state }) => machine === id && state === 'up');
  };
  const voters = survivor.host.failover.machines;
  const failed = voters.filter(isDown);
  // The witness container counts as down, because no quorum shows otherwise, but it is no host to remove.
  const witness = survivor.host.pool?.witness_container;
  return failed.length * 2 >= voters.length ? { survivor, failed: failed.filter((id) => id !== witness) } : undefined;
}

/** Returns the task of the replacement or recovery that is running, has failed or has just ended. */
export function findReplacementTask(tasks: TasksById, nowMs: number): PlacedTask | undefined {
  const found = sortTasks([...tasks.values()].filter(({ task }) => (task.kind === 'host_replacement' || task.kind === 'quorum_recovery') && !task.dismissed));
  return found.find(({ task }) => isRunning(task)) ?? found.find(({ task }) => needsAttention(task) || nowMs - Date.parse(task.updated_at) < FINISHED_SHOWN_MS);
}
