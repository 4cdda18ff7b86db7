// Chooses the hosts of a rolling update and its coordinator, and finds the update to show.

import type { PlacedTask, PoolHost } from '../api/generated/contract';
import type { Pool } from './pool';
import { isRunning, needsAttention, sortTasks, type TasksById } from './tasks';

/** How long an update that needs no attention stays on the Hosts page. */
const FINISHED_SHOWN_MS = 24 * 60 * 60 * 1000;

/** The hosts that a rolling update can include. An ingress gateway is not a member of the pool. */
export function listUpdatableHosts({ hosts }: Pool): readonly PoolHost[] {
  return [...hosts.values()].filter(({ host }) => host !== null && !host.door);
}

/** Whether a host is selected at first. Rebooting this computer would close the app, so that takes a choice. */
export function isUpdatedByDefault(host: PoolHost, all: readonly PoolHost[]): boolean {
  return host.link.state === 'connected' && (host.address.kind !== 'local' || all.length === 1);
}

/** Lists the hosts that could coordinate an update of `selected`, best first. */
export function listCoordinators(all: readonly PoolHost[], selected: readonly PoolHost[]): readonly PoolHost[] {
  // A host outside the cluster network can only be updated by itself, and a laptop may be taken away.
  const rank = (host: PoolHost) => (selected.includes(host) ? 0 : 4) + (host.host?.links ? 0 : 2) + (host.host?.portable ? 1 : 0);
  return all.filter(({ link }) => link.state === 'connected').sort((a, b) => rank(a) - rank(b));
}

/** Returns the task of the rolling update that is running, has failed or has just ended. */
export function findUpdateTask(tasks: TasksById, nowMs: number): PlacedTask | undefined {
  const updates = sortTasks([...tasks.values()].filter(({ task }) => task.kind === 'rolling_update' && !task.dismissed));
  return (
    updates.find(({ task }) => isRunning(task)) ?? updates.find(({ task }) => needsAttention(task) || nowMs - Date.parse(task.updated_at) < FINISHED_SHOWN_MS)
  );
}
