import { useState } from 'react';

import { toInstanceName, defaultCloneName } from '../../domain/instanceNames';
import { isInstanceName } from '../../domain/displayNames';
import { findInstance, instanceNamesInUse } from '../../domain/pool';
import { isFullyStopped } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';

/** Dialog that creates a new instance from a snapshot of this instance's disks. Without `snapshot`, the host takes a temporary one. */
export function CloneInstanceDialog({ id, snapshot: snapshotId }: { id: string; snapshot: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const hostId = session.pool((state) => findInstance(state.pool, id)?.host.id);
  const instance = session.pool((state) => findInstance(state.pool, id)?.instance);
  const [defaultName] = useState(() => defaultCloneName(instance?.spec.name ?? '', instanceNamesInUse(session.pool.getState().pool)));
  const [nameInput, setNameInput] = useState('');
  const [start, setStart] = useState(false);
  const pool = session.pool((state) => state.pool);
  const snapshot = instance?.snapshots?.find((candidate) => candidate.id === snapshotId);
  if (hostId === undefined || !instance || (snapshotId !== undefined && !snapshot)) return null;
  const requestedName = nameInput === '' ? defaultName : nameInput;
  const name = isInstanceName(requestedName) ? requestedName : toInstanceName(requestedName);

  // The host would refuse only after the form has closed.
  const nameProblem = instanceNamesInUse(pool).has(name) ? i18n.t('error.name_taken', { name }) : undefined;
  const disabledReason = name === '' ? i18n.t('error.invalid_name.remedy') : nameProblem;

  const clone = async () => {
    close();
    try {
      const action = { kind: 'clone', snapshot: snapshotId ?? null, name, start } as const;
      const created = await session.platform.call('instance_snapshot', { machine: hostId, instance: id, action });
      session.view.getState().navigate({ page: 'instance', id: created.id });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <FormDialog
      title={snapshot ? i18n.t('clone.title', { snapshot: snapshot.name }) : i18n.t('clone.title.current', { name: instance.spec.name })}
      subtitle={i18n.t(snapshot ? 'clone.line' : 'clone.line.current', { name: instance.spec.name })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('clone.submit'), disabledReason }}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void clone();
      }}
    >
      <Field
        label={i18n.t('start.name')}
        value={nameInput}
        placeholder={defaultName}
        onValue={setNameInput}
        problem={nameProblem}
        hint={name === requestedName || name === '' ? undefined : i18n.t('start.name.will_be', { name })}
      />
      {!snapshot && !isFullyStopped(instance) && <p>{i18n.t('snapshots.cached_writes')}</p>}
      <Checkbox label={i18n.t('clone.start')} checked={start} onCheck={setStart} hint={i18n.t('clone.start.hint', { name: instance.spec.name })} />
    </FormDialog>
  );
}
