import type { BackupInfo, BackupLocation } from '../../../api/generated/contract';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { useSession } from '../../../session';

/** Opens the files of a backup on `host`. Without `place`, the backup is one of the host's own. */
export function BrowseFilesButton({ host, backup, place = {} }: { host: string; backup: BackupInfo; place?: BackupLocation }) {
  const session = useSession();
  const i18n = useI18n();
  return (
    <Button small onClick={() => session.view.getState().openDialog({ kind: 'backup_files', host, backup, place })}>
      {i18n.t('backup_files.open')}
    </Button>
  );
}
