// How load is distributed across hosts before and after simulated migrations.

import type { PoolHost } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { reservedMib } from './elastic';
import { formatMib } from './format';
import { holdsMemory, phaseOf } from './lifecycle';
import { findInstance, type Pool } from './pool';
import type { FeasibleMigration } from './simulation';

/** The lowest and highest load of any host, from 0 to 1. */
export interface LoadRange {
  readonly min: number;
  readonly max: number;
}

/** The distribution of load across hosts. Pool totals would be useless here: migrations do not change them. */
export interface LoadDistribution {
  readonly cpu: LoadRange;
  readonly memory: LoadRange;
  /** The memory of the largest instance that still fits on a host. */
  readonly largestFitMib: number;
}

/** The load distribution over the connected hosts after the given migrations. Undefined if no host is connected. */
export function loadDistributionAfter(pool: Pool, migrations: readonly FeasibleMigration[]): LoadDistribution | undefined {
  const deltas = new Map<string, { mib: number; threads: number }>();
  for (const { instance: id, from, to } of migrations) {
    const instance = findInstance(pool, id)?.instance;
    if (!instance || !holdsMemory(phaseOf(instance))) continue;
    const threads = (instance.usage?.cpu_percent ?? 0) / 100;
    for (const [hostId, sign] of [
      [from, -1],
      [to, 1],
    ] as const) {
      const { mib, threads: busyThreads } = deltas.get(hostId) ?? { mib: 0, threads: 0 };
      deltas.set(hostId, { mib: mib + sign * reservedMib(instance), threads: busyThreads + sign * threads });
    }
  }
  const loads = [...pool.hosts.values()].flatMap((host) => hostLoad(host, deltas.get(host.id)) ?? []);
  if (loads.length === 0) return undefined;
  const rangeOf = (values: readonly number[]): LoadRange => ({ min: Math.min(...values), max: Math.max(...values) });
  return {
    cpu: rangeOf(loads.map(({ cpu }) => cpu)),
    memory: rangeOf(loads.map(({ memory }) => memory)),
    largestFitMib: Math.max(...loads.map(({ freeMib }) => freeMib)),
  };
}

/** One formatted metric, before and after the migrations. */
export interface DistributionRow {
  readonly name: 'cpu' | 'memory' | 'room';
  readonly before: string;
  readonly after: string;
}

/** Compares the load distribution before and after the migrations. Undefined if no host is connected. */
export function distributionRows(
  pool: Pool,
  migrations: readonly FeasibleMigration[],
  i18n: Pick<I18n, 't' | 'locale'>,
): readonly DistributionRow[] | undefined {
  const [before, after] = [loadDistributionAfter(pool, []), loadDistributionAfter(pool, migrations)];
  if (!before || !after) return undefined;
  const percent = (fraction: number) => Math.round(fraction * 100);
  const formatRange = ({ min, max }: LoadRange) => i18n.t('simulation.range', { least: percent(min), most: percent(max) });
  const formatSize = (mib: number) => formatMib(mib, i18n.locale);
  return [
    { name: 'cpu', before: formatRange(before.cpu), after: formatRange(after.cpu) },
    { name: 'memory', before: formatRange(before.memory), after: formatRange(after.memory) },
    { name: 'room', before: formatSize(before.largestFitMib), after: formatSize(after.largestFitMib) },
  ];
}

function hostLoad({ link, host, usage }: PoolHost, { mib, threads } = { mib: 0, threads: 0 }) {
  if (link.state !== 'connected' || !host || !usage || host.memory_offered_mib === 0) return undefined;
  const clamp = (value: number) => Math.min(1, Math.max(0, value));
  return {
    cpu: clamp(usage.cpu_percent / 100 + threads / Math.max(1, host.threads)),
    memory: clamp((usage.memory_promised_mib + mib) / host.memory_offered_mib),
    freeMib: Math.max(0, usage.memory_free_mib - mib),
  };
}
