// A simplified planner for the scripted platform: migration plans and host failure checks.

import type {
  DisksAtStake,
  InstanceRequest,
  GeneratedPlan,
  Move,
  MoveReason,
  PlanRequest,
  PlanReport,
  PoolSnapshot,
  PoolState,
  RecoveryStatus,
  ReserveViolation,
  StrandedInstance,
} from '../../api/generated/contract';
import { totalDiskMib } from '../../domain/limits';
import { fixtureId } from './scenes';

type Placement = PoolSnapshot['instances'][number];

const usesMemory = ({ instance }: Placement) => ['running', 'starting', 'stopping', 'paused'].includes(instance.state);

/**
 * Approximates the plans of `host-runner/crates/shared/planner`: an evacuated instance is placed on the host with the most free
 * memory.
 */
export function generatePlan(request: PlanRequest, pool: PoolSnapshot): GeneratedPlan {
  const evacuatedHost = request.ask === 'drain' || request.ask === 'failure' ? request.machine : undefined;
  const { migrations, stranded } = evacuatedHost === undefined ? rebalance(request, pool) : evacuateHost(evacuatedHost, request, pool);
  const isBlocked = request.ask === 'drain' && stranded.length > 0;
  const recovery = checkRecovery(pool);
  const before = summarizePool(pool, recovery);
  const kinds = { drain: 'drain', failure: 'what_if', balance: 'balance', consolidate: 'consolidate', what_if: 'what_if' } as const;
  const kind = kinds[request.ask];
  const report: PlanReport = {
    ...(kind === 'drain' ? { kind, machine: evacuatedHost ?? '' } : { kind }),
    version: pool.version,
    fingerprint: 'f'.repeat(16),
    depends_on: { machines: [], instances: [] },
    power: [],
    steps: isBlocked || migrations.length === 0 ? [] : [{ moves: migrations.slice(0, 2) }, ...migrations.slice(2).map((migration) => ({ moves: [migration] }))],
    left_out:
      migrations.length === 0 && request.ask === 'balance'
        ? [{ instance: null, name: null, reason: { reason: 'balanced_enough', imbalance: 0.031, threshold: 0.05 } }]
        : [],
    stranded,
    disks_lost: request.ask === 'failure' ? listDisksAtStake(pool).machines.filter(({ machine: host }) => host === evacuatedHost) : [],
    before,
    after:
      migrations.length === 0 || isBlocked
        ? before
        : { ...before, imbalance: before.imbalance * 0.4, machines_awake: before.machines_awake - (evacuatedHost === undefined ? 0 : 1) },
    found_by: { solver: 'heuristic', proven_optimal: false, stopped_by_limit: false },
    took_ms: 3.4,
  };
  return { id: fixtureId(800_000), report, added: [] };
}

function evacuateHost(hostId: string, request: PlanRequest, pool: PoolSnapshot): { migrations: Move[]; stranded: StrandedInstance[] } {
  const freeMemory = freeMemoryByHost(pool);
  freeMemory.delete(hostId);
  const migrations: Move[] = [];
  const stranded: StrandedInstance[] = [];
  const excluded = request.ask === 'drain' ? (request.excluded ?? []) : [];
  for (const placement of pool.instances.filter(
    (candidate) => candidate.machine === hostId && usesMemory(candidate) && !excluded.includes(candidate.instance.id),
  )) {
    const { id, spec, rehearsal } = placement.instance;
    if (rehearsal && request.ask === 'failure') continue;

    const [to, freeMib] = [...freeMemory].sort((a, b) => b[1] - a[1])[0] ?? ['', 0];
    if (spec.memory_mib > freeMib) {
      const refusals = to === '' ? [] : [{ reason: 'insufficient_memory', needed_mib: spec.memory_mib, free_mib: freeMib } as const];
      stranded.push({ instance: id, name: spec.name, nearest: to === '' ? null : to, refusals });
      continue;
    }
    freeMemory.set(to, freeMib - spec.memory_mib);
    const reason = request.ask === 'drain' ? ({ reason: 'drain' } as const) : ({ reason: 'recover' } as const);
    migrations.push(buildMigration(placement, to, reason, request.ask === 'drain' ? 'live' : 'cold'));
  }
  return { migrations, stranded };
}

function rebalance(request: PlanRequest, pool: PoolSnapshot): { migrations: Move[]; stranded: StrandedInstance[] } {
  const freeMemory = [...freeMemoryByHost(pool)].sort((a, b) => b[1] - a[1]);
  const [emptiest, fullest] = [freeMemory[0]?.[0], freeMemory.at(-1)?.[0]];
  const placement = pool.instances
    .filter((candidate) => candidate.machine === fullest && usesMemory(candidate))
    .sort((a, b) => a.instance.spec.memory_mib - b.instance.spec.memory_mib)[0];
  if (request.ask !== 'balance' || !placement || emptiest === undefined || emptiest === fullest) return { migrations: [], stranded: [] };
  return { migrations: [buildMigration(placement, emptiest, { reason: 'balance', gain: 0.042 }, 'live')], stranded: [] };
}

function buildMigration({ machine: host, instance }: Placement, to: string, reason: MoveReason, how: Move['how']): Move {
  const { name, memory_mib } = instance.spec;
  return { instance: instance.id, name, from: host, to, how, reason, duration_s: memory_mib / 110 };
}

function freeMemoryByHost(pool: PoolSnapshot): Map<string, number> {
  return new Map(
    pool.machines.filter(({ link, draining }) => link.state === 'connected' && !draining).map(({ id, usage }) => [id, usage?.memory_free_mib ?? 0]),
  );
}

/** Checks each single-host failure and reports the first host whose instances would not all fit on the others. */
export function checkRecovery(pool: PoolSnapshot): RecoveryStatus {
  if (pool.machines.length < 2 && pool.instances.length === 0) return { verdict: 'not_judged' };
  const failures = pool.machines.flatMap(({ id, name, link }) => {
    const { stranded } = link.state === 'connected' ? evacuateHost(id, { ask: 'failure', machine: id }, pool) : { stranded: [] };
    return stranded.length > 0 ? [{ failure: id, name, stranded }] : [];
  });
  const firstFailure = failures[0];
  return firstFailure ? { verdict: 'stranding', ...firstFailure, failures: failures.length, also: [] } : { verdict: 'recoverable' };
}

/** Lists the hosts on which a new instance would use capacity that is needed to recover from a host failure. */
export function findReserveViolations(request: InstanceRequest, pool: PoolSnapshot): ReserveViolation[] {
  if (checkRecovery(pool).verdict !== 'recoverable') return [];
  return pool.machines.flatMap(({ id }) => {
    const hosts = pool.machines.map((host) =>
      host.id === id && host.usage ? { ...host, usage: { ...host.usage, memory_free_mib: host.usage.memory_free_mib - request.spec.memory_mib } } : host,
    );
    const after = checkRecovery({ ...pool, machines: hosts });
    return after.verdict === 'stranding' ? [{ machine: id, failure: after.failure, stranded: after.stranded.length }] : [];
  });
}

/** Groups the instances that have disks by host. */
export function listDisksAtStake({ machines: hosts, instances }: PoolSnapshot): DisksAtStake {
  const withDisks = instances.filter(({ instance }) => instance.spec.disks.length > 0);
  const disksByHost = hosts.map(({ id, name }) => ({
    machine: id,
    name,
    instances: withDisks
      .filter(({ machine: host }) => host === id)
      .map(({ instance }) => ({ instance: instance.id, name: instance.spec.name, size_mib: totalDiskMib(instance.spec) })),
  }));
  return { instances: withDisks.length, machines: disksByHost.filter((host) => host.instances.length > 0) };
}

function summarizePool(pool: PoolSnapshot, recovery: RecoveryStatus): PoolState {
  const { machines: hosts, instances } = pool;
  const cpuLoads = hosts.map(({ usage }) => (usage?.cpu_percent ?? 0) / 100);
  const meanCpuLoad = cpuLoads.reduce((sum, load) => sum + load, 0) / Math.max(1, cpuLoads.length);
  const memoryLoads = hosts.map(({ host, usage }) => (usage?.memory_promised_mib ?? 0) / Math.max(1, host?.memory_offered_mib ?? 0));
  return {
    mean_load: { cpu: meanCpuLoad, memory: memoryLoads.reduce((sum, load) => sum + load, 0) / Math.max(1, memoryLoads.length), disk: 0.1 },
    highest_cpu_load: Math.max(0, ...cpuLoads),
    imbalance: Math.sqrt(cpuLoads.reduce((sum, load) => sum + (load - meanCpuLoad) ** 2, 0) / Math.max(1, cpuLoads.length)),
    recovery,
    disks_at_stake: listDisksAtStake(pool),
    power_w: cpuLoads.reduce((sum, load) => sum + 60 + 60 * load, 0),
    machines_awake: hosts.length,
    instances_placed: instances.length,
  };
}
