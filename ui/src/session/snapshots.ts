// Snapshot operations that wait for the snapshot to complete.

import type { DiskSnapshot, Instance, SnapshotAction } from '../api/generated/contract';
import { findInstance } from '../domain/pool';
import { isSnapshotPending } from '../domain/snapshots';
import type { Session } from '.';
import { showCommandError } from './instances';
import type { PoolStore } from './pool';

type Dependencies = Pick<Session, 'platform' | 'pool' | 'toasts'>;

/** An instance and its host. */
interface SnapshotTarget {
  readonly host: string;
  readonly instance: Pick<Instance, 'id' | 'spec'>;
}

/** How long the toast offers to undo a rollback. Afterwards, the saved state is still in the snapshot list. */
const UNDO_TOAST_DURATION_MS = 15_000;

/** Takes a snapshot that the user asked for, and reports its outcome in a toast. */
export async function takeNamedSnapshot(session: Dependencies, target: SnapshotTarget, name: string, withMemory: boolean): Promise<void> {
  const snapshot = await runAndAwaitSnapshot(session, target, { kind: 'take', name, ...(withMemory && { memory: true }) });
  if (snapshot)
    session.toasts.getState().show({ kind: 'said', message: { key: 'snapshots.taken', values: { name: target.instance.spec.name, snapshot: name } } });
}

/** Rolls an instance back to a snapshot. Unless the current state is discarded, the toast offers to undo that. */
export async function rollBackToSnapshot(
  session: Dependencies,
  target: SnapshotTarget,
  snapshot: DiskSnapshot,
  { discard }: { discard: boolean },
): Promise<void> {
  const { platform, toasts } = session;
  const { host, instance } = target;
  const { show, dismiss } = toasts.getState();
  const successToast = { kind: 'said', message: { key: 'rollback.done', values: { name: instance.spec.name, snapshot: snapshot.name } } } as const;
  try {
    if (discard) {
      await platform.call('instance_snapshot', { machine: host, instance: instance.id, action: { kind: 'revert', snapshot: snapshot.id, discard } });
      show(successToast);
      return;
    }
    const savedState = await runAndAwaitSnapshot(session, target, { kind: 'revert', snapshot: snapshot.id });
    if (!savedState) return;
    const run = () => {
      dismiss(toast);
      void rollBackToSnapshot(session, target, savedState, { discard: false });
    };
    const toast = show(successToast, { durationMs: UNDO_TOAST_DURATION_MS, action: { label: { key: 'rollback.undo' }, run } });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}

/**
 * Runs an action that starts by taking a snapshot, and waits for that snapshot. If it fails, the host skips the rest
 * of the action.
 */
async function runAndAwaitSnapshot(session: Dependencies, { host, instance }: SnapshotTarget, action: SnapshotAction): Promise<DiskSnapshot | undefined> {
  const updated = await session.platform.call('instance_snapshot', { machine: host, instance: instance.id, action });
  const pending = updated.snapshots?.at(-1);
  const completed = pending && (await waitForSnapshot(session.pool, instance.id, pending.id));
  if (!completed?.failure) return completed;
  const title = { key: 'snapshots.not_taken', values: { name: instance.spec.name } } as const;
  session.toasts.getState().show({ kind: 'refused', title, reasons: [] });
  return undefined;
}

/**
 * Waits for a pending snapshot to succeed or fail. Resolves to undefined if the host disconnects or the snapshot is
 * removed.
 */
function waitForSnapshot(pool: PoolStore, instanceId: string, snapshotId: string): Promise<DiskSnapshot | undefined> {
  return new Promise((resolve) => {
    let wasListed = false;
    const check = () => {
      const found = findInstance(pool.getState().pool, instanceId);
      const listed = found?.instance.snapshots?.find(({ id }) => id === snapshotId);
      const isSettled = listed !== undefined && !isSnapshotPending(listed);
      // The command's response may precede the pool update, so a missing snapshot counts as removed only once it has
      // been listed.
      const isAbandoned = found?.host.link.state !== 'connected' || (wasListed && !listed);
      wasListed ||= listed !== undefined;
      if (!isSettled && !isAbandoned) return;
      unsubscribe();
      resolve(isSettled ? listed : undefined);
    };
    const unsubscribe = pool.subscribe(check);
    check();
  });
}
