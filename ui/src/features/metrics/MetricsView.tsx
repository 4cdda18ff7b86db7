import { useState, type ReactNode } from 'react';

import type { ApiError, ChartKind, MetricsChart, MetricsRange, PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { CHART_KINDS, METRICS_RANGES } from '../../domain/metrics';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { SegmentedControl } from '../../primitives/Filters';
import { Card, EmptyState, Toolbar } from '../../primitives/Page';
import { useQuery } from '../../session/useQuery';
import { ChartCard } from './ChartCard';
import styles from './Metrics.module.css';
import { useChartLayout } from './useChartLayout';
import { useChartStyle } from './useChartStyle';

/** The agent takes a sample this often. */
const REFRESH_INTERVAL_MS = 10_000;

type TextByChart = Readonly<Partial<Record<ChartKind, string | undefined>>>;

interface MetricsViewProps {
  host: PoolHost;
  /** Null for the host itself. */
  instanceId: string | null;
  hints: TextByChart;
  /** Why a subject is not measured, where that is known. */
  missingReasons?: TextByChart;
  /** Why nothing at all was recorded. */
  emptyReason: string;
}

/** The range switch and the charts of a host or an instance. */
export function MetricsView({ host, instanceId, hints, missingReasons, emptyReason }: MetricsViewProps) {
  const i18n = useI18n();
  const [range, setRange] = useState<MetricsRange>('hour');
  const { ref, columns, chartWidth } = useChartLayout();
  const style = useChartStyle();
  const isConnected = host.link.state === 'connected';
  const args = isConnected && chartWidth !== undefined ? { machine: host.id, instance: instanceId, range, style: { ...style, width: chartWidth } } : undefined;
  const { data, error, reload } = useQuery('metrics_charts', args, REFRESH_INTERVAL_MS);
  // The previous charts stay until their replacements arrive, so that the page does not collapse in between.
  const [charts, setCharts] = useState<readonly MetricsChart[]>();
  if (data !== undefined && data !== charts) setCharts(data);

  let placeholder: ReactNode;
  if (!isConnected) {
    placeholder = (
      <EmptyState icon="plug" title={i18n.t('metrics.disconnected', { host: createHostNamer(i18n).title(host) })}>
        {i18n.t('metrics.disconnected.line')}
      </EmptyState>
    );
  } else if (error) {
    placeholder = <QueryFailure error={error} onRetry={reload} />;
  } else if (charts === undefined) {
    placeholder = <EmptyState icon="running" title={i18n.t('metrics.loading')} />;
  } else if (charts.length === 0) {
    placeholder = (
      <EmptyState icon="dash" title={i18n.t('metrics.empty')}>
        {emptyReason}
      </EmptyState>
    );
  }

  return (
    <div ref={ref} className={styles.view}>
      <Toolbar>
        <SegmentedControl
          label={i18n.t('metrics.range')}
          options={METRICS_RANGES.map((id) => ({ id, label: i18n.t(`metrics.range.${id}`) }))}
          selected={range}
          onSelect={setRange}
        />
        {placeholder === undefined && <small className={styles.legend}>{i18n.t('metrics.legend')}</small>}
      </Toolbar>
      {placeholder === undefined ? (
        <div className={styles.charts} data-columns={columns} aria-busy={data === undefined}>
          {CHART_KINDS.map((kind) => (
            <ChartCard key={kind} kind={kind} chart={charts?.find((chart) => chart.kind === kind)} hint={hints[kind]} missingReason={missingReasons?.[kind]} />
          ))}
        </div>
      ) : (
        <Card>
          <div role="status">{placeholder}</div>
        </Card>
      )}
    </div>
  );
}

function QueryFailure({ error, onRetry }: { error: ApiError; onRetry: () => void }) {
  const i18n = useI18n();
  return (
    <EmptyState icon="error" title={i18n.t('metrics.failed')} actions={<Button onClick={onRetry}>{i18n.t('metrics.retry')}</Button>}>
      {formatError(error, i18n)}
    </EmptyState>
  );
}
