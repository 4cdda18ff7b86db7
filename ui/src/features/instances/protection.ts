// One-line summaries of how an instance is protected.

import type { Instance } from '../../api/generated/contract';
import type { BackupCoverage } from '../../domain/backupCoverage';
import { createHostNamer } from '../../domain/displayNames';
import { formatAge } from '../../domain/format';
import { summarizeHa } from '../../domain/highAvailability';
import { describeGap, missesFailover } from '../../domain/recoveryReport';
import { isOutOfSync, SYNC_STATE_TONES, syncStateOf } from '../../domain/synchronousReplication';
import { useI18n, type I18n } from '../../i18n/useI18n';
import type { Tone } from '../../primitives/Page';
import { useSession } from '../../session';
import { useNameLookup } from '../../session/useNameLookup';
import { useInstanceRecovery } from '../../session/useRecoveryReport';
import type { InstanceProps } from './useInstance';

export interface ProtectionSummary {
  readonly tone: Tone;
  readonly text: string;
}

export function useHaSummary({ host, instance }: InstanceProps): ProtectionSummary {
  const i18n = useI18n();
  const nameOf = useNameLookup();
  const pool = useSession().pool((state) => state.pool);
  const { copy: replication } = instance;
  const recovery = useInstanceRecovery(instance.id, replication?.is_guarded === true);
  const hostName = createHostNamer(i18n).within(host);

  if (replication?.failover !== true) return { tone: 'plain', text: i18n.t('protection.ha.off', { host: hostName }) };
  if (isOutOfSync(instance)) return { tone: 'warn', text: i18n.t('sync.unprotected', { host: hostName }) };
  if (replication.is_guarded !== true) return { tone: 'warn', text: i18n.t('ha.unprotected') };
  if (!summarizeHa(pool)?.toleratesFailure) return { tone: 'warn', text: i18n.t('ha.protected.quorum_at_risk', { host: hostName }) };
  return recovery?.gap && missesFailover(recovery)
    ? { tone: 'warn', text: i18n.t('ha.would_not_fail_over', { host: hostName, gap: describeGap(recovery.gap, nameOf, i18n) }) }
    : { tone: 'ok', text: i18n.t('ha.protected', { host: hostName }) };
}

export function summarizeReplication(instance: Instance, nameOf: (agentId: string) => string, now: Date, i18n: I18n): ProtectionSummary {
  const { copy: replication } = instance;
  const syncState = syncStateOf(instance);
  if (!replication) return { tone: 'plain', text: i18n.t('protection.off') };
  if (replication.problem && (!syncState || replication.taken_at === undefined)) return { tone: 'no', text: i18n.t('replication.failed') };
  const host = nameOf(replication.machine);
  if (replication.taken_at === undefined) return { tone: 'accent', text: i18n.t('replication.first', { host }) };
  const values = { host, age: formatAge(new Date(replication.taken_at), now, i18n.locale) };
  return syncState
    ? { tone: SYNC_STATE_TONES[syncState], text: i18n.t(`sync.status.${syncState}`, values) }
    : { tone: 'ok', text: i18n.t('replication.status', values) };
}

const BACKUP_TONES: Readonly<Partial<Record<BackupCoverage['state'], Tone>>> = {
  failed: 'no',
  blocked: 'no',
  overdue: 'warn',
  unprotected: 'warn',
  pending: 'accent',
  succeeded: 'ok',
};

export function summarizeBackup({ state, record }: BackupCoverage, isOnHostDisk: boolean, now: Date, i18n: I18n): ProtectionSummary {
  const lastSuccess =
    record?.taken_at === undefined ? undefined : i18n.t('protection.backup.last', { age: formatAge(new Date(record.taken_at), now, i18n.locale) });
  if (state !== 'succeeded') return { tone: BACKUP_TONES[state] ?? 'plain', text: i18n.join(i18n.t(`protection.backup.${state}`), lastSuccess) };
  return { tone: isOnHostDisk ? 'warn' : 'ok', text: i18n.join(lastSuccess, isOnHostDisk ? i18n.t('protection.backup.host_disk') : undefined) };
}

export function summarizeSnapshots({ snapshots = [], snapshot_schedule: schedule }: Instance, i18n: I18n): ProtectionSummary {
  if (schedule?.error) return { tone: 'no', text: i18n.t('snapshot_schedule.failed') };
  const latest = snapshots.at(-1);
  if (!latest) return { tone: 'plain', text: i18n.t('instance.none') };
  if (latest.failure) return { tone: 'no', text: i18n.t('protection.snapshots.failed', { snapshot: latest.name }) };
  return { tone: 'plain', text: i18n.t('protection.snapshots', { total: snapshots.filter(({ failure }) => !failure).length, snapshot: latest.name }) };
}
