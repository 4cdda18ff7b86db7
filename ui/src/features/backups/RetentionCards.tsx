import type { BackupCoverage } from '../../domain/backupCoverage';
import { currentNameOf } from '../../domain/recoveryNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';
import { RestorePointTable } from './RestorePointTable';
import { useLostInstances } from './useLostInstances';
import type { RestorePoints } from './useRestorePoints';

/** The pool's expiry rule, and the restore points of the instances that it no longer has. */
export function RetentionCards({
  coverage,
  restorePoints: { byInstance, hostNames, expiry, reload },
}: {
  coverage: readonly BackupCoverage[];
  restorePoints: RestorePoints;
}) {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const { lost } = useLostInstances();

  const existing = new Set(coverage.map(({ instance }) => instance.id));
  const orphaned = [...byInstance].flatMap(([id, points]) => (existing.has(id) ? [] : points));
  const unconfirmed = [...byInstance.values()].flat().filter(({ listed }) => listed.point.retention === 'unconfirmed').length;
  return (
    <>
      {expiry && (
        <Card
          padded
          title={i18n.t('backup_expiry.title')}
          hint={i18n.t('backup_expiry.never')}
          actions={
            <Button
              small
              onClick={() => session.view.getState().openDialog({ kind: 'backup_expiry', hosts: expiry.hostIds, expiry: expiry.rule, unconfirmed })}
            >
              {i18n.t(unconfirmed > 0 ? 'backup_expiry.review' : 'backup_expiry.edit')}
            </Button>
          }
        >
          {unconfirmed > 0 && <Notice tone="warn">{i18n.t('backup_expiry.unconfirmed', { number: unconfirmed })}</Notice>}
          <Facts>
            <Fact name={i18n.t('backup_expiry.scheduled')}>{i18n.t('backup_expiry.scheduled.rule')}</Fact>
            <Fact name={i18n.t('backup_expiry.manual')}>{i18n.t('backup_expiry.days', { count: expiry.rule.manual_days })}</Fact>
            <Fact name={i18n.t('backup_expiry.deleted')}>{i18n.t('backup_expiry.days', { count: expiry.rule.deleted_days })}</Fact>
          </Facts>
        </Card>
      )}
      {orphaned.length > 0 && (
        <Card title={i18n.t('restore_points.orphaned')}>
          <RestorePointTable
            label={i18n.t('restore_points.orphaned')}
            points={orphaned}
            hostNames={hostNames}
            instanceName={({ backup }) => currentNameOf(pool, lost, backup.instance, backup.name)}
            onChange={reload}
          />
        </Card>
      )}
    </>
  );
}
