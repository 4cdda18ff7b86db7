import { useState } from 'react';

import type { BackupConfig, BackupDestination, BackupRetention, HostOutcome, PoolHost } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import {
  BACKUP_INTERVALS_HOURS,
  DEFAULT_BACKUP_INTERVAL_HOURS,
  RETENTION_PRESETS,
  describeIncompleteForm,
  listBackupPeers,
  formatBackupInterval,
  normalizeTarget,
} from '../../domain/backups';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox, Select } from '../../primitives/Field';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import styles from './Backups.module.css';
import { ErrorNotice } from './ErrorNotice';
import { BackupSelectionField } from './BackupSelectionField';
import { OtherHostResults } from './OtherHostResults';
import { RetentionField } from './RetentionField';
import { TargetField } from './TargetField';
import { useBackupAction } from './useBackupAction';
import { useFreshReports } from './useFreshReports';
import { useInitialReport } from './useInitialReport';

/** Edits a host's own backup settings, which apply in addition to the pool's jobs. */
export function BackupSettingsDialog({ hostId }: { hostId: string }) {
  const i18n = useI18n();
  const host = useSession().pool((state) => state.pool.hosts.get(hostId));
  const report = useInitialReport(hostId);
  const [incompleteOutcomes, setIncompleteOutcomes] = useState<readonly HostOutcome[] | undefined>(undefined);
  const close = useCloseDialog();
  if (!host) return null;
  const hostName = createHostNamer(i18n).within(host);
  const status = report?.status;
  if (status && !status.settings_problem && !incompleteOutcomes)
    return <BackupSettingsForm host={host} config={status.keep} onIncomplete={setIncompleteOutcomes} />;
  return (
    <Dialog title={i18n.t('backups.of', { host: hostName })} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <div className={styles.sheet}>
        {!report && <p>{host.link.state === 'connected' ? i18n.t('backups.reading') : i18n.t('instance.stale', { host: hostName })}</p>}
        <ErrorNotice error={report?.error} />
        <ErrorNotice error={status?.settings_problem} title={i18n.t('problem.backup_settings_unreadable')} />
        {incompleteOutcomes && <OtherHostResults originId={hostId} outcomes={incompleteOutcomes} />}
      </div>
    </Dialog>
  );
}

interface BackupSettingsFormProps {
  host: PoolHost;
  /** The current settings; undefined if backups are disabled. */
  config: BackupConfig | undefined;
  /** Called instead of closing the dialog if the settings reached only some of the other hosts. */
  onIncomplete: (outcomes: readonly HostOutcome[]) => void;
}

function BackupSettingsForm({ host, config, onIncomplete }: BackupSettingsFormProps) {
  const i18n = useI18n();
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const { run, isBusy, error } = useBackupAction(host.id, 'inline');
  const readReports = useFreshReports(host.id);
  const close = useCloseDialog();
  const [typedTarget, setTarget] = useState<BackupDestination>(config ?? { folder: '' });
  const target = normalizeTarget(typedTarget);
  const peers = listBackupPeers(host, config?.machine);
  const [hours, setHours] = useState(config?.every_hours ?? DEFAULT_BACKUP_INTERVAL_HOURS);
  const [retention, setRetention] = useState<BackupRetention>(config ?? RETENTION_PRESETS.months);
  const [selection, setSelection] = useState(config?.only);
  // The target host cannot use the same settings, and neither can a host outside its cluster network.
  const canApplyToOthers =
    target.machine !== undefined ? peers.length > 1 : [...pool.hosts.values()].some(({ id, link }) => id !== host.id && link.state === 'connected');
  // On by default for a new setup, so that an instance is still backed up after it migrates.
  const [applyToAll, setApplyToAll] = useState(config === undefined);
  const incomplete = describeIncompleteForm(target, selection);
  const disabledReason = isBusy ? i18n.t('backups.busy') : incomplete && i18n.t(incomplete);
  const save = async () => {
    const { daily, weekly, monthly } = retention;
    const common = { folder: target.folder, every_hours: hours, ...(selection && { only: selection }) };
    const action = {
      kind: 'keep',
      ...common,
      ...(target.machine !== undefined && { holder: target.machine }),
      kept: { daily, weekly, monthly },
      ...(canApplyToOthers && applyToAll && { everywhere: applyToAll }),
    } as const;
    const result = await run(action);
    if (!result) return;
    const { others = [] } = result;
    const updatedCount = others.filter((outcome) => outcome.error === null).length;
    if (others.length > 0 && updatedCount < pool.hosts.size - 1) onIncomplete(others);
    else close();
  };
  return (
    <EditDialog
      stored={config}
      readStored={async () => (await readReports()).get(host.id)?.status?.keep}
      title={i18n.t(config ? 'backups.edit.of' : 'backups.enable.of', { host: createHostNamer(i18n).within(host) })}
      subtitle={i18n.t('backups.none.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(config ? 'backups.save' : 'backups.yes'), disabledReason }}
      note={isBusy ? <Progress text={i18n.t('backups.begin')} percent={null} /> : <ErrorNotice error={error} />}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void save();
      }}
    >
      <TargetField host={host} peers={peers} folderHint={i18n.t('backups.folder.hint')} value={typedTarget} onChange={setTarget} />
      <Select
        label={i18n.t('backups.schedule')}
        value={String(hours)}
        options={[...new Set<number>([...BACKUP_INTERVALS_HOURS, hours])]
          .sort((a, b) => a - b)
          .map((count) => ({ value: String(count), label: formatBackupInterval(count, i18n) }))}
        onValue={(value) => setHours(Number(value))}
      />
      <RetentionField value={retention} onChange={setRetention} />
      <BackupSelectionField instances={pool.instances.get(host.id) ?? []} selection={selection} onChange={setSelection} />
      {canApplyToOthers && (
        <Checkbox label={i18n.t('backups.everywhere')} checked={applyToAll} onCheck={setApplyToAll} hint={i18n.t('backups.everywhere.hint')} />
      )}
    </EditDialog>
  );
}
