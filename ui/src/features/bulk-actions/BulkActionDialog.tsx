// Dialog that applies one lifecycle action, such as stop or delete, to one or more instances.

import { useState } from 'react';

import type { BatchStepStatus, Instance, InstanceAction } from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { actionDisabledReason } from '../../domain/actions';
import { reservedMib } from '../../domain/elastic';
import { findPendingMigrations, listPlanExecutions, planMigrations } from '../../domain/planExecution';
import { totalDiskMib } from '../../domain/limits';
import type { Message } from '../../domain/message';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { findInstance, type Pool } from '../../domain/pool';
import { isReplacementRestoring } from '../../domain/restoring';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Notice } from '../../primitives/Panel';
import { useSession, type Session } from '../../session';
import { restoreFromRecycleBin } from '../../session/recycleBin';
import { formatTargetName, type BulkTarget } from '../../session/bulkActions';
import { offerAction } from '../../session/toasts';
import { useBatch } from '../../session/useBatch';
import { useCloseDialog } from '../../session/useCloseDialog';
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

/** Whether the action discards the instance: a copy in a rehearsal bypasses the recycle bin. */
function discards(action: InstanceAction, { instance }: BulkTarget): boolean {
  return action === 'delete' && instance.rehearsal !== undefined;
}

/** Returns the action by which the dialog's messages go. */
function verbOf(action: InstanceAction, targets: readonly BulkTarget[]): InstanceAction | 'discard' {
  return targets.length > 0 && targets.every((target) => discards(action, target)) ? 'discard' : action;
}

/** Asks for one confirmation that states the consequences, then shows progress and any per-instance failures. */
export function BulkActionDialog({ action, ids, warning }: { action: InstanceAction; ids: readonly string[]; warning?: Message | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  // Captured when the dialog opens, so that the list cannot change before the user confirms.
  const [{ eligible, excluded }] = useState(() => partitionByEligibility(session.pool.getState().pool, ids, action));
  const [attempted, setAttempted] = useState<readonly BulkTarget[]>(eligible);
  const batch = useBatch(formatTargetName);
  const close = useCloseDialog();

  const run = async (targets: readonly BulkTarget[]) => {
    setAttempted(targets);
    // Deleting or reinstalling an instance stops its plan, so afterwards its migration is no longer pending.
    const poolBefore = session.pool.getState().pool;

    const result = await batch.run(targets, (id) => sendAction(session, id, action, targets));
    if (!result) return;

    const { succeeded, failures, skipped } = result;
    const { show } = session.toasts.getState();
    const unmigrated = destroysInstance(action) ? findUnmigrated(succeeded, poolBefore, session.pool.getState().pool) : [];
    if (unmigrated.length > 0) {
      const values = { count: unmigrated.length, names: formatBulkNames(unmigrated.map(formatTargetName), i18n) };
      show({ kind: 'said', message: { key: 'bulk.migration_cancelled', values } }, { durationMs: CANCELLED_MIGRATION_TOAST_MS });
    }
    if (skipped.length > 0) show({ kind: 'said', message: { key: 'bulk.skipped', values: { count: skipped.length } } });
    if (failures.length > 0) return;

    close();
    if (succeeded.length > 0) reportSuccess(session, action, succeeded);
  };

  const { progress, failures } = batch;
  const hasFailed = failures.length > 0;
  const isAsking = !progress && !hasFailed;
  const title = hasFailed
    ? i18n.t('bulk.failed', { count: failures.length, total: attempted.length })
    : formatTitle(action, attempted, session.pool.getState().pool, i18n);
  return (
    <Dialog title={title} closeLabel={i18n.t('dialog.close')} onClose={close} ignoreBackdropClick={progress !== undefined}>
      <div className={styles.body}>
        {isAsking && warning && <Notice tone="no">{i18n.format(warning)}</Notice>}
        {isAsking && <ActionSummary action={action} eligible={attempted} excluded={excluded} />}
        {progress && <BulkProgress {...progress} />}
        <BatchControls batch={batch} />
        {hasFailed && <FailureList failures={failures} />}
        <div className={styles.end}>
          <Button kind="quiet" onClick={close}>
            {i18n.t(isAsking ? 'dialog.cancel' : 'dialog.close')}
          </Button>
          {isAsking && (
            <Button
              kind={action === 'delete' ? 'danger' : 'primary'}
              disabledReason={attempted.length === 0 ? i18n.t('bulk.none') : undefined}
              onClick={() => void run(attempted)}
            >
              {i18n.t(`bulk.${verbOf(action, attempted)}.yes`, { count: attempted.length })}
            </Button>
          )}
          {hasFailed && (
            <Button kind="primary" icon="again" onClick={() => void run(failures.map(({ placed }) => placed))}>
              {i18n.t('add_host.failed.retry')}
            </Button>
          )}
        </div>
      </div>
    </Dialog>
  );
}

/** Sends the action as one command. That for a single instance returns its replacement after a reinstall. */
async function sendAction(session: Session, batch: string, action: InstanceAction, targets: readonly BulkTarget[]): Promise<readonly BatchStepStatus[]> {
  const [only] = targets;
  if (!only || targets.length > 1) return session.platform.call('instances_act', { batch, action, instances: targets.map(({ instance }) => instance.id) });

  const { id } = only.instance;
  try {
    // The instance may have migrated since the dialog opened.
    const host = session.pool.getState().pool.places.get(id) ?? only.host;
    const updated = await session.platform.call('instance_act', { machine: host, instance: id, action });

    // A reinstalled instance has a new ID.
    const { route, navigate } = session.view.getState();
    if (updated && route.page === 'instance' && route.id === id) navigate({ ...route, id: updated.id }, { replace: true });
    return [{ state: 'succeeded', error: null }];
  } catch (thrown) {
    if (!(thrown instanceof CommandRefused)) throw thrown;
    return [{ state: 'failed', error: thrown.error }];
  }
}

/** Returns the destroyed instances whose migration was pending `before`, and did not complete until their turn came. */
function findUnmigrated(destroyed: readonly BulkTarget[], before: Pool, after: Pool): readonly BulkTarget[] {
  const pending = findPendingMigrations(before);
  const plans = listPlanExecutions(after).map(({ plan }) => plan);
  return destroyed.filter(({ instance: { id } }) => {
    const migration = pending.get(id);
    if (!migration || migration.to === findInstance(before, id)?.host.host?.id) return false;

    const plan = plans.find((candidate) => candidate.id === migration.plan?.id);
    return !plan || !planMigrations(plan).migrations.some(({ instance, state }) => instance === id && state === 'done');
  });
}

/** Shows the result in a toast, which offers to undo a deletion. */
function reportSuccess(session: Session, action: InstanceAction, targets: readonly BulkTarget[]): void {
  const body = { kind: 'said', message: { key: `bulk.${verbOf(action, targets)}.done`, values: { count: targets.length } } } as const;
  const recycled = action === 'delete' && session.supports('recycle_bin') ? targets.filter((target) => !discards(action, target)) : [];
  if (recycled.length > 0)
    offerAction(session.toasts, body, { label: { key: 'recycle_bin.restore' }, run: () => void restoreFromRecycleBin(session, recycled) }, UNDO_TOAST_MS);
  else session.toasts.getState().show(body);
}

/** Names a single instance together with its host, because another host may have an instance of the same name. */
function formatTitle(action: InstanceAction, attempted: readonly BulkTarget[], pool: Pool, i18n: I18n): string {
  const [first] = attempted;
  const host = first && pool.hosts.get(first.host);
  return attempted.length === 1 && host
    ? i18n.t(`bulk.${verbOf(action, attempted)}.title_named`, { name: formatNameWithNote(first.instance.spec), host: createHostNamer(i18n).within(host) })
    : i18n.t(`bulk.${verbOf(action, attempted)}.title`, { count: attempted.length });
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
  const discarded = eligible.filter((target) => discards(action, target));
  const pending = findPendingMigrations(pool);
  const migrating = destroysInstance(action) ? eligible.filter(({ instance }) => pending.has(instance.id)) : [];
  const affectedPlans = new Set(migrating.map(({ instance }) => pending.get(instance.id)?.plan));
  // A plan stops at its first failed migration.
  const stopsOtherMigrations = [...pending].some(
    ([id, { plan, isQueued }]) => isQueued && affectedPlans.has(plan) && !migrating.some(({ instance }) => instance.id === id),
  );
  const statefulMembers = action === 'delete' ? eligible.filter(({ instance }) => instance.spec.placement?.keeps_data === true) : [];
  const neededOrphans = action === 'delete' ? eligible.filter(({ instance }) => isReplacementRestoring(pool, instance)) : [];
  const areOrphans =
    action === 'delete' && neededOrphans.length === 0 && eligible.every(({ instance }) => instance.left_of !== undefined && instance.state === 'stopped');
  return (
    <>
      {eligible.length > unrecoverable.length + discarded.length && (
        <p>{i18n.t(areOrphans ? 'bulk.delete.orphans' : `bulk.${action}.line`, { count: eligible.length, memory })}</p>
      )}
      {eligible.length > Math.max(1, discarded.length) && <p className={styles.names}>{listNames(eligible)}</p>}
      {discarded.length > 0 && <Notice tone="no">{i18n.t('bulk.discard.line', { count: discarded.length, names: listNames(discarded) })}</Notice>}
      {neededOrphans.map(({ instance }) => (
        <Notice key={instance.id} tone="warn">
          {i18n.t('restoring.keep_orphan', { name: instance.left_of ?? '' })}
        </Notice>
      ))}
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
