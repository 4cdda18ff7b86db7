import { listBackupPeers } from '../../domain/backups';
import { isNeededForQuorum } from '../../domain/highAvailability';
import { partitionByRecoverability } from '../../domain/migration';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { NO_INSTANCES } from '../../domain/pool';
import { changeOfRemoval } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { HostRemovalForm, HostReturnWarning } from './HostRemovalForm';

/** Confirmation dialog that removes a host from the pool and explains the effect on its instances. */
export function RemoveHostDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const instances = session.pool((state) => state.pool.instances.get(id) ?? NO_INSTANCES);
  const recoverableCount = session.pool((state) => partitionByRecoverability(state.pool, id).recoverable.length);
  const endsFailover = session.pool((state) => isNeededForQuorum(state.pool, id));
  if (!host) return null;

  const hasPeers = listBackupPeers(host).length > 0;
  // To say that nothing on a failed host changes would reassure the user about instances that are about to be lost.
  const isUnreachable = host.link.state === 'unreachable';

  const summary = instances.length > 0 && (
    <p>
      {i18n.t(isUnreachable ? 'host.remove.instances.unreachable' : 'host.remove.instances', {
        names: formatNameList(
          instances.map(({ spec }) => spec.name),
          i18n,
        ),
        count: instances.length,
      })}
    </p>
  );
  const warnings = isUnreachable && (
    <>
      {recoverableCount > 0 && <Notice tone="warn">{i18n.t('host.remove.replicated', { count: recoverableCount })}</Notice>}
      <HostReturnWarning hasPeers={hasPeers} />
    </>
  );

  return (
    <HostRemovalForm
      name={createHostNamer(i18n).within(host)}
      subtitle={i18n.join(
        hasPeers ? i18n.t('host.remove.cluster_network') : undefined,
        i18n.t(isUnreachable ? 'host.remove.line.unreachable' : 'host.remove.line'),
      )}
      change={changeOfRemoval(host)}
      endsFailover={endsFailover}
      summary={summary}
      warnings={warnings}
      sendRemoval={() => session.platform.call('host_remove', { machine: id })}
    />
  );
}
