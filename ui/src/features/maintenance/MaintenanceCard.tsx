import type { PoolHost } from '../../api/generated/contract';
import { OutageLosses } from '../../components/ProtectionLosses';
import { formatNameList } from '../../domain/displayNames';
import { describePlanProgress, describeRevertRestarts, findDrainedInstances, findDrainOf, isPlanActive, planProgressPercent } from '../../domain/planExecution';
import { changeOfOutage } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { undoPlan } from '../../session/undoPlan';
import { useProtectionPreview } from '../../session/useProtectionPreview';

/** A host's maintenance mode and its last drain: the progress, what remains on the host, and the way back. */
export function MaintenanceCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const execution = findDrainOf(pool, host);
  const isDraining = execution !== undefined && isPlanActive(execution.plan);
  const migrated = execution && !isDraining ? findDrainedInstances(pool, execution.plan)?.instances : undefined;
  // Replicas leave after the migrations, and no plan shows their progress.
  const { duringOutage } = useProtectionPreview(host.draining && !isDraining ? changeOfOutage(pool, host.id) : undefined);
  if (host.host?.witness || (!host.draining && !isDraining && !migrated)) return null;
  const remaining = host.draining && !isDraining ? (pool.instances.get(host.id) ?? []) : [];
  const restartWarning = execution && migrated && describeRevertRestarts(pool, execution.plan, i18n);
  const disconnectedReason = host.link.state === 'connected' ? undefined : i18n.t('blocked.link');
  const describe = (key: 'maintenance.migrated' | 'maintenance.remaining', instances: typeof remaining) =>
    i18n.t(key, {
      count: instances.length,
      names: formatNameList(
        instances.map(({ spec }) => spec.name),
        i18n,
      ),
    });
  return (
    <Card padded title={i18n.t('maintenance.title')}>
      {host.draining && <p>{i18n.t('maintenance.active')}</p>}
      {isDraining && <Progress text={describePlanProgress(pool, execution.plan, i18n)} percent={planProgressPercent(pool, execution.plan)} />}
      {remaining.length > 0 && execution?.plan.progress === 'stopped' && <Notice tone="warn">{describePlanProgress(pool, execution.plan, i18n)}</Notice>}
      {remaining.length > 0 && <p>{describe('maintenance.remaining', remaining)}</p>}
      <OutageLosses losses={duringOutage} />
      {migrated && <p>{describe('maintenance.migrated', migrated)}</p>}
      {restartWarning !== undefined && <p>{restartWarning}</p>}
      {(remaining.length > 0 || migrated) && (
        <Actions>
          {remaining.length > 0 && (
            <Button
              icon="migrate"
              disabledReason={disconnectedReason}
              onClick={() => session.view.getState().openDialog({ kind: 'enter_maintenance', host: host.id })}
            >
              {i18n.t('maintenance.drain_rest')}
            </Button>
          )}
          {execution && migrated && (
            <Button icon="rewind" disabledReason={disconnectedReason} onClick={() => void undoPlan(session, execution)}>
              {i18n.t('execution.back')}
            </Button>
          )}
        </Actions>
      )}
    </Card>
  );
}
