import { useMemo } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { createHostNamer, instanceLabel } from '../../domain/displayNames';
import { formatAge } from '../../domain/format';
import { describeReplicationInterval, findHostByAgentId } from '../../domain/migration';
import { listDuplicateNotes, type Pool } from '../../domain/pool';
import type { ReplicationEntry } from '../../domain/replicas';
import { describeSyncState, failsOverAutomatically, SYNC_STATE_TONES, syncStateOf } from '../../domain/synchronousReplication';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState, Status } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';

const SYNC_TONES = { disabled: 'plain', initial: 'accent', current: 'ok', late: 'warn', failing: 'no' } as const;
const PROTECTION_TONES = { on: 'ok', pending: 'warn', off: 'plain' } as const;

interface ReplicationTableProps {
  pool: Pool;
  entries: readonly ReplicationEntry[];
  missedFailovers: ReadonlySet<string>;
}

/** Every instance that can be replicated, with the age of its replica and its HA protection. */
export function ReplicationTable({ pool, entries, missedFailovers }: ReplicationTableProps) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const openDialog = useSession().view((state) => state.openDialog);
  const columns = useMemo((): readonly Column<ReplicationEntry>[] => {
    const namer = createHostNamer(i18n);
    const nameOf = ({ instance }: ReplicationEntry) => instanceLabel(instance, listDuplicateNotes(pool));
    const replicaHostOf = ({ instance: { copy }, replica }: ReplicationEntry) => {
      const host = copy && findHostByAgentId(pool, (replica ?? copy).machine);
      return host ? namer.title(host) : copy ? i18n.t('migration.host.unknown') : '';
    };
    const protectionOf = (entry: ReplicationEntry) => assessProtection(entry, missedFailovers);
    return [
      {
        id: 'instance',
        label: i18n.t('report.column.instance'),
        sortKey: nameOf,
        cell: (entry) => (
          <Link kind="name" to={{ page: 'instance', id: entry.instance.id, tab: 'ha' }}>
            {nameOf(entry)}
          </Link>
        ),
      },
      { id: 'host', label: i18n.t('report.column.host'), sortKey: ({ host }) => namer.title(host), cell: ({ host }) => namer.title(host) },
      { id: 'replica', label: i18n.t('ha.column.replica'), sortKey: replicaHostOf, cell: replicaHostOf },
      {
        id: 'schedule',
        label: i18n.t('replication.schedule'),
        width: 132,
        sortKey: ({ instance }) => instance.copy?.every_minutes ?? Infinity,
        cell: ({ instance: { copy } }) => copy && describeReplicationInterval(copy.every_minutes, i18n),
      },
      {
        id: 'sync',
        label: i18n.t('ha.column.sync'),
        width: 200,
        sortKey: ({ instance, replica }) => (syncStateOf(instance) === 'in_sync' ? Infinity : replica ? Date.parse(replica.taken_at) : 0),
        cell: (entry) => {
          const syncState = entry.replica && syncStateOf(entry.instance);
          return syncState ? (
            <Status tone={SYNC_STATE_TONES[syncState]}>{describeSyncState(syncState, entry.instance.copy?.percent, i18n)}</Status>
          ) : (
            <Status tone={SYNC_TONES[entry.state]}>{describeSync(entry, now, i18n)}</Status>
          );
        },
      },
      {
        id: 'protection',
        label: i18n.t('ha.column.protection'),
        width: 134,
        sortKey: protectionOf,
        cell: (entry) => <Status tone={PROTECTION_TONES[protectionOf(entry)]}>{i18n.t(`ha.protection.${protectionOf(entry)}`)}</Status>,
      },
      {
        id: 'action',
        label: i18n.t('ha.column.action'),
        hideLabel: true,
        width: 176,
        align: 'end',
        cell: ({ instance }) => (
          <Button small kind={instance.copy ? 'quiet' : 'plain'} onClick={() => openDialog({ kind: 'replication', id: instance.id })}>
            {i18n.t(instance.copy ? 'replication.edit' : 'replication.enable')}
          </Button>
        ),
      },
    ];
  }, [i18n, pool, now, openDialog, missedFailovers]);
  return (
    <Card title={i18n.t('ha.replication')} hint={i18n.t('ha.replication.line')}>
      <DataTable
        label={i18n.t('ha.replication')}
        rows={entries}
        rowId={({ instance }) => instance.id}
        columns={columns}
        initialSort={{ column: 'instance', descending: false }}
        empty={<EmptyState icon="copy" title={i18n.t('ha.replication.empty')} />}
      />
    </Card>
  );
}

function assessProtection({ instance }: ReplicationEntry, missedFailovers: ReadonlySet<string>): keyof typeof PROTECTION_TONES {
  if (instance.copy?.failover !== true) return 'off';
  if (missedFailovers.has(instance.id)) return 'pending';
  // HA registers an instance only while it runs.
  return failsOverAutomatically(instance) || !instance.wanted_running ? 'on' : 'pending';
}

function describeSync({ state, replica }: ReplicationEntry, nowMs: number, i18n: I18n): string {
  if (state === 'disabled' || state === 'initial') return i18n.t(`ha.sync.${state}`);
  if (!replica) return i18n.t('ha.sync.never');
  const age = formatAge(new Date(replica.taken_at), new Date(nowMs), i18n.locale);
  return state === 'current' ? age : i18n.t(`ha.sync.${state}`, { age });
}
