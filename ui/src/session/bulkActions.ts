// Runs an action on many instances or other targets, with limited concurrency and cancellation.

import type { Instance } from '../api/generated/contract';
import { formatNameWithNote, formatNameList } from '../domain/displayNames';
import type { I18n } from '../i18n/useI18n';
import { CommandRefused } from '../platform';
import type { ToastStore } from './toasts';

/** An instance and its host. */
export interface BulkTarget {
  readonly host: string;
  readonly instance: Instance;
}

/** A target for which the action failed, and the error. */
export interface BulkFailure<Target = BulkTarget> {
  readonly placed: Target;
  readonly refused: CommandRefused;
}

/** The work left undone when a bulk action is aborted. */
interface AbortSummary<Target = BulkTarget> {
  readonly skipped: number;
  readonly failures: readonly BulkFailure<Target>[];
}

/** A host handles a few concurrent requests as fast as one, but hundreds would only queue up. */
const CONCURRENCY = 4;

/**
 * Runs `action` on each target and returns the failures; one failure does not stop the rest. `onProgress` receives
 * the number of completed targets. Once `signal` is aborted, no further action starts, and `onAborted` receives a
 * summary.
 */
export async function runBulkAction<Target>(
  targets: readonly Target[],
  action: (target: Target) => Promise<unknown>,
  {
    onProgress,
    onAborted,
    signal,
  }: { readonly onProgress: (completed: number) => void; readonly onAborted?: (summary: AbortSummary<Target>) => void; readonly signal: AbortSignal },
): Promise<readonly BulkFailure<Target>[]> {
  const queue = [...targets];
  const failures: BulkFailure<Target>[] = [];
  let completed = 0;
  const runWorker = async () => {
    for (let target = queue.shift(); target && !signal.aborted; target = queue.shift()) {
      try {
        await action(target);
      } catch (thrown) {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        failures.push({ placed: target, refused: thrown });
      }
      completed += 1;
      onProgress(completed);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, runWorker));
  if (signal.aborted) onAborted?.({ skipped: targets.length - completed, failures });
  return failures;
}

/**
 * Returns an `onAborted` callback that reports skipped and failed instances in toasts, for a dialog that is closed
 * while running.
 */
export function createAbortReporter(toasts: ToastStore, i18n: I18n): (summary: AbortSummary) => void {
  return ({ skipped, failures }) => {
    const { show } = toasts.getState();
    if (skipped > 0) show({ kind: 'said', message: { key: 'bulk.skipped', values: { count: skipped } } });
    if (failures.length === 0) return;
    const names = formatNameList(
      failures.map(({ placed }) => formatNameWithNote(placed.instance.spec)),
      i18n,
    );
    show({ kind: 'refused', title: { key: 'bulk.failed_for', values: { names } }, reasons: [] });
  };
}
