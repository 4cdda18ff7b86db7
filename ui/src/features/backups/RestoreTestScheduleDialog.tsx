import { useState } from 'react';

import type { BackupJob, Schedule } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { ScheduleField } from '../../components/ScheduleField';
import { listJobHosts } from '../../domain/backupJobs';
import { defaultRestoreTestSchedule, findRestoreTestSchedule } from '../../domain/restoreTests';
import { isValidSchedule } from '../../domain/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useCloseDialog } from '../../session/useCloseDialog';
import { ErrorNotice } from './ErrorNotice';
import { useBackupAction } from './useBackupAction';
import { useFreshReports } from './useFreshReports';

/** Sets or disables the schedule on which a job's instances are tested. */
export function RestoreTestScheduleDialog({ job }: { job: BackupJob }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const reports = useBackupReports('foreground');
  const close = useCloseDialog();
  const [schedule, setSchedule] = useState<Schedule>(() => findRestoreTestSchedule(job.id, reports) ?? defaultRestoreTestSchedule());
  const [isEnabled, setEnabled] = useState(true);

  const hosts = listJobHosts(pool, reports, job);
  const [host] = hosts;
  const { run, isBusy, error } = useBackupAction(host?.id ?? '', 'inline');
  const readReports = useFreshReports(host?.id ?? '');
  const disabledReason = !host ? i18n.t('backups.no_host') : isEnabled && !isValidSchedule(schedule) ? i18n.t('schedule.start.invalid') : undefined;
  const save = async () => {
    if (!(await run({ kind: 'schedule_restore_tests', job: job.id, ...(isEnabled && { schedule }) }))) return;
    void session.backups.refresh(hosts.map(({ id }) => id));
    close();
  };
  return (
    <EditDialog
      stored={findRestoreTestSchedule(job.id, reports)}
      readStored={async () => findRestoreTestSchedule(job.id, await readReports())}
      title={i18n.t('restore_tests.schedule.of', { name: job.spec.name })}
      subtitle={i18n.t('restore_tests.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('restore_tests.schedule.save'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined) void save();
      }}
    >
      <Checkbox label={i18n.t('restore_tests.schedule.enabled')} checked={isEnabled} onCheck={setEnabled} />
      {isEnabled && (
        <>
          <ScheduleField value={schedule} onChange={setSchedule} />
          <p>{i18n.t('restore_tests.cost')}</p>
          {job.spec.is_paused && <Notice tone="warn">{i18n.t('restore_tests.paused')}</Notice>}
        </>
      )}
    </EditDialog>
  );
}
