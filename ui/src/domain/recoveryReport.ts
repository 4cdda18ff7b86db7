// Summarizes and describes the recovery report: what would happen if a host failed now.

import type { BackupGap, DataLoss, HostRecovery, InstanceRecovery, ProtectionLoss, RecoveryFix, RecoveryGap, RecoveryOutcome } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatDuration } from './format';
import { describeRefusal } from './placement';
import type { NameLookup } from './plans';

/** Replicas age, and their hosts' free capacity changes, without any event. */
export const RECOVERY_REPORT_INTERVAL_MS = 5_000;
/** Longer, because the Pool page stays open all day. */
export const POOL_PAGE_REPORT_INTERVAL_MS = 15_000;

/** The verdicts on a host's failure, worst first. */
export const RECOVERY_VERDICTS = ['down', 'manual', 'automatic', 'idle'] as const;

/** Whether an instance stays down, needs a user, comes back automatically, or is not running. */
export type RecoveryVerdict = (typeof RECOVERY_VERDICTS)[number];

const VERDICT_BY_OUTCOME: Readonly<Record<RecoveryOutcome['kind'], RecoveryVerdict>> = {
  failover: 'automatic',
  replaced: 'automatic',
  manual_failover: 'manual',
  restore: 'manual',
  recreate: 'manual',
  stopped: 'idle',
  down: 'down',
};

export function verdictOf({ kind }: RecoveryOutcome): RecoveryVerdict {
  return VERDICT_BY_OUTCOME[kind];
}

/** The effect of one host's failure, in total. */
export interface HostRecoverySummary {
  readonly recovery: HostRecovery;
  /** The worst verdict of any affected instance. */
  readonly verdict: RecoveryVerdict;
  /** The number of instances with each verdict. Those fenced on other hosts count as down. */
  readonly counts: Readonly<Record<RecoveryVerdict, number>>;
  /** Seconds until the last automatic recovery is complete, if there is one. */
  readonly backAfterSeconds: number | undefined;
  readonly worstLoss: DataLoss;
}

export function summarizeHostRecovery(recovery: HostRecovery): HostRecoverySummary {
  const counts = { down: recovery.fenced.length, manual: 0, automatic: 0, idle: 0 };
  let backAfterSeconds: number | undefined;
  let worstLoss: DataLoss = { kind: 'nothing' };
  for (const { outcome, data_loss: loss } of recovery.instances) {
    counts[verdictOf(outcome)] += 1;
    if ('back_after_s' in outcome) backAfterSeconds = Math.max(backAfterSeconds ?? 0, outcome.back_after_s);
    if (lossSeverity(loss) > lossSeverity(worstLoss)) worstLoss = loss;
  }
  return { recovery, verdict: RECOVERY_VERDICTS.find((verdict) => counts[verdict] > 0) ?? 'idle', counts, backAfterSeconds, worstLoss };
}

/** Groups the running instances that a host's failure affects, worst verdict first. Those fenced on other hosts count as down. */
export function groupByVerdict({ instances, fenced }: HostRecovery): readonly { verdict: Exclude<RecoveryVerdict, 'idle'>; instances: readonly string[] }[] {
  return RECOVERY_VERDICTS.filter((verdict) => verdict !== 'idle').flatMap((verdict) => {
    const own = instances.filter(({ outcome }) => verdictOf(outcome) === verdict).map(({ instance }) => instance);
    const affected = verdict === 'down' ? [...own, ...fenced] : own;
    return affected.length > 0 ? [{ verdict, instances: affected }] : [];
  });
}

/** Returns the host whose failure would hurt most: by data lost, then by instances that stay down or need a user. */
export function findWorstFailure(summaries: readonly HostRecoverySummary[]): HostRecoverySummary | undefined {
  const losesEverything = ({ worstLoss }: HostRecoverySummary) => Number(worstLoss.kind === 'everything');
  return [...summaries].sort(
    (a, b) =>
      losesEverything(b) - losesEverything(a) || b.counts.down - a.counts.down || b.counts.manual - a.counts.manual || b.counts.automatic - a.counts.automatic,
  )[0];
}

/** Orders data losses. An unknown loss may be a total one. */
export function lossSeverity(loss: DataLoss): number {
  switch (loss.kind) {
    case 'nothing':
    case 'kept_on_shared_storage':
      return -1;
    case 'recent_writes':
      return loss.seconds;
    case 'unknown':
      return Number.MAX_SAFE_INTEGER - 1;
    case 'everything':
      return Number.MAX_SAFE_INTEGER;
  }
}

/** The severities of a gap, worst first. */
const GAP_SEVERITIES = ['severe', 'warning', 'advice'] as const;

/** Instances that have the same gap, which one change closes for all of them. */
export interface GapGroup {
  readonly key: string;
  readonly gap: RecoveryGap;
  readonly fix: RecoveryFix | null;
  readonly instances: readonly string[];
  /** Severe if any of them would stay down or lose all its data; advice if they recover as configured. */
  readonly severity: (typeof GAP_SEVERITIES)[number];
}

/** Groups instances by gap and fix, severe groups first. */
export function groupGaps(instances: readonly InstanceRecovery[]): readonly GapGroup[] {
  const groups = new Map<string, GapGroup>();
  for (const { instance, outcome, data_loss: loss, gap, fix } of instances) {
    if (!gap) continue;
    // Each instance needs its own memory, and each repair concerns one instance's error.
    const isIndividual = fix?.kind === 'free_memory' || fix?.kind === 'repair_replication';
    const key = JSON.stringify([gap, fix, isIndividual && instance]);
    const group = groups.get(key);
    const isSevere = group?.severity === 'severe' || outcome.kind === 'down' || loss.kind === 'everything';
    const severity = isSevere ? 'severe' : gap.kind === 'interval_replication' ? 'advice' : 'warning';
    groups.set(key, { key, gap, fix, instances: [...(group?.instances ?? []), instance], severity });
  }
  return [...groups.values()].sort((a, b) => GAP_SEVERITIES.indexOf(a.severity) - GAP_SEVERITIES.indexOf(b.severity));
}

/** Instances whose backups have the same gap. */
export interface BackupGapGroup {
  readonly gap: BackupGap;
  readonly instances: readonly string[];
}

const BACKUP_GAPS: readonly BackupGap[] = ['test_failed', 'test_overdue', 'test_inconclusive', 'untested'];

/** Groups instances by what their restore tests leave open, worst first. */
export function groupBackupGaps(instances: readonly InstanceRecovery[]): readonly BackupGapGroup[] {
  const groups = BACKUP_GAPS.map((gap) => ({ gap, instances: instances.filter(({ backup }) => backup?.gap === gap).map(({ instance }) => instance) }));
  return groups.filter((group) => group.instances.length > 0);
}

/** Groups by storage the instances that would lose all their data with it, but not with their host. */
export function groupByFatalStorage(instances: readonly InstanceRecovery[]): readonly (readonly [string, readonly string[]])[] {
  const groups = new Map<string, string[]>();
  for (const { instance, storage_losses: losses = [] } of instances.filter(({ data_loss: loss }) => loss.kind !== 'everything'))
    for (const { storage, data_loss: loss } of losses) if (loss.kind === 'everything') groups.set(storage, [...(groups.get(storage) ?? []), instance]);
  return [...groups];
}

/** What an instance can lack while another host is down, the gravest first. */
const OUTAGE_SAFEGUARDS = ['restore_points', 'scheduled_backups', 'offsite_copy', 'replica'] as const;

/** Groups the names of instances by what they lack while a host is down. */
export function groupBySafeguard(losses: readonly ProtectionLoss[]): readonly { safeguard: (typeof OUTAGE_SAFEGUARDS)[number]; names: readonly string[] }[] {
  const groups = OUTAGE_SAFEGUARDS.map((safeguard) => ({ safeguard, names: losses.filter((loss) => loss.safeguard === safeguard).map(({ name }) => name) }));
  return groups.filter(({ names }) => names.length > 0);
}

/** Whether an instance that has asked for HA would not come back by itself. */
export function missesFailover({ outcome }: InstanceRecovery): boolean {
  return verdictOf(outcome) === 'down' || verdictOf(outcome) === 'manual';
}

/** Returns the IDs of the instances that would not come back by themselves, whatever their settings say. */
export function listMissedFailovers(report: readonly HostRecovery[]): ReadonlySet<string> {
  return new Set(report.flatMap(({ instances }) => instances.filter(missesFailover).map(({ instance }) => instance)));
}

export function describeOutcome(outcome: RecoveryOutcome, nameOf: NameLookup, i18n: I18n): string {
  return i18n.t(`report.outcome.${outcome.kind}`, 'host' in outcome ? { host: nameOf(outcome.host) } : {});
}

export function describeDataLoss(loss: DataLoss, i18n: I18n): string {
  return i18n.t(`report.loss.${loss.kind}`, loss.kind === 'recent_writes' ? { time: formatDuration(loss.seconds * 1000, i18n.locale) } : {});
}

export function describeGap(gap: RecoveryGap, nameOf: NameLookup, i18n: I18n): string {
  const reason = gap.kind === 'replica_cannot_start' && gap.refusal ? i18n.format(describeRefusal(gap.refusal, nameOf(gap.host))) : '';
  return i18n.t(`report.gap.${gap.kind}`, { reason });
}

/** Describes the change in a sentence. */
export function describeFix(fix: RecoveryFix, nameOf: NameLookup, i18n: I18n): string {
  return i18n.t(`report.fix.${fix.kind}`, {
    ...('host' in fix && { host: nameOf(fix.host) }),
    ...('memory_mib' in fix && { size: fix.memory_mib }),
    ...('count' in fix && { count: fix.count }),
  });
}

/** Returns the IDs of the instances that would lose no writes. With disks on shared storage, that holds however old the replica is. */
export function listLossless(recoveries: readonly HostRecovery[]): ReadonlySet<string> {
  const lossless = recoveries.flatMap(({ instances }) => instances).filter(({ data_loss: loss }) => loss.kind === 'nothing');
  return new Set(lossless.map(({ instance }) => instance));
}
