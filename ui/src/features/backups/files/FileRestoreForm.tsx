// Form that restores one entry of a backup into its instance, and follows the task.

import { useState } from 'react';

import type { ApiError, BackupEntry, BackupSessionRef, FileRestore } from '../../../api/generated/contract';
import { describeTaskStep, isRunning } from '../../../domain/tasks';
import { useI18n } from '../../../i18n/useI18n';
import { toCommandRefused } from '../../../platform/platform';
import { Button } from '../../../primitives/Button';
import { Checkbox, Field } from '../../../primitives/Field';
import { Actions, Section, Stack } from '../../../primitives/Panel';
import { Progress } from '../../../primitives/Progress';
import { useSession } from '../../../session';
import styles from './BackupFiles.module.css';
import { SessionError } from './SessionError';

interface FileRestoreFormProps {
  session: BackupSessionRef;
  volume: string;
  entry: BackupEntry;
  onBack: () => void;
  onReopen: () => void;
}

export function FileRestoreForm({ session, volume, entry, onBack, onReopen }: FileRestoreFormProps) {
  const { platform, tasks } = useSession();
  const i18n = useI18n();
  const [folder, setFolder] = useState('');
  const [replace, setReplace] = useState(false);
  const [isStarting, setStarting] = useState(false);
  const [started, setStarted] = useState<FileRestore>();
  const [refusal, setRefusal] = useState<ApiError>();

  const reported = tasks.store((state) => started && state.tasks.get(started.task.id));
  const task = reported?.task ?? started?.task;
  const step = task?.steps.at(-1);
  const error = refusal ?? task?.error;

  const folderProblem = folder === '' || folder.startsWith('/') ? undefined : i18n.t('backup_files.restore.folder.relative');
  const startingReason = isStarting ? i18n.t('backup_files.restore.starting') : undefined;

  const start = async () => {
    if (isStarting || folderProblem !== undefined) return;
    setStarting(true);
    setStarted(undefined);
    setRefusal(undefined);

    // In a path of the API, a percent sign starts an escape.
    const request = { volume, path: entry.path, folder: folder === '' ? null : folder.replaceAll('%', '%25'), replace };
    try {
      setStarted(await platform.call('backup_session_restore', { session, request }));
    } catch (thrown) {
      setRefusal(toCommandRefused(thrown, '').error);
    }
    setStarting(false);
  };

  const title = i18n.t('backup_files.restore.title', { name: entry.name });

  if (task && isRunning(task)) {
    return (
      <Section title={title}>
        <div role="status" className={styles.status}>
          <Progress text={step ? i18n.format(describeTaskStep(task, step)) : title} percent={task.percent}>
            <p className={styles.note}>{i18n.t('backup_files.restore.continues')}</p>
            <Actions>
              <Button
                disabledReason={task.can_cancel ? undefined : i18n.t('backup_files.restore.finishing')}
                onClick={() => void tasks.control({ machine: session.host, task }, 'cancel')}
              >
                {i18n.t('backup_files.restore.cancel')}
              </Button>
            </Actions>
          </Progress>
        </div>
      </Section>
    );
  }

  const back = (
    <Button disabledReason={startingReason} onClick={onBack}>
      {i18n.t('backup_files.restore.back')}
    </Button>
  );

  if (started && task?.state === 'succeeded') {
    return (
      <Section title={title}>
        <Stack>
          <p role="status" className={styles.status}>
            {i18n.t('backup_files.restore.done', { path: started.destination })}
          </p>
          <Actions>{back}</Actions>
        </Stack>
      </Section>
    );
  }

  return (
    <Section title={title}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          void start();
        }}
      >
        <Stack>
          <p className={styles.note}>{i18n.t('backup_files.restore.line')}</p>
          <Field
            ref={focusOnMount}
            label={i18n.t('backup_files.restore.folder')}
            value={folder}
            onValue={setFolder}
            hint={i18n.t('backup_files.restore.folder.hint')}
            problem={folderProblem}
          />
          <Checkbox
            label={i18n.t('backup_files.restore.replace')}
            checked={replace}
            onCheck={setReplace}
            hint={i18n.t(entry.kind === 'directory' ? 'backup_files.restore.replace.folder' : 'backup_files.restore.replace.file')}
          />
          {error && <SessionError title={i18n.t('backup_files.restore.failed')} error={error} onReopen={onReopen} />}
          {task && !error && <p role="status">{i18n.t('backup_files.restore.stopped')}</p>}
          <Actions>
            <Button type="submit" kind={replace ? 'danger' : 'primary'} disabledReason={folderProblem ?? startingReason}>
              {startingReason ?? i18n.t(replace ? 'backup_files.restore.submit.replace' : 'backup_files.restore.submit')}
            </Button>
            {back}
          </Actions>
        </Stack>
      </form>
    </Section>
  );
}

/** The button that has opened the form is gone, and the focus with it. */
function focusOnMount(input: HTMLInputElement | null) {
  input?.focus();
}
