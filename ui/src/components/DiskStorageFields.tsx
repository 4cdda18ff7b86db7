import type { Instance, PoolHost } from '../api/generated/contract';
import { assignStorages, hasStorageChoice, isSharedDisk, listStorageRooms, LOCAL_DISK, type StorageOverrides } from '../domain/storageChoice';
import { useI18n } from '../i18n/useI18n';
import { Select } from '../primitives/Field';

interface DiskStorageFieldsProps {
  instance: Instance;
  source: PoolHost;
  target: PoolHost;
  /** May have fewer entries than the instance has disks. */
  value: StorageOverrides;
  onValue: (storages: StorageOverrides) => void;
}

/** Picks the storage on `target` for each disk that is copied there. Renders nothing if there is no choice. */
export function DiskStorageFields({ instance, source, target, value, onValue }: DiskStorageFieldsProps) {
  const i18n = useI18n();
  if (!hasStorageChoice(target)) return null;

  const { disks } = instance.spec;
  const storages = disks.map((_, index) => value[index] ?? null);
  const copied = disks.flatMap((disk, index) => (isSharedDisk(disk, source, target) ? [] : [{ disk, index }]));
  const rooms = listStorageRooms(target);
  const labelOf = (name: string) => (name === LOCAL_DISK ? i18n.t('storage.local') : name);

  // A replica that is already there stays on its storage, which the pool does not report.
  const hasReplica = [instance.copy?.machine, instance.copy?.previous?.machine].includes(target.host?.id);
  const predicted = hasReplica
    ? []
    : assignStorages(
        rooms,
        copied.map(({ disk }) => disk),
      ).storages;

  return copied.map(({ disk, index }, position) => {
    const chosen = storages[index] ?? '';
    const prediction = predicted[position];
    const isUnlisted = chosen !== '' && !rooms.some(({ name }) => name === chosen);

    return (
      <Select
        key={index}
        label={disks.length > 1 ? i18n.t('storage.target.disk', { number: index + 1, size: disk.size_mib }) : i18n.t('storage.target')}
        value={chosen}
        onValue={(name) => onValue(storages.with(index, name === '' ? null : name))}
        options={[
          { value: '', label: prediction === undefined ? i18n.t('storage.automatic') : i18n.t('storage.automatic.named', { storage: labelOf(prediction) }) },
          ...rooms.map(({ name, freeMib }) => ({ value: name, label: i18n.t('storage.option', { storage: labelOf(name), free: freeMib }) })),
          ...(isUnlisted ? [{ value: chosen, label: chosen }] : []),
        ]}
        hint={position === copied.length - 1 ? i18n.t('storage.target.hint') : undefined}
        problem={isUnlisted ? i18n.t('storage.target.closed') : undefined}
      />
    );
  });
}
