// Describes lost instances, and the protection that a change to the pool costs.

import type { LostInstance, Move, PoolChange, PoolHost, ProtectionLoss } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { listBackupHosts } from './backups';
import { formatDateTime } from './format';
import { listNetworkHosts } from './hostReplacement';
import type { Pool } from './pool';

type Words = Pick<I18n, 't' | 'locale' | 'join'>;

function formatTime(time: string, i18n: Words): string {
  return formatDateTime(new Date(time), i18n.locale);
}

/** Returns a host to ask about the whole pool. One outside the cluster network knows only of itself and its past. */
export function chooseInformedHost(pool: Pick<Pool, 'hosts'>): PoolHost | undefined {
  return listNetworkHosts(pool)[0] ?? listBackupHosts(pool.hosts.values()).find(({ link }) => link.state === 'connected');
}

/** Converts a plan's migrations, which name hosts by this app's IDs, to the agents' IDs. */
export function changeOfMigrations(pool: Pick<Pool, 'hosts'>, moves: readonly Move[]): PoolChange {
  const destinations = moves.flatMap(({ instance, to }) => {
    const agent = pool.hosts.get(to)?.host;
    return agent ? [[instance, agent.id] as const] : [];
  });
  return { destinations: Object.fromEntries(destinations) };
}

export function describeLoss({ name, safeguard, restore_points: number, last_backup_at: lastBackupAt }: ProtectionLoss, i18n: Words): string {
  const loss = i18n.t(`protection.loss.${safeguard}`, { name, number });
  if (safeguard !== 'host' && safeguard !== 'restore_points') return loss;

  return i18n.join(
    loss,
    lastBackupAt === null ? i18n.t('protection.no_backup_left') : i18n.t('protection.backup_left', { time: formatTime(lastBackupAt, i18n) }),
  );
}

export function describeNewerBackup(takenAt: string | undefined, i18n: Words): string | undefined {
  return takenAt === undefined ? undefined : i18n.t('protection.newer_backup', { time: formatTime(takenAt, i18n) });
}

export function describeLostInstance({ host, last_backup: backup, replica }: LostInstance, i18n: Words): string {
  return i18n.join(
    i18n.t('lost.host', { host: host.name }),
    backup ? i18n.t('lost.backup', { time: formatTime(backup.taken_at, i18n) }) : i18n.t('lost.backup.none'),
    replica ? i18n.t('lost.replica', { host: replica.host.name, time: formatTime(replica.taken_at, i18n) }) : undefined,
  );
}
