import { IfSupported } from '../../components/IfSupported';
import { checkHaAvailability, HA_AVAILABILITY_HINTS } from '../../domain/highAvailability';
import { findHostByAgentId, replicationDisabledReason } from '../../domain/migration';
import { findSharedStorage } from '../../domain/storagePools';
import { isSynchronous } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Columns } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { FailoverCard } from './FailoverCard';
import { useHaSummary } from './protection';
import { ReplicationCard } from './ReplicationCard';
import type { InstanceProps } from './useInstance';
import { useMigrationActions } from './useMigrationActions';

/** An instance's replication, its automatic failover, and its last failover. */
export function HaTab(props: InstanceProps) {
  return (
    <>
      <Columns equal main={<ReplicationCard {...props} />} aside={<HaCard {...props} />} />
      <FailoverCard {...props} />
    </>
  );
}

function HaCard({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { act, nameOf } = useMigrationActions({ host, instance });
  const { openDialog } = session.view.getState();
  const { copy: replication } = instance;
  const isRequested = replication?.failover === true;
  const availability = checkHaAvailability(pool);
  const { tone, text } = useHaSummary({ host, instance });
  const replicaHost = replication && findHostByAgentId(pool, replication.machine);
  const sharedStorage = replicaHost && findSharedStorage(instance, host, replicaHost);
  const blocker = isSynchronous(replication) ? ({ key: 'sync.blocked.disable_ha' } as const) : replicationDisabledReason(pool, host, instance);
  const availabilityHint = i18n.t(HA_AVAILABILITY_HINTS[availability]);
  // HA starts the replica, so an instance without one gets the replication form, which preselects HA.
  const toggle = () =>
    replicaHost
      ? act({ kind: 'copy', to: replicaHost.id, every_minutes: replication.every_minutes, failover: !isRequested })
      : openDialog({ kind: 'replication', id: instance.id });
  return (
    <Card title={i18n.t('protection.ha')} padded>
      {tone === 'warn' ? <Notice tone="warn">{text}</Notice> : <p>{text}</p>}
      {replication?.is_guarded && sharedStorage !== undefined && <p>{i18n.t('ha.shared', { storage: sharedStorage, host: nameOf(replication.machine) })}</p>}
      <p>{availabilityHint}</p>
      <Actions>
        <IfSupported feature="optional_failover">
          <Button
            icon="shield"
            disabledReason={blocker ? i18n.format(blocker) : isRequested || availability === 'ready' ? undefined : availabilityHint}
            onClick={toggle}
          >
            {i18n.t(isRequested ? 'protection.ha.disable' : 'protection.ha.enable')}
          </Button>
        </IfSupported>
        {availability === 'begin' && <Button onClick={() => openDialog({ kind: 'enable_ha' })}>{i18n.t('protection.ha.enable_pool')}</Button>}
      </Actions>
    </Card>
  );
}
