import { useState } from 'react';

import type { ApiError, HostOutcome } from '../../api/generated/contract';
import { backupTargetHostName, backupTargetOf } from '../../domain/backups';
import { findRemoteTarget, formatRemoteLocation } from '../../domain/backupTargets';
import { formatDateTime } from '../../domain/format';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Dialog } from '../../primitives/Dialog';
import { Actions } from '../../primitives/Panel';
import { PrintSheet } from '../../primitives/PrintSheet';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import styles from './Backups.module.css';
import { ErrorNotice } from './ErrorNotice';

interface RecoveryKeyDialogProps {
  /** The host that generated the key. */
  hostId: string;
  recoveryKey: string;
  /** Set if the host may not have accepted the key. */
  problem: ApiError | undefined;
  /** Outcomes on the other hosts that the key was sent to. */
  otherOutcomes: readonly HostOutcome[];
}

/** Dialog that shows the pool's recovery key. The key is shown only once. */
export function RecoveryKeyDialog({ hostId, recoveryKey, problem, otherOutcomes }: RecoveryKeyDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { hosts } = pool;
  const reports = useBackupReports('foreground');
  const config = backupTargetOf(reports.get(hostId)?.status);
  const remoteTarget = config && findRemoteTarget(reports, config);
  const targetHost = config && backupTargetHostName(pool, config, i18n);
  const coveredIds = [...new Set([hostId, ...otherOutcomes.filter(({ error }) => error === null).map((outcome) => outcome.machine)])];
  const coveredNames = coveredIds.flatMap((id) => hosts.get(id) ?? []).map(createHostNamer(i18n).within);
  const coverageNote = coveredNames.length > 0 && <p>{i18n.t('backups.key.of', { hosts: formatNameList(coveredNames, i18n) })}</p>;
  const unreachableNames = [...hosts.values()]
    .filter(({ id, link }) => link.state !== 'connected' && !coveredIds.includes(id))
    .map(createHostNamer(i18n).within);
  const [printedAt, setPrintedAt] = useState<Date | undefined>(undefined);

  const confirm = () => {
    // After a problem, the pool may still use another key. Without a confirmation, the checklist asks again.
    if (!problem) session.platform.call('recovery_key_confirm', {}).catch(() => undefined);
    session.view.getState().openDialog(undefined);
  };
  return (
    <Dialog title={i18n.t('backups.key')} subtitle={i18n.t('backups.key.line')}>
      <div className={styles.sheet}>
        <CopyableCode label={i18n.t('backups.key')} text={recoveryKey} copyLabels={[i18n.t('backups.key.copy'), i18n.t('backups.key.copied')]} />
        {coverageNote}
        {unreachableNames.length > 0 && <p>{i18n.t('backups.key.unreachable', { hosts: formatNameList(unreachableNames, i18n) })}</p>}
        <p>{i18n.t('backups.key.why')}</p>
        <ErrorNotice error={problem} />
        {otherOutcomes.map(({ machine: id, error }) => {
          const other = hosts.get(id);
          return error !== null && <ErrorNotice key={id} error={error} title={other && createHostNamer(i18n).title(other)} />;
        })}
        <Actions>
          <Button kind="primary" onClick={confirm}>
            {i18n.t('backups.key.yes')}
          </Button>
          <Button icon="print" onClick={() => setPrintedAt(new Date())}>
            {i18n.t('backups.key.print')}
          </Button>
        </Actions>
      </div>
      {printedAt && (
        <PrintSheet label={i18n.t('backups.key.print')} onDone={() => setPrintedAt(undefined)}>
          <h1>{`${i18n.t('app.name')} · ${i18n.t('backups.key')}`}</h1>
          <p>{i18n.t('backups.key.printed', { date: formatDateTime(printedAt, i18n.locale) })}</p>
          <pre>{recoveryKey}</pre>
          {coverageNote}
          {config && (
            <p>
              {targetHost === undefined
                ? i18n.t('backups.where', { folder: remoteTarget ? formatRemoteLocation(remoteTarget.spec) : config.folder })
                : i18n.t('backups.where.host', { host: targetHost })}
            </p>
          )}
          <p>{i18n.t('backups.key.use')}</p>
          <p>{i18n.t('backups.key.secret')}</p>
        </PrintSheet>
      )}
    </Dialog>
  );
}
