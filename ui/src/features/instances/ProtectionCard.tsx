import { IfSupported } from '../../components/IfSupported';
import { Link } from '../../components/Link';
import { backupCoverageOf } from '../../domain/backupCoverage';
import { isOnlyOnOwnDisk } from '../../domain/backups';
import { replicationDisabledReason } from '../../domain/migration';
import type { InstanceTab } from '../../domain/route';
import { useI18n } from '../../i18n/useI18n';
import type { IconName } from '../../primitives/Icon';
import { Card, Item, Items } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { EditButton } from './EditButton';
import { summarizeBackup, summarizeReplication, summarizeSnapshots, useHaSummary, type ProtectionSummary } from './protection';
import type { InstanceProps } from './useInstance';
import { useMigrationActions } from './useMigrationActions';

/** HA, replication, backups and snapshots at a glance, each with a link to its tab. */
export function ProtectionCard({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const now = new Date(useNow(10_000));
  const reports = useBackupReports();
  const { nameOf } = useMigrationActions({ host, instance });
  const ha = useHaSummary({ host, instance });
  const { id, copy: replication } = instance;
  if (instance.rehearsal || instance.spec.disks.length === 0) {
    return (
      <Card title={i18n.t('protection.title')} padded>
        <p>{i18n.t(instance.rehearsal ? 'rehearsal.unprotected' : 'protection.diskless')}</p>
      </Card>
    );
  }
  const itemProps = (icon: IconName, title: string, tab: InstanceTab, { tone, text }: ProtectionSummary) => ({
    icon,
    tone,
    title,
    children: text,
    trailing: (
      <Link to={{ page: 'instance', id, tab }} aria-label={i18n.t('instance.action_on', { action: i18n.t('protection.view'), subject: title })}>
        {i18n.t('protection.view')}
      </Link>
    ),
  });
  const isOnHostDisk = isOnlyOnOwnDisk(reports.get(host.id)?.status, id);
  return (
    <Card title={i18n.t('protection.title')}>
      <Items>
        {(pool.hosts.size > 1 || replication) && (
          <>
            <Item {...itemProps('shield', i18n.t('protection.ha'), 'ha', ha)} />
            <Item
              {...itemProps('copy', i18n.t('protection.replication'), 'ha', summarizeReplication(instance, nameOf, now, i18n))}
              trailing={
                <EditButton
                  host={host}
                  dialog={{ kind: 'replication', id }}
                  label={i18n.t(replication ? 'change.open' : 'protection.enable')}
                  subject={i18n.t('protection.replication')}
                  disabledReason={replicationDisabledReason(pool, host, instance)}
                />
              }
            />
          </>
        )}
        <IfSupported feature="backups">
          <Item
            {...itemProps(
              'backup',
              i18n.t('instance.tab.backups'),
              'backups',
              summarizeBackup(backupCoverageOf(host, instance, reports), isOnHostDisk, now, i18n),
            )}
          />
        </IfSupported>
        <IfSupported feature="snapshots">
          <Item {...itemProps('snapshot', i18n.t('instance.tab.snapshots'), 'snapshots', summarizeSnapshots(instance, i18n))} />
        </IfSupported>
      </Items>
    </Card>
  );
}
