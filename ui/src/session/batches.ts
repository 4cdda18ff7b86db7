// Follows a batch: a command of many steps that an agent carries out, whether or not this page stays open.

import type { BatchStepStatus } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import type { Platform } from '../platform';
import type { BulkFailure } from './bulkActions';

export const PROGRESS_POLL_INTERVAL_MS = 500;

export interface BatchProgress {
  readonly done: number;
  readonly count: number;
}

/** What has become of the targets of a batch. */
export interface BatchResult<Target> {
  readonly succeeded: readonly Target[];
  readonly failures: readonly BulkFailure<Target>[];
  readonly skipped: readonly Target[];
}

interface BatchObserver {
  readonly onProgress: (progress: BatchProgress) => void;
  /** Aborting it skips the steps that have not started. The command still returns as usual. */
  readonly signal: AbortSignal;
}

/** Calls `start` with the ID of a new batch, and reports the batch's progress until that call has ended. */
export async function runBatch<Result>(
  platform: Pick<Platform, 'call'>,
  start: (batch: string) => Promise<Result>,
  { onProgress, signal }: BatchObserver,
): Promise<Result> {
  const batch = uuidV7();
  let hasEnded = false;

  // The errors of both requests are ignored: the next poll repeats them, and `start` alone tells the outcome.
  const cancel = () => void platform.call('batch_cancel', { batch }).catch(() => undefined);
  const poll = async () => {
    // A cancellation that arrived before the agent had the batch found nothing to cancel.
    if (signal.aborted) cancel();

    const steps = await platform.call('batch_progress', { batch }).catch(() => null);
    if (hasEnded) return;

    if (steps && steps.length > 0) onProgress({ done: steps.filter(hasStepEnded).length, count: steps.length });
    timer = setTimeout(() => void poll(), PROGRESS_POLL_INTERVAL_MS);
  };

  let timer = setTimeout(() => void poll(), PROGRESS_POLL_INTERVAL_MS);
  signal.addEventListener('abort', cancel);
  try {
    return await start(batch);
  } finally {
    hasEnded = true;
    clearTimeout(timer);
    signal.removeEventListener('abort', cancel);
  }
}

function hasStepEnded({ state }: BatchStepStatus): boolean {
  return state !== 'pending' && state !== 'running';
}

/** `steps` has one status per target, in the same order. */
export function sortByOutcome<Target>(targets: readonly Target[], steps: readonly BatchStepStatus[]): BatchResult<Target> {
  const succeeded: Target[] = [];
  const failures: BulkFailure<Target>[] = [];
  const skipped: Target[] = [];
  for (const [index, target] of targets.entries()) {
    const step = steps[index];
    if (step?.state === 'succeeded') succeeded.push(target);
    else if (step?.error && step.state !== 'cancelled') failures.push({ placed: target, error: step.error });
    else skipped.push(target);
  }
  return { succeeded, failures, skipped };
}

/** Whether a step may have taken effect although it has failed: its host did not answer, or did not get to the end. */
export function isInDoubt({ error }: BulkFailure<unknown>): boolean {
  return ['unreachable', 'timed_out', 'protocol_violation', 'internal', 'unknown'].includes(error.code);
}
