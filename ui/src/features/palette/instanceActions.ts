import type { Instance, PoolHost } from '../../api/generated/contract';
import { INSTANCE_ACTIONS, actionDisabledReason, consoleDisabledReason } from '../../domain/actions';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { totalDiskMib } from '../../domain/limits';
import { migrationDisabledReason } from '../../domain/migration';
import { INSTANCE_ACTION_FEATURES, INSTANCE_TAB_FEATURES } from '../../domain/platformFeatures';
import { NO_INSTANCES } from '../../domain/pool';
import { snapshotActionsDisabledReason } from '../../domain/snapshots';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import { titled, type Command } from './command';

/** The tabs of an instance's page that have an entry of their own, with their icons. */
const TABS = [
  ['snapshots', 'snapshot'],
  ['backups', 'backup'],
  ['hardware', 'edit'],
  ['network', 'network'],
  ['firewall', 'shield'],
  ['metrics', 'running'],
] as const;

/** What can currently be done with each instance. */
export function listInstanceActions(session: Session, i18n: I18n): Command[] {
  const { hosts, instances } = session.pool.getState().pool;
  return [...hosts.values()].flatMap((host) => {
    // Instances on different hosts can have the same name.
    const detail = i18n.t('palette.on_host', { host: createHostNamer(i18n).within(host) });
    const actions = (instances.get(host.id) ?? NO_INSTANCES).flatMap((instance) => actionsOf(session, i18n, host, instance));
    return actions.map((action) => ({ ...action, detail }));
  });
}

function actionsOf(session: Session, i18n: I18n, host: PoolHost, instance: Instance): Command[] {
  const { pool } = session.pool.getState();
  const { navigate, openConsole, openDialog } = session.view.getState();
  const { id, spec } = instance;
  const values = { name: formatNameWithNote(spec) };
  const hasDisk = totalDiskMib(spec) > 0;
  const isStandalone = spec.placement?.service === undefined && !instance.rehearsal;
  const actions: Command[] = [];
  if (!consoleDisabledReason(instance, host.link)) {
    actions.push({ ...titled(i18n, 'palette.console', 'palette.also.console', values), icon: 'terminal', needs: 'consoles', run: () => openConsole(id) });
  }
  if (pool.order.length > 1 && !instance.rehearsal && (hasDisk || session.simulation.store.getState().on)) {
    actions.push({
      ...titled(i18n, 'palette.migrate', 'palette.also.migrate', values),
      icon: 'migrate',
      run: () => openDialog({ kind: 'migrate', id, to: undefined }),
    });
  }
  if (hasDisk && isStandalone && !migrationDisabledReason(pool, host, instance)) {
    actions.push({
      ...titled(i18n, 'palette.replication', 'palette.also.replication', values),
      icon: 'copy',
      run: () => openDialog({ kind: 'replication', id }),
    });
  }
  if (host.link.state === 'connected' && isStandalone && instance.left_of === undefined) {
    actions.push({
      ...titled(i18n, 'palette.service', 'palette.also.service', values),
      icon: 'service',
      needs: 'images',
      run: () => openDialog({ kind: 'create_service', id }),
    });
  }
  for (const [tab, icon] of TABS) {
    actions.push({
      ...titled(i18n, `palette.instance.${tab}`, `palette.also.instance.${tab}`, values),
      icon,
      needs: INSTANCE_TAB_FEATURES[tab],
      run: () => navigate({ page: 'instance', id, tab }),
    });
  }
  // After the tabs, so that a search for "snapshot" finds the Snapshots tab first.
  if (hasDisk && !snapshotActionsDisabledReason(instance, host.link)) {
    actions.push({
      ...titled(i18n, 'palette.snapshot_schedule', 'palette.also.snapshot_schedule', values),
      icon: 'snapshot',
      needs: 'snapshots',
      run: () => openDialog({ kind: 'snapshot_schedule', id }),
    });
  }
  for (const action of INSTANCE_ACTIONS.filter((candidate) => !actionDisabledReason(candidate, instance, host.link))) {
    actions.push({
      ...titled(i18n, 'palette.act', `palette.also.action.${action}`, { ...values, action: i18n.t(`action.${action}`) }),
      icon: action === 'delete' ? 'bin' : 'power',
      needs: INSTANCE_ACTION_FEATURES[action],
      run: () => void session.instances.runAction(host.id, instance, action),
    });
  }
  return actions;
}
