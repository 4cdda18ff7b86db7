// Scripted restore points. The oldest backup of each instance predates the expiry rule.

import type { BackupAction, BackupActionResult, BackupExpiry, PoolSnapshot, RestorePoint } from '../../api/generated/contract';
import { listStoredBackups } from './backups';

export class ScriptedRestorePoints {
  private readonly pinned = new Set<string>();
  private readonly deleted = new Set<string>();
  private expiry: BackupExpiry | undefined;

  /** Answers an action on restore points, given the hosts that have a repository. Returns undefined for all others. */
  handle(pool: PoolSnapshot, backupHosts: Iterable<string>, action: BackupAction): BackupActionResult | undefined {
    if (action.kind === 'pin_restore_point') this.pinned[action.is_pinned ? 'add' : 'delete'](action.backup);
    else if (action.kind === 'delete_restore_point') this.deleted.add(action.backup);
    else if (action.kind === 'set_expiry') this.expiry = action.expiry;
    else if (action.kind !== 'list_restore_points') return undefined;
    const backups = [...backupHosts].flatMap((host) => listStoredBackups(pool, host)).filter(({ backup }) => !this.deleted.has(backup));
    const points = backups.map((backup): RestorePoint => {
      const isNewest = backups.find(({ instance }) => instance === backup.instance) === backup;
      const isUnconfirmed = !this.expiry && backup.backup.endsWith('-293h');
      const retention = this.pinned.has(backup.backup) ? 'pinned' : isNewest ? 'newest' : isUnconfirmed ? 'unconfirmed' : 'retained';
      return {
        ...backup,
        taken_by: backup.machine,
        target: { folder: '/mnt/nas' },
        epoch: 0,
        sequence: Date.parse(backup.taken_at),
        needs_key: false,
        retention,
      };
    });
    const hosts = pool.machines.flatMap(({ host, link }) => (host && link.state === 'connected' ? host.id : []));
    return { restore_points: { points, expiry: this.expiry ?? { manual_days: 90, deleted_days: 30 }, hosts } };
  }
}
