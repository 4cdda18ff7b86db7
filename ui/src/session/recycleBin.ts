import type { Instance, RestoreTarget } from '../api/generated/contract';
import { restoredName } from '../domain/instanceNames';
import { uuidV7 } from '../domain/uuid';
import type { Session } from '.';
import { sortByOutcome } from './batches';
import { showCommandError } from './instances';

type Dependencies = Pick<Session, 'platform' | 'toasts' | 'pool'>;

/** An instance as it was at the time of deletion. */
interface DeletedTarget {
  readonly host: string;
  readonly instance: Pick<Instance, 'id' | 'spec'> & Partial<Pick<Instance, 'wanted_running'>>;
}

interface RestoredNames {
  readonly former: string;
  readonly name: string;
}

/**
 * Restores instances from the recycle bin and starts those that were meant to be running. If a name has been reused,
 * the restored instance gets the suffix `-restored`. Shows failures as toasts, and returns true if all instances were
 * restored.
 */
export async function restoreFromRecycleBin(session: Dependencies, targets: readonly DeletedTarget[]): Promise<boolean> {
  const { platform, toasts } = session;

  // The pool may still list an instance whose deletion is being undone, and its name is not in its own way.
  const targetIds = new Set(targets.map(({ instance }) => instance.id));
  const otherInstances = [...session.pool.getState().pool.instances.values()].flat().filter(({ id }) => !targetIds.has(id));
  const usedNames = new Set(otherInstances.map(({ spec }) => spec.name));

  const restored: RestoredNames[] = [];
  const restore = async (deleted: readonly DeletedTarget[]) => {
    const attempts = deleted.map((target) => ({ target, request: reserveName(target, usedNames) }));
    const steps = await platform.call('instances_restore', { batch: uuidV7(), targets: attempts.map(({ request }) => request) });

    const { succeeded, failures } = sortByOutcome(attempts, steps);
    restored.push(...succeeded.map(({ target, request }) => ({ former: target.instance.spec.name, name: request.name })));
    return failures;
  };
  const showFailures = (failures: Awaited<ReturnType<typeof restore>>) => {
    for (const { error } of failures) toasts.getState().show({ kind: 'error', error, host: null, requestId: '' });
  };

  try {
    const failures = await restore(targets);
    showFailures(failures.filter(({ error }) => error.code !== 'name_taken'));

    // A host that is off can hold a name that this page does not see. The refused name stays among the used ones, so
    // the second attempt gets another.
    const clashing = failures.filter(({ error }) => error.code === 'name_taken').map(({ placed }) => placed.target);
    if (clashing.length > 0) showFailures(await restore(clashing));
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }

  reportRestored(session, restored);
  return restored.length === targets.length;
}

/** Removes instances from the recycle bin for good. Shows failures as toasts. */
export async function purgeFromRecycleBin({ platform, toasts }: Dependencies, deleted: readonly DeletedTarget[]): Promise<void> {
  const targets = deleted.map(({ host, instance: { id, spec } }) => ({ host, instance: id, name: spec.name }));
  try {
    const { failures } = sortByOutcome(targets, await platform.call('instances_purge', { batch: uuidV7(), targets }));
    for (const { error } of failures) toasts.getState().show({ kind: 'error', error, host: null, requestId: '' });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}

/** Returns the request that restores an instance under an unused name, and adds that name to `usedNames`. */
function reserveName({ host, instance: { id, spec, wanted_running: start = false } }: DeletedTarget, usedNames: Set<string>): RestoreTarget {
  const name = usedNames.has(spec.name) ? restoredName(spec.name, usedNames) : spec.name;
  usedNames.add(name);
  return { host, instance: id, name, start };
}

/** Replaces the toasts that offer to undo the deletion, unless nothing was restored. */
function reportRestored({ toasts }: Dependencies, restored: readonly RestoredNames[]): void {
  const [first] = restored;
  if (first === undefined) return;

  for (const { id, body } of toasts.getState().toasts) {
    if (body.kind === 'said' && body.message.key === 'bulk.delete.done') toasts.getState().dismiss(id);
  }

  const key = restored.some(({ former, name }) => name !== former) ? 'recycle_bin.renamed' : 'recycle_bin.restored';
  toasts.getState().show({ kind: 'said', message: { key, values: { ...first, count: restored.length } } });
}
