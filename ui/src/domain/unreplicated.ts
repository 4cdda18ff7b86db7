// Advice about instances without a usable replica, by the recovery report.

import type { Fallback, HostRecovery, Instance, PoolHost } from '../api/generated/contract';
import type { MessageKey } from '../i18n/en';
import type { I18n } from '../i18n/useI18n';
import type { AttentionItem, Remedy } from './attention';
import { describeMissingClusterNetwork } from './clusterNetwork';
import { formatNameList, instanceLabel } from './displayNames';
import { findHostByAgentId, listDestinations } from './migration';
import { listDuplicateNotes, listUnreplicatedInstances, NO_INSTANCES, type Pool } from './pool';

/** An unreplicated instance and what else protects it. */
interface Exposure {
  readonly instance: Instance;
  readonly host: PoolHost;
  readonly fallback: Fallback;
  readonly canReplicate: boolean;
}

/** Names the instances without a replica, says whether backups cover them, and offers a remedy. */
export function describeUnreplicated(pool: Pool, report: readonly HostRecovery[], hasBackups: boolean, i18n: I18n): AttentionItem | undefined {
  const exposures = listExposures(pool, report);
  const [first] = exposures;
  if (!first) return undefined;
  const describe = (key: MessageKey, group: readonly Exposure[]) => {
    const names = formatNameList(
      group.map(({ instance }) => instanceLabel(instance, listDuplicateNotes(pool))),
      i18n,
    );
    return group.length === 0 ? undefined : i18n.t(key, { names, count: group.length });
  };
  const having = (wanted: Fallback) => exposures.filter(({ fallback }) => fallback === wanted);
  // An instance whose initial replication is in progress has no replica yet, but counts as covered.
  const isReplicating = ({ copy }: Instance) => copy !== undefined && findHostByAgentId(pool, copy.machine) !== undefined;
  const uncovered = having('nothing').filter(({ instance }) => !isReplicating(instance));
  const unprotected = uncovered.length > 0 ? uncovered : having('nothing');
  const replicableIds = exposures.filter(({ canReplicate }) => canReplicate).map(({ instance }) => instance.id);
  const obstacle = replicableIds.length === 0 ? describeMissingClusterNetwork(pool.hosts.values(), first.host) : undefined;
  const remedies: Remedy[] = [];
  if (replicableIds.length > 0) remedies.push({ kind: 'replicate', ids: replicableIds });
  if (!hasBackups)
    return {
      id: 'unreplicated',
      tone: 'plain',
      title: summarize(exposures, uncovered.length, i18n),
      detail: describe('recovery.disks', exposures) ?? '',
      remedies,
    };
  if (unprotected.length + having('past_backups').length > 0) remedies.push({ kind: 'set_up_backups' });
  if (obstacle?.key === 'cluster_network.blocked.open') remedies.push({ kind: 'join_cluster_network' });
  const detail = i18n.join(
    describe('recovery.disks', unprotected),
    describe('replication.missing.note.bare', unprotected),
    describe('replication.missing.note.ended', having('past_backups')),
    describe('replication.missing.note.earlier', having('earlier_target')),
    describe('replication.missing.note.unknown', having('unknown')),
    describe('replication.missing.note.backed', having('backups')),
    describe('replication.missing.note.own_disk', having('own_disk')),
    describe('attention.unreplicated.shared', having('shared_storage')),
    obstacle && i18n.t('replication.missing.note.unavailable', { why: i18n.format(obstacle) }),
  );
  return { id: 'unreplicated', tone: 'plain', title: summarize(exposures, uncovered.length, i18n), detail, remedies };
}

function summarize(exposures: readonly Exposure[], uncoveredCount: number, i18n: I18n): string {
  if (exposures.every(({ fallback }) => fallback === 'backups')) return i18n.t('replication.missing.backed', { count: exposures.length });
  return uncoveredCount > 0 && exposures.every(({ fallback }) => fallback !== 'unknown')
    ? i18n.t('replication.missing.bare', { count: uncoveredCount })
    : i18n.t('recovery.any.lost', { count: exposures.length });
}

function listExposures(pool: Pool, report: readonly HostRecovery[]): readonly Exposure[] {
  // The report leaves out disconnected hosts, and the practice pool has none.
  const fallbacks = new Map<string, Fallback | undefined>(listUnreplicatedInstances(pool).map(({ id }) => [id, 'unknown']));
  for (const { instance, fallback } of report.flatMap(({ instances }) => instances)) fallbacks.set(instance, fallback);

  return [...pool.hosts.values()].flatMap((host) => {
    const canReplicate = listDestinations(pool, host).length > 0;
    return (pool.instances.get(host.id) ?? NO_INSTANCES).flatMap((instance) => {
      // The members of a service replicate to each other.
      const fallback = instance.spec.placement?.service === undefined ? fallbacks.get(instance.id) : undefined;
      return fallback ? [{ instance, host, fallback, canReplicate }] : [];
    });
  });
}
