import { useEffect, useRef, useState } from 'react';

import { runBulkAction, type BulkFailure } from './bulkActions';

/** A bulk action that can be stopped, and run again on the targets that remain. */
export interface BulkRun<Target> {
  /** Present while the action runs. */
  readonly progress: { readonly done: number; readonly count: number } | undefined;
  readonly failures: readonly BulkFailure<Target>[];
  /** The targets that failed or were skipped. Undefined until a run has ended. */
  readonly remaining: readonly Target[] | undefined;
  /** Resolves to whether every target succeeded. */
  readonly run: (targets: readonly Target[], action: (target: Target) => Promise<unknown>) => Promise<boolean>;
  /** Skips the targets that have not started. */
  readonly stop: () => void;
}

export function useBulkRun<Target>(): BulkRun<Target> {
  const [state, setState] = useState<Pick<BulkRun<Target>, 'progress' | 'failures' | 'remaining'>>({ progress: undefined, failures: [], remaining: undefined });
  const controller = useRef<AbortController>(undefined);
  useEffect(() => () => controller.current?.abort(), []);
  const run: BulkRun<Target>['run'] = async (targets, action) => {
    controller.current = new AbortController();
    const remaining = new Set(targets);
    const onProgress = (done: number) => setState({ progress: { done, count: targets.length }, failures: [], remaining: undefined });
    onProgress(0);
    const runOne = async (target: Target) => {
      await action(target);
      remaining.delete(target);
    };
    const failures = await runBulkAction(targets, runOne, { onProgress, signal: controller.current.signal });
    setState({ progress: undefined, failures, remaining: [...remaining] });
    return remaining.size === 0;
  };
  return { ...state, run, stop: () => controller.current?.abort() };
}
