// Dialog that applies one lifecycle action, such as stop or delete, to one or more instances.

import { useRef, useState } from 'react';

import type { Instance, InstanceAction } from '../../api/generated/contract';
import { actionDisabledReason } from '../../domain/actions';
import { reservedMib } from '../../domain/elastic';
import { findPendingMigrations } from '../../domain/planExecution';
import { totalDiskMib } from '../../domain/limits';
import type { Message } from '../../domain/message';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { findInstance, type Pool } from '../../domain/pool';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { restoreFromRecycleBin } from '../../session/recycleBin';
import { runBulkAction, createAbortReporter, type BulkFailure, type BulkTarget } from '../../session/bulkActions';
import styles from './BulkActionDialog.module.css';
import { FailureList, groupExclusions, ExclusionList, formatBulkNames, BulkProgress, type ExclusionGroup } from './BulkActionParts';

/** How long the toast offers to undo a deletion. Afterwards the instances can be restored from the recycle bin. */
const UNDO_TOAST_MS = 15_000;

/** Long enough to be noticed by a user who has looked away. */
const CANCELLED_MIGRATION_TOAST_MS = 60_000;

/** Whether the action destroys the instance. A reinstall does: it replaces the instance with a new one. */
function destroysInstance(action: InstanceAction): boolean {
  return action === 'delete' || action === 'reset';
}

type Stage =
  | { readonly kind: 'asking' }
  | { readonly kind: 'working'; readonly done: number }
  | { readonly kind: 'ended'; readonly failures: readonly BulkFailure[] };

/** Asks for one confirmation that states the consequences, then shows progress and any per-instance failures. */
export function BulkActionDialog({ action, ids, warning }: { action: InstanceAction; ids: readonly string[]; warning?: Message | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  // Captured when the dialog opens, so that the list cannot change before the user confirms.
  const [{ eligible, excluded }] = useState(() => partitionByEligibility(session.pool.getState().pool, ids, action));
  const [stage, setStage] = useState<Stage>({ kind: 'asking' });
  const [attempted, setAttempted] = useState<readonly BulkTarget[]>(eligible);
  const abortRef = useRef(new AbortController());
  const close = () => {
    abortRef.current.abort();
    session.view.getState().openDialog(undefined);
  };
  const run = async (targets: readonly BulkTarget[]) => {
    abortRef.current = new AbortController();
    const { signal } = abortRef.current;
    setAttempted(targets);
    setStage({ kind: 'working', done: 0 });
    const cancelledMigrations: string[] = [];
    // Capture the pending migrations now: cancelling the first one stops its plan, and the rest are then no longer
    // pending.
    const initiallyPending = findPendingMigrations(session.pool.getState().pool);
    const applyAction = async ({ host: originalHostId, instance }: BulkTarget) => {
      // The instance may have migrated while it was queued.
      const { pool } = session.pool.getState();
      const hostId = pool.places.get(instance.id) ?? originalHostId;
      const updated = await session.platform.call('instance_act', { machine: hostId, instance: instance.id, action });
      const migration = findPendingMigrations(pool).get(instance.id) ?? initiallyPending.get(instance.id);
      if (destroysInstance(action) && migration && migration.to !== pool.hosts.get(hostId)?.host?.id)
        cancelledMigrations.push(formatNameWithNote(instance.spec));
      const { route, navigate } = session.view.getState();
      // A reinstalled instance has a new ID.
      if (updated && route.page === 'instance' && route.id === instance.id) navigate({ ...route, id: updated.id }, { replace: true });
    };
    const failures = await runBulkAction(targets, applyAction, {
      signal,
      onAborted: createAbortReporter(session.toasts, i18n),
      onProgress: (done) => setStage((current) => (current.kind === 'working' ? { kind: 'working', done } : current)),
    });
    if (cancelledMigrations.length > 0) {
      const values = { count: cancelledMigrations.length, names: formatBulkNames(cancelledMigrations, i18n) };
      session.toasts.getState().show({ kind: 'said', message: { key: 'bulk.migration_cancelled', values } }, { durationMs: CANCELLED_MIGRATION_TOAST_MS });
    }
    if (signal.aborted) return;
    if (failures.length > 0) {
      setStage({ kind: 'ended', failures });
      return;
    }
    close();
    const message = { key: `bulk.${action}.done`, values: { count: targets.length } } as const;
    if (action !== 'delete' || !session.supports('recycle_bin')) {
      session.toasts.getState().show({ kind: 'said', message });
      return;
    }
    const { show, dismiss } = session.toasts.getState();
    const toast = show(
      { kind: 'said', message },
      {
        durationMs: UNDO_TOAST_MS,
        action: {
          label: { key: 'recycle_bin.restore' },
          run: () => {
            dismiss(toast);
            void restoreFromRecycleBin(session, targets);
          },
        },
      },
    );
  };
  const title =
    stage.kind === 'ended'
      ? i18n.t('bulk.failed', { count: stage.failures.length, total: attempted.length })
      : formatTitle(action, attempted, session.pool.getState().pool, i18n);
  return (
    <Dialog title={title} closeLabel={i18n.t('dialog.close')} onClose={close} ignoreBackdropClick={stage.kind === 'working'}>
      <div className={styles.body}>
        {stage.kind === 'asking' && warning && <Notice tone="no">{i18n.format(warning)}</Notice>}
        {stage.kind === 'asking' && <ActionSummary action={action} eligible={eligible} excluded={excluded} />}
        {stage.kind === 'working' && <BulkProgress done={stage.done} count={attempted.length} />}
        {stage.kind === 'ended' && <FailureList failures={stage.failures} />}
        <div className={styles.end}>
          <Button kind="quiet" onClick={close}>
            {i18n.t(stage.kind === 'asking' ? 'dialog.cancel' : stage.kind === 'working' ? 'bulk.rest' : 'dialog.close')}
          </Button>
          {stage.kind === 'asking' && (
            <Button
              kind={action === 'delete' ? 'danger' : 'primary'}
              disabledReason={eligible.length === 0 ? i18n.t('bulk.none') : undefined}
              onClick={() => void run(eligible)}
            >
              {i18n.t(`bulk.${action}.yes`, { count: eligible.length })}
            </Button>
          )}
          {stage.kind === 'ended' && (
            <Button kind="primary" icon="again" onClick={() => void run(stage.failures.map(({ placed }) => placed))}>
              {i18n.t('add_host.failed.retry')}
            </Button>
          )}
        </div>
      </div>
    </Dialog>
  );
}

/** Names a single instance together with its host, because another host may have an instance of the same name. */
function formatTitle(action: InstanceAction, attempted: readonly BulkTarget[], pool: Pool, i18n: I18n): string {
  const [first] = attempted;
  const host = first && pool.hosts.get(first.host);
  return attempted.length === 1 && host
    ? i18n.t(`bulk.${action}.title_named`, { name: formatNameWithNote(first.instance.spec), host: createHostNamer(i18n).within(host) })
    : i18n.t(`bulk.${action}.title`, { count: attempted.length });
}

/** Splits the instances into those eligible for the action and those excluded, with the reasons. */
function partitionByEligibility(
  pool: Pool,
  ids: readonly string[],
  action: InstanceAction,
): { eligible: readonly BulkTarget[]; excluded: readonly ExclusionGroup[] } {
  const eligible: BulkTarget[] = [];
  const ineligible: { instance: Instance; reason: Message }[] = [];
  for (const id of ids) {
    const found = findInstance(pool, id);
    if (!found) continue;
    const { host, instance } = found;
    const { placement } = instance.spec;
    // A deleted stateless member would only be recreated. Deleting a stateful member is allowed, because it is the
    // only way to replace it.
    const wouldBeRecreated = action === 'delete' && placement?.service !== undefined && placement.keeps_data !== true;
    const reason = wouldBeRecreated ? ({ key: 'services.member.stays' } as const) : actionDisabledReason(action, instance, host.link);
    if (reason) ineligible.push({ instance, reason });
    else eligible.push({ host: host.id, instance });
  }
  return { eligible, excluded: groupExclusions(ineligible) };
}

function ActionSummary({ action, eligible, excluded }: { action: InstanceAction; eligible: readonly BulkTarget[]; excluded: readonly ExclusionGroup[] }) {
  const i18n = useI18n();
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const listNames = (subset: readonly BulkTarget[]) =>
    formatBulkNames(
      subset.map(({ instance }) => formatNameWithNote(instance.spec)),
      i18n,
    );
  const memory = eligible.reduce((total, { instance }) => total + reservedMib(instance), 0);
  const diskless = action === 'start' ? [] : eligible.filter(({ instance }) => totalDiskMib(instance.spec) === 0);
  const unrecoverable = destroysInstance(action) && !session.supports('recycle_bin') ? eligible : [];
  const pending = findPendingMigrations(pool);
  const migrating = destroysInstance(action) ? eligible.filter(({ instance }) => pending.has(instance.id)) : [];
  const affectedPlans = new Set(migrating.map(({ instance }) => pending.get(instance.id)?.plan));
  // A plan stops at its first failed migration.
  const stopsOtherMigrations = [...pending].some(
    ([id, { plan, isQueued }]) => isQueued && affectedPlans.has(plan) && !migrating.some(({ instance }) => instance.id === id),
  );
  const statefulMembers = action === 'delete' ? eligible.filter(({ instance }) => instance.spec.placement?.keeps_data === true) : [];
  const areOrphans = action === 'delete' && eligible.every(({ instance }) => instance.left_of !== undefined && instance.state === 'stopped');
  return (
    <>
      {eligible.length > unrecoverable.length && (
        <p>{i18n.t(areOrphans ? 'bulk.delete.orphans' : `bulk.${action}.line`, { count: eligible.length, memory })}</p>
      )}
      {eligible.length > 1 && <p className={styles.names}>{listNames(eligible)}</p>}
      {unrecoverable.length > 0 && <Notice tone="no">{i18n.t('practice.delete', { count: unrecoverable.length, names: listNames(unrecoverable) })}</Notice>}
      {migrating.length > 0 && (
        <Notice tone="warn">
          {i18n.join(
            i18n.t('bulk.migrating', { count: migrating.length, names: listNames(migrating) }),
            stopsOtherMigrations ? i18n.t('bulk.migrating.plan') : undefined,
          )}
        </Notice>
      )}
      {statefulMembers.length > 0 && (
        <Notice tone="warn">{i18n.t('stacks.stateful.replaced', { count: statefulMembers.length, names: listNames(statefulMembers) })}</Notice>
      )}
      {diskless.length > 0 && <Notice tone="warn">{i18n.t('bulk.diskless', { count: diskless.length, names: listNames(diskless) })}</Notice>}
      <ExclusionList groups={excluded} />
    </>
  );
}
