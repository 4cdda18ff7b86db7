import { useState } from 'react';

import { AddedDisksNotice } from '../../components/AddedDisksNotice';
import { formatDateTime } from '../../domain/format';
import { findInstance } from '../../domain/pool';
import { hasRoomForSafetySnapshot, SAFETY_SNAPSHOT_DAYS, snapshotActionsDisabledReason } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { rollBackToSnapshot } from '../../session/snapshots';
import { useCloseDialog } from '../../session/useCloseDialog';

/** Confirmation dialog that rolls an instance back to a snapshot. The current state is kept unless the user declines. */
export function RollbackDialog({ id, snapshot: snapshotId }: { id: string; snapshot: string }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const host = session.pool((state) => findInstance(state.pool, id)?.host);
  const instance = session.pool((state) => findInstance(state.pool, id)?.instance);
  const [keepsState, setKeepsState] = useState(true);
  const snapshot = instance?.snapshots?.find((candidate) => candidate.id === snapshotId);
  if (!host || !instance || !snapshot) return null;
  const isMemoryIncompatible = snapshot.memory_is_unfit === true;
  const lacksRoom = keepsState && !hasRoomForSafetySnapshot(instance);
  const blocker = snapshotActionsDisabledReason(instance, host.link) ?? (lacksRoom ? ({ key: 'rollback.no_room' } as const) : undefined);
  const isOn = instance.wanted_running || instance.state === 'stopping';
  const takenAt = formatDateTime(new Date(snapshot.taken_at), i18n.locale);
  return (
    <FormDialog
      title={i18n.t('rollback.title', { name: instance.spec.name, snapshot: snapshot.name })}
      subtitle={i18n.t('rollback.line', { at: takenAt })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('rollback.yes'), icon: 'rewind', disabledReason: blocker && i18n.format(blocker) }}
      onClose={close}
      onSubmit={() => {
        if (blocker) return;
        close();
        void rollBackToSnapshot(session, { host: host.id, instance }, snapshot, { discard: !keepsState });
      }}
    >
      {instance.wanted_running && <p>{i18n.t(snapshot.memory_mib === undefined || isMemoryIncompatible ? 'rollback.runs' : 'rollback.has_memory')}</p>}
      <AddedDisksNotice snapshot={snapshot} />
      {isMemoryIncompatible && <Notice tone="warn">{i18n.t('rollback.incompatible')}</Notice>}
      <Checkbox
        label={i18n.t('rollback.keep', { days: SAFETY_SNAPSHOT_DAYS })}
        checked={keepsState}
        onCheck={setKeepsState}
        hint={lacksRoom ? i18n.t('rollback.no_room') : keepsState && isOn ? i18n.t('rollback.keep.hint') : undefined}
      />
      {!keepsState && <Notice tone="no">{i18n.t('rollback.lost', { at: takenAt })}</Notice>}
    </FormDialog>
  );
}
