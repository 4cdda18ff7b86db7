import type { BackupDestination, PoolHost } from '../../api/generated/contract';
import { createAgentNamer } from '../../domain/agentNames';
import type { BackupPeer } from '../../domain/backups';
import { formatRemoteLocation, isRemoteFolder, listRemoteTargets, remoteFolderOf } from '../../domain/backupTargets';
import { describeMissingClusterNetwork } from '../../domain/clusterNetwork';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { FolderField } from './FolderField';

interface TargetFieldProps {
  /** The host whose storages are suggested. */
  host: PoolHost;
  /** The hosts that can store the backups. */
  peers: readonly BackupPeer[];
  /** Keeps the typed folder while a host is selected; `normalizeTarget` removes it. */
  value: BackupDestination;
  onChange: (target: BackupDestination) => void;
  folderHint: string;
}

/** Selects where backups are written: a folder, a remote target, or a host in the cluster network. */
export function TargetField({ host, peers, value: { folder, machine: targetId }, onChange, folderHint }: TargetFieldProps) {
  const i18n = useI18n();
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const peerName = createAgentNamer(pool, i18n);
  const remoteTargets = listRemoteTargets(useBackupReports());
  const isRemote = targetId === undefined && isRemoteFolder(folder);
  const typedFolder = isRemoteFolder(folder) ? '' : folder;
  const canJoinNetwork = peers.length === 0 && describeMissingClusterNetwork(pool.hosts.values(), host).key === 'cluster_network.blocked.open';
  return (
    <>
      {peers.length + remoteTargets.length > 0 && (
        <Select
          label={i18n.t('backups.target')}
          value={isRemote ? folder : (targetId ?? '')}
          options={[
            { value: '', label: i18n.t('backups.target.folder') },
            ...remoteTargets.map((target) => ({
              value: remoteFolderOf(target),
              label: i18n.t('backup_targets.option', { name: target.spec.name, location: formatRemoteLocation(target.spec) }),
            })),
            ...peers.map((peer) => ({ value: peer.host, label: i18n.t('backups.target.host', { host: peerName(peer.host, peer.name) }) })),
          ]}
          hint={targetId === undefined ? undefined : i18n.t('backups.target.host.hint', { host: peerName(targetId, '') })}
          onValue={(choice) => onChange(isRemoteFolder(choice) ? { folder: choice } : { folder: typedFolder, ...(choice !== '' && { machine: choice }) })}
        />
      )}
      {targetId === undefined && !isRemote && (
        <FolderField
          host={host}
          hint={i18n.join(
            folderHint,
            remoteTargets.length === 0 ? i18n.t('backup_targets.hint') : undefined,
            canJoinNetwork ? i18n.t('backups.target.unlinked') : undefined,
          )}
          value={folder}
          onValue={(typed) => onChange({ folder: typed })}
        />
      )}
      {canJoinNetwork && !isRemote && (
        <Actions>
          <Button onClick={() => session.view.getState().openDialog({ kind: 'join_cluster_network', from: session.view.getState().dialog })}>
            {i18n.t('cluster_network.join')}
          </Button>
        </Actions>
      )}
    </>
  );
}
