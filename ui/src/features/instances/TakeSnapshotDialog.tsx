import { useState } from 'react';

import { hasPassthrough } from '../../domain/hardware';
import type { Message } from '../../domain/message';
import { hasClipboard } from '../../domain/migration';
import { isSnapshotNameTaken, MAX_SNAPSHOT_NAME_LENGTH, snapshotName, takeSnapshotDisabledReason } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { takeNamedSnapshot } from '../../session/snapshots';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useInstance } from './useInstance';

/** Refresh interval of the default snapshot name, which is the current time. */
const DEFAULT_NAME_REFRESH_MS = 10_000;

/** Dialog that takes a snapshot of an instance's disks, and optionally of its memory. */
export function TakeSnapshotDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const now = useNow(DEFAULT_NAME_REFRESH_MS);
  const [nameInput, setNameInput] = useState('');
  const [includeMemory, setIncludeMemory] = useState(false);
  const found = useInstance(id);
  if (!found) return null;
  const { host, instance } = found;
  const name = nameInput.trim();
  const nameProblem: Message | undefined = isSnapshotNameTaken(instance, name) ? { key: 'error.name_taken.snapshot', values: { name } } : undefined;
  const blocker = takeSnapshotDisabledReason(instance, host.link) ?? nameProblem;
  const take = () => {
    if (blocker) return;
    close();
    takeNamedSnapshot(session, { host: host.id, instance }, snapshotName(nameInput, instance, new Date(), i18n.locale), includeMemory).catch(
      (thrown: unknown) => showCommandError(session.toasts, thrown),
    );
  };
  return (
    <FormDialog
      title={i18n.t('snapshots.take.title', { name: instance.spec.name })}
      subtitle={i18n.t('snapshots.none')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('snapshots.take'), disabledReason: blocker && i18n.format(blocker) }}
      onClose={close}
      onSubmit={take}
    >
      <Field
        label={i18n.t('snapshots.name')}
        value={nameInput}
        placeholder={snapshotName('', instance, new Date(now), i18n.locale)}
        onValue={setNameInput}
        problem={nameProblem && i18n.format(nameProblem)}
        maxLength={MAX_SNAPSHOT_NAME_LENGTH}
      />
      {instance.wanted_running && !hasClipboard(instance) && !hasPassthrough(instance.spec) && (
        <Checkbox label={i18n.t('snapshots.with_memory')} checked={includeMemory} onCheck={setIncludeMemory} hint={i18n.t('snapshots.with_memory.hint')} />
      )}
    </FormDialog>
  );
}
