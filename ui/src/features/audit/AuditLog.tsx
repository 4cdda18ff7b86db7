import { useMemo, useState } from 'react';

import type { AuditEntry } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Login } from '../../components/Login';
import { describeAuditEntry, listAuditSources, parsePoolUserLogin, type AuditSource } from '../../domain/audit';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { chooseInformedHost } from '../../domain/protection';
import { filterRows } from '../../domain/table';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { FilterField } from '../../primitives/Filters';
import { Card, EmptyState, Status, Toolbar } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';

interface AuditRow extends AuditEntry {
  readonly id: string;
  readonly text: string;
}

const rowId = ({ id }: AuditRow) => id;

/** The audit log of one present or removed host, by default the first connected one. */
export function AuditLog({ hostId }: { hostId: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const readerId = chooseInformedHost(pool)?.id;
  const { data: members = [] } = useQuery('pool_members_list', readerId === undefined ? undefined : { machine: readerId });

  const sources = listAuditSources(pool, members);
  const source = sources.find(({ id }) => id === hostId) ?? sources.find(({ isConnected }) => isConnected) ?? sources[0];
  if (!source) {
    return (
      <Card>
        <EmptyState icon="host" title={i18n.t('audit.none')} />
      </Card>
    );
  }

  const namer = createHostNamer(i18n);
  const nameOf = ({ host, name }: AuditSource, position: 'title' | 'within') => (host ? namer[position](host) : i18n.t('audit.removed_host', { name }));
  return (
    <>
      <Toolbar>
        <Select
          label={i18n.t('task.column.host')}
          value={source.id}
          options={sources.map((candidate) => ({ value: candidate.id, label: nameOf(candidate, 'title') }))}
          onValue={(subject) => session.view.getState().navigate({ page: 'tasks', tab: 'audit', subject }, { replace: true })}
        />
      </Toolbar>
      {/* The cursors of a log do not fit its copy. */}
      <HostAuditLog key={[source.id, source.isConnected].join()} source={source} name={nameOf(source, 'within')} readerId={readerId} />
    </>
  );
}

/** `readerId` is the host that finds the pool's copy of the log, unless `source` is connected. */
function HostAuditLog({ source, name, readerId }: { source: AuditSource; name: string; readerId: string | undefined }) {
  const i18n = useI18n();
  const [query, setQuery] = useState('');
  // The entries of the pages that precede the one at `cursor`.
  const [{ newer, cursor }, setPosition] = useState<{ newer: readonly AuditEntry[]; cursor: string | null }>({ newer: [], cursor: null });

  const { id, agentId, isConnected } = source;
  const copyArgs = isConnected || readerId === undefined || agentId === undefined ? undefined : { host: readerId, of: agentId, before: cursor };
  const own = useQuery('host_audit', isConnected ? { machine: id, before: cursor } : undefined);
  const copy = useQuery('host_audit_copy', copyArgs);
  const { data: page, error, reload } = isConnected ? own : copy;
  const blocker = isConnected || copyArgs ? undefined : 'blocked.link';

  const entries = useMemo(() => [...newer, ...(page?.entries ?? [])], [newer, page]);
  const rows = useMemo(() => {
    const described = entries.map((entry, index) => ({
      ...entry,
      id: String(index),
      text: i18n.format(describeAuditEntry(entry, i18n.t('activity.something.within'))),
    }));
    return filterRows(described, query, ({ login, text }) => `${login} ${text}`);
  }, [entries, query, i18n]);
  const columns = useMemo<readonly Column<AuditRow>[]>(
    () => [
      { id: 'time', label: i18n.t('audit.column.time'), width: 190, cell: ({ at }) => <time dateTime={at}>{formatDateTime(new Date(at), i18n.locale)}</time> },
      {
        id: 'user',
        label: i18n.t('audit.column.user'),
        width: 220,
        sortKey: ({ login }) => parsePoolUserLogin(login)?.name ?? login,
        cell: ({ login }) => <Login login={login} />,
      },
      { id: 'request', label: i18n.t('audit.column.request'), cell: ({ text }) => text },
      {
        id: 'result',
        label: i18n.t('audit.column.result'),
        width: 116,
        sortKey: ({ accepted }) => Number(accepted),
        cell: ({ accepted }) => <Status tone={accepted ? 'ok' : 'no'}>{i18n.t(accepted ? 'audit.accepted' : 'audit.refused')}</Status>,
      },
    ],
    [i18n],
  );
  const refresh = () => {
    setPosition({ newer: [], cursor: null });
    reload();
  };
  const title = i18n.t('audit.title', { host: name });
  const empty = i18n.t(
    blocker ?? (entries.length > 0 ? 'audit.no_match' : page ? (isConnected ? 'audit.none' : 'audit.no_copy') : error ? 'audit.unavailable' : 'audit.loading'),
  );
  const earlier = page?.earlier;
  return (
    <>
      {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      <Card
        title={title}
        hint={i18n.t(isConnected ? 'audit.line' : 'audit.line.copy')}
        actions={
          <>
            <FilterField label={i18n.t('audit.filter')} value={query} onChange={setQuery} />
            <Button small disabledReason={blocker && i18n.t(blocker)} onClick={refresh}>
              {i18n.t('audit.refresh')}
            </Button>
          </>
        }
      >
        <DataTable label={title} rows={rows} rowId={rowId} columns={columns} empty={empty} />
      </Card>
      {earlier !== undefined && <Button onClick={() => setPosition({ newer: entries, cursor: earlier })}>{i18n.t('audit.earlier')}</Button>}
    </>
  );
}
