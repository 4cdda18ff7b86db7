// Describes lost instances, and the protection that a change to the pool costs.

import type { BackupSelection, Instance, LostInstance, Move, PoolChange, PoolHost, ProtectionLoss } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { canPreviewOutage } from './agentRevision';
import { isSelected } from './backupJobs';
import { listBackupHosts, listBackupPeers } from './backups';
import { formatDateTime } from './format';
import { listNetworkHosts } from './hostReplacement';
import { findInstance, instanceNamesInUse, type Pool } from './pool';
import type { AnnouncedLoss } from './protectionCheck';
import { isOlderVersion } from './version';

type Words = Pick<I18n, 't' | 'locale' | 'join'>;

function formatTime(time: string, i18n: Words): string {
  return formatDateTime(new Date(time), i18n.locale);
}

/**
 * Returns a host to ask about the whole pool: the newest agent, because during an update the others may lack the route.
 * A host outside the cluster network knows only of itself and its past, so among those the caller may prefer one.
 */
export function chooseInformedHost(pool: Pick<Pool, 'hosts'>, preferredId?: string): PoolHost | undefined {
  const members = listNetworkHosts(pool);
  const versionOf = ({ host }: PoolHost) => host?.agent_version ?? '';
  const newest = members.find((member) => !members.some((other) => isOlderVersion(versionOf(member), versionOf(other))));

  const connected = listBackupHosts(pool.hosts.values()).filter(({ link }) => link.state === 'connected');
  return newest ?? connected.find(({ id }) => id === preferredId) ?? connected[0];
}

/** Lists the IDs of the hosts that can verify a change, starting with the one that previewed it. A removed host no longer sees the pool. */
export function listVerifyingHosts(pool: Pick<Pool, 'hosts'>, previewedBy: string | undefined, removedAgentId: string | undefined): readonly string[] {
  const remaining = listBackupHosts(pool.hosts.values()).filter(({ host }) => host?.id !== removedAgentId);
  const peers = remaining.filter(({ id, host }) => id !== previewedBy && host?.links !== undefined);
  return [...remaining.filter(({ id }) => id === previewedBy), ...peers].map(({ id }) => id);
}

/** Returns the change that removes a host, or undefined if it has no peers whose protection could depend on it. */
export function changeOfRemoval(host: PoolHost | undefined): PoolChange | undefined {
  return host?.host && listBackupPeers(host).length > 0 ? { removed_host: host.host.id } : undefined;
}

/** Lists the backups that the user ends on purpose, by leaving instances out of a job. */
export function listDeselected(pool: Pick<Pool, 'instances'>, before: BackupSelection | undefined, after: BackupSelection | undefined): AnnouncedLoss[] {
  const isDeselected = ({ id, spec }: Instance) =>
    isSelected(before, id, spec.placement?.group ?? undefined) && !isSelected(after, id, spec.placement?.group ?? undefined);
  return [...pool.instances.values()]
    .flat()
    .filter(isDeselected)
    .flatMap(({ id }) => (['scheduled_backups', 'offsite_copy'] as const).map((safeguard) => ({ id, safeguard, last_backup_at: null })));
}

/** Converts a plan's migrations, which name hosts by this app's IDs, to the agents' IDs. Undefined without any. */
export function changeOfMigrations(pool: Pick<Pool, 'hosts'>, moves: readonly Move[]): PoolChange | undefined {
  if (moves.length === 0) return undefined;

  const destinations = moves.flatMap(({ instance, to }) => {
    const agent = pool.hosts.get(to)?.host;
    return agent ? [[instance, agent.id] as const] : [];
  });
  return { destinations: Object.fromEntries(destinations) };
}

/** Returns the change that switches a host off, or undefined if it has no peers, or no agent can preview that. */
export function changeOfOutage(pool: Pick<Pool, 'hosts'>, hostId: string): PoolChange | undefined {
  const [host, informed] = [pool.hosts.get(hostId), chooseInformedHost(pool)];
  return host?.host && listBackupPeers(host).length > 0 && informed && canPreviewOutage(informed) ? { offline_host: host.host.id } : undefined;
}

/** Returns the change that a drain makes: its migrations, and the outage for which it moves the host's replicas. */
export function changeOfDrain(pool: Pick<Pool, 'hosts'>, hostId: string, moves: readonly Move[]): PoolChange | undefined {
  const [migrations, outage] = [changeOfMigrations(pool, moves), changeOfOutage(pool, hostId)];
  return outage ? { ...migrations, ...outage, moves_replicas: true } : migrations;
}

/** Whether a loss leaves no backup from which the instance could be restored. */
export function leavesNoBackup({ safeguard, last_backup_at: lastBackupAt }: ProtectionLoss): boolean {
  return (safeguard === 'host' || safeguard === 'restore_points') && lastBackupAt === null;
}

export function describeLoss(pool: Pool, { id, name, safeguard, restore_points: number, last_backup_at: lastBackupAt }: ProtectionLoss, i18n: Words): string {
  // A restored instance often has the name of one that is still on the failed host.
  const isNamesake = !findInstance(pool, id) && instanceNamesInUse(pool).has(name);
  const loss = i18n.t(`protection.loss.${safeguard}`, { name: isNamesake ? i18n.t('protection.namesake', { name }) : name, number });
  if (safeguard !== 'host' && safeguard !== 'restore_points') return loss;

  // The service then looks healthy again, although its data is gone.
  const isReplacedEmpty = safeguard === 'host' && findInstance(pool, id)?.instance.spec.placement?.keeps_data === true;

  return i18n.join(
    loss,
    isReplacedEmpty ? i18n.t('protection.replaced_empty') : undefined,
    lastBackupAt === null ? i18n.t('protection.no_backup_left') : i18n.t('protection.backup_left', { time: formatTime(lastBackupAt, i18n) }),
  );
}

export function describeNewerBackup(takenAt: string | undefined, i18n: Words): string | undefined {
  return takenAt === undefined ? undefined : i18n.t('protection.newer_backup', { time: formatTime(takenAt, i18n) });
}

/** Returns what has the newest data of a lost instance, if anything has. */
export function findNewestCopy({ last_backup: backup, replica }: LostInstance): 'backup' | 'replica' | undefined {
  if (!replica) return backup ? 'backup' : undefined;
  return backup && Date.parse(backup.taken_at) > Date.parse(replica.taken_at) ? 'backup' : 'replica';
}

/** Returns the host of an instance that was lost or out of reach in `before`, and no longer is. */
export function findReturnedHost(before: Pool, now: Pool, id: string): PoolHost | undefined {
  const connectedHostIn = (pool: Pool) => {
    const host = findInstance(pool, id)?.host;
    return host?.link.state === 'connected' ? host : undefined;
  };
  return connectedHostIn(before) ? undefined : connectedHostIn(now);
}

export function describeLostInstance(instance: LostInstance, i18n: Words): string {
  const { host, last_backup: backup, replica } = instance;
  return i18n.join(
    i18n.t('lost.host', { host: host.name }),
    backup ? i18n.t('lost.backup', { time: formatTime(backup.taken_at, i18n) }) : i18n.t('lost.backup.none'),
    replica ? i18n.t('lost.replica', { host: replica.host.name, time: formatTime(replica.taken_at, i18n) }) : undefined,
    replica && findNewestCopy(instance) === 'backup' ? i18n.t('lost.backup.newer') : undefined,
  );
}
