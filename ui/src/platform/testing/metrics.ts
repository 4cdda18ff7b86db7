// Scripted metrics history. The real charts are drawn by the backend; these only resemble them.

import type { ChartKind, ChartStyle, Metric, MetricSummary, MetricsChart, PoolSnapshot } from '../../api/generated/contract';
import { METRICS_RANGES } from '../../domain/metrics';
import type { CommandArgs } from '../platform';

const HEIGHT = 170;

/** Returns the charts of a host or a running instance. Longer ranges have higher peaks. */
export function buildMetricsCharts(pool: PoolSnapshot, { machine, instance: id, range, style }: CommandArgs<'metrics_charts'>): MetricsChart[] {
  const instance = pool.instances.find((placed) => placed.instance.id === id)?.instance;
  if (instance && instance.state !== 'running') return [];
  const hostUsage = pool.machines.find((host) => host.id === machine)?.usage;
  const cpu = instance ? (instance.usage?.cpu_percent ?? 0) / instance.spec.vcpus : (hostUsage?.cpu_percent ?? 0);
  const memory = (instance ? instance.usage?.memory_mib : hostUsage?.memory_used_mib) ?? 0;
  const rangeIndex = METRICS_RANGES.indexOf(range);
  const summarize = (metric: Metric, current: number): MetricSummary => ({
    metric,
    current,
    average: current * 0.75,
    maximum: current * (1 + rangeIndex / 50),
  });
  const chart = (kind: ChartKind, ...series: MetricSummary[]): MetricsChart => ({ kind, series, svg: draw(style, series.length, kind.length + rangeIndex) });
  const hasUncountedNetwork = instance?.engine?.kind === 'qemu' && instance.address === undefined;
  return [
    chart('cpu', summarize('cpu', cpu)),
    chart('memory', summarize('memory', memory)),
    chart('disk', summarize('disk_read', 14 * 1024 ** 2), summarize('disk_write', 6 * 1024 ** 2)),
    ...(hasUncountedNetwork ? [] : [chart('network', summarize('network_in', 1.875e6), summarize('network_out', 6e6))]),
  ];
}

function draw({ width, grid, series }: ChartStyle, seriesCount: number, period: number): string {
  const gridLines = [8, 77, 146].map((y) => `<path d="M0 ${String(y)}H${String(width)}" stroke="${grid}"/>`);
  const lines = series.slice(0, seriesCount).map((colour, index) => {
    const points = Array.from({ length: 121 }, (_, step) => [
      (step * width) / 120,
      140 - (70 * Math.abs(Math.sin(step / period / 3)) + (step % 5) * 3) / (index + 1),
    ]);
    return `<polyline fill="none" stroke="${colour}" stroke-width="2" points="${points.join(' ')}"/>`;
  });
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${String(width)} ${String(HEIGHT)}">${[...gridLines, ...lines].join('')}</svg>`;
}
