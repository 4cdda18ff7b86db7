// Runs an action on many targets from this page, with limited concurrency and cancellation. Unlike a batch, it ends
// when the page closes.

import type { ApiError, Instance } from '../api/generated/contract';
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
  readonly error: ApiError;
}

/** A host handles a few concurrent requests as fast as one, but hundreds would only queue up. */
const CONCURRENCY = 4;

/**
 * Runs `action` on each target and returns the failures; one failure does not stop the rest. `onProgress` receives
 * the number of completed targets. Once `signal` is aborted, no further action starts.
 */
export async function runBulkAction<Target>(
  targets: readonly Target[],
  action: (target: Target) => Promise<unknown>,
  { onProgress, signal }: { readonly onProgress: (completed: number) => void; readonly signal: AbortSignal },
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
        failures.push({ placed: target, error: thrown.error });
      }
      completed += 1;
      onProgress(completed);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, runWorker));
  return failures;
}

/** Names the failed targets, if there are any, in a toast. */
export function showFailedNames<Target>(toasts: ToastStore, failures: readonly BulkFailure<Target>[], nameOf: (target: Target) => string, i18n: I18n): void {
  if (failures.length === 0) return;

  const names = failures.map(({ placed }) => nameOf(placed));
  toasts.getState().show({ kind: 'refused', title: { key: 'bulk.failed_for', values: { names: formatNameList(names, i18n) } }, reasons: [] });
}

export function formatTargetName({ instance }: BulkTarget): string {
  return formatNameWithNote(instance.spec);
}
