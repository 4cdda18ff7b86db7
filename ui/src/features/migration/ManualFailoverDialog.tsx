import { useState } from 'react';

import type { Instance } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { formatAge, formatList } from '../../domain/format';
import { findReplicaHost, partitionByRecoverability } from '../../domain/migration';
import { createHostNamer } from '../../domain/displayNames';
import { endpointsOnHost } from '../../domain/endpoints';
import { completeReplica } from '../../domain/replicas';
import { findSharedStorage } from '../../domain/storagePools';
import { isOutOfSync, syncStateOf } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';

/**
 * Confirms a manual failover, which restarts an unreachable host's instances from their replicas or shared disks.
 * Only the user can verify that the host is powered off.
 */
export function ManualFailoverDialog({ hostId: failedHostId }: { hostId: string }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const now = useNow(10_000);
  const pool = session.pool((state) => state.pool);
  const [isBusy, setBusy] = useState(false);
  const [errors, setErrors] = useState<readonly string[]>([]);
  const host = pool.hosts.get(failedHostId);
  if (!host) return null;
  const namer = createHostNamer(i18n);
  const { recoverable, unrecoverable } = partitionByRecoverability(pool, failedHostId);
  const addressesAfterFailover = (instance: Instance) => {
    const replicaHost = findReplicaHost(pool, instance);
    return replicaHost && instance.wanted_running ? formatList(endpointsOnHost(pool, instance, replicaHost, i18n), i18n.locale) : '';
  };
  const describeFailover = (instance: Instance) => {
    const { name } = instance.spec;
    const replicaHost = findReplicaHost(pool, instance);
    if (!instance.wanted_running) return i18n.t('manual_failover.stopped', { name });
    if (!replicaHost) return i18n.t('manual_failover.from.disks', { name, lost: namer.within(host) });

    const values = { name, host: namer.within(replicaHost) };
    const storage = findSharedStorage(instance, host, replicaHost);
    if (storage !== undefined) return i18n.t('manual_failover.from.shared', { ...values, storage, lost: namer.within(host) });
    if (syncStateOf(instance) === 'in_sync') return i18n.t('sync.failover.in_sync', { ...values, lost: namer.within(host) });
    return i18n.t(isOutOfSync(instance) ? 'sync.failover.stale' : 'manual_failover.from', {
      ...values,
      age: formatAge(new Date(completeReplica(instance)?.taken_at ?? now), new Date(now), i18n.locale),
    });
  };
  const failOver = async () => {
    setBusy(true);
    // Together, because each waits to see that the failed host is silent.
    const outcomes = await Promise.all(
      recoverable.map(async ({ id: instance, spec }) => {
        try {
          // This sets `recovered` on the instance, which triggers the usual failover notification.
          await session.platform.call('replica_promote', { instance });
          return [];
        } catch (thrown) {
          if (!(thrown instanceof CommandRefused)) throw thrown;
          return [`${spec.name}: ${formatError(thrown.error, i18n)}`];
        }
      }),
    );
    const failures = outcomes.flat();
    setBusy(false);
    setErrors(failures);
    if (failures.length === 0) close();
  };
  return (
    <FormDialog
      title={i18n.t('manual_failover.ask', { host: namer.within(host) })}
      subtitle={i18n.t('manual_failover.ask.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: i18n.t('manual_failover.yes'),
        icon: 'play',
        disabledReason: isBusy || recoverable.length === 0 ? i18n.t('manual_failover.title') : undefined,
      }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && recoverable.length > 0) void failOver();
      }}
    >
      <ul>
        {recoverable.map((instance) => (
          <li key={instance.id}>
            {i18n.join(
              describeFailover(instance),
              addressesAfterFailover(instance) === '' ? undefined : i18n.t('migration.reached', { addresses: addressesAfterFailover(instance) }),
            )}
          </li>
        ))}
      </ul>
      {unrecoverable.length > 0 && (
        <p>
          {i18n.t('manual_failover.others', {
            names: formatList(
              unrecoverable.map(({ spec }) => spec.name),
              i18n.locale,
            ),
          })}
        </p>
      )}
      {recoverable.some((instance) => syncStateOf(instance) !== undefined) && (
        <Notice tone="warn">{i18n.t('sync.failover.warning', { host: namer.within(host) })}</Notice>
      )}
      <Notice tone="warn">{i18n.t('manual_failover.back', { host: namer.within(host) })}</Notice>
      {errors.map((error) => (
        <Notice key={error} tone="no">
          {error}
        </Notice>
      ))}
    </FormDialog>
  );
}
