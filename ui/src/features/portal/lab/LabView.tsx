// A student's copy of their class's lab: the task and its checks, the diagram, and the selected instance's console.

import { useState } from 'react';

import type { LabAction, LabInstance, PlacedInstance, StudentLab } from '../../../api/generated/contract';
import { localize } from '../../../domain/labs';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { MenuButton } from '../../../primitives/MenuButton';
import { EmptyState } from '../../../primitives/Page';
import { Notice } from '../../../primitives/Panel';
import { lessonAddress } from '../../../session/lessonAddress';
import { useRequest } from '../../../session/useRequest';
import { ActionButton } from '../ActionButton';
import type { InstanceControls, PortalServices } from '../context';
import { describeFailure } from '../errors';
import { InstanceView } from '../InstanceView';
import portalStyles from '../Portal.module.css';
import { Checks } from './Checks';
import { Diagram } from './Diagram';
import { Instructions } from './Instructions';
import styles from './Lab.module.css';
import { LabDialog, networksOf, type LabDialogKind } from './LabDialog';

/** Only owners get a copy of a lab. */
const LAB_ROLE = 'owner';

interface LabViewProps {
  services: PortalServices;
  copy: StudentLab;
  /** Whether `copy` is from before the latest action. */
  isRefreshing: boolean;
  /** All instances of the student. */
  instances: readonly PlacedInstance[];
  isUnreachable: boolean;
  onChanged: () => void;
}

export function LabView({ services, copy, isRefreshing, instances, isUnreachable, onChanged }: LabViewProps) {
  const i18n = useI18n();
  const [chosen, setChosen] = useState<string>();
  const [dialog, setDialog] = useState<LabDialogKind>();
  const { isBusy, error, run } = useRequest();
  const { lab, activity } = copy;

  const perform = (action: LabAction) => services.client.actOnLab(action).finally(onChanged);
  const request = (action: LabAction) => run(() => perform(action));

  const workReason = activity !== null || isBusy || isRefreshing ? i18n.t(activity === 'checking' ? 'lab.checking' : 'dialog.working') : undefined;
  const blocker = isUnreachable ? i18n.t('sign_in.pool_unreachable') : workReason;
  const networkReason = networksOf(copy).length === 0 ? i18n.t('lab.no_network') : undefined;

  const node = copy.instances.find((instance) => instance.node === chosen) ?? copy.instances[0];
  const placed = instances.find(({ instance }) => instance.id === node?.id);
  // An earlier failure says nothing about the work that is under way.
  const failure = error ?? (activity === null ? copy.problem : null);
  // The placeholder already says that the host is off.
  const problem = node?.state === 'host_off' ? null : failure;

  const renderActions = (controls: InstanceControls) => (
    <>
      <ActionButton controls={controls} action={{ kind: 'start' }} icon="play" isPrimary />
      <ActionButton controls={controls} action={{ kind: 'restart' }} icon="again" />
      <ActionButton controls={controls} action={{ kind: 'force_stop' }} icon="power" label={i18n.t('lab.cut_power')} />
      <Button icon="network" disabledReason={blocker ?? networkReason} onClick={() => setDialog('add_interface')}>
        {i18n.t('lab.add_interface.open')}
      </Button>
      {node?.is_added && <ActionButton controls={controls} action={{ kind: 'delete' }} icon="bin" />}
    </>
  );

  return (
    <div className={styles.lab}>
      <div className={styles.guide}>
        <Task copy={copy} />
        {lab.checks.length > 0 && <Checks copy={copy} blocker={blocker} onCheck={() => request({ kind: 'check' })} />}
      </div>

      <div className={styles.work}>
        <div className={styles.topology}>
          <Diagram
            copy={copy}
            selected={node?.node}
            blocker={blocker}
            onSelect={setChosen}
            onToggleCable={({ instance, index, is_connected }) =>
              request({ kind: 'set_cable', node: instance.node, interface: index, is_connected: !is_connected })
            }
          />
          <LabMenu copy={copy} blocker={blocker} networkReason={networkReason} onOpen={setDialog} />
        </div>

        <div role="alert" className={portalStyles.notices}>
          {problem && <Notice tone="no">{describeFailure(problem, i18n)}</Notice>}
          {node?.needs_restart && <Notice tone="warn">{i18n.t('lab.needs_restart', { name: node.node })}</Notice>}
        </div>

        {node && placed && (
          <InstanceView
            key={placed.instance.id}
            services={services}
            placed={placed}
            role={LAB_ROLE}
            isUnreachable={isUnreachable}
            onChanged={onChanged}
            inLab={{ name: node.node, renderActions }}
          />
        )}
        {node && !placed && <Placeholder node={node} isBuilding={activity === 'building'} blocker={blocker} onCreate={() => request({ kind: 'complete' })} />}
      </div>

      {dialog && node && <LabDialog kind={dialog} copy={copy} node={node.node} perform={perform} onClose={() => setDialog(undefined)} />}
    </div>
  );
}

function Task({ copy: { lab } }: { copy: StudentLab }) {
  const i18n = useI18n();
  const title = localize(lab.title, i18n.locale);

  return (
    // A scrollable region must be focusable for keyboard users.
    // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
    <section className={styles.task} aria-label={title} tabIndex={0}>
      <h1 dir="auto">{title}</h1>
      {lab.lesson !== null && (
        <a href={lessonAddress(lab.lesson)} target="_blank" rel="noreferrer">
          {i18n.t('lab.lesson')}
        </a>
      )}
      <Instructions text={localize(lab.instructions, i18n.locale)} />
    </section>
  );
}

interface LabMenuProps {
  copy: StudentLab;
  blocker: string | undefined;
  /** Why nothing can be attached to a network. */
  networkReason: string | undefined;
  onOpen: (dialog: LabDialogKind) => void;
}

function LabMenu({ copy, blocker, networkReason, onOpen }: LabMenuProps) {
  const i18n = useI18n();
  const item = (kind: LabDialogKind, reason?: string) => ({ label: i18n.t(`lab.${kind}.open`), disabledReason: blocker ?? reason, run: () => onOpen(kind) });
  const limitReason = (used: number, limit: number) => (used >= limit ? i18n.t('lab.limit', { limit }) : undefined);
  const added = copy.instances.filter((instance) => instance.is_added).length;

  return (
    <MenuButton
      label={i18n.t('lab.change')}
      icon="edit"
      actions={[
        item('add_instance', limitReason(added, copy.extra_instances) ?? networkReason),
        item('add_network', limitReason(copy.added_networks.length, copy.extra_networks)),
        item('remove_network', copy.added_networks.length === 0 ? i18n.t('lab.remove_network.none') : undefined),
        { ...item('reset'), isDanger: true, separated: true },
      ]}
    />
  );
}

interface PlaceholderProps {
  node: LabInstance;
  isBuilding: boolean;
  blocker: string | undefined;
  onCreate: () => void;
}

/** Takes the place of the console of an instance that no host lists. */
function Placeholder({ node: { node: name, state }, isBuilding, blocker, onCreate }: PlaceholderProps) {
  const i18n = useI18n();
  const create = (
    <Button kind="primary" icon="plus" disabledReason={blocker} onClick={onCreate}>
      {i18n.t('lab.complete')}
    </Button>
  );

  const content = () => {
    if (state === 'host_off') return <EmptyState icon="warning" title={i18n.t('error.wrong_state.lab.host_off', { name })} />;
    if (isBuilding || state !== 'missing') return <EmptyState icon="clock" title={i18n.t('lab.building')} />;
    return <EmptyState icon="instance" title={i18n.t('lab.missing', { name })} actions={create} />;
  };
  return (
    <div role="status" className={styles.placeholder}>
      {content()}
    </div>
  );
}
