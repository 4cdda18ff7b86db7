import { useMemo, useState } from 'react';

import type { AuditEntry, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { describeAuditEntry, parsePoolUserLogin } from '../../domain/audit';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { filterRows } from '../../domain/table';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { FilterField } from '../../primitives/Filters';
import { Card, EmptyState, Status, Toolbar } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';

interface AuditRow extends AuditEntry {
  readonly id: string;
  readonly text: string;
}

const rowId = ({ id }: AuditRow) => id;

/** The audit log of one host, by default the first connected one. */
export function AuditLog({ hostId }: { hostId: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const hosts = pool.order.flatMap((id) => pool.hosts.get(id) ?? []);
  const host = hosts.find(({ id }) => id === hostId) ?? hosts.find(({ link }) => link.state === 'connected') ?? hosts[0];
  if (!host) {
    return (
      <Card>
        <EmptyState icon="host" title={i18n.t('audit.none')} />
      </Card>
    );
  }
  const namer = createHostNamer(i18n);
  return (
    <>
      <Toolbar>
        <Select
          label={i18n.t('task.column.host')}
          value={host.id}
          options={hosts.map((candidate) => ({ value: candidate.id, label: namer.title(candidate) }))}
          onValue={(subject) => session.view.getState().navigate({ page: 'tasks', tab: 'audit', subject }, { replace: true })}
        />
      </Toolbar>
      <HostAuditLog key={host.id} host={host} />
    </>
  );
}

function HostAuditLog({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const [query, setQuery] = useState('');
  // The entries of the pages that precede the one at `cursor`.
  const [{ newer, cursor }, setPosition] = useState<{ newer: readonly AuditEntry[]; cursor: string | null }>({ newer: [], cursor: null });
  const blocker = host.link.state === 'connected' ? undefined : 'blocked.link';
  const { data: page, error, reload } = useQuery('host_audit', blocker ? undefined : { machine: host.id, before: cursor });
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
  const title = i18n.t('audit.title', { host: createHostNamer(i18n).within(host) });
  const empty = i18n.t(blocker ?? (entries.length > 0 ? 'audit.no_match' : page ? 'audit.none' : error ? 'audit.unavailable' : 'audit.loading'));
  const earlier = page?.earlier;
  return (
    <>
      {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      <Card
        title={title}
        hint={i18n.t('audit.line')}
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

/** Puts a pool user's name first, so that a narrow column cuts off only how they came in. */
function Login({ login }: { login: string }) {
  const i18n = useI18n();
  const user = parsePoolUserLogin(login);
  if (!user) return <span {...tooltipProps(login)}>{login}</span>;

  return (
    <span {...tooltipProps(login)}>
      {user.name} <small>{user.via === undefined ? i18n.t('audit.pool_user') : i18n.t('audit.pool_user.via', { login: user.via })}</small>
    </span>
  );
}
