import { formatBytes } from '../../../domain/format';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Actions } from '../../../primitives/Panel';
import { Progress } from '../../../primitives/Progress';
import styles from './BackupFiles.module.css';
import { SessionError } from './SessionError';
import type { BackupDownloader } from './useBackupDownload';

/** The progress or the outcome of the latest download. */
export function DownloadStatus({ downloader: { state, cancel }, onReopen }: { downloader: BackupDownloader; onReopen: () => void }) {
  const i18n = useI18n();
  return (
    <div className={styles.status}>
      {state?.stage === 'starting' && <Progress text={i18n.t('backup_files.download.starting')} percent={null} />}
      {state?.stage === 'saving' && (
        <Progress
          text={i18n.t('backup_files.download.saving', { name: state.download.name, size: formatBytes(state.receivedBytes, i18n.locale) })}
          percent={state.download.size_bytes ? (100 * state.receivedBytes) / state.download.size_bytes : null}
        >
          <Actions>
            <Button small onClick={cancel}>
              {i18n.t('backup_files.download.cancel')}
            </Button>
          </Actions>
        </Progress>
      )}
      {state?.stage === 'failed' && <SessionError title={i18n.t('backup_files.download.failed')} error={state.error} onReopen={onReopen} />}
      <p role="status">
        {state?.stage === 'saved' && i18n.t('backup_files.download.saved', { path: state.path })}
        {state?.stage === 'in_browser' && i18n.t('backup_files.download.in_browser', { name: state.name })}
      </p>
    </div>
  );
}
