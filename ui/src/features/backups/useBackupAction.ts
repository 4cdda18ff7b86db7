import { useState } from 'react';

import type { ApiError, BackupAction, BackupActionResult } from '../../api/generated/contract';
import { isDefiniteRejection } from '../../domain/backups';
import { CommandRefused } from '../../platform';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

export interface BackupActionRunner {
  /** Why the last action failed. Always undefined if errors are shown as toasts. */
  readonly error: ApiError | undefined;
  readonly isBusy: boolean;
  /** Resolves to the action's result, or to undefined if it failed. */
  readonly run: (action: BackupAction) => Promise<BackupActionResult | undefined>;
}

/** Runs backup actions on a host. A form shows errors `inline`; a lone button has no room for them. */
export function useBackupAction(hostId: string, errorDisplay: 'inline' | 'toast'): BackupActionRunner {
  const session = useSession();
  const [error, setError] = useState<ApiError | undefined>(undefined);
  const [isBusy, setBusy] = useState(false);
  const run = async (action: BackupAction) => {
    setBusy(true);
    setError(undefined);
    try {
      const result = await session.platform.call('host_backups', { machine: hostId, action });
      const { new_key: key, problem, restored, others = [] } = result;
      if (action.kind === 'save_job' && problem && isDefiniteRejection(problem)) {
        // The job was not saved, so the newly generated key decrypts nothing and is not shown.
        setError(problem);
        return undefined;
      }
      if (restored) {
        const { instances: count, templates } = restored;
        session.toasts.getState().show({ kind: 'said', message: count > 0 ? { key: 'backups.restored', values: { count } } : { key: 'pool_restore.done' } });
        if (templates > 0) void session.templates.getState().reload();
      }
      // The key gets its own dialog, so that it is shown even if the user has left the form meanwhile.
      if (key !== undefined) session.view.getState().openDialog({ kind: 'recovery_key', host: hostId, key, problem, others });
      const changesAllHosts = ['save_target', 'delete_target', 'set_target_lock', 'set_offsite_copy'].includes(action.kind);
      void session.backups.refresh(changesAllHosts ? [...session.backups.store.getState().reports.keys()] : [hostId, ...others.map(({ machine }) => machine)]);
      return result;
    } catch (thrown) {
      if (errorDisplay === 'inline' && thrown instanceof CommandRefused) setError(thrown.error);
      else showCommandError(session.toasts, thrown);
      return undefined;
    } finally {
      setBusy(false);
    }
  };
  return { error, isBusy, run };
}
