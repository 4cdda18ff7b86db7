import { useCallback, useEffect, useState } from 'react';

import type { ApiError, BackupAction, Backups, MachineOutcome } from '../../api/generated/contract';
import { isRefusal } from '../../domain/backups';
import { CommandRefused } from '../../platform';
import { useSession } from '../../session';
import { tellRefusal } from '../../session/instances';
import { BACKUPS_LOOK_MS } from '../../session/useBackupsLookMs';

/** How a machine's backups stand, as its agent says; and what was said last against something that was asked for. */
export interface Standing {
  /** Undefined until the machine has answered. */
  readonly backups: Backups | undefined;
  readonly refusal: ApiError | undefined;
  /** How it went on other machines that were asked for the same. */
  readonly others: readonly MachineOutcome[];
  readonly isBusy: boolean;
  /** Answers whether it was done. */
  readonly act: (action: BackupAction) => Promise<boolean>;
}

/** Keeps looking for as long as it is used. */
export function useBackups(machine: string, everyMs = BACKUPS_LOOK_MS): Standing {
  const session = useSession();
  const [backups, setBackups] = useState<Backups | undefined>(undefined);
  const [refusal, setRefusal] = useState<ApiError | undefined>(undefined);
  /** Why the machine does not say how they stand. */
  const [silence, setSilence] = useState<ApiError | undefined>(undefined);
  const [others, setOthers] = useState<readonly MachineOutcome[]>([]);
  const [isBusy, setBusy] = useState(false);

  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isOpen = true;
    const look = async () => {
      try {
        const standing = await session.platform.call('machine_backups', { machine, action: { kind: 'look' } });
        if (isOpen) {
          setBackups(standing.backups);
          setSilence(undefined);
        }
      } catch (thrown) {
        if (isOpen && thrown instanceof CommandRefused) setSilence(thrown.error);
      }
      if (isOpen) timer = setTimeout(() => void look(), everyMs);
    };
    void look();
    return () => {
      isOpen = false;
      clearTimeout(timer);
    };
  }, [session, machine, everyMs]);

  const act = useCallback(
    async (action: BackupAction) => {
      setBusy(true);
      setRefusal(undefined);
      try {
        const standing = await session.platform.call('machine_backups', { machine, action });
        const { backups: told, new_key: key, problem, restored, others: also = [] } = standing;
        setOthers(also);
        if (action.kind === 'keep' && problem && isRefusal(problem)) {
          // The key that was made for them opens nothing.
          setRefusal(problem);
          return false;
        }
        // Beside a new key it is not told how they stand now.
        if (told || key !== undefined) setBackups(told);
        if (restored) {
          const { instances: count, templates } = restored;
          session.toasts.getState().show({ kind: 'said', message: { key: 'backups.restored', values: { count } } });
          if (count > 0) session.restores.follow({ machine, name: undefined });
          if (templates > 0) void session.templates.getState().reread();
        }
        // A dialog of its own: it is shown even if somebody has closed this one meanwhile.
        if (key !== undefined) session.view.getState().openDialog({ kind: 'recovery_key', machine, key, problem, others: also });
        return true;
      } catch (thrown) {
        if (thrown instanceof CommandRefused) setRefusal(thrown.error);
        else tellRefusal(session.toasts, thrown);
        return false;
      } finally {
        setBusy(false);
      }
    },
    [session, machine],
  );
  return { backups, refusal: refusal ?? silence, others, isBusy, act };
}
