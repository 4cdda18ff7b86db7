// The rows of the services table: stacks, standalone services, and services that no host has reported yet.

import type { ServiceState } from '../../api/generated/contract';
import type { Pool } from '../../domain/pool';
import { isScaledToZero, listServices, type ReportedService } from '../../domain/services';
import { listStacks, type Stack } from '../../domain/stacks';
import type { PendingService } from '../../session/services';

export type ServiceRow = { readonly id: string; readonly name: string; readonly services: readonly ServiceState[] } & (
  | { readonly kind: 'stack'; readonly stack: Stack }
  | { readonly kind: 'service'; readonly reported: ReportedService }
  | { readonly kind: 'pending' }
);

/** A service's health, most urgent first. */
export const SERVICE_HEALTH = ['degraded', 'starting', 'healthy', 'idle'] as const;
export type ServiceHealth = (typeof SERVICE_HEALTH)[number];

export function listServiceRows(pool: Pick<Pool, 'hosts'>, pending: readonly PendingService[]): readonly ServiceRow[] {
  const stacks = listStacks(pool).map((stack): ServiceRow => ({
    kind: 'stack',
    id: stack.roles[0].service.id,
    name: stack.name,
    services: stack.roles.map(({ service }) => service),
    stack,
  }));
  const services = listServices(pool)
    .filter(({ service }) => service.role === undefined)
    .map((reported): ServiceRow => ({ kind: 'service', id: reported.service.id, name: reported.service.name, services: [reported.service], reported }));
  const placeholders = pending.map(({ id, name }): ServiceRow => ({ kind: 'pending', id, name, services: [] }));
  return [...stacks, ...services, ...placeholders].sort((a, b) => a.name.localeCompare(b.name));
}

/** Finds a row by the ID of one of its services, or by the name of its stack. */
export function findServiceRow(rows: readonly ServiceRow[], id: string | undefined): ServiceRow | undefined {
  return rows.find((row) => row.id === id || row.services.some((service) => service.id === id) || (row.kind === 'stack' && row.name === id));
}

/** The healthy members of some services, and how many members they should have. */
export function countMembers(services: readonly ServiceState[]): { readonly healthy: number; readonly count: number } {
  return {
    healthy: services.flatMap(({ members }) => members).filter(({ answers }) => answers).length,
    count: services.reduce((sum, { members, scale }) => sum + Math.max(members.length, scale.members_min), 0),
  };
}

/** The health of the least healthy of some services. `degradedIds` are those that need attention. */
export function healthOf(services: readonly ServiceState[], degradedIds: ReadonlySet<string>): ServiceHealth {
  if (services.some(({ id }) => degradedIds.has(id))) return 'degraded';
  if (services.length > 0 && services.every(isScaledToZero)) return 'idle';
  const { healthy, count } = countMembers(services);
  return healthy > 0 && healthy === count ? 'healthy' : 'starting';
}
