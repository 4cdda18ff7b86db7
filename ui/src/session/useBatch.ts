import { useEffect, useRef, useState } from 'react';

import type { BatchStepStatus } from '../api/generated/contract';
import { useI18n } from '../i18n/useI18n';
import { useSession } from '.';
import { runBatch, sortByOutcome, type BatchProgress, type BatchResult } from './batches';
import { showFailedNames, type BulkFailure } from './bulkActions';
import { showCommandError } from './instances';

interface BatchState<Target> {
  /** Present while the batch runs. */
  readonly progress?: BatchProgress;
  readonly isStopping?: boolean;
  readonly failures: readonly BulkFailure<Target>[];
  /** The targets that have not succeeded. Undefined until a run has ended. */
  readonly remaining?: readonly Target[];
}

/** A dialog's batch. It continues when the dialog closes, and its failures are then shown in a toast. */
export interface Batch<Target> extends BatchState<Target> {
  /**
   * `start` sends the command, and resolves to one status per target. The result is undefined if the command failed
   * as a whole, which is shown in a toast, or if a run is already under way.
   */
  readonly run: (targets: readonly Target[], start: (batch: string) => Promise<readonly BatchStepStatus[]>) => Promise<BatchResult<Target> | undefined>;
  /** Skips the steps that have not started. */
  readonly stop: () => void;
  readonly isDialogOpen: () => boolean;
}

export function useBatch<Target>(nameOf: (target: Target) => string): Batch<Target> {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const [state, setState] = useState<BatchState<Target>>({ failures: [] });
  const activeRun = useRef<AbortController>(undefined);
  const isMounted = useRef(false);
  useEffect(() => {
    isMounted.current = true;
    return () => {
      isMounted.current = false;
    };
  }, []);

  const run: Batch<Target>['run'] = async (targets, start) => {
    if (activeRun.current) return undefined;
    activeRun.current = new AbortController();
    setState({ progress: { done: 0, count: targets.length }, failures: [] });

    try {
      const onProgress = (progress: BatchProgress) => setState((current) => ({ ...current, progress }));
      const result = sortByOutcome(targets, await runBatch(platform, start, { onProgress, signal: activeRun.current.signal }));

      const { succeeded, failures } = result;
      setState({ failures, remaining: targets.filter((target) => !succeeded.includes(target)) });
      if (!isMounted.current) showFailedNames(toasts, failures, nameOf, i18n);
      return result;
    } catch (thrown) {
      // No target is listed as failed: if only the response was lost, the batch goes on.
      setState({ failures: [], remaining: targets });
      showCommandError(toasts, thrown);
      return undefined;
    } finally {
      activeRun.current = undefined;
    }
  };

  const stop = () => {
    activeRun.current?.abort();
    setState((current) => ({ ...current, isStopping: true }));
  };
  return { ...state, run, stop, isDialogOpen: () => isMounted.current };
}
