import { useState } from 'react';

import type { DiskSnapshot } from '../../api/generated/contract';
import { formatDateTime } from '../../domain/format';
import { isSnapshotPending, MAX_SNAPSHOT_NAME_LENGTH, snapshotName } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { Card, Item, Items } from '../../primitives/Page';
import { ActionButton } from './ActionButton';
import type { InstanceControls } from './context';
import styles from './Portal.module.css';
import { disabledReason } from './rules';

/** Takes snapshots, and lists them newest first. */
export function SnapshotsTab({ controls }: { controls: InstanceControls }) {
  const i18n = useI18n();
  const { instance, role, blocker, request } = controls;
  const [name, setName] = useState('');
  const reason = disabledReason({ kind: 'take_snapshot', name }, instance, role);
  const snapshots = [...(instance.snapshots ?? [])].reverse();
  return (
    <>
      <p>{i18n.t('portal.snapshots.hint')}</p>
      <form
        className={styles.take}
        onSubmit={(event) => {
          event.preventDefault();
          if (reason ?? blocker) return;
          request({ kind: 'take_snapshot', name: snapshotName(name, instance, new Date(), i18n.locale) });
          setName('');
        }}
      >
        <Field label={i18n.t('portal.snapshots.name')} value={name} onValue={setName} maxLength={MAX_SNAPSHOT_NAME_LENGTH} />
        <Button kind="primary" type="submit" icon="snapshot" disabledReason={reason ? i18n.format(reason) : blocker}>
          {i18n.t('portal.action.take_snapshot')}
        </Button>
      </form>
      {/* A tablet has no tooltips. */}
      {reason && <p>{i18n.format(reason)}</p>}
      {snapshots.length > 0 && (
        <Card>
          <Items>
            {snapshots.map((snapshot) => (
              <SnapshotItem key={snapshot.id} controls={controls} snapshot={snapshot} />
            ))}
          </Items>
        </Card>
      )}
    </>
  );
}

function SnapshotItem({ controls, snapshot }: { controls: InstanceControls; snapshot: DiskSnapshot }) {
  const i18n = useI18n();
  const takenAt = formatDateTime(new Date(snapshot.taken_at), i18n.locale);
  const actions = (
    <div className={styles.actions} role="group" aria-label={snapshot.name}>
      <ActionButton controls={controls} action={{ kind: 'roll_back', snapshot: snapshot.id }} icon="rewind" />
      <ActionButton controls={controls} action={{ kind: 'delete_snapshot', snapshot: snapshot.id }} icon="bin" />
    </div>
  );
  return (
    <Item icon="snapshot" tone={snapshot.failure ? 'no' : 'plain'} title={snapshot.name} trailing={actions}>
      {snapshot.failure ? i18n.t('snapshots.failed.why') : isSnapshotPending(snapshot) ? i18n.t('snapshots.coming') : takenAt}
    </Item>
  );
}
