import { useEffect } from 'react';

import { useSession } from '.';
import type { BackupReports } from '../domain/backupCoverage';

const POLL_INTERVALS_MS = {
  /** For summaries. Backups run at most once an hour. */
  background: 60_000,
  /** For pages and dialogs on which the user works with backups. */
  foreground: 5000,
} as const;

/** Returns the backup status of each connected host, and keeps it current while the calling component is mounted. */
export function useBackupReports(priority: keyof typeof POLL_INTERVALS_MS = 'background'): BackupReports {
  const { backups, supports } = useSession();
  useEffect(() => (supports('backups') ? backups.watch(POLL_INTERVALS_MS[priority]) : undefined), [backups, supports, priority]);
  return backups.store((state) => state.reports);
}
