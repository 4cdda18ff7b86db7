// Dialog that enables replication for several instances in one step.

import { useState } from 'react';

import type { Instance, ReplicationTarget } from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { ReplicationSettingsFields } from '../../components/ReplicationSettingsFields';
import { checkHaAvailability } from '../../domain/highAvailability';
import { DEFAULT_REPLICATION_INTERVAL_MINUTES, placeReplicas, findHostByAgentId } from '../../domain/migration';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { findInstance, type Pool } from '../../domain/pool';
import { endpointsOnHost } from '../../domain/endpoints';
import { totalDiskMib } from '../../domain/limits';
import { poolSynchronousDisabledReason, toReplicationRequest, type ReplicationSettings } from '../../domain/replicationSettings';
import { SYNCHRONOUS_INTERVAL } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox, Select } from '../../primitives/Field';
import { useSession } from '../../session';
import { formatTargetName, type BulkTarget } from '../../session/bulkActions';
import { useBatch } from '../../session/useBatch';
import { useCloseDialog } from '../../session/useCloseDialog';
import styles from './BulkActionDialog.module.css';
import { FailureList, groupExclusions, ExclusionList, BulkProgress } from './BulkActionParts';

/** An instance, and the host that is to store its replica. */
interface PlacedReplica extends BulkTarget {
  readonly to: string;
}

/** Returns the interval that the replicated instances have in common. If they differ, each keeps its own. */
function initialSchedule(pool: Pool, ids: readonly string[]): Omit<ReplicationSettings, 'isHaProtected'> {
  const intervals = new Set(ids.flatMap((id) => findInstance(pool, id)?.instance.copy?.every_minutes ?? []));
  const [minutes = DEFAULT_REPLICATION_INTERVAL_MINUTES] = intervals;
  return intervals.size > 1 ? { intervalMinutes: DEFAULT_REPLICATION_INTERVAL_MINUTES, keepsIntervals: true } : { intervalMinutes: minutes };
}

/**
 * Returns the instances to deselect initially: those that already have replication and, if available, HA protection.
 * Empty if that would deselect all of them.
 */
function initiallyDeselected(pool: Pool, ids: readonly string[]): ReadonlySet<string> {
  const { placements } = placeReplicas(pool, ids);
  const isHaEnabled = checkHaAvailability(pool) === 'ready';
  const configured = placements.filter(({ instance: { copy: replication } }) => replication !== undefined && (!isHaEnabled || replication.failover === true));
  return new Set(configured.length < placements.length ? configured.map(({ instance }) => instance.id) : []);
}

/** Asks once for the target host, interval and HA protection, then shows progress and any per-instance failures. */
export function BulkReplicationDialog({ ids, to, intervalMinutes }: { ids: readonly string[]; to?: string | undefined; intervalMinutes?: number | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const [targetId, setTargetId] = useState(to ?? '');
  const [deselected, setDeselected] = useState(() => initiallyDeselected(session.pool.getState().pool, ids));
  const haAvailability = checkHaAvailability(pool);
  const [settings, setSettings] = useState<ReplicationSettings>(() => ({
    ...(intervalMinutes === undefined ? initialSchedule(pool, ids) : { intervalMinutes }),
    isHaProtected: haAvailability === 'ready',
  }));
  const isSynchronous = settings.intervalMinutes === SYNCHRONOUS_INTERVAL;
  const synchronousBlocker = poolSynchronousDisabledReason(haAvailability);
  const [attemptedCount, setAttemptedCount] = useState(0);
  const batch = useBatch<PlacedReplica>(formatTargetName);
  const close = useCloseDialog();
  const namer = createHostNamer(i18n);
  const placeReplicasFor = (instanceIds: readonly string[]) => placeReplicas(pool, instanceIds, targetId === '' ? undefined : targetId, isSynchronous);
  const { placements: eligible, skipped } = placeReplicasFor(ids);
  const { compare } = new Intl.Collator(i18n.locale, { numeric: true });
  const sorted = [...eligible].sort((a, b) => compare(a.instance.spec.name, b.instance.spec.name));
  // Assign targets again without the deselected instances, which need no capacity.
  const { placements } = placeReplicasFor(ids.filter((id) => !deselected.has(id)));
  const countsPerHost = [...pool.hosts.values()].flatMap((host) => {
    const count = placements.filter(({ to }) => to === host.id).length;
    return count === 0 ? [] : [i18n.t('replication.bulk.share', { host: namer.title(host), count })];
  });
  const hasLanAccess = placements.some(({ instance, to }) => {
    const host = pool.hosts.get(to);
    return host !== undefined && endpointsOnHost(pool, instance, host, i18n).length > 0;
  });
  const describeReplica = ({ copy: replication }: Instance) => {
    if (!replication) return undefined;
    const replicaHost = findHostByAgentId(pool, replication.machine);
    const hostName = replicaHost ? namer.within(replicaHost) : i18n.t('migration.host.unknown');
    return i18n.t(replication.taken_at === undefined ? 'replication.bulk.gets' : 'replication.bulk.has', { host: hostName });
  };
  const setSelected = (id: string, isSelected: boolean) =>
    setDeselected((current) => new Set(isSelected ? [...current].filter((otherId) => otherId !== id) : [...current, id]));

  const toTarget = ({ instance: { id, copy: stored }, to: replicaHost }: PlacedReplica): ReplicationTarget => {
    // Without HA the checkbox is disabled, so it does not ask to end an instance's protection.
    const isHaProtected = settings.isHaProtected || (haAvailability !== 'ready' && stored?.failover === true);
    return { instance: id, to: replicaHost, ...toReplicationRequest({ ...settings, isHaProtected }, stored) };
  };

  const run = async (instances: readonly PlacedReplica[]) => {
    setAttemptedCount(instances.length);
    const result = await batch.run(instances, (id) => session.platform.call('instances_replicate', { batch: id, targets: instances.map(toTarget) }));
    if (!result) return;

    const { show } = session.toasts.getState();
    if (result.skipped.length > 0) show({ kind: 'said', message: { key: 'bulk.skipped', values: { count: result.skipped.length } } });
    if (result.failures.length > 0) return;

    close();
    if (result.succeeded.length > 0) show({ kind: 'said', message: { key: 'replication.bulk.begun', values: { count: result.succeeded.length } } });
  };

  const { progress, failures } = batch;
  const hasFailed = failures.length > 0;
  const isAsking = !progress && !hasFailed;
  const title = hasFailed
    ? i18n.t('bulk.failed', { count: failures.length, total: attemptedCount })
    : i18n.t('replication.bulk.ask', { count: placements.length });
  return (
    <Dialog
      title={title}
      subtitle={i18n.t(isSynchronous ? 'sync.line' : 'replication.bulk.line')}
      closeLabel={i18n.t('dialog.close')}
      onClose={close}
      ignoreBackdropClick={progress !== undefined}
    >
      <div className={styles.body}>
        {isAsking && (
          <>
            {eligible.length > 0 && (
              <ul className={styles.choice} aria-label={i18n.t('host.instances')}>
                {sorted.map(({ instance }) => (
                  <li key={instance.id}>
                    <Checkbox
                      label={formatNameWithNote(instance.spec)}
                      hint={describeReplica(instance)}
                      checked={!deselected.has(instance.id)}
                      onCheck={(isSelected) => setSelected(instance.id, isSelected)}
                    />
                  </li>
                ))}
              </ul>
            )}
            <Select
              label={i18n.t('replication.bulk.target')}
              value={targetId}
              onValue={setTargetId}
              hint={targetId === '' && countsPerHost.length > 0 ? countsPerHost.join(' · ') : undefined}
              options={[
                { value: '', label: i18n.t('replication.bulk.best') },
                ...[...pool.hosts.values()]
                  .filter(({ host, link }) => host?.links !== undefined && link.state === 'connected')
                  .map((host) => ({ value: host.id, label: namer.title(host) })),
              ]}
            />
            <ReplicationSettingsFields
              settings={settings}
              onChange={setSettings}
              haLabel={i18n.t('ha.protect.bulk')}
              synchronousDisabledReason={synchronousBlocker}
              diskMib={placements.reduce((sum, { instance }) => sum + totalDiskMib(instance.spec), 0)}
            />
            {hasLanAccess && <p>{i18n.join(i18n.t('replication.bulk.reached'), i18n.t('virtual_ip.tip'))}</p>}
            <ExclusionList groups={groupExclusions(skipped)} />
          </>
        )}
        {progress && <BulkProgress {...progress} />}
        <BatchControls batch={batch} />
        {hasFailed && <FailureList failures={failures} />}
        <div className={styles.end}>
          <Button kind="quiet" onClick={close}>
            {i18n.t(isAsking ? 'dialog.cancel' : 'dialog.close')}
          </Button>
          {isAsking && (
            <Button
              kind="primary"
              disabledReason={placements.length === 0 ? i18n.t('bulk.none') : isSynchronous && synchronousBlocker ? i18n.format(synchronousBlocker) : undefined}
              onClick={() => void run(placements.map(({ from, ...placement }) => ({ host: from, ...placement })))}
            >
              {i18n.t('replication.yes')}
            </Button>
          )}
          {hasFailed && (
            <Button kind="primary" icon="again" onClick={() => void run(failures.map(({ placed }) => placed))}>
              {i18n.t('add_host.failed.retry')}
            </Button>
          )}
        </div>
      </div>
    </Dialog>
  );
}
