import type { ReactNode } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { createAgentNamer } from '../../domain/agentNames';
import { formatDateTime } from '../../domain/format';
import { findInstance } from '../../domain/pool';
import { rehearseDisabledReason } from '../../domain/rehearsal';
import type { RestorePoint } from '../../domain/restorePoints';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import styles from './Backups.module.css';
import { useBackupAction } from './useBackupAction';

interface RestorePointTableProps {
  label: string;
  points: readonly RestorePoint[];
  /** By agent ID, the names of hosts that may have been removed. */
  hostNames: ReadonlyMap<string, string>;
  /** Adds a column for the points of several instances. */
  instanceName?: (point: RestorePoint) => string;
  empty?: ReactNode;
  onChange: () => void;
}

/** Restore points, with how long each is kept. */
export function RestorePointTable({ label, points, hostNames, instanceName, empty, onChange }: RestorePointTableProps) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const agentName = createAgentNamer(pool, i18n);
  const takenBy = ({ listed }: RestorePoint) => {
    const agentId = listed.point.taken_by;
    return agentName(agentId, hostNames.get(agentId) ?? i18n.t('restore_points.removed_host'));
  };
  const retention = ({ listed }: RestorePoint) => {
    const { retention: reason, expires_at: expiresAt, needs_key: needsKey } = listed.point;
    const kept = i18n.t(needsKey && reason === 'unmanaged' ? 'restore_points.needs_key' : `restore_points.kept.${reason}`);
    const text = listed.point.needs_earlier_key ? `${kept} · ${i18n.t('restore_points.needs_earlier_key')}` : kept;
    if (expiresAt === undefined) return text;
    return (
      <>
        {i18n.t('restore_points.until', { date: new Date(expiresAt).toLocaleDateString(i18n.locale, { dateStyle: 'medium' }) })} <small>{text}</small>
      </>
    );
  };
  const columns: readonly Column<RestorePoint>[] = [
    ...(instanceName ? [{ id: 'name', label: i18n.t('backups.restore.instance'), cell: instanceName }] : []),
    { id: 'time', label: i18n.t('backups.restore.point'), width: 170, cell: ({ backup }) => formatDateTime(new Date(backup.taken_at), i18n.locale) },
    { id: 'host', label: i18n.t('backups.column.host'), width: 110, optional: true, cell: takenBy },
    { id: 'kept', label: i18n.t('restore_points.kept'), cell: retention },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 150, cell: (point) => <PointActions point={point} onChange={onChange} /> },
  ];
  return <DataTable label={label} rows={points} rowId={({ backup }) => backup.backup} columns={columns} empty={empty} />;
}

function PointActions({ point: { hostId, backup, listed }, onChange }: { point: RestorePoint; onChange: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const { run } = useBackupAction(listed.hostId, 'toast');
  const { openDialog } = session.view.getState();
  const isPinned = listed.point.retention === 'pinned';
  const needsKey = listed.point.needs_key;
  const rehearseBlocker = session.pool(({ pool }) => {
    const reason = rehearseDisabledReason(pool, backup.instance, 'restore_point');
    return reason && i18n.format(reason);
  });
  const restore = () => {
    const isHostDown = findInstance(session.pool.getState().pool, backup.instance)?.host.link.state !== 'connected';
    openDialog({ kind: 'restore', host: hostId, instance: backup.instance, point: backup.backup, ...(isHostDown && { fromOtherHost: true }) });
  };
  return (
    <div className={styles.rowActions}>
      <Button small onClick={restore}>
        {i18n.t('backups.restore')}
      </Button>
      <MenuButton
        compact
        label={i18n.t('restore_points.more', { date: formatDateTime(new Date(backup.taken_at), i18n.locale) })}
        actions={[
          // The restore form asks for the key, and then offers the files too.
          { label: i18n.t('backup_files.open'), run: needsKey ? restore : () => openDialog({ kind: 'backup_files', host: hostId, backup, place: {} }) },
          {
            label: i18n.t('rehearsal.open'),
            disabledReason: needsKey ? i18n.t('restore_points.needs_key') : rehearseBlocker,
            run: () => openDialog({ kind: 'rehearse', ids: [backup.instance], point: { host: listed.hostId, takenAt: backup.taken_at } }),
          },
          {
            label: i18n.t(isPinned ? 'restore_points.unpin' : 'restore_points.pin'),
            run: () => void run({ kind: 'pin_restore_point', backup: backup.backup, is_pinned: !isPinned }).then(onChange),
          },
          {
            label: i18n.t('restore_points.delete'),
            disabledReason: isPinned ? i18n.t('restore_points.delete.pinned') : needsKey ? i18n.t('restore_points.needs_key') : undefined,
            run: () => openDialog({ kind: 'delete_restore_point', host: listed.hostId, point: listed.point }),
          },
        ]}
      />
    </div>
  );
}
