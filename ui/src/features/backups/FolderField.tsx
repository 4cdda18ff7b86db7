import type { ComponentProps } from 'react';

import type { PoolMachine } from '../../api/generated/contract';
import { storagesForBackups } from '../../domain/storages';
import { useWords } from '../../i18n/useWords';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { Actions } from '../../primitives/Panel';

interface FolderFieldProps extends Pick<ComponentProps<typeof Field>, 'value' | 'onValue' | 'hint' | 'onKeyDown'> {
  machine: PoolMachine;
}

/** The folder that backups are in: typed, or one of the machine's storages with a click. */
export function FolderField({ machine, ...field }: FolderFieldProps) {
  const words = useWords();
  const storages = storagesForBackups(machine);
  return (
    <>
      <Field {...field} label={words.t('backups.folder')} placeholder="/mnt/backups" />
      {storages.length > 0 && (
        <Actions>
          {storages.map(({ name, path }) => (
            <Button key={name} title={path} onClick={() => field.onValue(path)}>
              {words.t('backups.folder.storage', { name })}
            </Button>
          ))}
        </Actions>
      )}
    </>
  );
}
