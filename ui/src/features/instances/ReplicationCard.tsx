import type { InstanceReplication } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { describeError } from '../../domain/errors';
import { formatAge } from '../../domain/format';
import { describeReplicationInterval, findHostByAgentId, replicationDisabledReason } from '../../domain/migration';
import { findSharedStorage } from '../../domain/storagePools';
import { syncStateOf, type KnownSyncState } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import type { InstanceProps } from './useInstance';
import { useMigrationActions } from './useMigrationActions';

/** Shows an instance's replica, with actions to enable, run, edit or disable replication. */
export function ReplicationCard({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { act, nameOf } = useMigrationActions({ host, instance });
  const { copy: replication } = instance;
  const isConnected = host.link.state === 'connected';
  const blocker = replicationDisabledReason(pool, host, instance);
  const disabledReason = blocker && i18n.format(blocker);
  const { openDialog } = session.view.getState();
  const unreplicatedKey = session.supports('backups') ? 'replication.disabled' : 'practice.unreplicated';
  const otherHosts = [...pool.hosts.values()].filter(({ id }) => id !== host.id);
  const sharedStorage = otherHosts.map((otherHost) => findSharedStorage(instance, host, otherHost)).find((name) => name !== undefined);
  const replicaHost = replication && findHostByAgentId(pool, replication.machine);
  return (
    <Card title={i18n.t('protection.replication')} hint={replication && describeReplicationInterval(replication.every_minutes, i18n)} padded>
      {replication ? (
        <ReplicaStatus replication={replication} syncState={syncStateOf(instance)} nameOf={nameOf} />
      ) : (
        instance.spec.disks.length > 0 && (
          <p>
            {i18n.t(sharedStorage === undefined ? unreplicatedKey : 'replication.disabled.shared', {
              host: createHostNamer(i18n).within(host),
              storage: sharedStorage ?? '',
            })}
          </p>
        )
      )}
      {/* Show why the buttons are disabled without requiring a hover. */}
      {disabledReason !== undefined && isConnected && <p>{disabledReason}</p>}
      <Actions>
        {/* Both buttons share one slot, so that keyboard focus stays here after a press and never lands on "Disable replication". */}
        {replication ? (
          replicaHost && (
            <Button
              icon="again"
              disabledReason={disabledReason}
              onClick={() => act({ kind: 'copy', to: replicaHost.id, every_minutes: replication.every_minutes, failover: replication.failover === true })}
            >
              {i18n.t('replication.now')}
            </Button>
          )
        ) : (
          <Button icon="plus" disabledReason={disabledReason} onClick={() => openDialog({ kind: 'replication', id: instance.id })}>
            {i18n.t('replication.enable')}
          </Button>
        )}
        {replication && (
          <>
            <Button icon="edit" disabledReason={disabledReason} onClick={() => openDialog({ kind: 'replication', id: instance.id })}>
              {i18n.t('replication.edit')}
            </Button>
            <Button disabledReason={isConnected ? undefined : i18n.t('blocked.link')} onClick={() => act({ kind: 'end_copy' })}>
              {i18n.t('replication.disable')}
            </Button>
          </>
        )}
        {blocker?.key === 'cluster_network.blocked.open' && (
          <Button onClick={() => openDialog({ kind: 'join_cluster_network' })}>{i18n.t('cluster_network.join')}</Button>
        )}
      </Actions>
    </Card>
  );
}

/** Shows the replica's age or sync state, and the outcome of the last replication. */
function ReplicaStatus({
  replication,
  syncState,
  nameOf,
}: {
  replication: InstanceReplication;
  syncState: KnownSyncState | undefined;
  nameOf: (agentId: string) => string;
}) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const { taken_at: takenAt, percent, problem, previous } = replication;
  const age = (time: string) => formatAge(new Date(time), new Date(now), i18n.locale);
  const host = nameOf(replication.machine);
  const describe = () => {
    if (takenAt === undefined) return i18n.t('replication.first', { host });
    if (syncState) return i18n.t(`sync.status.${syncState}`, { host, age: age(takenAt) });
    return i18n.join(i18n.t('replication.status', { host, age: age(takenAt) }), percent === undefined ? undefined : i18n.t('replication.next'));
  };
  const errorText = problem && describeError(problem, i18n);
  return (
    <>
      <Progress
        text={describe()}
        // An in-sync replica also receives checkpoints, whose progress says nothing about its data.
        percent={syncState === 'in_sync' ? undefined : syncState === 'resynchronizing' ? (percent ?? null) : percent}
        error={errorText && i18n.join(i18n.t('replication.failed'), errorText.cause)}
        details={errorText && { title: i18n.t('details.technical'), text: errorText.details ?? problem.message }}
      />
      {previous && <p>{i18n.t('replication.previous', { host: nameOf(previous.machine), age: age(previous.taken_at) })}</p>}
    </>
  );
}
