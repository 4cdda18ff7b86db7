// Advice and expected conditions, which "Needs attention" lists below the alerts.

import type { HostRecovery, PoolHost } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { outOfSyncItems, trustedFailureReport, type AttentionItem, type PoolObservation } from './attention';
import { createHostNamer } from './displayNames';
import { plannedDowntime } from './health';
import { listLossless } from './recoveryReport';
import { describeUnreplicated } from './unreplicated';
import { syncStateOf } from './synchronousReplication';

interface NoticeObservation extends PoolObservation {
  readonly recoveries: readonly HostRecovery[] | undefined;
}

export function listNotices(observation: NoticeObservation, hasAlerts: boolean, i18n: I18n): readonly AttentionItem[] {
  const downtimes = [...observation.pool.hosts.values()].flatMap((host) => downtimeNotices(host, i18n));
  const resynchronizing = outOfSyncItems(observation.pool, observation.incidents, 'resynchronizing', i18n);
  return [...resynchronizing, ...protectionNotices(observation, hasAlerts || resynchronizing.length > 0, i18n), ...downtimes];
}

/** Says what a host failure would cost. Capacity is not enough: a failed host's disks survive only if they are replicated. */
function protectionNotices(observation: NoticeObservation, hasAlerts: boolean, i18n: I18n): AttentionItem[] {
  const { pool, report: latestReport, recoveries = [], hasBackups = true } = observation;
  const report = trustedFailureReport(pool, latestReport);
  if (!report) return [];
  const unreplicated = report.disks_at_stake.instances > 0 ? describeUnreplicated(pool, recoveries, hasBackups, i18n) : undefined;
  if (unreplicated) return [unreplicated];
  // Reassurance is out of place beside a current problem.
  if (hasAlerts || report.recovery.verdict !== 'recoverable') return [];
  const lossless = listLossless(recoveries);
  const replicated = [...pool.instances.values()].flat().filter(({ copy }) => copy !== undefined);
  const lossKey = replicated.every((instance) => syncStateOf(instance) === 'in_sync' || lossless.has(instance.id))
    ? 'recovery.lossless'
    : 'recovery.replicated';
  const detail = i18n.join(i18n.t('recovery.any.more', { count: pool.hosts.size }), replicated.length > 0 ? i18n.t(lossKey) : undefined);
  return [{ id: 'capacity', tone: 'ok', title: i18n.t('recovery.any'), detail, remedies: [] }];
}

function downtimeNotices(host: PoolHost, i18n: I18n): AttentionItem[] {
  const downtime = plannedDowntime(host);
  if (!downtime) return [];
  const title = i18n.t('health.notification', { host: createHostNamer(i18n).title(host), problem: i18n.t(`connection.${downtime}`) });
  return [{ id: `downtime ${host.id}`, tone: 'plain', title, detail: i18n.t(`power.${downtime}`), remedies: [{ kind: 'open_host', host: host.id }] }];
}
