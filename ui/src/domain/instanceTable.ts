// The rows of the instance table.

import type { Instance, PoolHost } from '../api/generated/contract';
import { findPendingMigrations } from './planExecution';
import { displayPhaseOf, holdsMemory, phaseOf, type DisplayPhase, type Phase } from './lifecycle';
import { findHostByAgentId } from './migration';
import { NO_INSTANCES, type Pool } from './pool';
import { listEndpoints } from './endpoints';
import { syncStateOf } from './synchronousReplication';

/** How an instance is protected against the failure of its host, weakest first. */
export const PROTECTIONS = ['none', 'replica', 'stale', 'resynchronizing', 'pending', 'ha', 'in_sync'] as const;
export type Protection = (typeof PROTECTIONS)[number];

/** What the user has chosen to see of the table. */
export interface InstanceFilter {
  readonly query: string;
  readonly state: StateFilter;
}

export const NO_FILTER: InstanceFilter = { query: '', state: 'all' };

/** Formats a tag as it is shown and searched for. */
export function formatTag(tag: string): string {
  return `#${tag}`;
}

/** An instance, with the values that the table displays and sorts by. */
export interface InstanceRowData {
  readonly id: string;
  readonly instance: Instance;
  readonly host: PoolHost;
  readonly name: string;
  /** The user's note, such as the owner's name; empty if there is none. */
  readonly note: string;
  /** The instance's group; empty if it has none. */
  readonly group: string;
  /** The host's display name. */
  readonly hostName: string;
  readonly phase: Phase;
  /** The translated phase, or the label for a migrating or unreachable instance. */
  readonly state: string;
  /** The instance's running or queued migration, if any. */
  readonly migration: { readonly to: PoolHost | undefined; readonly isQueued: boolean } | undefined;
  /** CPU usage relative to the vCPU count, from 0 to 1; 0 if the instance is not running. */
  readonly cpuShare: number;
  /** The instance's endpoints if it is exposed, otherwise its port forwards. */
  readonly ports: string;
  /** The address at which other hosts on the LAN or in the pool reach the instance; empty if it has none. */
  readonly ip: string;
  readonly protection: Protection;
  readonly createdAtMs: number;
}

/** The translated labels that rows need. */
export interface RowLabels {
  readonly hostName: (host: PoolHost) => string;
  readonly state: (phase: DisplayPhase) => string;
  /** State label for an instance on a disconnected host. */
  readonly unreachable: string;
  /** State label for an instance that is migrating. */
  readonly migrating: string;
}

/** Builds a row for every instance, in host order. */
export function buildRows(pool: Pool, labels: RowLabels): readonly InstanceRowData[] {
  const pending = findPendingMigrations(pool);
  return pool.order.flatMap((id) => {
    const host = pool.hosts.get(id);
    if (!host) return [];
    const hostName = labels.hostName(host);
    return (pool.instances.get(id) ?? NO_INSTANCES).map((instance): InstanceRowData => {
      const phase = phaseOf(instance);
      const isConnected = host.link.state === 'connected';
      const migration = isConnected ? pending.get(instance.id) : undefined;
      return {
        id: instance.id,
        instance,
        host,
        name: instance.spec.name,
        // The note of an orphan or a copy describes the original instance, so it is hidden.
        note: instance.left_of === undefined && !instance.rehearsal ? (instance.spec.note ?? '') : '',
        group: instance.spec.placement?.group ?? '',
        hostName,
        phase,
        state: !isConnected ? labels.unreachable : migration?.isQueued === false ? labels.migrating : labels.state(displayPhaseOf(instance)),
        migration: migration && { to: findHostByAgentId(pool, migration.to), isQueued: migration.isQueued },
        cpuShare: (instance.usage?.cpu_percent ?? 0) / 100 / Math.max(1, instance.spec.vcpus),
        ports: (isExposed(instance) ? listEndpoints(pool, instance, host)?.join(', ') : undefined) ?? formatPortMappings(instance),
        ip: instance.lan_address ?? instance.address ?? '',
        protection: protectionOf(instance),
        createdAtMs: Date.parse(instance.created_at),
      };
    });
  });
}

/** Whether an instance has a LAN address or an open port. */
export function isExposed({ ports, lan_address: address }: Instance): boolean {
  return address !== undefined || ports.some(({ open }) => open === true);
}

/** Formats port forwards, guest port first: "80 → 40080, 443 → 40443". */
function formatPortMappings({ ports }: Pick<Instance, 'ports'>): string {
  return ports.map(({ guest, host }) => `${String(guest)} → ${String(host)}`).join(', ');
}

function protectionOf(instance: Instance): Protection {
  const { copy } = instance;
  if (!copy) return 'none';
  const syncState = syncStateOf(instance);
  if (syncState) return syncState;
  return copy.is_guarded ? 'ha' : copy.failover ? 'pending' : 'replica';
}

/** Returns the text that the filter searches. */
export function searchableText({ name, note, group, hostName, state, ports, instance }: InstanceRowData): string {
  const { image, description, tags = [] } = instance.spec;
  return [name, note, description, ...tags.map(formatTag), group, hostName, state, ports, image, instance.address, instance.ipv6, instance.lan_address].join(
    ' ',
  );
}

/** A choice of the state filter. */
export type StateFilter = 'all' | 'running' | 'stopped' | 'problem';

/** Whether a row passes the state filter. The state of an instance on an unreachable host is unknown, which is a problem. */
export function matchesState({ host, instance, phase }: InstanceRowData, filter: StateFilter): boolean {
  if (filter === 'all') return true;
  const hasProblem =
    host.link.state !== 'connected' || ['failed', 'crashed', 'paused', 'unknown', 'degraded', 'update_failed'].includes(displayPhaseOf(instance));
  return filter === (hasProblem ? 'problem' : holdsMemory(phase) ? 'running' : 'stopped');
}
