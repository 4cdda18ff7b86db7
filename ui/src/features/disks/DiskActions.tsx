import { useState } from 'react';

import type { PhysicalDisk, PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { isErasable, isEvacuated, isRebuilding, isReplaceable } from '../../domain/physicalDisks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { attachDisk, reopenStorage } from '../../session/storages';
import styles from './Disks.module.css';
import { diskTitle } from '../../components/diskLabels';

interface DiskActionsProps {
  host: PoolHost;
  disk: PhysicalDisk;
  /** All of the host's disks. */
  disks: readonly PhysicalDisk[];
  /** Called after an action that has no dialog. */
  onChange: () => void;
}

/** The likeliest action for a disk as a button, and any others in a menu. */
export function DiskActions(props: DiskActionsProps) {
  const i18n = useI18n();
  const [first, ...others] = useDiskActions(props);
  if (!first) return null;

  const { disk } = props;
  return (
    <div className={styles.rowActions}>
      {others.length > 0 && <MenuButton compact label={i18n.t('hosts.actions', { name: diskTitle(disk, i18n) })} actions={others} />}
      <Button small aria-label={i18n.t('disks.action', { action: first.label, device: disk.device })} disabledReason={first.disabledReason} onClick={first.run}>
        {first.label}
      </Button>
    </div>
  );
}

function useDiskActions({ host, disk, disks, onChange }: DiskActionsProps): readonly MenuAction[] {
  const session = useSession();
  const i18n = useI18n();
  const [isAttaching, setAttaching] = useState(false);
  const { openDialog } = session.view.getState();

  const needsRoot = i18n.join(i18n.t('error.wrong_state.disk_needs_root'), i18n.t('error.wrong_state.disk_needs_root.remedy'));
  const disabledReason = isAttaching ? i18n.t('dialog.working') : host.host?.privileged ? undefined : needsRoot;
  const subject = { host: host.id, disk, spares: disks.filter((other) => other.id !== disk.id && isErasable(other)) };
  const erase = () => openDialog({ kind: 'use_disk', ...subject });

  const attach = async () => {
    setAttaching(true);
    await attachDisk(session, host.id, createHostNamer(i18n).within(host), disk.id);
    setAttaching(false);
    onChange();
  };

  const storageActions = (storage: string) => {
    const actions: MenuAction[] = [];
    if (disk.mirror && isReplaceable(disk, disks)) {
      actions.push({
        label: i18n.t('disks.replace.open'),
        disabledReason: disabledReason ?? (isRebuilding(disk.mirror.storage, disks) ? i18n.t('disks.replace.rebuilding') : undefined),
        run: () => openDialog({ kind: 'replace_mirror_disk', ...subject }),
      });
    }

    actions.push({ label: i18n.t('evacuation.open'), run: () => openDialog({ kind: 'evacuate_disk', host: host.id, storage }) });
    if (isEvacuated(disk, host)) actions.push({ label: i18n.t('evacuation.reopen'), run: () => void reopenStorage(session, host.id, storage) });
    return actions;
  };

  switch (disk.usage) {
    case 'empty':
    case 'has_data':
      return [{ label: i18n.t('disks.use.open'), disabledReason, run: erase }];
    case 'former_storage':
      return [
        { label: i18n.t('disks.attach'), disabledReason, run: () => void attach() },
        { label: i18n.t('disks.use.erase'), disabledReason, isDanger: true, run: erase },
      ];
    case 'storage':
      // An evacuation includes the other storages on the same disk.
      return disk.storages.slice(0, 1).flatMap(storageActions);
    case 'system':
    case 'other':
    case 'unknown':
      return [];
  }
}
