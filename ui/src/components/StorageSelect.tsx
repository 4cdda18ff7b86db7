import type { PoolHost } from '../api/generated/contract';
import { LOCAL_DISK } from '../domain/storageChoice';
import { storagePoolNames } from '../domain/storagePools';
import { useI18n } from '../i18n/useI18n';
import { Select } from '../primitives/Field';

interface StorageSelectProps {
  /** The hosts that may get the disk. */
  hosts: readonly PoolHost[];
  /** A storage's name, or empty to let the host choose. */
  value: string;
  onValue: (storage: string) => void;
}

/** Picks the storage for a new disk. Renders nothing if there is no choice. */
export function StorageSelect({ hosts, value, onValue }: StorageSelectProps) {
  const i18n = useI18n();

  // A template's storage is listed even if no host has it. The placement results then report it as missing.
  const names = [...new Set([...storagePoolNames(hosts), value])].filter((name) => name !== '' && name !== LOCAL_DISK);
  if (names.length === 0 && value === '') return null;

  return (
    <Select
      label={i18n.t('start.storage')}
      value={value}
      onValue={onValue}
      options={[
        { value: '', label: i18n.t('storage.automatic') },
        { value: LOCAL_DISK, label: i18n.t('storage.local') },
        ...names.map((name) => ({ value: name, label: name })),
      ]}
      hint={value === '' ? i18n.t('storage.automatic.hint') : undefined}
    />
  );
}
