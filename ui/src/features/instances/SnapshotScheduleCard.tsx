import type { ApiError } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { MAX_SNAPSHOTS, snapshotActionsDisabledReason } from '../../domain/snapshots';
import { formatSchedule } from '../../i18n/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Disclosure, Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { EditButton } from './EditButton';
import type { InstanceProps } from './useInstance';

/** An instance's snapshot schedule, its next run and its last failure. */
export function SnapshotScheduleCard({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const session = useSession();
  const { id, snapshot_schedule: status } = instance;
  const blocker = snapshotActionsDisabledReason(instance, host.link);
  const disable = () => {
    session.platform
      .call('disable_snapshot_schedule', { host: host.id, id })
      .then(() => session.toasts.getState().show({ kind: 'said', message: { key: 'snapshot_schedule.disabled', values: { name: instance.spec.name } } }))
      .catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  };
  const actions = (
    <>
      {status && (
        <Button small disabledReason={blocker && i18n.format(blocker)} onClick={disable}>
          {i18n.t('snapshot_schedule.disable')}
        </Button>
      )}
      <EditButton
        host={host}
        label={i18n.t(status ? 'snapshot_schedule.edit' : 'snapshot_schedule.open')}
        dialog={{ kind: 'snapshot_schedule', id }}
        disabledReason={blocker}
      />
    </>
  );
  return (
    <Card title={i18n.t('snapshot_schedule.title')} actions={actions} padded>
      {status ? (
        <Stack>
          {status.error && <RunFailureNotice error={status.error} />}
          <Facts>
            <Fact name={i18n.t('snapshot_schedule.runs')}>{formatSchedule(status.policy.schedule, i18n)}</Fact>
            <Fact name={i18n.t('snapshot_schedule.retention')}>{i18n.t('snapshot_schedule.keeps', { count: status.policy.keep })}</Fact>
            <Fact name={i18n.t('snapshot_schedule.next_run')} note={instance.state === 'stopped' ? i18n.t('snapshot_schedule.stopped') : undefined}>
              {formatDateTime(new Date(status.next_run_at), i18n.locale)}
            </Fact>
          </Facts>
        </Stack>
      ) : (
        <p>{i18n.t('snapshot_schedule.none')}</p>
      )}
    </Card>
  );
}

function RunFailureNotice({ error }: { error: ApiError }) {
  const i18n = useI18n();
  const { cause, remedy, details } = describeError(error, i18n);
  // The only range that a run can exceed is the snapshot limit.
  const explanation = error.code === 'out_of_range' ? i18n.t('snapshots.full', { max: MAX_SNAPSHOTS }) : i18n.join(cause, remedy);
  return (
    <Notice tone="no">
      {i18n.join(i18n.t('snapshot_schedule.failed'), explanation)}
      <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
    </Notice>
  );
}
