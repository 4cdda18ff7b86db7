// Backup fixtures. Every instance with a disk is backed up daily, except that `nvr` fails and `build` is excluded.

import type { BackupInfo, BackupStatus, InstanceBackup, PoolSnapshot, RepositoryCheck } from '../../api/generated/contract';
import { fixtureId } from './scenes';

// A fixed reference keeps successive polls equal, as those of a real host are.
const LOADED_AT = Date.now();
const hoursAgo = (hours: number) => new Date(LOADED_AT - hours * 3_600_000).toISOString();

/** The ages of the restore points that a retention of 7 daily and 8 weekly backups has left after two weeks. */
const RETAINED_AGES_HOURS = [0, 1, 2, 3, 4, 5, 6, 12].map((days) => 5 + 24 * days);

/** The status of a host with a job of its own, without its instances. */
export const BACKUP_STATUS: BackupStatus = {
  keep: { folder: '/mnt/nas', every_hours: 24, daily: 7, weekly: 8, monthly: 0, recovery_key: 'age1qqqq' },
  target: { folder: '/mnt/nas' },
  instances: [],
  check: { checked_at: hoursAgo(5), is_running: false },
};

/** The backup records of a host's instances. */
export function listBackupRecords(pool: PoolSnapshot, host: string): InstanceBackup[] {
  const withDisks = pool.instances.filter(({ machine, instance }) => machine === host && instance.spec.disks.length > 0 && !instance.rehearsal);
  return withDisks.map(({ instance: { id, spec } }, index) => {
    const record = { instance: id, name: spec.name, added_mib: 64 + 150 * index, size_mib: 2048 + 2300 * index, is_late: false, is_left_out: false };
    if (spec.name === 'build') return { ...record, added_mib: 0, size_mib: 0, is_left_out: true };
    if (spec.name !== 'nvr') return { ...record, taken_at: hoursAgo(5) };
    const message = 'no backup repository at /mnt/nas/millpond-backups; attach the disk or mount the share';
    return { ...record, taken_at: hoursAgo(53), is_late: true, problem: { code: 'backup_failed', message, details: {} } };
  });
}

/** The backups in a host's own repository, newest first. */
export function listStoredBackups(pool: PoolSnapshot, host: string): BackupInfo[] {
  const owner = pool.machines.find(({ id }) => id === host);
  return RETAINED_AGES_HOURS.flatMap((hours) =>
    listBackupRecords(pool, host)
      .filter(({ taken_at: takenAt }) => takenAt !== undefined && hoursAgo(hours) <= takenAt)
      .map(({ instance, name }) => ({
        backup: `${name}-${String(hours)}h`,
        machine: owner?.host?.id ?? '',
        machine_name: owner?.name ?? '',
        instance,
        name,
        taken_at: hoursAgo(hours),
      })),
  );
}

/** The backups that a host outside the pool made of its instance `files`. */
export const LOST_HOST_BACKUPS: BackupInfo[] = [5, 29, 53].map((hours) => ({
  backup: `c0ffee${String(hours)}`,
  machine: fixtureId(900),
  machine_name: 'atlas',
  instance: fixtureId(901),
  name: 'files',
  taken_at: hoursAgo(hours),
}));

/** Result of a manual repository check. */
export const DAMAGED_REPOSITORY: RepositoryCheck = {
  checked_at: hoursAgo(0),
  is_running: false,
  damage: {
    found_at: hoursAgo(0),
    reason: 'pack eaa6ee51: does not exist; repository contains errors',
    is_repaired: true,
    damaged_backups: LOST_HOST_BACKUPS.slice(1),
  },
};
