import type { Instance, PoolHost } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { formatAge, formatTimestamp } from '../../domain/format';
import { plannedDowntime } from '../../domain/health';
import { phaseOf } from '../../domain/lifecycle';
import { findReplicaHost, partitionByRecoverability } from '../../domain/migration';
import { createHostNamer } from '../../domain/displayNames';
import { completeReplica } from '../../domain/replicas';
import { syncStateOf } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';

/** For a disconnected host, shows the last known state and offers failover to the replica. */
export function UnreachableCard({ host, instance }: { host: PoolHost; instance: Instance }) {
  const session = useSession();
  const i18n = useI18n();
  const now = useNow(10_000);
  const pool = session.pool((state) => state.pool);
  const { navigate, openDialog } = session.view.getState();
  const { link: connection } = host;
  const { title, within } = createHostNamer(i18n);
  const powerState = plannedDowntime(host);
  if (powerState) {
    return (
      <Card title={i18n.t('instance.state')} padded>
        <p>{i18n.t(`instance.away.${powerState}`, { host: title(host) })}</p>
      </Card>
    );
  }
  const canFailOver = connection.state === 'unreachable' && partitionByRecoverability(pool, host.id).recoverable.some(({ id }) => id === instance.id);
  const replica = completeReplica(instance);
  const replicaHost = findReplicaHost(pool, instance);
  return (
    <Card title={i18n.t('instance.state')} padded>
      <Notice tone="warn">
        {connection.state === 'unreachable'
          ? i18n.t('instance.stale.since', {
              host: title(host),
              time: formatTimestamp(new Date(connection.since), new Date(now), i18n.locale),
              state: i18n.t(`phase.${phaseOf(instance)}`),
            })
          : i18n.t('instance.stale', { host: title(host) })}
      </Notice>
      {canFailOver && !replicaHost && <p>{i18n.t('instance.failover.disks')}</p>}
      {canFailOver && replica && replicaHost && (
        <p>
          {i18n.t(syncStateOf(instance) === 'in_sync' ? 'sync.failover.available' : 'instance.failover', {
            host: within(replicaHost),
            age: formatAge(new Date(replica.taken_at), new Date(now), i18n.locale),
          })}
        </p>
      )}
      {instance.spec.disks.length > 0 && !instance.rehearsal && (
        <Actions>
          {canFailOver && (
            <Button kind="primary" icon="play" onClick={() => openDialog({ kind: 'manual_failover', host: host.id })}>
              {i18n.t('instance.failover.open')}
            </Button>
          )}
          <IfSupported feature="backups">
            <Button icon="backup" onClick={() => navigate({ page: 'instance', id: instance.id, tab: 'backups' })}>
              {i18n.t('instance.view_backups')}
            </Button>
          </IfSupported>
        </Actions>
      )}
    </Card>
  );
}
