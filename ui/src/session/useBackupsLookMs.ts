import { useSession } from '.';

/** How often a machine is asked while somebody looks at its backups. */
export const BACKUPS_LOOK_MS = 2000;

/** How often to ask for what is seen beside the dialogs of backups: as often as they do while one is open, lest the two disagree. */
export function useBackupsLookMs(usualMs: number): number {
  return useSession().view(({ dialog }) => (dialog?.kind === 'backups' || dialog?.kind === 'recovery_key' ? BACKUPS_LOOK_MS : usualMs));
}
