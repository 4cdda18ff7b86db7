import type { ComponentProps } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { backupTargetOf } from '../../domain/backups';
import { createHostNamer } from '../../domain/displayNames';
import { suggestSharedDirectories, backupStorageCandidates } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';

interface FolderFieldProps extends Pick<ComponentProps<typeof Field>, 'value' | 'onValue' | 'hint' | 'onKeyDown'> {
  host: PoolHost;
}

/**
 * Field for the backup folder. Suggests the host's storage, storage that other hosts share, and other hosts' backup
 * folders.
 */
export function FolderField({ host, ...fieldProps }: FolderFieldProps) {
  const i18n = useI18n();
  const storages = backupStorageCandidates(host);
  const hosts = useSession().pool((state) => state.pool.hosts);
  const reports = useBackupReports();
  const foldersInUse = [...hosts.values()].flatMap((other) => {
    const folder = backupTargetOf(reports.get(other.id)?.status)?.folder ?? '';
    return other.id === host.id || !folder.startsWith('/') ? [] : [[folder, other] as const];
  });
  const folders = new Map([...suggestSharedDirectories(host, hosts.values()), ...foldersInUse]);
  const otherFolders = [...folders].filter(([folder]) => !storages.some(({ path }) => path === folder));
  return (
    <>
      <Field {...fieldProps} label={i18n.t('backups.folder')} placeholder="/mnt/backups" />
      {storages.length + otherFolders.length > 0 && (
        <Actions>
          {storages.map(({ name, path }) => (
            <Button key={name} title={path} onClick={() => fieldProps.onValue(path)}>
              {i18n.t('backups.folder.storage', { name })}
            </Button>
          ))}
          {otherFolders.map(([folder, otherHost]) => (
            <Button key={folder} onClick={() => fieldProps.onValue(folder)}>
              {i18n.t('backups.folder.other', { folder, host: createHostNamer(i18n).within(otherHost) })}
            </Button>
          ))}
        </Actions>
      )}
    </>
  );
}
