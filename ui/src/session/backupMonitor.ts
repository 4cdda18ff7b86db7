// Polls the hosts' backup status while a component displays it. The status is not part of the pool's change feed.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { BackupReport, BackupReports } from '../domain/backupCoverage';
import { CommandRefused, type Platform } from '../platform';
import type { PoolStore } from './pool';

/** Applies to a host that is backing up, restoring, testing a restore or checking its repository. */
const ACTIVE_POLL_INTERVAL_MS = 2000;

/** One poll loop for each connected host, shared by all watchers. */
export interface BackupMonitor {
  readonly store: UseBoundStore<StoreApi<{ readonly reports: BackupReports }>>;
  /** Polls now, and then at least once per `intervalMs` until the returned function is called. */
  readonly watch: (intervalMs: number) => () => void;
  /** Polls the given hosts now, and discards their responses to earlier polls. */
  readonly refresh: (hostIds: Iterable<string>) => Promise<void>;
  readonly dispose: () => void;
}

interface Poll {
  timer?: ReturnType<typeof setTimeout>;
}

export function createBackupMonitor(platform: Pick<Platform, 'call'>, pool: PoolStore): BackupMonitor {
  const store = create<{ readonly reports: BackupReports }>(() => ({ reports: new Map() }));
  const watchers = new Set<{ readonly intervalMs: number }>();
  const polls = new Map<string, Poll>();

  const fetchReport = async (hostId: string): Promise<BackupReport> => {
    try {
      const { backups, obstacles } = await platform.call('host_backups', { machine: hostId, action: { kind: 'look' } });
      return { status: backups, obstacles, error: undefined };
    } catch (thrown) {
      return { status: undefined, error: thrown instanceof CommandRefused ? thrown.error : { code: 'internal', message: String(thrown), details: {} } };
    }
  };

  const poll = async (hostId: string) => {
    clearTimeout(polls.get(hostId)?.timer);
    const current: Poll = {};
    polls.set(hostId, current);
    const report = await fetchReport(hostId);
    if (polls.get(hostId) !== current) return;
    const { reports } = store.getState();
    // Most polls change nothing, and must not re-render tables with thousands of rows.
    if (JSON.stringify(reports.get(hostId)) !== JSON.stringify(report)) store.setState({ reports: new Map(reports).set(hostId, report) });
    const isActive =
      report.status?.work !== undefined ||
      report.status?.check?.is_running === true ||
      report.status?.instances.some(({ restore_test: tests }) => tests?.is_running) === true;
    current.timer = setTimeout(() => void poll(hostId), isActive ? ACTIVE_POLL_INTERVAL_MS : Math.min(...[...watchers].map(({ intervalMs }) => intervalMs)));
  };

  const refresh = async (hostIds: Iterable<string>) => {
    await Promise.all([...hostIds].filter((id) => polls.has(id)).map(poll));
  };

  /** Starts and stops poll loops so that they match the connected hosts and the watchers. */
  const reconcile = () => {
    const connected = new Set([...pool.getState().pool.hosts.values()].filter(({ link }) => link.state === 'connected').map(({ id }) => id));
    for (const [id, { timer }] of polls) {
      if (watchers.size > 0 && connected.has(id)) continue;
      clearTimeout(timer);
      polls.delete(id);
    }
    const reports = [...store.getState().reports];
    if (reports.some(([id]) => !connected.has(id))) store.setState({ reports: new Map(reports.filter(([id]) => connected.has(id))) });
    if (watchers.size > 0) for (const id of connected) if (!polls.has(id)) void poll(id);
  };

  const unsubscribe = pool.subscribe(reconcile);
  return {
    store,
    refresh,
    watch: (intervalMs) => {
      const watcher = { intervalMs };
      watchers.add(watcher);
      // A host whose poll is in flight has no timer, and needs no second request.
      void refresh([...polls].filter(([, { timer }]) => timer !== undefined).map(([id]) => id));
      reconcile();
      return () => {
        watchers.delete(watcher);
        reconcile();
      };
    },
    dispose: () => {
      unsubscribe();
      watchers.clear();
      reconcile();
    },
  };
}
