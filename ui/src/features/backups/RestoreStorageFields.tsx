import type { DiskSpec, PoolHost, RestoreOptions } from '../../api/generated/contract';
import { hasOverrides, LOCAL_DISK } from '../../domain/storageChoice';
import { listStoragePools } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';

/** The members of a restore request that name storages. Without them, the host chooses. */
export type RestoreStorages = Pick<RestoreOptions, 'storage' | 'storages'>;

const AUTOMATIC = '';

interface RestoreStorageFieldsProps {
  host: PoolHost;
  /** The instance's disks, if the pool still has it. A list of backups does not describe them. */
  disks: readonly DiskSpec[];
  value: RestoreStorages;
  onValue: (value: RestoreStorages) => void;
}

/** Picks the storage for each restored disk, or one for all if they are unknown. Renders nothing if there is no choice. */
export function RestoreStorageFields({ host, disks, value, onValue }: RestoreStorageFieldsProps) {
  const i18n = useI18n();
  const storages = listStoragePools(host).filter(({ state, is_evacuated: isEvacuated }) => state === 'ready' && !isEvacuated);
  if (storages.length === 0) return null;

  const options = [
    { value: AUTOMATIC, label: i18n.t('storage.automatic') },
    { value: LOCAL_DISK, label: i18n.t('storage.local') },
    ...storages.map(({ name, available_mib: free }) => ({ value: name, label: i18n.t('storage.option', { storage: name, free }) })),
  ];
  const hint = i18n.t('backups.restore.storage.hint');

  if (disks.length < 2) {
    return (
      <Select
        label={i18n.t('storage.target')}
        value={value.storage ?? AUTOMATIC}
        options={options}
        hint={value.storage === undefined ? hint : undefined}
        onValue={(storage) => onValue(storage === AUTOMATIC ? {} : { storage })}
      />
    );
  }

  const chosen = disks.map((_, index) => value.storages?.[index] ?? null);
  const choose = (index: number, storage: string) => {
    const next = chosen.with(index, storage === AUTOMATIC ? null : storage);
    onValue(hasOverrides(next) ? { storages: next } : {});
  };

  return disks.map((disk, index) => (
    <Select
      key={index}
      label={i18n.t('storage.target.disk', { number: index + 1, size: disk.size_mib })}
      value={chosen[index] ?? AUTOMATIC}
      options={options}
      hint={index === disks.length - 1 && chosen.includes(null) ? hint : undefined}
      onValue={(storage) => choose(index, storage)}
    />
  ));
}
