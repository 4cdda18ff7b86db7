import { useState } from 'react';

import type { Instance, PoolHost } from '../../api/generated/contract';
import { jobCovers, listJobTargets, listPoolJobs, runsOn } from '../../domain/backupJobs';
import { formatBackupTarget } from '../../domain/backups';
import { findInstance } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Fact, Facts } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useCloseDialog } from '../../session/useCloseDialog';
import { ErrorNotice } from './ErrorNotice';
import { useBackupAction } from './useBackupAction';

/** Backs up one instance now, to the target of any job that its host runs. */
export function BackUpDialog({ id }: { id: string }) {
  const pool = useSession().pool((state) => state.pool);
  const placed = findInstance(pool, id);
  return placed ? <BackUpForm {...placed} /> : null;
}

function BackUpForm({ host, instance }: { host: PoolHost; instance: Instance }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const reports = useBackupReports('foreground');
  const close = useCloseDialog();
  const { run, isBusy, error } = useBackupAction(host.id, 'inline');
  const [chosen, setChosen] = useState<string | undefined>(undefined);
  const { name } = instance.spec;

  // The instance's own targets come first, because there only its changes are uploaded.
  const jobs = listPoolJobs(reports).filter(({ job }) => runsOn(job.spec, host.host?.id));
  const targets = listJobTargets([...jobs.filter(({ job }) => jobCovers(job.spec, host, instance)), ...jobs]);
  const options = targets.map((target) => ({ target, value: target.machine ?? target.folder, label: formatBackupTarget(pool, reports, target, i18n) }));
  const option = options.find(({ value }) => value === chosen) ?? options[0];
  const isLoaded = reports.has(host.id);

  const start = async () => {
    if (!option || !(await run({ kind: 'back_up_instance', instance: instance.id, target: option.target }))) return;
    session.toasts.getState().show({ kind: 'said', message: { key: 'backups.now.started', values: { name } } });
    close();
  };
  return (
    <FormDialog
      title={i18n.t('backups.now.title', { name })}
      subtitle={i18n.t('backups.now.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('backups.now.submit'), disabledReason: option ? undefined : i18n.t(isLoaded ? 'backups.now.no_target' : 'backups.reading') }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void start();
      }}
    >
      {option && options.length > 1 && <Select label={i18n.t('backups.target')} value={option.value} options={options} onValue={setChosen} />}
      {option && options.length === 1 && (
        <Facts>
          <Fact name={i18n.t('backups.target')}>{option.label}</Fact>
        </Facts>
      )}
      {option && <p>{i18n.t('backups.unflushed')}</p>}
      {!option && isLoaded && (
        <>
          <p>{i18n.t('backups.now.no_target')}</p>
          <Actions>
            <Button icon="plus" onClick={() => session.view.getState().openDialog({ kind: 'backup_job' })}>
              {i18n.t('backup_jobs.new')}
            </Button>
          </Actions>
        </>
      )}
    </FormDialog>
  );
}
