import type { EvacuationAction, EvacuationPlan } from '../../api/generated/contract';
import { createAgentNamer } from '../../domain/agentNames';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatMib } from '../../domain/format';
import { formatStorages } from '../../domain/storageChoice';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FormDialog } from '../../primitives/FormDialog';
import type { IconName } from '../../primitives/Icon';
import { Item, Items } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';
import styles from './Disks.module.css';

const STEP_ICONS: Readonly<Record<EvacuationAction['kind'], IconName>> = {
  move_disks: 'disk',
  migrate: 'migrate',
  move_replica: 'copy',
  move_deleted: 'bin',
  stranded: 'error',
  unknown: 'arrow',
};

/** Dialog that shows how the data would leave the physical disk that holds `storage`, and starts that as a task. */
export function EvacuateDiskDialog({ hostId, storage }: { hostId: string; storage: string }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool(({ pool }) => pool.hosts.get(hostId));
  const { data: plan, error, reload } = useQuery('preview_evacuation', { host: hostId, name: storage });
  const { isBusy, close, submit } = useDialogSubmit();
  if (!host) return null;

  const storages = formatStorages(plan?.storages ?? [storage], i18n);
  const stranded = plan?.steps.filter(({ action }) => action.kind === 'stranded').map(({ name }) => name) ?? [];

  const start = () => {
    if (!plan || isBusy) return;
    void submit(session.platform.call('evacuate_storage', { host: hostId, name: storage }), { key: 'evacuation.begun', values: { storages } });
  };

  return (
    <FormDialog
      title={i18n.t('evacuation.title', { storages, host: createHostNamer(i18n).within(host) })}
      subtitle={i18n.t('evacuation.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('evacuation.submit'), icon: 'migrate', disabledReason: plan ? undefined : i18n.t('evacuation.no_plan') }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={
        stranded.length > 0 && <Notice tone="warn">{i18n.t('evacuation.stranded', { names: formatNameList(stranded, i18n), count: stranded.length })}</Notice>
      }
      onClose={close}
      onSubmit={start}
    >
      {plan && <PlanSteps plan={plan} />}
      {plan && plan.deleted.length > 0 && <Notice tone="warn">{i18n.t('evacuation.deleted', { names: formatNameList(plan.deleted, i18n) })}</Notice>}
      {!plan && !error && <Progress text={i18n.t('evacuation.planning')} percent={null} />}
      {error && (
        <>
          <Notice tone="no">{formatError(error, i18n)}</Notice>
          <Actions>
            <Button onClick={reload}>{i18n.t('disks.retry')}</Button>
          </Actions>
        </>
      )}
    </FormDialog>
  );
}

function PlanSteps({ plan: { steps, images_mib: imagesMib } }: { plan: EvacuationPlan }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  if (steps.length === 0 && imagesMib === 0) return <p>{i18n.t('evacuation.empty')}</p>;

  const nameAgent = createAgentNamer(pool, i18n);
  const describe = (action: EvacuationAction) =>
    i18n.t(`evacuation.step.${action.kind}`, {
      ...('storages' in action && { storages: formatStorages(action.storages, i18n) }),
      ...('host' in action && { host: nameAgent(action.host, i18n.t('evacuation.other_host')) }),
      ...('reason' in action && { reason: action.reason }),
    });
  const renderSize = (sizeMib: number) => <span className={styles.size}>{formatMib(sizeMib, i18n.locale)}</span>;

  // What stays behind needs the user, so it comes first.
  const ordered = steps.toSorted((a, b) => Number(b.action.kind === 'stranded') - Number(a.action.kind === 'stranded'));

  return (
    <section className={styles.plan} aria-label={i18n.t('evacuation.plan')}>
      <Items>
        {ordered.map(({ instance, name, size_mib: sizeMib, action }) => (
          <Item
            key={`${instance} ${action.kind}`}
            icon={STEP_ICONS[action.kind]}
            tone={action.kind === 'stranded' ? 'no' : 'plain'}
            title={name}
            trailing={renderSize(sizeMib)}
          >
            {describe(action)}
          </Item>
        ))}
        {imagesMib > 0 && (
          <Item icon="disc" title={i18n.t('evacuation.images')} trailing={renderSize(imagesMib)}>
            {i18n.t('evacuation.images.line')}
          </Item>
        )}
      </Items>
    </section>
  );
}
