import { useEffect, useMemo, useState } from 'react';

import type { ApiError, BackupExpiry, BackupStatus, RestorePointList } from '../../api/generated/contract';
import type { BackupReports } from '../../domain/backupCoverage';
import { backupTargetOf } from '../../domain/backups';
import { listRecordedHostNames } from '../../domain/recoveryNames';
import { indexRestorePoints, placeRestorePoints, type RestorePoint } from '../../domain/restorePoints';
import { toCommandRefused } from '../../platform/platform';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';

/** Picks up what gossip and pruning have changed. */
const POLL_INTERVAL_MS = 15_000;

/** The restore points of the whole pool. */
export interface RestorePoints {
  readonly byInstance: ReadonlyMap<string, readonly RestorePoint[]>;
  /** By agent ID, the names of the hosts that the points record. */
  readonly hostNames: ReadonlyMap<string, string>;
  /** The expiry rule, and one host of each group of hosts that share a list. Absent until a host has answered. */
  readonly expiry: { readonly rule: BackupExpiry; readonly hostIds: readonly string[] } | undefined;
  /** The hosts whose restore points have not been listed yet. */
  readonly loading: ReadonlySet<string>;
  /** By host ID, why they could not be listed. */
  readonly errors: ReadonlyMap<string, ApiError>;
  readonly reload: () => void;
}

/** A host's answer. It is empty if another host's list covers it. */
interface Listing {
  readonly list?: RestorePointList;
  readonly error?: ApiError;
}

/** Changes whenever the repository's contents may have. A check precedes pruning. */
function repositoryVersion(status: BackupStatus): string {
  return JSON.stringify([backupTargetOf(status), status.instances.map(({ taken_at: takenAt }) => takenAt), status.check]);
}

export function useRestorePoints(reports: BackupReports): RestorePoints {
  const session = useSession();
  const pool = useSampledPool();
  const [listings, setListings] = useState<ReadonlyMap<string, Listing>>(new Map());
  const [reloads, setReloads] = useState(0);
  const hosts = JSON.stringify(
    [...reports].flatMap(([id, { status }]) => (status ? [[id, backupTargetOf(status) ? `${String(reloads)} ${repositoryVersion(status)}` : '']] : [])).sort(),
  );
  // A dialog may have deleted a restore point, or changed the rule.
  const hasDialog = session.view((state) => state.dialog !== undefined);
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isActive = true;
    const fetchListing = async (hostId: string): Promise<Listing> => {
      const { restore_points: list } = await session.platform.call('host_backups', { machine: hostId, action: { kind: 'list_restore_points' } });
      return list ? { list } : {};
    };
    const poll = async () => {
      const next = new Map<string, Listing>();
      const covered = new Set<string | undefined>();
      for (const [hostId] of JSON.parse(hosts) as [string, string][]) {
        const isCovered = covered.has(session.pool.getState().pool.hosts.get(hostId)?.host?.id);
        const listing = isCovered ? {} : await fetchListing(hostId).catch((thrown: unknown): Listing => ({ error: toCommandRefused(thrown, '').error }));
        for (const agentId of listing.list?.hosts ?? []) covered.add(agentId);
        next.set(hostId, listing);
      }
      if (!isActive) return;
      setListings(next);
      timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    void poll();
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [session, hosts, reloads, hasDialog]);
  return useMemo(() => {
    const current = [...listings].filter(([id]) => reports.has(id));
    const lists = current.flatMap(([hostId, { list }]) => (list ? [{ hostId, list }] : []));
    const points = lists.map(({ hostId, list }) => placeRestorePoints(pool, hostId, list));
    return {
      byInstance: indexRestorePoints(points),
      hostNames: listRecordedHostNames(points.flat()),
      expiry: lists[0] && { rule: lists[0].list.expiry, hostIds: lists.map(({ hostId }) => hostId) },
      loading: new Set([...reports].filter(([id, { status }]) => status && !listings.has(id)).map(([id]) => id)),
      errors: new Map(current.flatMap(([id, { error }]) => (error ? [[id, error] as const] : []))),
      reload: () => setReloads((count) => count + 1),
    };
  }, [pool, reports, listings]);
}
