// Charts of the pool's utilization, latency and power over the whole run.

import { memo } from 'react';

import type { Sample } from '../../api/generated/practice';
import { useI18n } from '../../i18n/useI18n';
import { usePractice } from '../../session/usePractice';
import { axisMaximum, CHART_SIZE, linePath } from './chartPath';
import styles from './Charts.module.css';
import { formatKwh, formatMoment, formatMs, formatShare, formatWatts } from './figures';

interface Series {
  readonly metric: Exclude<keyof Sample, 'at_s'>;
  readonly label: string;
}

export function Charts() {
  const i18n = useI18n();
  const { store } = usePractice();
  const samples = store((state) => state.samples);
  const totals = store(({ snapshot }) => snapshot.totals);
  const utilization: readonly Series[] = [
    { metric: 'cpu_utilization_percent', label: i18n.t('instance.cpu') },
    { metric: 'memory_percent', label: i18n.t('instance.memory') },
    { metric: 'cpu_steal_percent', label: i18n.t('practice.chart.steal') },
  ];
  return (
    <div className={styles.charts}>
      <Chart
        title={i18n.t('practice.chart.utilization')}
        total={i18n.t('practice.chart.mean_cpu', { share: formatShare(totals.cpu_utilization_percent, i18n) })}
        samples={samples}
        series={utilization}
        maximum={100}
        format={(value) => formatShare(value, i18n)}
      />
      <Chart
        title={i18n.t('practice.chart.latency')}
        samples={samples}
        series={[{ metric: 'latency_ms', label: i18n.t('practice.chart.response') }]}
        format={(value) => formatMs(value, i18n)}
      />
      <Chart
        title={i18n.t('practice.chart.energy')}
        total={i18n.t('practice.chart.total', { energy: formatKwh(totals.energy_kwh, i18n) })}
        samples={samples}
        series={[{ metric: 'watts', label: i18n.t('practice.chart.power') }]}
        format={(value) => formatWatts(value, i18n)}
      />
    </div>
  );
}

interface ChartProps {
  title: string;
  /** A figure for the whole run. */
  total?: string;
  samples: readonly Sample[];
  series: readonly Series[];
  /** By default, the axis fits the first series. */
  maximum?: number;
  format: (value: number) => string;
}

function Chart({ title, total, samples, series, maximum, format }: ChartProps) {
  const i18n = useI18n();
  const [first, last] = [samples[0], samples.at(-1)];
  const peaks = series.map(({ metric }) => Math.max(0, ...samples.map((sample) => sample[metric] ?? 0)));
  const top = maximum ?? axisMaximum(Math.max(...peaks));
  const description = series.map(({ label }, index) => i18n.t('practice.chart.peak', { series: label, value: format(peaks[index] ?? 0) }));
  return (
    <figure className={styles.chart}>
      <figcaption>
        <b>{title}</b>
        <span>{total}</span>
      </figcaption>
      <div className={styles.plot}>
        <svg viewBox={`0 0 ${CHART_SIZE} ${CHART_SIZE}`} preserveAspectRatio="none" role="img" aria-label={i18n.join(...description)}>
          {series.map(({ metric }) => (
            <Line key={metric} samples={samples} metric={metric} top={top} />
          ))}
        </svg>
        <small>{format(top)}</small>
      </div>
      <p className={styles.times}>
        <span>{first && formatMoment(first.at_s, i18n, false)}</span>
        <span>{last && last !== first && formatMoment(last.at_s, i18n, false)}</span>
      </p>
      <ul className={styles.legend}>
        {series.map(({ metric, label }) => {
          const value = last?.[metric] ?? null;
          return (
            <li key={metric} data-metric={metric}>
              {label} <b>{value === null ? '–' : format(value)}</b>
            </li>
          );
        })}
      </ul>
    </figure>
  );
}

const Line = memo(function Line({ samples, metric, top }: { samples: readonly Sample[]; metric: Series['metric']; top: number }) {
  const startS = samples[0]?.at_s ?? 0;
  const spanS = Math.max(1, (samples.at(-1)?.at_s ?? 0) - startS);
  const points = samples.map(({ at_s: atS, [metric]: value }) => [(atS - startS) / spanS, value === null ? null : value / top] as const);
  return <path data-metric={metric} d={linePath(points)} />;
});
