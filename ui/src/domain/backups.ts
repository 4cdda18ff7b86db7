// Backup schedules, retention and targets, and grouping of backups by instance.

import type {
  ApiError,
  ErrorCode,
  BackupInfo,
  BackupDestination,
  BackupRetention,
  BackupSelection,
  BackupStatus,
  PoolHost,
  RepositoryStatus,
} from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { createAgentNamer } from './agentNames';
import type { BackupReports } from './backupCoverage';
import { findRemoteTarget, isRemoteFolder } from './backupTargets';
import type { Pool } from './pool';

export const RETENTION_COUNTS = ['last', 'hourly', 'daily', 'weekly', 'monthly'] as const;

/** The number of backups that each preset retains. */
export const RETENTION_PRESETS = {
  week: { daily: 7, weekly: 0, monthly: 0 },
  months: { daily: 7, weekly: 8, monthly: 0 },
  hours: { hourly: 24, daily: 7, weekly: 8, monthly: 0 },
  year: { daily: 7, weekly: 8, monthly: 12 },
} as const satisfies Readonly<Record<string, BackupRetention>>;

export type RetentionPreset = keyof typeof RETENTION_PRESETS;

/** Returns the preset that matches these counts, or undefined for custom retention. */
export function matchRetentionPreset(retention: BackupRetention): RetentionPreset | undefined {
  const names = Object.keys(RETENTION_PRESETS) as RetentionPreset[];
  const isSame = (preset: BackupRetention) => RETENTION_COUNTS.every((count) => (retention[count] ?? 0) === (preset[count] ?? 0));
  return names.find((name) => isSame(RETENTION_PRESETS[name]));
}

/** Returns the request that turns `stored` into `wanted`. An omitted count would stay, and a 0.4.0 agent refuses a needless one. */
export function replaceRetention(stored: BackupRetention, { last = 0, hourly = 0, ...others }: BackupRetention): BackupRetention {
  return { ...others, ...((last > 0 || stored.last !== undefined) && { last }), ...((hourly > 0 || stored.hourly !== undefined) && { hourly }) };
}

/** Formats retention counts, such as "7 daily · 8 weekly". */
export function formatRetention(retention: BackupRetention, i18n: Pick<I18n, 't'>): string {
  const periods = RETENTION_COUNTS.filter((period) => (retention[period] ?? 0) > 0);
  return periods.length === 0
    ? i18n.t('backups.retention.latest')
    : periods.map((period) => i18n.t(`backups.retention.${period}`, { number: retention[period] ?? 0 })).join(' · ');
}

/** When the next job that a host knows of is due, in Unix milliseconds. */
export function nextBackupDueMs({ jobs = [] }: BackupStatus): number | undefined {
  const dueTimes = jobs.flatMap(({ next_run_at: at }) => (at === undefined ? [] : Date.parse(at)));
  return dueTimes.length === 0 ? undefined : Math.min(...dueTimes);
}

/** A host's repositories. A 0.4.0 agent reports its only one in other members. */
export function listRepositories(status: BackupStatus | undefined): readonly Pick<RepositoryStatus, 'target' | 'is_on_own_disk' | 'check'>[] {
  if (status?.repositories) return status.repositories;
  return status?.target ? [{ target: status.target, is_on_own_disk: status.is_on_own_disk === true, check: status.check ?? { is_running: false } }] : [];
}

/** Whether all of an instance's backups share a disk with it. */
export function isOnlyOnOwnDisk(status: BackupStatus | undefined, instance: string): boolean {
  const holding = status?.repositories?.filter((repository) => instance in repository.last_backups) ?? [];
  return holding.length > 0 ? holding.every((repository) => repository.is_on_own_disk) : status?.is_on_own_disk === true;
}

/** The first target that a host backs up to. */
export function backupTargetOf(status: BackupStatus | undefined): BackupDestination | undefined {
  return status?.target;
}

/** Whether a host backs up instances, or starts to when one arrives. */
export function makesBackups({ keep: ownJob, jobs = [] }: BackupStatus): boolean {
  return ownJob !== undefined || jobs.some(({ job: { spec } }) => !spec.is_paused && spec.host === undefined);
}

export function isSameTarget(a: BackupDestination, b: BackupDestination): boolean {
  return a.folder === b.folder && a.machine === b.machine;
}

/** Converts a form's target to the API's, which has either a folder or a host. */
export function normalizeTarget({ folder, machine: hostId }: BackupDestination): BackupDestination {
  return hostId === undefined ? { folder: folder.trim() } : { folder: '', machine: hostId };
}

/** The message that says what a form's target or selection lacks, if anything. */
export function describeIncompleteForm(target: BackupDestination, selection: BackupSelection | undefined) {
  if (target.machine === undefined && !target.folder.startsWith('/') && !isRemoteFolder(target.folder)) return 'backups.folder.hint';
  return selection && selection.instances.length + selection.groups.length === 0 ? 'backups.which.none' : undefined;
}

/** Errors after which the request may still have taken effect: the response is missing or inconclusive. */
const INCONCLUSIVE_ERRORS: readonly ErrorCode[] = ['unreachable', 'timed_out', 'protocol_violation', 'internal', 'cancelled', 'unknown'];

/** Whether the host rejected the request, so that nothing changed on it. */
export function isDefiniteRejection({ code }: Pick<ApiError, 'code'>): boolean {
  return !INCONCLUSIVE_ERRORS.includes(code);
}

/** An instance and its backups, newest first. */
export interface InstanceBackups {
  readonly id: string;
  readonly name: string;
  readonly hostName: string;
  readonly backups: readonly BackupInfo[];
}

/** Groups backups by instance, whichever repository has them. `nameOf` names a group, given its newest backup. */
export function groupBackupsByInstance(allBackups: readonly BackupInfo[], nameOf = ({ name }: BackupInfo) => name): readonly InstanceBackups[] {
  const byInstance = new Map<string, BackupInfo[]>();
  for (const backup of allBackups) {
    const id = backup.instance;
    const group = byInstance.get(id);
    if (group) group.push(backup);
    else byInstance.set(id, [backup]);
  }
  const groups = [...byInstance].flatMap(([id, backups]) => {
    const [newest] = backups;
    return newest ? [{ id, name: nameOf(newest), hostName: newest.machine_name, backups }] : [];
  });
  return groups.sort((a, b) => a.name.localeCompare(b.name) || a.hostName.localeCompare(b.hostName));
}

/** Returns `list` with `item` included exactly once, or removed. */
export function setIncluded(list: readonly string[], item: string, isIncluded: boolean): string[] {
  const others = list.filter((other) => other !== item);
  return isIncluded ? [...others, item] : others;
}

/** A peer host, identified by its agent id. */
export interface BackupPeer {
  readonly host: string;
  readonly name: string;
}

/** The hosts that can store this host's backups: its cluster peers and the current target. */
export function listBackupPeers({ host }: PoolHost, currentTarget?: string): readonly BackupPeer[] {
  const peers = (host?.links?.machines ?? []).map(({ machine: agentId, name }) => ({ host: agentId, name }));
  return currentTarget === undefined || peers.some(({ host: agentId }) => agentId === currentTarget)
    ? peers
    : [...peers, { host: currentTarget, name: currentTarget.slice(0, 8) }];
}

/** The name of the host that stores a host's backups. Undefined if the target is a folder. */
export function backupTargetHostName(pool: Pool, { machine: targetId }: BackupDestination, i18n: I18n): string | undefined {
  if (targetId === undefined) return undefined;
  const peer = [...pool.hosts.values()].flatMap((host) => listBackupPeers(host)).find(({ host }) => host === targetId);
  return createAgentNamer(pool, i18n)(targetId, peer?.name ?? targetId.slice(0, 8));
}

/** Formats a target, such as "/mnt/nas", "Host kvm-02" or the name of a remote target. */
export function formatBackupTarget(pool: Pool, reports: BackupReports, target: BackupDestination, i18n: I18n): string {
  if (isRemoteFolder(target.folder)) return findRemoteTarget(reports, target)?.spec.name ?? i18n.t('backup_targets.unknown');
  const host = backupTargetHostName(pool, target, i18n);
  return host === undefined ? target.folder : i18n.t('backups.target.host', { host });
}

/** The connected host on which to restore the instances of a failed one. Prefers a remote host to this computer. */
export function chooseRestoreHost(hosts: Iterable<PoolHost>): PoolHost | undefined {
  const candidates = listBackupHosts(hosts).filter(({ link }) => link.state === 'connected');
  return candidates.find(({ address }) => address.kind !== 'local') ?? candidates[0];
}

/** The hosts that can make and restore backups. An ingress gateway runs no instances. */
export function listBackupHosts(hosts: Iterable<PoolHost>): readonly PoolHost[] {
  return [...hosts].filter(({ host }) => host?.door === undefined);
}
