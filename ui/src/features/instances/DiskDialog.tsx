import { useState } from 'react';

import { StorageSelect } from '../../components/StorageSelect';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { isWithin } from '../../domain/bounds';
import { ChangeDialog } from './ChangeDialog';
import { diskSizeBounds, diskUpdate, formatDiskSize, NEW_DISK_DEFAULT_MIB, parseDiskSize } from './diskForm';
import { useInstance, type InstanceProps } from './useInstance';

/** Dialog that grows the disk at `index`, or without one adds a disk. */
export function DiskDialog({ id, index }: { id: string; index: number | undefined }) {
  const found = useInstance(id);
  return found && <DiskForm {...found} index={index ?? found.instance.spec.disks.length} />;
}

function DiskForm({ host, instance, index }: InstanceProps & { index: number }) {
  const i18n = useI18n();
  const { spec } = instance;
  const disk = spec.disks[index];
  const [sizeInput, setSizeInput] = useState(formatDiskSize(disk?.size_mib ?? NEW_DISK_DEFAULT_MIB));
  const [storage, setStorage] = useState('');
  const size = parseDiskSize(sizeInput);
  const bounds = diskSizeBounds(spec, index);
  return (
    <ChangeDialog
      title={i18n.t(disk ? 'disk.resize.title' : 'disk.add.title', { name: spec.name, number: index + 1 })}
      submitLabel={i18n.t(disk ? 'disk.resize.submit' : 'disk.add.submit')}
      instance={instance}
      stored={disk}
      change={diskUpdate(spec, index, size, storage)}
      typicalChange={diskUpdate(spec, index, bounds.max, '') ?? {}}
    >
      <Field
        label={i18n.t('disk.size')}
        value={sizeInput}
        onValue={setSizeInput}
        problem={isWithin(size, bounds) ? undefined : i18n.t('disk.size.bad', { ...bounds })}
        hint={i18n.join(i18n.t('start.size.is', { size: size ?? 0 }), i18n.t(disk ? 'disk.resize.hint' : 'disk.add.hint'))}
      />
      {!disk && <StorageSelect hosts={[host]} value={storage} onValue={setStorage} />}
    </ChangeDialog>
  );
}
