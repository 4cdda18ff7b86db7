import { useMemo, useState } from 'react';

import type { BackupEntry, BackupSessionRef } from '../../../api/generated/contract';
import { DataTable, type Column } from '../../../components/DataTable';
import { formatBytes, formatDateTime } from '../../../domain/format';
import { filterRows } from '../../../domain/table';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { FilterField } from '../../../primitives/Filters';
import { Card, Toolbar } from '../../../primitives/Page';
import styles from './BackupFiles.module.css';
import { EntryName } from './EntryName';
import { SessionError } from './SessionError';
import { useFolder } from './useFolder';

interface FolderTableProps {
  session: BackupSessionRef;
  volume: string;
  path: string;
  openDisabledReason: string | undefined;
  downloadDisabledReason: string | undefined;
  onOpen: (folder: BackupEntry) => void;
  onDownload: (path: string) => void;
  onRestore: (entry: BackupEntry) => void;
  onReopen: () => void;
}

/** The entries of one folder in a backup. */
export function FolderTable({ session, volume, path, openDisabledReason, downloadDisabledReason, onOpen, onDownload, onRestore, onReopen }: FolderTableProps) {
  const i18n = useI18n();
  const { entries, total, error, reload } = useFolder(session, volume, path);
  const [filter, setFilter] = useState('');
  const rows = useMemo(() => filterRows(entries, filter, ({ name }) => name), [entries, filter]);
  const open = (entry: BackupEntry) => {
    if (entry.kind === 'directory') onOpen(entry);
  };
  const nameCell = (entry: BackupEntry) =>
    entry.kind === 'directory' ? (
      <EntryName icon="folder" name={entry.name} onOpen={() => onOpen(entry)} disabledReason={openDisabledReason} />
    ) : (
      <EntryName
        icon={entry.kind === 'unknown' ? 'warning' : 'file'}
        name={entry.name}
        note={entry.link_target === null ? undefined : `→ ${entry.link_target}`}
      />
    );
  const downloadCell = ({ kind, name, path: entryPath }: BackupEntry) => (
    <Button
      small
      aria-label={i18n.t('backup_files.download.named', { name })}
      disabledReason={kind === 'file' || kind === 'directory' ? downloadDisabledReason : i18n.t(`backup_files.download.${kind}`)}
      onClick={() => onDownload(entryPath)}
    >
      {i18n.t('backup_files.download')}
    </Button>
  );
  const restoreCell = (entry: BackupEntry) => (
    <Button
      small
      aria-label={i18n.t('backup_files.restore.named', { name: entry.name })}
      disabledReason={entry.kind === 'special' || entry.kind === 'unknown' ? i18n.t('backup_files.restore.unsupported') : downloadDisabledReason}
      onClick={() => onRestore(entry)}
    >
      {i18n.t('backup_files.restore')}
    </Button>
  );
  const actionsCell = (entry: BackupEntry) => (
    <span className={styles.rowActions}>
      {restoreCell(entry)}
      {downloadCell(entry)}
    </span>
  );
  const columns: readonly Column<BackupEntry>[] = [
    { id: 'name', label: i18n.t('backup_files.column.name'), sortKey: ({ name }) => name, cell: nameCell },
    {
      id: 'size',
      label: i18n.t('backup_files.column.size'),
      width: 90,
      align: 'end',
      descendingFirst: true,
      sortKey: (entry) => entry.size_bytes ?? -1,
      cell: (entry) => (entry.size_bytes === null ? '–' : formatBytes(entry.size_bytes, i18n.locale)),
    },
    {
      id: 'modified',
      label: i18n.t('backup_files.column.modified'),
      width: 170,
      descendingFirst: true,
      sortKey: (entry) => entry.modified_at ?? '',
      cell: (entry) => (entry.modified_at === null ? '–' : formatDateTime(new Date(entry.modified_at), i18n.locale)),
    },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 196, align: 'end', cell: actionsCell },
  ];
  const emptyKey = total === undefined ? 'backup_files.reading' : entries.length === 0 ? 'backup_files.empty' : 'backup_files.no_match';
  return (
    <>
      <Toolbar
        actions={
          <Button icon="import" disabledReason={downloadDisabledReason} title={i18n.t('backup_files.download.folder.line')} onClick={() => onDownload(path)}>
            {i18n.t('backup_files.download.folder')}
          </Button>
        }
      >
        <FilterField label={i18n.t('backup_files.filter')} value={filter} onChange={setFilter} />
      </Toolbar>
      {error && <SessionError title={i18n.t('backup_files.list.failed')} error={error} onReopen={onReopen} onRetry={reload} />}
      {!(error && entries.length === 0) && (
        <Card fill>
          <DataTable
            label={i18n.t('backup_files.entries')}
            rows={rows}
            rowId={(entry) => entry.path}
            columns={columns}
            empty={i18n.t(emptyKey)}
            onOpen={open}
          />
        </Card>
      )}
      {total !== undefined && entries.length < total && <p className={styles.note}>{i18n.t('backup_files.reading.more', { done: entries.length, total })}</p>}
    </>
  );
}
