import { useId, useState, type ReactNode } from 'react';

import type { Instance, PlacedInstance, UserRole } from '../../api/generated/contract';
import { AddedDisksNotice } from '../../components/AddedDisksNotice';
import { PhaseBadge } from '../../components/PhaseBadge';
import { formatMib } from '../../domain/format';
import { phaseOf } from '../../domain/lifecycle';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { Tabs } from '../../primitives/Tabs';
import { useRequest } from '../../session/useRequest';
import { ActionButton } from './ActionButton';
import { ConsoleTab } from './ConsoleTab';
import type { ButtonAction, InstanceControls, PortalServices } from './context';
import { describeFailure } from './errors';
import styles from './Portal.module.css';
import { describeLoss } from './rules';
import { ResizeDialog } from './SizeDialogs';
import { SnapshotsTab } from './SnapshotsTab';

type TabId = 'console' | 'display' | 'snapshots';

interface InstanceViewProps {
  services: PortalServices;
  placed: PlacedInstance;
  role: UserRole;
  isUnreachable: boolean;
  onChanged: () => void;
  /** In a lab, the instance has another name and other buttons. */
  inLab?: { readonly name: string; readonly renderActions: (controls: InstanceControls) => ReactNode };
}

/** One instance: its state, its power buttons, its consoles and its snapshots. */
export function InstanceView({ services, placed: { machine, instance }, role, isUnreachable, onChanged, inLab }: InstanceViewProps) {
  const i18n = useI18n();
  const headingId = useId();
  const [chosenTab, setTab] = useState<TabId>('console');
  const [unconfirmed, setUnconfirmed] = useState<ButtonAction | undefined>(undefined);
  const [isResizing, setResizing] = useState(false);
  const { isBusy, error, run } = useRequest();
  const { client } = services;

  const perform = (action: ButtonAction) => {
    setUnconfirmed(undefined);
    if (action.kind === 'resize') setResizing(true);
    else run(() => (action.kind === 'delete' ? client.delete(instance.id) : client.act(instance.id, action)).finally(onChanged));
  };
  const controls: InstanceControls = {
    instance,
    role,
    blocker: isUnreachable ? i18n.t('sign_in.pool_unreachable') : isBusy ? i18n.t('dialog.working') : undefined,
    request: (action) => (describeLoss(action, instance, i18n.locale) ? setUnconfirmed(action) : perform(action)),
  };
  const loss = unconfirmed && describeLoss(unconfirmed, instance, i18n.locale);
  const lossLabel = unconfirmed && i18n.t(inLab && unconfirmed.kind === 'force_stop' ? 'lab.cut_power' : `portal.action.${unconfirmed.kind}`);
  const name = inLab?.name ?? instance.spec.name;
  const phase = phaseOf(instance);
  // A guest has no display while it restarts, which must not strand a user who was watching it.
  const hasDisplay = instance.has_screen === true || chosenTab === 'display';
  const tabs = (['console', 'display', 'snapshots'] as const).filter((id) => id !== 'display' || hasDisplay);

  return (
    <section className={styles.instance} aria-labelledby={headingId}>
      <div className={styles.heading}>
        <h2 id={headingId}>{name}</h2>
        <span role="status">
          <PhaseBadge phase={phase} />
        </span>
        <div className={styles.actions}>{inLab ? inLab.renderActions(controls) : <Actions controls={controls} />}</div>
      </div>
      {!inLab && phase !== 'unreachable' && <Summary instance={instance} />}
      <div role="alert" className={styles.notices}>
        {error && <Notice tone="no">{describeFailure(error, i18n)}</Notice>}
        {instance.failure?.code === 'shutdown_timed_out' && (
          <Notice tone="warn">
            <p>{i18n.t('portal.overdue')}</p>
            <ActionButton controls={controls} action={{ kind: 'force_stop' }} icon="plug" label={i18n.t('instance.overdue.power_off')} />
          </Notice>
        )}
        {(phase === 'failed' || phase === 'crashed') && <Notice tone="no">{i18n.t(`portal.${phase}`)}</Notice>}
      </div>
      <Tabs label={name} tabs={tabs.map((id) => ({ id, label: i18n.t(`portal.tab.${id}`) }))} selected={chosenTab} onSelect={setTab}>
        {chosenTab === 'snapshots' ? (
          <SnapshotsTab controls={controls} />
        ) : (
          <ConsoleTab services={services} controls={controls} hostId={machine} kind={chosenTab} />
        )}
      </Tabs>
      {isResizing && <ResizeDialog client={client} instance={instance} onDone={onChanged} onClose={() => setResizing(false)} />}
      {unconfirmed && loss && lossLabel && (
        <FormDialog
          title={i18n.t('portal.confirm', { action: lossLabel })}
          subtitle={name}
          closeLabel={i18n.t('dialog.close')}
          cancelLabel={i18n.t('dialog.cancel')}
          submit={{ label: lossLabel, disabledReason: undefined, isDanger: true }}
          onClose={() => setUnconfirmed(undefined)}
          onSubmit={() => perform(unconfirmed)}
        >
          <Notice tone="no">{i18n.format(loss)}</Notice>
          {unconfirmed.kind === 'roll_back' && <AddedDisksNotice snapshot={instance.snapshots?.find(({ id }) => id === unconfirmed.snapshot)} />}
        </FormDialog>
      )}
    </section>
  );
}

function Actions({ controls }: { controls: InstanceControls }) {
  return (
    <>
      <ActionButton controls={controls} action={{ kind: 'start' }} icon="play" isPrimary />
      <ActionButton controls={controls} action={{ kind: 'stop' }} icon="power" />
      <ActionButton controls={controls} action={{ kind: 'restart' }} icon="again" />
      <ActionButton controls={controls} action={{ kind: 'force_stop' }} icon="plug" />
      <ActionButton controls={controls} action={{ kind: 'reinstall' }} icon="disc" />
      <ActionButton controls={controls} action={{ kind: 'resize' }} icon="chip" />
      <ActionButton controls={controls} action={{ kind: 'delete' }} icon="bin" />
    </>
  );
}

function Summary({ instance: { spec, address, lan_address: lanAddress } }: { instance: Instance }) {
  const i18n = useI18n();
  const diskMib = spec.disks.reduce((total, disk) => total + disk.size_mib, 0);
  const facts = [
    ['portal.address', address],
    ['portal.lan_address', lanAddress],
    ['portal.quota.vcpus', String(spec.vcpus)],
    ['portal.quota.memory_mib', formatMib(spec.memory_mib, i18n.locale)],
    ['portal.quota.disk_mib', diskMib > 0 ? formatMib(diskMib, i18n.locale) : undefined],
  ] as const;
  return (
    <dl className={styles.summary}>
      {facts
        .filter(([, value]) => value !== undefined)
        .map(([key, value]) => (
          <div key={key}>
            <dt>{i18n.t(key)}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}
