import type { BackupVolume } from '../../../api/generated/contract';
import { DataTable, type Column } from '../../../components/DataTable';
import { formatBytes } from '../../../domain/format';
import { useI18n } from '../../../i18n/useI18n';
import { Card } from '../../../primitives/Page';
import styles from './BackupFiles.module.css';
import { EntryName } from './EntryName';

/** The volumes of a backup, and why some cannot be opened. */
export function VolumeTable({ volumes, onOpen }: { volumes: readonly BackupVolume[]; onOpen: (volume: BackupVolume) => void }) {
  const i18n = useI18n();
  const columns: readonly Column<BackupVolume>[] = [
    {
      id: 'name',
      label: i18n.t('backup_files.column.volume'),
      cell: (volume) => (
        <EntryName
          icon={volume.obstacle ? 'dash' : 'disk'}
          name={volume.name}
          note={volume.label || undefined}
          onOpen={volume.obstacle ? undefined : () => onOpen(volume)}
        />
      ),
    },
    { id: 'type', label: i18n.t('backup_files.column.type'), width: 140, cell: (volume) => volume.file_system || '–' },
    { id: 'size', label: i18n.t('backup_files.column.size'), width: 110, align: 'end', cell: (volume) => formatBytes(volume.size_bytes, i18n.locale) },
  ];
  const open = (volume: BackupVolume) => {
    if (!volume.obstacle) onOpen(volume);
  };
  return (
    <>
      <Card>
        <DataTable
          label={i18n.t('backup_files.volumes')}
          rows={volumes}
          rowId={({ name }) => name}
          columns={columns}
          empty={i18n.t('backup_files.volumes.none')}
          onOpen={open}
        />
      </Card>
      {volumes.map(
        ({ name, obstacle }) =>
          obstacle && (
            <p key={name} className={styles.note}>
              {i18n.t(`backup_files.obstacle.${obstacle}`, { name })}
            </p>
          ),
      )}
    </>
  );
}
