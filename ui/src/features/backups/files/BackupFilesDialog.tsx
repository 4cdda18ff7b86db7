// Dialog that browses the files in a backup and downloads or restores them.

import { useMemo, useState } from 'react';

import type { ApiError, BackupEntry, BackupSessionRef, BackupVolume, OpenBackup, Task } from '../../../api/generated/contract';
import { formatDateTime } from '../../../domain/format';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Dialog } from '../../../primitives/Dialog';
import { Actions, Stack } from '../../../primitives/Panel';
import { Progress } from '../../../primitives/Progress';
import { useCloseDialog } from '../../../session/useCloseDialog';
import type { OpenDialog } from '../../../session/view';
import styles from './BackupFiles.module.css';
import { Breadcrumb, type Crumb } from './Breadcrumb';
import { DownloadStatus } from './DownloadStatus';
import { FileRestoreForm } from './FileRestoreForm';
import { FolderTable } from './FolderTable';
import { SessionError } from './SessionError';
import { useBackupDownload } from './useBackupDownload';
import { useBackupSession } from './useBackupSession';
import { VolumeTable } from './VolumeTable';

const CANCELLED: ApiError = { code: 'cancelled', message: 'opening the backup was cancelled or interrupted', details: {} };

export function BackupFilesDialog({ request: { host, backup, place } }: { request: Extract<OpenDialog, { kind: 'backup_files' }> }) {
  const i18n = useI18n();
  const close = useCloseDialog();
  const [attempt, setAttempt] = useState(0);
  const request = useMemo(() => ({ backup: backup.backup, machine: backup.machine, place }), [backup, place]);
  return (
    <Dialog
      title={i18n.t('backup_files.title', { name: backup.name })}
      subtitle={i18n.t('backup_files.line', { time: formatDateTime(new Date(backup.taken_at), i18n.locale) })}
      closeLabel={i18n.t('dialog.close')}
      onClose={close}
      ignoreBackdropClick
      wide
      sheet
    >
      <OpenedBackup key={attempt} host={host} request={request} onReopen={() => setAttempt(attempt + 1)} />
    </Dialog>
  );
}

function OpenedBackup({ host, request, onReopen }: { host: string; request: OpenBackup; onReopen: () => void }) {
  const i18n = useI18n();
  const { opened, error } = useBackupSession(host, request);
  if (opened?.task.state === 'succeeded') return <Browser session={opened.ref} volumes={opened.volumes} onReopen={onReopen} />;
  const failure = error ?? (opened && opened.task.state !== 'running' ? (opened.task.error ?? CANCELLED) : undefined);
  return failure ? (
    <SessionError title={i18n.t('backup_files.open.failed')} error={failure} onReopen={onReopen} onRetry={onReopen} />
  ) : (
    <Opening task={opened?.task} />
  );
}

function Opening({ task }: { task: Task | undefined }) {
  const i18n = useI18n();
  const close = useCloseDialog();
  const step = task?.steps.find(({ state }) => state === 'running')?.kind;
  const stage = step === 'copy_disks' || step === 'start_appliance' ? step : 'wait';
  return (
    <Stack>
      <div role="status">
        <Progress text={i18n.t(`backup_files.opening.${stage}`)} percent={task?.percent ?? null} />
      </div>
      <p className={styles.note}>{i18n.t('backup_files.opening.line')}</p>
      <Actions>
        <Button onClick={close}>{i18n.t('dialog.cancel')}</Button>
      </Actions>
    </Stack>
  );
}

function Browser({ session, volumes, onReopen }: { session: BackupSessionRef; volumes: readonly BackupVolume[]; onReopen: () => void }) {
  const i18n = useI18n();
  const downloader = useBackupDownload(session);
  /** The root of a volume, then the folders down to the current one. Empty in the list of volumes. */
  const [trail, setTrail] = useState<readonly Crumb[]>([]);
  const [toRestore, setToRestore] = useState<BackupEntry>();
  const [volume, folder] = [trail[0]?.name, trail.at(-1)];
  const { state, isBusy } = downloader;
  // The host reads nothing else while it streams an archive.
  const blockedReason = isBusy && !(state?.stage === 'saving' && state.download.size_bytes !== null) ? i18n.t('backup_files.busy') : undefined;
  const goTo = (next: readonly Crumb[]) => {
    if (blockedReason === undefined) setTrail(next);
  };

  // The host reads nothing else during a restore either, so its form takes the place of the folder.
  if (toRestore && volume !== undefined) {
    return <FileRestoreForm session={session} volume={volume} entry={toRestore} onBack={() => setToRestore(undefined)} onReopen={onReopen} />;
  }

  return (
    <div className={styles.browser}>
      <Breadcrumb trail={trail} disabledReason={blockedReason} onChange={goTo} />
      {volume === undefined || !folder ? (
        <VolumeTable volumes={volumes} onOpen={({ name }) => goTo([{ name, path: '/' }])} />
      ) : (
        <FolderTable
          key={`${volume}:${folder.path}`}
          session={session}
          volume={volume}
          path={folder.path}
          openDisabledReason={blockedReason}
          downloadDisabledReason={isBusy ? i18n.t('backup_files.busy') : undefined}
          onOpen={(entry) => goTo([...trail, entry])}
          onDownload={(path) => downloader.start({ volume, path })}
          onRestore={setToRestore}
          onReopen={onReopen}
        />
      )}
      <DownloadStatus downloader={downloader} onReopen={onReopen} />
    </div>
  );
}
