// Backup helpers: a check before migration, and tracking of running restores.

import type { BackupStatus } from '../api/generated/contract';
import { isSelected, runsOn } from '../domain/backupJobs';
import { makesBackups } from '../domain/backups';
import type { Message } from '../domain/message';
import type { Platform } from '../platform';
import type { ToastStore } from './toasts';

/**
 * Whether an instance that is backed up on host `from` would not be on host `to`. False if either host cannot be
 * queried.
 */
export async function wouldLoseBackups(
  platform: Pick<Platform, 'call'>,
  instance: { id: string; group: string | undefined },
  from: string,
  to: string,
  toAgentId: string | undefined,
): Promise<boolean> {
  const fetchStatus = async (host: string): Promise<BackupStatus | undefined> => {
    const result = await platform.call('host_backups', { machine: host, action: { kind: 'look' } }).catch(() => undefined);
    return result?.backups;
  };
  const [source, destination] = await Promise.all([fetchStatus(from), fetchStatus(to)]);
  const instanceStatus = source?.instances.find((entry) => entry.instance === instance.id);
  if (instanceStatus?.is_left_out !== false || !destination) return false;
  return !destination.jobs?.some(
    ({ job: { spec }, problem }) => !spec.is_paused && !problem && runsOn(spec, toAgentId) && isSelected(spec.selection, instance.id, instance.group),
  );
}

const POLL_INTERVAL_MS = 2000;
/** Polling stops after this many consecutive failures, which takes at least ten minutes. */
const FAILED_POLLS_MAX = 300;
/** Longer than usual, because the user may have looked away during the restore. */
const TOAST_DURATION_MS = 60_000;

/** A restore that a host has accepted. */
export interface Restore {
  readonly host: string;
  /** The instance's name, if only one instance is being restored. */
  readonly name: string | undefined;
  /** The instance's ID, if the original is being restored. The host then has the last word on its name. */
  readonly instance?: string;
}

/** Polls running restores until they finish. */
export interface RestoreTracker {
  readonly track: (restore: Restore) => void;
  /** Follows a restore that several hosts share, until all have finished. One that `isPartial` left something out at its start. */
  readonly trackPool: (hosts: readonly string[], options?: { isPartial: boolean }) => void;
  readonly dispose: () => void;
}

/** Describes a finished restore from the host's backup status. A host clears earlier failures when a restore starts. */
export function describeRestoreOutcome(restore: Restore, status: BackupStatus): Message {
  const failure = status.failed?.[0];
  if (failure) return { key: 'backups.restore.failed.named', values: { name: failure.name } };

  const name = status.instances.find(({ instance }) => instance === restore.instance)?.name ?? restore.name;
  const isBackedUp = makesBackups(status) && !status.instances.some((entry) => entry.name === name && entry.is_left_out);
  return name === undefined
    ? { key: 'backups.restore.done' }
    : { key: isBackedUp ? 'backups.restore.done.named' : 'backups.restore.done.unset', values: { name } };
}

/** Creates a tracker that shows each restore's outcome in a toast, even if its dialog was closed long before. */
export function createRestoreTracker(platform: Pick<Platform, 'call'>, toasts: ToastStore): RestoreTracker {
  let isActive = true;

  /** Resolves to undefined if the host stops answering, or the session ends. */
  const awaitOutcome = async (restore: Restore): Promise<Message | undefined> => {
    let failedPolls = 0;
    while (failedPolls < FAILED_POLLS_MAX) {
      await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
      if (!isActive) return undefined;

      const result = await platform.call('host_backups', { machine: restore.host, action: { kind: 'look' } }).catch(() => undefined);
      if (result?.backups && !result.backups.work?.is_restore) return describeRestoreOutcome(restore, result.backups);
      failedPolls = result?.backups ? 0 : failedPolls + 1;
    }
    return undefined;
  };
  const show = (message: Message | undefined) => {
    if (message) toasts.getState().show({ kind: 'said', message }, { durationMs: TOAST_DURATION_MS });
  };

  const followPool = async (hosts: readonly string[], isPartial: boolean) => {
    const followHost = async (host: string) => {
      const outcome = await awaitOutcome({ host, name: undefined });
      const isComplete = outcome?.key === 'backups.restore.done';
      if (!isComplete) show(outcome);
      return isComplete;
    };
    const results = await Promise.all(hosts.map(followHost));
    if (results.length > 0 && results.every(Boolean)) show({ key: isPartial ? 'pool_restore.done.partial' : 'backups.restore.done' });
  };

  return {
    track: (restore) => void awaitOutcome(restore).then(show),
    trackPool: (hosts, options) => void followPool(hosts, options?.isPartial ?? false),
    dispose: () => {
      isActive = false;
    },
  };
}
