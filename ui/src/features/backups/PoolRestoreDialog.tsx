// Shows the plan for the restore of a whole pool, lets the user change it, and starts it.

import { useState } from 'react';

import type {
  ApiError,
  BackupLocation,
  PlannedRestore,
  PoolRestorePlan,
  PoolRestoreRequest,
  PoolRestoreScope,
  PoolRestoreWarningKind,
} from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { formatDateTime, formatList } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice, Section, Stack } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { ErrorNotice } from './ErrorNotice';
import { useBackupAction } from './useBackupAction';

const SCOPES: readonly PoolRestoreScope[] = ['everything', 'settings', 'instances'];
/** The warnings that another attempt may resolve, if need be after the user has mounted a folder. */
const RETRYABLE_WARNINGS: readonly PoolRestoreWarningKind[] = ['needs_unknown', 'missing_repositories', 'unusable_hosts'];

/** The host `hostId` reads the backups at `place`, and coordinates the restore. */
export function PoolRestoreDialog({ hostId, place }: { hostId: string; place: BackupLocation }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const { run, isBusy, error: startError } = useBackupAction(hostId, 'inline');
  const [request, setRequest] = useState<PoolRestoreRequest>({ place, include: [], exclude: [] });

  // The previous plan stays on the screen while the host revises it, but cannot be started.
  const { data: plan, error, reload } = useQuery('preview_pool_restore', { host: hostId, request });
  const [previousPlan, setPreviousPlan] = useState<PoolRestorePlan | undefined>(undefined);
  const shown = plan ?? previousPlan;
  const placed = plan?.instances.filter(({ host }) => host !== null) ?? [];

  const response = error ?? plan;
  const [discarded, setDiscarded] = useState<typeof response>(undefined);
  const isPlanning = response === undefined || response === discarded;
  const planAgain = () => {
    setDiscarded(response);
    reload();
  };

  const revise = (change: Partial<PoolRestoreRequest>) => {
    setPreviousPlan(shown);
    setRequest({ ...request, ...change });
  };
  const isChosen = ({ id, is_selected: isSelected }: PlannedRestore) => request.include.includes(id) || (isSelected && !request.exclude.includes(id));
  const choose = (id: string, isIncluded: boolean) => {
    const include = request.include.filter((other) => other !== id);
    const exclude = request.exclude.filter((other) => other !== id);
    revise(isIncluded ? { include: [...include, id], exclude } : { include, exclude: [...exclude, id] });
  };

  const start = async () => {
    const result = plan && (await run({ kind: 'restore_pool', request: { ...request, scope: plan.scope } }));
    if (!result) return;

    const hosts = [...session.pool.getState().pool.hosts.values()];
    const restoring = hosts.filter(({ host }) => placed.some((entry) => entry.host?.id === host?.id));
    const problems = result.restored?.problems ?? [];
    session.restores.trackPool(
      restoring.map(({ id }) => id),
      { isPartial: problems.length > 0 },
    );

    // The problems get their own dialog, so that they are shown even if the user has left the form meanwhile.
    if (problems.length > 0) session.view.getState().openDialog({ kind: 'pool_restore_problems', problems });
    else close();
  };

  const findDisabledReason = () => {
    if (isBusy) return i18n.t('backups.busy');
    if (!plan || error || isPlanning) return i18n.t('pool_restore.no_plan');
    return placed.length + plan.settings.length === 0 ? i18n.t('pool_restore.nothing') : undefined;
  };
  const disabledReason = findDisabledReason();

  const mayDuplicate = placed.length > 0;
  // Closing the dialog to try again would cost the user the recovery key that they have typed.
  const offersReplanning = error !== undefined || plan?.warnings.some(({ kind }) => RETRYABLE_WARNINGS.includes(kind)) === true;
  return (
    <FormDialog
      title={i18n.t('pool_restore.title')}
      subtitle={
        shown?.pool
          ? i18n.t('pool_restore.saved', { name: shown.pool.name, time: formatDateTime(new Date(shown.pool.saved_at), i18n.locale) })
          : i18n.t('pool_restore.line')
      }
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('pool_restore.submit'), icon: 'rewind', disabledReason }}
      note={
        <>
          {isBusy || isPlanning ? (
            <Progress text={i18n.t('backups.restore.opening')} percent={null} />
          ) : (
            mayDuplicate && <Notice tone="warn">{i18n.t('backups.restore.all.twice')}</Notice>
          )}
          <ErrorNotice error={startError ?? (isPlanning ? undefined : error)} />
          {offersReplanning && !isPlanning && !isBusy && (
            <Actions>
              <Button small icon="again" onClick={planAgain}>
                {i18n.t('plan.again')}
              </Button>
            </Actions>
          )}
        </>
      }
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void start();
      }}
    >
      {shown && (
        <>
          <Select
            label={i18n.t('pool_restore.scope')}
            value={request.scope ?? shown.scope}
            options={SCOPES.map((value) => ({ value, label: i18n.t(`pool_restore.scope.${value}`) }))}
            hint={i18n.t('pool_restore.scope.hint')}
            onValue={(value) => revise({ scope: SCOPES.find((scope) => scope === value) ?? shown.scope })}
          />
          {shown.warnings.map(({ kind, names }) => (
            <Notice key={kind} tone="warn">
              {i18n.t(`pool_restore.warning.${kind}`, { names: formatList(names, i18n.locale) })}
            </Notice>
          ))}
          <RestoredSettings plan={shown} />
          <Section title={i18n.t('pool_restore.instances', { selected: shown.instances.filter(isChosen).length, total: shown.instances.length })}>
            <Stack>
              {shown.scope === 'settings' && <p>{i18n.t('pool_restore.instances.later')}</p>}
              {shown.instances.map((entry) => (
                <InstanceChoice key={entry.id} entry={entry} isChosen={isChosen(entry)} onChoose={(isIncluded) => choose(entry.id, isIncluded)} />
              ))}
            </Stack>
          </Section>
        </>
      )}
    </FormDialog>
  );
}

export function PoolRestoreProblemsDialog({ problems }: { problems: readonly ApiError[] }) {
  const i18n = useI18n();
  const close = useCloseDialog();
  return (
    <Dialog title={i18n.t('pool_restore.title')} subtitle={i18n.t('pool_restore.incomplete')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <Stack>
        {problems.map((problem) => (
          <ErrorNotice key={problem.message} error={problem} />
        ))}
      </Stack>
    </Dialog>
  );
}

function RestoredSettings({ plan }: { plan: PoolRestorePlan }) {
  const i18n = useI18n();
  const names = plan.settings.flatMap((part) => i18n.find(`pool_restore.part.${part}`) ?? []);
  if (names.length === 0) return null;
  return (
    <Section title={i18n.t('pool_restore.settings')}>
      <p>{i18n.t('pool_restore.settings.list', { names: formatList(names, i18n.locale) })}</p>
    </Section>
  );
}

function InstanceChoice({ entry, isChosen, onChoose }: { entry: PlannedRestore; isChosen: boolean; onChoose: (isChosen: boolean) => void }) {
  const i18n = useI18n();
  const { name, new_name: newName, standing, backup, host, problem } = entry;
  const hint = i18n.join(
    i18n.find(`pool_restore.standing.${standing}`),
    backup ? i18n.t('pool_restore.backup', { time: formatDateTime(new Date(backup.taken_at), i18n.locale) }) : i18n.t('pool_restore.backup.none'),
    host ? i18n.t(problem ? 'pool_restore.host.stopped' : 'pool_restore.host', { host: host.name }) : undefined,
    newName === null ? undefined : i18n.t('pool_restore.renamed', { name: newName }),
    problem ? formatError(problem, i18n) : undefined,
  );
  return <Checkbox label={name} hint={hint} checked={isChosen} disabled={!backup || standing === 'present'} onCheck={onChoose} />;
}
