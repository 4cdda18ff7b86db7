// Scripted lost instances and losses of protection.

import type { InstanceProtection, LostInstance, PoolChange, PoolSnapshot, ProtectionLoss, ProtectionPreview, Safeguard } from '../../api/generated/contract';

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

/** Every instance is backed up, unless it is on the host with the agent ID `backupTarget`. */
export function previewProtection(pool: PoolSnapshot, backupTarget: string | undefined, change: PoolChange): ProtectionPreview {
  const before = listProtection(pool, backupTarget, {});
  const instances = listProtection(pool, backupTarget, change);

  const losses = instances.flatMap(({ id, name, safeguards }, index): ProtectionLoss[] => {
    const lost = before[index]?.safeguards.filter((safeguard) => !safeguards.includes(safeguard)) ?? [];
    const named = lost.includes('host') ? (['host'] as const) : lost;
    return named.map((safeguard) => ({ id, name, safeguard, restore_points: 0, last_backup_at: TAKEN_AT }));
  });

  // No scripted host takes over a replica.
  const remaining = listProtection(pool, backupTarget, { ...change, ...(change.offline_host !== undefined && { removed_host: change.offline_host }) });
  const duringOutage = remaining.flatMap(({ id, name, safeguards }, index): ProtectionLoss[] => {
    const lacksReplica = safeguards.includes('host') && !safeguards.includes('replica') && instances[index]?.safeguards.includes('replica');
    return lacksReplica ? [{ id, name, safeguard: 'replica', restore_points: 0, last_backup_at: TAKEN_AT }] : [];
  });
  return { instances, losses, during_outage: duringOutage };
}

function listProtection({ machines, instances }: PoolSnapshot, backupTarget: string | undefined, change: PoolChange): InstanceProtection[] {
  const [newTarget] = Object.values(change.job_targets ?? {});
  const target = newTarget ? newTarget.machine : backupTarget;

  return instances.map(({ machine, instance: { id, spec, copy } }) => {
    const host = change.destinations?.[id] ?? machines.find((candidate) => candidate.id === machine)?.host?.id;
    const safeguards: Safeguard[] = ['restore_points'];
    if (host !== change.removed_host) {
      safeguards.push('host');
      if (host !== target) safeguards.push('scheduled_backups');
      if (copy && copy.machine !== change.removed_host) safeguards.push('replica');
    }
    return { id, name: spec.name, is_deleted: false, safeguards, restore_points: 1, last_backup_at: TAKEN_AT };
  });
}
