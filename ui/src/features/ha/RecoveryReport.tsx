import { useMemo, useState } from 'react';

import type { HostRecovery, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { describeError } from '../../domain/errors';
import { createHostNamer } from '../../domain/displayNames';
import type { Pool } from '../../domain/pool';
import { findWorstFailure, lossSeverity, RECOVERY_VERDICTS, summarizeHostRecovery, type HostRecoverySummary } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState, Status } from '../../primitives/Page';
import type { Query } from '../../session/useQuery';
import { CompromiseReport } from './CompromiseReport';
import styles from './Ha.module.css';
import { HostFailureDetails } from './HostFailureDetails';
import { BackAfter, DataLossCell, VERDICT_TONES } from './RecoveryCells';

/** What would happen if each host failed now. The details are those of the chosen host, initially the worst. */
export function RecoveryReport({ pool, report }: { pool: Pool; report: Query<readonly HostRecovery[]> }) {
  const i18n = useI18n();
  const { data, error, reload } = report;
  const [chosenId, choose] = useState<string>();
  const summaries = useMemo(() => {
    // A prediction that cannot be refreshed is withdrawn, because the user would take it for the current one.
    if (error || !data) return [];
    const runsInstances = (host: PoolHost | undefined) => host !== undefined && !host.host?.door;
    return data.filter(({ host }) => runsInstances(pool.hosts.get(host))).map(summarizeHostRecovery);
  }, [data, error, pool.hosts]);
  const shown = summaries.find(({ recovery }) => recovery.host === chosenId) ?? findWorstFailure(summaries);
  const shownId = shown?.recovery.host;
  const shownHost = shownId === undefined ? undefined : pool.hosts.get(shownId);
  // Stay with the first host shown, so that the details do not jump to another once the user fixes its gaps.
  if (chosenId === undefined && shownId !== undefined) choose(shownId);

  const columns = useMemo((): readonly Column<HostRecoverySummary>[] => {
    const nameOf = ({ recovery }: HostRecoverySummary) => {
      const host = pool.hosts.get(recovery.host);
      return host ? createHostNamer(i18n).title(host) : '';
    };
    return [
      {
        id: 'host',
        label: i18n.t('report.column.host'),
        sortKey: nameOf,
        cell: (row) => (
          <button type="button" className={styles.choice} aria-pressed={row.recovery.host === shownId} onClick={() => choose(row.recovery.host)}>
            {nameOf(row)}
          </button>
        ),
      },
      {
        id: 'verdict',
        label: i18n.t('report.column.outcome'),
        width: 230,
        sortKey: ({ verdict }) => RECOVERY_VERDICTS.indexOf(verdict),
        cell: ({ verdict, counts }) => <Status tone={VERDICT_TONES[verdict]}>{i18n.t(`report.verdict.${verdict}`, { count: counts[verdict] })}</Status>,
      },
      {
        id: 'automatic',
        label: i18n.t('report.column.automatic'),
        sortKey: ({ counts }) => counts.automatic,
        cell: ({ verdict, counts }) =>
          verdict !== 'idle' && i18n.t('report.automatic', { automatic: counts.automatic, total: counts.automatic + counts.manual + counts.down }),
      },
      {
        id: 'back',
        label: i18n.t('report.column.back'),
        width: 110,
        sortKey: (row) => row.backAfterSeconds ?? Infinity,
        cell: (row) => <BackAfter seconds={row.backAfterSeconds} />,
      },
      {
        id: 'loss',
        label: i18n.t('report.column.worst_loss'),
        sortKey: ({ worstLoss }) => lossSeverity(worstLoss),
        cell: ({ worstLoss }) => <DataLossCell loss={worstLoss} />,
      },
    ];
  }, [i18n, pool.hosts, shownId]);

  const failure = error && describeError(error, i18n);
  const empty = failure ? (
    <EmptyState icon="error" title={i18n.t('report.failed')} actions={<Button onClick={reload}>{i18n.t('report.retry')}</Button>}>
      {i18n.join(failure.cause, failure.remedy)}
    </EmptyState>
  ) : (
    <EmptyState icon="shield" title={i18n.t(data ? 'report.empty' : 'plan.asking')} />
  );
  return (
    <>
      <Card title={i18n.t('report.title')} hint={i18n.t('report.line')}>
        <DataTable
          label={i18n.t('report.title')}
          rows={summaries}
          rowId={({ recovery }) => recovery.host}
          columns={columns}
          currentId={shownId}
          onOpen={({ recovery }) => choose(recovery.host)}
          empty={empty}
        />
      </Card>
      {shown && shownHost && <HostFailureDetails pool={pool} host={shownHost} recovery={shown.recovery} />}
      <CompromiseReport instances={summaries.flatMap(({ recovery }) => recovery.instances)} />
    </>
  );
}
