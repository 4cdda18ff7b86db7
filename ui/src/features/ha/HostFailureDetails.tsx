import { useMemo } from 'react';

import type { HostRecovery, InstanceRecovery, PoolHost, RecoveryFix } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { canJoinHosts } from '../../domain/clusterNetwork';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { findInstance, type Pool } from '../../domain/pool';
import {
  describeFix,
  describeGap,
  describeOutcome,
  groupBackupGaps,
  groupByFatalStorage,
  groupBySafeguard,
  groupGaps,
  lossSeverity,
  RECOVERY_VERDICTS,
  verdictOf,
} from '../../domain/recoveryReport';
import { formatStorages } from '../../domain/storageChoice';
import { SYNCHRONOUS_INTERVAL } from '../../domain/synchronousReplication';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Columns, EmptyState, Item, Items, Status } from '../../primitives/Page';
import { useSession } from '../../session';
import { useNameLookup } from '../../session/useNameLookup';
import { BackupGapItem } from './BackupGapItem';
import { BackAfter, BackupProofNote, DataLossCell, VERDICT_TONES } from './RecoveryCells';

const GAP_STYLES = { severe: { icon: 'error', tone: 'no' }, warning: { icon: 'warning', tone: 'warn' }, advice: { icon: 'info', tone: 'plain' } } as const;

const backAfterSeconds = ({ outcome, backup }: InstanceRecovery) => ('back_after_s' in outcome ? outcome.back_after_s : (backup?.back_after_s ?? undefined));

/** The outcome for each instance if one host failed now, and the gaps with their fixes. */
export function HostFailureDetails({ pool, host, recovery }: { pool: Pool; host: PoolHost; recovery: HostRecovery }) {
  const session = useSession();
  const i18n = useI18n();
  const nameOf = useNameLookup();
  // The report may be a few seconds older than the pool.
  const instances = useMemo(() => recovery.instances.filter(({ instance }) => findInstance(pool, instance)), [recovery, pool]);
  const columns = useMemo(
    (): readonly Column<InstanceRecovery>[] => [
      {
        id: 'instance',
        label: i18n.t('report.column.instance'),
        sortKey: ({ instance }) => nameOf(instance),
        cell: ({ instance }) => (
          <Link kind="name" to={{ page: 'instance', id: instance, tab: 'ha' }}>
            {nameOf(instance)}
          </Link>
        ),
      },
      {
        id: 'outcome',
        label: i18n.t('report.column.outcome'),
        width: 230,
        sortKey: ({ outcome }) => RECOVERY_VERDICTS.indexOf(verdictOf(outcome)),
        cell: ({ outcome, backup, storages }) => (
          <>
            <Status tone={VERDICT_TONES[verdictOf(outcome)]}>{describeOutcome(outcome, nameOf, i18n)}</Status>
            {backup ? (
              <BackupProofNote proof={backup} />
            ) : (
              storages && (
                <div>
                  <small>{i18n.t('storage.chosen', { storages: formatStorages(storages, i18n) })}</small>
                </div>
              )
            )}
          </>
        ),
      },
      {
        id: 'back',
        label: i18n.t('report.column.back'),
        width: 110,
        sortKey: (row) => backAfterSeconds(row) ?? Infinity,
        cell: (row) => <BackAfter seconds={backAfterSeconds(row)} />,
      },
      { id: 'loss', label: i18n.t('report.column.loss'), sortKey: (row) => lossSeverity(row.data_loss), cell: (row) => <DataLossCell loss={row.data_loss} /> },
    ],
    [i18n, nameOf],
  );
  const title = i18n.t('report.host', { host: createHostNamer(i18n).within(host) });
  const gaps = groupGaps(instances);
  const backupGaps = groupBackupGaps(instances);
  const backupLosses = groupBySafeguard(recovery.backup_losses ?? []);
  const fatalStorages = groupByFatalStorage(instances);
  const groups = [gaps, backupGaps, backupLosses, fatalStorages, recovery.fenced];
  const hasGaps = groups.some(({ length }) => length > 0) || recovery.goes_unnoticed === true || recovery.key_gap !== undefined;
  const { navigate } = session.view.getState();
  const formatNames = (ids: readonly string[]) =>
    formatNameList(
      ids.map((id) => nameOf(id)),
      i18n,
    );
  const simulateButton = (
    <Button small onClick={() => void session.plans.generate({ ask: 'failure', machine: host.id })}>
      {i18n.t('report.simulate')}
    </Button>
  );
  return (
    <Columns
      main={
        <Card title={title} actions={simulateButton}>
          <DataTable
            label={title}
            rows={instances}
            rowId={({ instance }) => instance}
            columns={columns}
            initialSort={{ column: 'outcome', descending: false }}
            empty={<EmptyState icon="instance" title={i18n.t(recovery.fenced.length > 0 ? 'report.host.empty.fences' : 'report.host.empty')} />}
          />
        </Card>
      }
      aside={
        <Card title={i18n.t('report.gaps')}>
          <Items>
            {recovery.fenced.length > 0 && (
              <Item icon="error" tone="no" title={i18n.t('report.fenced')}>
                {i18n.t('report.fenced.line', { names: formatNames(recovery.fenced) })}
              </Item>
            )}
            {gaps.map(({ key, gap, fix, instances: ids, severity }) => (
              <Item
                key={key}
                {...GAP_STYLES[severity]}
                title={describeGap(gap, nameOf, i18n)}
                {...(fix && { actions: <FixButton pool={pool} fix={fix} ids={ids} /> })}
              >
                {i18n.join(i18n.t('report.gap.affects', { names: formatNames(ids) }), fix ? describeFix(fix, nameOf, i18n) : undefined)}
              </Item>
            ))}
            {backupGaps.map((group) => (
              <BackupGapItem key={group.gap} group={group} names={formatNames(group.instances)} />
            ))}
            {backupLosses.length > 0 && (
              <Item
                icon="warning"
                tone="warn"
                title={i18n.t('report.backup_losses')}
                actions={<FixButton pool={pool} fix={{ kind: 'enable_backups' }} ids={[]} />}
              >
                {i18n.join(
                  ...backupLosses.map(({ safeguard, names }) => i18n.t(`protection.outage.${safeguard}`, { names: formatNameList(names, i18n) })),
                  i18n.t('report.backup_losses.fix'),
                )}
              </Item>
            )}
            {fatalStorages.map(([storage, ids]) => (
              <Item
                key={storage}
                icon="warning"
                tone="warn"
                title={i18n.t('report.fatal_storage', { storage })}
                actions={<FixButton pool={pool} fix={{ kind: 'enable_backups' }} ids={ids} />}
              >
                {i18n.join(i18n.t('report.gap.affects', { names: formatNames(ids) }), i18n.t('report.fix.enable_backups'))}
              </Item>
            ))}
            {recovery.key_gap && (
              <Item
                icon="warning"
                tone="warn"
                title={i18n.t(`report.key.${recovery.key_gap}`)}
                actions={
                  recovery.key_gap === 'unconfirmed' && (
                    <Button small onClick={() => void session.platform.call('recovery_key_confirm', {}).catch(() => undefined)}>
                      {i18n.t('checklist.key_saved')}
                    </Button>
                  )
                }
              >
                {i18n.t('checklist.recovery_key.line')}
              </Item>
            )}
            {recovery.goes_unnoticed && (
              <Item
                icon="warning"
                tone="warn"
                title={i18n.t('report.unnoticed')}
                actions={
                  <Button small onClick={() => navigate({ page: 'settings' })}>
                    {i18n.t('checklist.open_notifications')}
                  </Button>
                }
              >
                {i18n.t('report.unnoticed.line')}
              </Item>
            )}
            {!hasGaps && <Item icon="check" tone="ok" title={i18n.t('report.gaps.none')} />}
          </Items>
        </Card>
      }
    />
  );
}

/** Opens the form or page on which the user makes the change. It changes nothing itself. */
function FixButton({ pool, fix, ids }: { pool: Pool; fix: RecoveryFix; ids: readonly string[] }) {
  const i18n = useI18n();
  const { view } = useSession();
  const { openDialog, navigate } = view.getState();
  const button = (label: string, onClick: () => void) => (
    <Button small onClick={onClick}>
      {label}
    </Button>
  );
  switch (fix.kind) {
    case 'replicate':
      return button(i18n.t('report.open.replicate'), () => openDialog({ kind: 'bulk_replication', ids, to: fix.host }));
    case 'protect':
      return button(i18n.t('report.open.protect'), () => openDialog({ kind: 'bulk_replication', ids }));
    case 'replicate_synchronously':
      return button(i18n.t('report.open.synchronous'), () => openDialog({ kind: 'bulk_replication', ids, intervalMinutes: SYNCHRONOUS_INTERVAL }));
    case 'repair_replication':
      return button(i18n.t('report.open.error'), () => navigate({ page: 'instance', id: ids[0] ?? '', tab: 'ha' }));
    case 'enable_ha':
      return button(i18n.t('ha.enable'), () => openDialog({ kind: 'enable_ha' }));
    case 'start_host':
      // A host that was never added to this app has no page.
      return pool.hosts.has(fix.host) && button(i18n.t('report.open.host'), () => navigate({ page: 'host', id: fix.host }));
    case 'free_memory':
      return button(i18n.t('report.open.instances'), () => navigate({ page: 'host', id: fix.host, tab: 'instances' }));
    case 'add_hosts':
      return canJoinHosts(pool.hosts.values())
        ? button(i18n.t('cluster_network.join'), () => openDialog({ kind: 'join_cluster_network' }))
        : button(i18n.t('report.open.add_host'), () => openDialog({ kind: 'add_host' }));
    case 'enable_backups':
      return button(i18n.t('report.open.backups'), () => navigate({ page: 'backups' }));
  }
}
