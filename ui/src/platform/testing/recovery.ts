// A simplified recovery report for the scripted platform.

import type {
  BackupActionResult,
  BackupStatus,
  Fallback,
  HostRecovery,
  Instance,
  InstanceRecovery,
  PoolHost,
  PoolSnapshot,
} from '../../api/generated/contract';
import { assignStorages, hasStorageChoice, listStorageRooms } from '../../domain/storageChoice';

/** Approximates `src-tauri/crates/millpond-backend/src/recovery.rs`, without quorum or capacity. Backups and shared storage decide only the fallback. */
export function predictRecovery(pool: PoolSnapshot, backupsOf: (host: string) => BackupStatus | undefined): HostRecovery[] {
  const connected = pool.machines.filter(({ link }) => link.state === 'connected');
  return connected.map((failed) => {
    const peers = connected.filter((host) => host !== failed && host.host?.links && failed.host?.links);
    const instances = pool.instances.filter(({ machine: host, instance }) => host === failed.id && instance.left_of === undefined);
    const backups = backupsOf(failed.id);
    return {
      host: failed.id,
      fenced: [],
      instances: instances.map(({ instance }) => {
        const prediction = predictInstance(instance, failed, peers);
        const fallback = prediction.gap?.kind === 'no_replica' && { fallback: predictFallback(instance, backups) };
        return { instance: instance.id, ...prediction, ...predictStorages(instance, peers), ...fallback };
      }),
    };
  });
}

/** Adds to a host's backup status the one obstacle that scripted backups can have. */
export function addObstacles(pool: PoolSnapshot, host: string, result: BackupActionResult): BackupActionResult {
  const isScheduled = (id: string) => result.backups?.instances.some((record) => record.instance === id && !record.is_left_out);
  const leftOut = pool.instances.filter(({ machine, instance }) => machine === host && !isScheduled(instance.id));
  return result.backups ? { ...result, obstacles: Object.fromEntries(leftOut.map(({ instance }) => [instance.id, 'not_scheduled'])) } : result;
}

function predictFallback({ id, spec }: Instance, backups: BackupStatus | undefined): Fallback {
  if (spec.disks.every(({ storage }) => storage === 'nas')) return 'shared_storage';
  return backups?.instances.some((record) => record.instance === id && record.taken_at !== undefined) ? 'backups' : 'nothing';
}

function predictStorages({ spec, copy }: Instance, peers: readonly PoolHost[]): Pick<InstanceRecovery, 'storages'> {
  const target = peers.find((peer) => peer.host?.id === copy?.machine);
  return target && hasStorageChoice(target) ? { storages: [...assignStorages(listStorageRooms(target), spec.disks).storages] } : {};
}

function predictInstance(
  { spec, copy, wanted_running: shouldRun }: Instance,
  failed: PoolHost,
  peers: readonly PoolHost[],
): Omit<InstanceRecovery, 'instance'> {
  const unharmed = { data_loss: { kind: 'nothing' }, gap: null, fix: null } as const;
  if (spec.placement?.service !== undefined) return { ...unharmed, outcome: { kind: 'replaced', back_after_s: 26 } };
  if (spec.disks.length === 0) return { ...unharmed, outcome: { kind: shouldRun ? 'recreate' : 'stopped' } };
  const host = peers.find((peer) => peer.host?.id === copy?.machine)?.id;
  if (host === undefined || copy?.taken_at === undefined) {
    const fix = peers[0] ? ({ kind: 'replicate', host: peers[0].id } as const) : ({ kind: 'enable_backups' } as const);
    return { outcome: { kind: shouldRun ? 'down' : 'stopped' }, data_loss: { kind: 'everything' }, gap: { kind: 'no_replica' }, fix };
  }
  const loss = { kind: 'recent_writes', seconds: Math.round((Date.now() - Date.parse(copy.taken_at)) / 1000) } as const;
  const manual = { outcome: { kind: 'manual_failover', host }, data_loss: loss } as const;
  const failover = { ...unharmed, outcome: { kind: 'failover', host, back_after_s: 31 } } as const;
  if (copy.sync === 'in_sync') return failover;
  if (copy.sync === 'resynchronizing') return { ...manual, gap: { kind: 'replica_resynchronizing' }, fix: null };
  if (copy.sync === 'stale') return { ...manual, gap: { kind: 'replica_stale' }, fix: { kind: 'repair_replication' } };
  if (copy.is_guarded === true) return { ...failover, data_loss: loss, gap: { kind: 'interval_replication' }, fix: { kind: 'replicate_synchronously' } };
  if (failed.host?.failover) return { ...manual, gap: { kind: 'not_protected' }, fix: { kind: 'protect' } };
  return { ...manual, gap: { kind: 'ha_disabled' }, fix: peers.length > 1 ? { kind: 'enable_ha' } : { kind: 'add_hosts', count: 1 } };
}
