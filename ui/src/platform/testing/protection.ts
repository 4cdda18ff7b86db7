// Scripted lost instances and losses of protection.

import type { LostInstance, PoolChange, PoolSnapshot, ProtectionLoss } from '../../api/generated/contract';

const TAKEN_AT = '2026-03-02T02:00:00Z';

/** The instances that the scene's hosts report as lost. The first has a backup, and the second a replica. */
export function listLostInstances({ machines }: PoolSnapshot): LostInstance[] {
  return machines.flatMap(({ host, name: hostName }) => {
    const names = host?.health?.problems.flatMap((problem) => (problem.kind === 'instances_lost' ? problem.instances : [])) ?? [];

    return names.map((name, index): LostInstance => {
      const id = `lost-${name}`;
      const info = { backup: id, instance: id, name, machine: 'draco', machine_name: 'draco', taken_by: 'draco', taken_at: TAKEN_AT };
      return {
        id,
        name,
        host: { id: 'draco', name: 'draco' },
        last_backup: index === 0 ? { ...info, target: { folder: '/mnt/nas' }, sequence: 1, needs_key: false, retention: 'newest' } : null,
        replica: index === 1 && host ? { host: { id: host.id, name: hostName }, taken_at: TAKEN_AT } : null,
      };
    });
  });
}

/** A removed host takes its instances and the replicas on it. */
export function listLosses({ machines, instances }: PoolSnapshot, { removed_host: removed }: PoolChange): ProtectionLoss[] {
  if (removed === undefined) return [];
  const leaving = machines.find(({ host }) => host?.id === removed);

  return instances.flatMap(({ machine, instance: { id, spec, copy } }): ProtectionLoss[] => {
    const loss = { id, name: spec.name, restore_points: 0, last_backup_at: TAKEN_AT };
    if (machine === leaving?.id) return [{ ...loss, safeguard: 'host' }];
    return copy?.machine === removed ? [{ ...loss, safeguard: 'replica' }] : [];
  });
}
