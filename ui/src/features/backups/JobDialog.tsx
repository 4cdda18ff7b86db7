import { useState } from 'react';

import type { BackupJob, BackupJobSpec, BackupSelection, PoolHost } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { ProtectionNotice } from '../../components/ProtectionLosses';
import { ScheduleField } from '../../components/ScheduleField';
import type { BackupReports } from '../../domain/backupCoverage';
import { listCoveredInstances, listJobHosts, listPoolJobs } from '../../domain/backupJobs';
import {
  backupTargetOf,
  describeIncompleteForm,
  isSameTarget,
  listBackupHosts,
  listBackupPeers,
  normalizeTarget,
  RETENTION_PRESETS,
} from '../../domain/backups';
import { isRemoteFolder } from '../../domain/backupTargets';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { listDeselected } from '../../domain/protection';
import { defaultSchedule, isValidSchedule } from '../../domain/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Field, Select } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useProtectionPreview } from '../../session/useProtectionPreview';
import { BackupSelectionField } from './BackupSelectionField';
import { ErrorNotice } from './ErrorNotice';
import { RetentionField } from './RetentionField';
import { TargetField } from './TargetField';
import { useBackupAction } from './useBackupAction';
import { useFreshReports } from './useFreshReports';

const NAME_CHARS_MAX = 64;
/** A preview surveys every host, so it waits until the user has stopped typing the folder. */
const PREVIEW_DELAY_MS = 400;

/** Replaces the two optional members, which must be absent and not undefined. */
function withScope(spec: BackupJobSpec, host: string | undefined, selection: BackupSelection | undefined): BackupJobSpec {
  const { name, schedule, retention, target, is_paused: isPaused } = spec;
  return { name, schedule, retention, target, is_paused: isPaused, ...(host !== undefined && { host }), ...(selection && { selection }) };
}

/** Creates a backup job, or edits `job`. */
export function JobDialog({ job }: { job: BackupJob | undefined }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const reports = useBackupReports('foreground');
  const close = useCloseDialog();
  // Once the form is shown, a failed poll must not discard its input.
  const [firstHost, setFirstHost] = useState<PoolHost | undefined>(undefined);
  const [available] = listJobHosts(pool, reports, job);
  if (!firstHost && available) setFirstHost(available);
  if (firstHost) return <JobForm job={job} fallbackHost={firstHost} reports={reports} />;
  const isLoading = [...pool.hosts.values()].some(({ id, link }) => link.state === 'connected' && !reports.has(id));
  return (
    <Dialog sheet title={i18n.t('backup_jobs.new')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <p>{i18n.t(isLoading ? 'backups.reading' : 'backups.no_host')}</p>
    </Dialog>
  );
}

function JobForm({ job, fallbackHost, reports }: { job: BackupJob | undefined; fallbackHost: PoolHost; reports: BackupReports }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const close = useCloseDialog();
  const [id] = useState(() => job?.id ?? crypto.randomUUID());
  const otherJobs = listPoolJobs(reports).filter((other) => other.job.id !== id);
  const [spec, setSpec] = useState<BackupJobSpec>(() => {
    const [targetInUse] = [...otherJobs.map((other) => other.job.spec.target), ...[...reports.values()].flatMap(({ status }) => backupTargetOf(status) ?? [])];
    const proposal = i18n.t('backup_jobs.name.default');
    const name = otherJobs.every((other) => other.job.spec.host !== undefined && other.job.spec.name !== proposal) ? proposal : '';
    return job?.spec ?? { name, schedule: defaultSchedule(), retention: RETENTION_PRESETS.months, target: targetInUse ?? { folder: '' }, is_paused: false };
  });
  const result = { ...spec, name: spec.name.trim(), target: normalizeTarget(spec.target) };

  const hosts = listBackupHosts(pool.hosts.values());
  const jobHosts = listJobHosts(pool, reports, job).filter((member) => !isRemoteFolder(result.target.folder) || reports.get(member.id)?.status?.remote_targets);
  const hasInstances = (host: PoolHost) => listCoveredInstances(result, pool, host).length > 0;
  const isCovered = (member: PoolHost) => spec.host === undefined || spec.host === member.host?.id;
  // Only a host itself creates its own job. A host with a selected instance tests the target before it accepts a job.
  const onlyHost = spec.host === undefined ? undefined : jobHosts.find(isCovered);
  const host = onlyHost ?? jobHosts.find(hasInstances) ?? jobHosts[0] ?? fallbackHost;
  const { run, isBusy, error } = useBackupAction(host.id, 'inline');
  const readReports = useFreshReports(host.id);
  const peers = new Map(
    hosts
      .filter(isCovered)
      .flatMap((member) => listBackupPeers(member, job?.spec.target.machine))
      .map((peer) => [peer.host, peer]),
  );

  const namesOf = (list: readonly PoolHost[]) => formatNameList(list.map(createHostNamer(i18n).within), i18n);
  const offline = hosts.filter(isCovered).filter(({ link }) => link.state !== 'connected');

  const hasNewTarget = job !== undefined && !isSameTarget(job.spec.target, result.target);
  const protection = useProtectionPreview(hasNewTarget ? { job_targets: { [id]: result.target } } : undefined, { host: host.id, delayMs: PREVIEW_DELAY_MS });

  const incomplete =
    result.name === ''
      ? 'backups.restore.name.missing'
      : !isValidSchedule(spec.schedule)
        ? 'schedule.start.invalid'
        : describeIncompleteForm(result.target, spec.selection);
  const disabledReason = isBusy ? i18n.t('backups.busy') : incomplete ? i18n.t(incomplete) : protection.disabledReason;

  // A host's error speaks of "this host", and the form may choose another one as the user edits.
  const [askedHost, setAskedHost] = useState(host);
  const errorTitle = error?.code === 'backup_failed' ? i18n.t('backup_jobs.refused', { host: createHostNamer(i18n).title(askedHost) }) : undefined;

  const save = async () => {
    setAskedHost(host);
    if (!(await run({ kind: 'save_job', id, spec: result }))) return;
    protection.verify({ kind: 'job_target', name: result.name }, listDeselected(pool, job?.spec.selection, result.selection));
    close();
  };
  return (
    <EditDialog
      stored={job?.spec}
      readStored={job && (async () => listPoolJobs(await readReports()).find((found) => found.job.id === id)?.job.spec)}
      title={job ? i18n.t('backup_jobs.edit.of', { name: job.spec.name }) : i18n.t('backup_jobs.new')}
      subtitle={i18n.t(spec.host === undefined ? 'backup_jobs.line' : 'backup_jobs.line.host')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(job ? 'backup_jobs.save' : 'backup_jobs.create'), disabledReason }}
      note={isBusy ? <Progress text={i18n.t('backups.begin')} percent={null} /> : <ErrorNotice error={error} title={errorTitle} />}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void save();
      }}
    >
      <Field label={i18n.t('backups.restore.name')} value={spec.name} maxLength={NAME_CHARS_MAX} onValue={(name) => setSpec({ ...spec, name })} />
      {!job && hosts.length > 1 && (
        <Select
          label={i18n.t('backup_jobs.hosts')}
          value={spec.host ?? ''}
          options={[
            { value: '', label: i18n.t('backup_jobs.hosts.all') },
            ...jobHosts.flatMap((member) => {
              const value = member.host?.id;
              const disabled = otherJobs.some((other) => other.job.spec.host === value);
              return value === undefined ? [] : { value, label: i18n.t('backup_jobs.host_job', { host: createHostNamer(i18n).title(member) }), disabled };
            }),
          ]}
          hint={spec.host === undefined ? undefined : i18n.t('backup_jobs.hosts.hint')}
          onValue={(value) => setSpec(withScope(spec, value === '' ? undefined : value, spec.selection))}
        />
      )}
      <BackupSelectionField
        instances={hosts.filter(isCovered).flatMap((member) => pool.instances.get(member.id) ?? [])}
        selection={spec.selection}
        onChange={(selection) => setSpec(withScope(spec, spec.host, selection))}
      />
      <TargetField
        host={host}
        peers={[...peers.values()]}
        folderHint={i18n.t('backup_jobs.folder.hint')}
        value={spec.target}
        onChange={(target) => setSpec({ ...spec, target })}
      />
      {hasNewTarget && <Notice tone="warn">{i18n.t('backup_jobs.target.changed')}</Notice>}
      <ProtectionNotice preview={protection} />
      <ScheduleField value={spec.schedule} onChange={(schedule) => setSpec({ ...spec, schedule })} />
      <RetentionField value={spec.retention} onChange={(retention) => setSpec({ ...spec, retention })} />
      {offline.length > 0 && <p>{i18n.t('backup_jobs.offline', { hosts: namesOf(offline) })}</p>}
    </EditDialog>
  );
}
