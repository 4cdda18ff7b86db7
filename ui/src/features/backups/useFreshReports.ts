import type { BackupReports } from '../../domain/backupCoverage';
import { useSession } from '../../session';

/** Returns a function that fetches the status of the host that a form saves to, and adds the last reports of the others. */
export function useFreshReports(hostId: string): () => Promise<BackupReports> {
  const { platform, backups } = useSession();
  return async () => {
    const { backups: status } = await platform.call('host_backups', { machine: hostId, action: { kind: 'look' } });
    const others = [...backups.store.getState().reports].filter(([id]) => id !== hostId);
    return new Map([[hostId, { status, error: undefined }], ...others]);
  };
}
