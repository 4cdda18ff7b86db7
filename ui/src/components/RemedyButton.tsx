import { useState } from 'react';

import type { Remedy } from '../domain/attention';
import { useI18n, type I18n } from '../i18n/useI18n';
import { Button } from '../primitives/Button';
import { useSession, type Session } from '../session';
import { showCommandError } from '../session/instances';

/** The button that carries out a remedy. */
export function RemedyButton({ remedy }: { remedy: Remedy }) {
  const i18n = useI18n();
  const [label, run] = resolveRemedy(remedy, useSession(), i18n);
  const [isBusy, setBusy] = useState(false);

  const start = () => {
    const running = run();
    if (!running) return;
    setBusy(true);
    void running.finally(() => setBusy(false));
  };
  return (
    <Button small disabledReason={isBusy ? i18n.t('dialog.working') : undefined} onClick={start}>
      {label}
    </Button>
  );
}

function resolveRemedy(remedy: Remedy, session: Session, i18n: I18n): readonly [label: string, run: () => Promise<void> | void] {
  const { navigate, openDialog } = session.view.getState();
  switch (remedy.kind) {
    case 'open_page':
      return [i18n.t(`attention.open.${remedy.page}`), () => navigate({ page: remedy.page })];
    case 'open_host':
      return [i18n.t('attention.open.host'), () => navigate({ page: 'host', id: remedy.host })];
    case 'open_disks':
      return [i18n.t('attention.open.disks'), () => navigate({ page: 'host', id: remedy.host, tab: 'disks' })];
    case 'evacuate_disk':
      return [i18n.t('evacuation.open'), () => openDialog({ kind: 'evacuate_disk', host: remedy.host, storage: remedy.storage })];
    case 'enter_maintenance':
      return [i18n.t('maintenance.open'), () => openDialog({ kind: 'enter_maintenance', host: remedy.host })];
    case 'open_instance':
      return [i18n.t('attention.open.instance'), () => navigate({ page: 'instance', id: remedy.instance })];
    case 'migrate':
      return [i18n.t('migration.open'), () => openDialog({ kind: 'migrate', id: remedy.instance, to: undefined })];
    case 'extend_rehearsal':
      return [i18n.t('rehearsal.extend'), () => openDialog({ kind: 'extend_rehearsal', rehearsal: remedy.rehearsal })];
    case 'open_incident':
      return [i18n.t('incident.view'), () => navigate({ page: 'tasks', tab: 'incidents', subject: remedy.incident })];
    case 'open_service':
      return [i18n.t('attention.open.service'), () => navigate({ page: 'services', id: remedy.service.id })];
    case 'fail_over':
      return [i18n.t('manual_failover.open'), () => openDialog({ kind: 'manual_failover', host: remedy.host })];
    case 'replace_host':
      return [i18n.t('replace.open'), () => openDialog({ kind: 'replace_host', host: remedy.host })];
    case 'fail_back':
      return [i18n.t('ha.failback.move', { count: remedy.ids.length }), () => planFailback(session, remedy.host, remedy.ids)];
    case 'delete_orphans':
      return [i18n.t('ha.failback.delete', { count: remedy.ids.length }), () => openDialog({ kind: 'bulk_action', action: 'delete', ids: remedy.ids })];
    case 'simulate_failure':
      return [i18n.t('plan.failure.ask'), () => void session.plans.generate({ ask: 'failure', machine: remedy.host })];
    case 'add_hosts':
      return [i18n.t('cluster_network.unadded.open'), () => openDialog({ kind: 'add_host' })];
    case 'join_cluster_network':
      return [i18n.t('cluster_network.join'), () => openDialog({ kind: 'join_cluster_network' })];
    case 'replicate':
      return [i18n.t('attention.replicate'), () => openDialog({ kind: 'bulk_replication', ids: remedy.ids })];
    case 'review_lost_instances':
      return [i18n.t('lost.review'), () => navigate({ page: 'backups' })];
    case 'check_again':
      return [i18n.t('protection.check_again'), () => session.protection.recheck(remedy.check)];
    case 'dismiss_check':
      return [i18n.t('protection.dismiss'), () => session.protection.dismiss(remedy.check)];
    case 'allow_guest_traffic':
      return [i18n.t('capability.network.allow'), () => allowGuestTraffic(session, remedy.host)];
    case 'dismiss_upgrade_notice':
      return [i18n.t('problem.defaults_changed.dismiss'), () => dismiss(session, 'dismiss_upgrade_notice', remedy.host)];
    case 'dismiss_overruled_changes':
      return [i18n.t('problem.changes_overruled.dismiss'), () => dismiss(session, 'dismiss_overruled_changes', remedy.host)];
    case 'set_up_backups':
      return [i18n.t('attention.set_up_backups'), () => openDialog({ kind: 'backup_job' })];
  }
}

async function allowGuestTraffic({ platform, toasts }: Session, host: string): Promise<void> {
  try {
    await platform.call('allow_guest_traffic', { host });
    toasts.getState().show({ kind: 'said', message: { key: 'capability.network.allowed' } });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}

async function dismiss({ platform, toasts }: Session, command: 'dismiss_upgrade_notice' | 'dismiss_overruled_changes', host: string): Promise<void> {
  await platform.call(command, { host }).catch((thrown: unknown) => showCommandError(toasts, thrown));
}

function planFailback({ simulation }: Session, hostId: string, instanceIds: readonly string[]): void {
  simulation.setEnabled(true);
  for (const id of instanceIds) simulation.setDestination(id, hostId);
}
