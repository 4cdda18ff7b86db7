import { canJoinHosts } from '../../domain/clusterNetwork';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';

export function JoinButton() {
  const session = useSession();
  const i18n = useI18n();
  const canJoin = session.pool(({ pool }) => canJoinHosts(pool.hosts.values()));
  return (
    <Button
      small
      disabledReason={canJoin ? undefined : i18n.t('cluster_network.none')}
      onClick={() => session.view.getState().openDialog({ kind: 'join_cluster_network' })}
    >
      {i18n.t('cluster_network.join')}
    </Button>
  );
}
