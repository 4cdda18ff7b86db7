import type { InstanceAction } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { actionDisabledReason, consoleDisabledReason } from '../../domain/actions';
import { openAppDisabledReason } from '../../domain/apps';
import type { Message } from '../../domain/message';
import { migrationDisabledReason } from '../../domain/migration';
import { INSTANCE_ACTION_FEATURES, type Gated, type PlatformFeature } from '../../domain/platformFeatures';
import { poolMoveDisabledReason } from '../../domain/pools';
import { SIMULATED_ACTIONS } from '../../domain/practiceRestrictions';
import { rehearseDisabledReason, sealedReason } from '../../domain/rehearsal';
import { saveImageDisabledReason, snapshotActionsDisabledReason, takeSnapshotDisabledReason } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { openApp } from '../../session/openPort';
import { useRestrictions } from '../../session/usePractice';
import type { OpenDialog } from '../../session/view';
import styles from './Instance.module.css';
import type { InstanceProps } from './useInstance';

/** The actions in the instance page's heading. They keep their places in every state. */
export function ActionBar({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const { navigate, openConsole, openDialog } = session.view.getState();
  const { id, spec } = instance;
  const isSimulating = session.simulation.store((state) => state.on);
  const hasOtherPools = session.pools.store(({ pools }) => pools.length > 1);
  const format = (reason: Message | undefined) => reason && i18n.format(reason);
  const actionBlocker = (action: InstanceAction) => restrictionOn(SIMULATED_ACTIONS[action]) ?? format(actionDisabledReason(action, instance, host.link));
  const run = (action: InstanceAction) => void session.instances.runAction(host.id, instance, action);
  const actionItem = (action: InstanceAction): Gated<MenuAction> => ({
    needs: INSTANCE_ACTION_FEATURES[action],
    label: i18n.t(`action.${action}`),
    note: i18n.t(`action.${action}.title`),
    disabledReason: actionBlocker(action),
    run: () => run(action),
  });
  const dialogItem = (label: string, dialog: OpenDialog, reason: Message | undefined, needs: PlatformFeature): Gated<MenuAction> => ({
    label,
    needs,
    disabledReason: format(reason),
    run: () => openDialog(dialog),
  });

  const disconnected: Message | undefined = host.link.state === 'connected' ? undefined : { key: 'blocked.link' };
  const diskless: Message | undefined = spec.disks.length > 0 ? undefined : { key: 'instance.diskless' };
  const snapshotBlocker = diskless ?? takeSnapshotDisabledReason(instance, host.link);
  const migrationBlocker = session.pool(({ pool }) => {
    const reason = migrationDisabledReason(pool, host, instance);
    // The migration dialog offers to join the cluster network.
    return reason?.key === 'cluster_network.blocked.open' ? undefined : format(reason);
  });
  const rehearseBlocker = session.pool(({ pool }) => format(rehearseDisabledReason(pool, id, 'now')));
  const sealed = sealedReason(instance);
  const powerAction = instance.state === 'stopped' || instance.state === 'failed' ? 'start' : 'stop';
  const powerBlocker = actionBlocker(powerAction);
  // A guest with no output on its serial console probably uses its display.
  const prefersDisplay = instance.has_screen === true && instance.progress === 'powered_on';

  return (
    <>
      {instance.app && (
        <Button icon="arrow" disabledReason={format(openAppDisabledReason(instance, host.link))} onClick={() => void openApp(session, id)}>
          {i18n.t('apps.open_page')}
        </Button>
      )}
      <IfSupported feature="consoles">
        <Button
          icon="terminal"
          disabledReason={format(consoleDisabledReason(instance, host.link))}
          onClick={() => (prefersDisplay ? navigate({ page: 'instance', id, tab: 'display' }) : openConsole(id))}
        >
          {i18n.t('instance.open_console')}
        </Button>
      </IfSupported>
      <span className={styles.split}>
        <Button
          icon={powerAction === 'start' ? 'play' : 'power'}
          disabledReason={powerBlocker}
          title={powerBlocker === undefined ? i18n.t(`action.${powerAction}.title`) : undefined}
          // The second click of a double click would undo the first.
          onClick={(event) => event.detail < 2 && run(powerAction)}
        >
          {i18n.t(powerAction === 'start' ? 'action.start' : 'instance.shut_down')}
        </Button>
        <IfSupported feature="guests">
          <MenuButton
            compact
            icon="down"
            label={i18n.t('instance.power_menu')}
            actions={[actionItem('restart'), actionItem('force_stop'), ...(instance.state === 'unknown' ? [actionItem('start')] : [])]}
          />
        </IfSupported>
      </span>
      <Button
        icon="migrate"
        disabledReason={(isSimulating ? undefined : restrictionOn('migrate_instance')) ?? migrationBlocker}
        onClick={() => openDialog({ kind: 'migrate', id, to: undefined })}
      >
        {i18n.t('migration.open')}
      </Button>
      <IfSupported feature="snapshots">
        <Button icon="snapshot" disabledReason={format(snapshotBlocker)} onClick={() => openDialog({ kind: 'take_snapshot', id })}>
          {i18n.t('instance.snapshot')}
        </Button>
      </IfSupported>
      <MenuButton
        label={i18n.t('instance.more')}
        actions={session.supported<MenuAction>([
          dialogItem(i18n.t('instance.rename'), { kind: 'edit_instance', id, subject: 'name' }, disconnected, 'hardware'),
          dialogItem(i18n.t('backups.now'), { kind: 'back_up', id }, sealed ?? diskless ?? disconnected, 'backups'),
          dialogItem(i18n.t('snapshots.clone'), { kind: 'clone', id, snapshot: undefined }, snapshotBlocker, 'snapshots'),
          {
            label: i18n.t('rehearsal.open'),
            needs: 'backups',
            disabledReason: rehearseBlocker,
            run: () => openDialog({ kind: 'rehearse', ids: [id] }),
          },
          dialogItem(i18n.t('save.open'), { kind: 'save_image', id, snapshot: undefined }, diskless ?? saveImageDisabledReason(instance, host.link), 'images'),
          dialogItem(i18n.t('export.open'), { kind: 'export', id, snapshot: undefined }, snapshotActionsDisabledReason(instance, host.link), 'images'),
          ...(hasOtherPools
            ? [dialogItem(i18n.t('pools.move.open'), { kind: 'pool_move', id }, poolMoveDisabledReason(instance, host.link), 'host_agents')]
            : []),
          dialogItem(i18n.t('services.open'), { kind: 'create_service', id }, sealed ?? disconnected ?? createServiceDisabledReason(instance), 'images'),
          { ...actionItem('reset'), separated: true },
          { ...actionItem('delete'), isDanger: true },
        ])}
      />
    </>
  );
}

function createServiceDisabledReason({ spec, left_of: orphanOf }: InstanceProps['instance']): Message | undefined {
  if (spec.image === '') return { key: 'blocked.no_image' };
  if (spec.placement?.service !== undefined) return { key: 'instance.already_member' };
  return orphanOf === undefined ? undefined : { key: 'replication.bulk.orphan' };
}
