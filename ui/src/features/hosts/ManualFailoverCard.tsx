import type { PoolHost } from '../../api/generated/contract';
import { summarizeHa } from '../../domain/highAvailability';
import { isUnexpectedlyDown } from '../../domain/health';
import { partitionByRecoverability } from '../../domain/migration';
import { completeReplica } from '../../domain/replicas';
import { failsOverAutomatically } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRestrictions } from '../../session/usePractice';

/** Offers to fail an unreachable host's instances over to their replicas. */
export function ManualFailoverCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const pool = session.pool((state) => state.pool);
  const { recoverable } = partitionByRecoverability(pool, host.id);
  const standalone = (pool.instances.get(host.id) ?? []).filter(({ spec }) => spec.placement?.service === undefined);
  if (!isUnexpectedlyDown(host) || (standalone.length === 0 && recoverable.length === 0)) return null;
  if (recoverable.length === 0) {
    const reason = standalone.some((instance) => completeReplica(instance) !== undefined)
      ? i18n.t('manual_failover.replicas_unreachable')
      : i18n.t('manual_failover.no_replicas', { count: standalone.length });
    return (
      <Card padded title={i18n.t('manual_failover.title')}>
        <p>{i18n.join(reason, session.supports('backups') ? i18n.t('manual_failover.backups') : undefined)}</p>
      </Card>
    );
  }
  const isHaReady = summarizeHa(pool)?.state === 'ready';
  const haProtected = isHaReady ? recoverable.filter(failsOverAutomatically) : [];
  const manualCount = recoverable.length - haProtected.length;
  return (
    <Card padded title={i18n.t('manual_failover.title')}>
      {haProtected.length > 0 && <p>{i18n.t('manual_failover.protected', { count: haProtected.length })}</p>}
      {manualCount > 0 && <p>{i18n.t('manual_failover.line', { count: manualCount })}</p>}
      <Actions>
        {/* De-emphasize the button if HA is about to fail over all of the instances. */}
        <Button
          kind={manualCount > 0 ? 'primary' : 'quiet'}
          icon="play"
          disabledReason={restrictionOn('promote_replica')}
          onClick={() => session.view.getState().openDialog({ kind: 'manual_failover', host: host.id })}
        >
          {i18n.t('manual_failover.open')}
        </Button>
      </Actions>
    </Card>
  );
}
