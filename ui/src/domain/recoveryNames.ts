// The names of instances and hosts in backups, which record them as they were at the time.

import type { LostInstance } from '../api/generated/contract';
import { restoredName } from './instanceNames';
import { findInstance, instanceNamesInUse, type Pool } from './pool';
import type { RestorePoint } from './restorePoints';

type Named = Pick<LostInstance, 'id' | 'name'>;

/** The name by which the pool knows an instance now. A deleted one keeps `backupName`. */
export function currentNameOf(pool: Pool, lost: readonly Named[], id: string, backupName: string): string {
  return findInstance(pool, id)?.instance.spec.name ?? lost.find((instance) => instance.id === id)?.name ?? backupName;
}

/** The default name for a restored copy. It avoids the names of lost instances, which may still come back. */
export function nameForCopy(pool: Pool, lost: readonly Named[], name: string): string {
  return restoredName(name, new Set([...instanceNamesInUse(pool), ...lost.map((instance) => instance.name)]));
}

/** The name under which a host brings back the original instance: its own, unless another instance has taken that. */
export function nameForOriginal(pool: Pool, lost: readonly Named[], { id, name }: Named): string {
  // An instance whose host is merely down has never given its name up.
  const isTaken = !findInstance(pool, id) && instanceNamesInUse(pool).has(name);
  return isTaken ? nameForCopy(pool, lost, name) : name;
}

/** Maps agent IDs to the host names that restore points record, which outlast a host's removal. */
export function listRecordedHostNames(points: readonly Pick<RestorePoint, 'backup'>[]): ReadonlyMap<string, string> {
  return new Map(points.map(({ backup }) => [backup.machine, backup.machine_name]));
}
