import { useState } from 'react';

import { ReplaceImageField } from '../../components/ReplaceImageField';
import { toInstanceName } from '../../domain/instanceNames';
import { canAppLogIn } from '../../domain/sshLogin';
import { isInstanceName } from '../../domain/displayNames';
import { findInstance } from '../../domain/pool';
import { isFullyStopped } from '../../domain/snapshots';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Log } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useImageReplacement } from '../../session/useImageReplacement';

/** Commands that remove the identity a guest must not share with instances created from its image. */
const REMOVE_IDENTITY_COMMANDS = 'sudo cloud-init clean --logs --machine-id\nsudo rm -f /etc/ssh/ssh_host_* ~/.ssh/authorized_keys';

/**
 * Dialog that saves an instance's first disk, or a snapshot of it, as an image. The agent reads a running
 * instance's disk from a temporary snapshot.
 */
export function SaveImageDialog({ id, snapshot: snapshotId }: { id: string; snapshot: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => findInstance(state.pool, id)?.host);
  const instance = session.pool((state) => findInstance(state.pool, id)?.instance);
  const [nameInput, setNameInput] = useState('');
  const [removeIdentity, setRemoveIdentity] = useState(true);
  const close = useCloseDialog();
  const snapshot = instance?.snapshots?.find((candidate) => candidate.id === snapshotId);
  const title = nameInput === '' ? `${instance?.spec.name ?? ''}-image` : nameInput;
  const name = isInstanceName(title) ? title : toInstanceName(title);
  const replacement = useImageReplacement(name);
  if (!host || !instance || (snapshotId !== undefined && !snapshot)) return null;

  const disabledReason = [
    name === '' && i18n.t('images.add.name.hint'),
    replacement.isTaken && !replacement.isConfirmed && i18n.t('images.replace.needed', { name }),
  ].find((reason) => reason !== false);
  const isRunning = !isFullyStopped(instance);
  // The identity is removed through a shell in the guest while the snapshot is taken.
  const canRemoveIdentity = isRunning && !snapshot && instance.progress === 'ready' && canAppLogIn(instance);
  const save = async () => {
    close();
    const startRoute = session.view.getState().route;
    try {
      await session.platform.call('image_save', {
        host: host.id,
        instance: id,
        image: name,
        title,
        replace: replacement.isConfirmed,
        snapshot: snapshot?.id ?? null,
        without_identity: canRemoveIdentity && removeIdentity,
      });

      // Show the progress on the Images page, unless the user has moved on meanwhile.
      const { dialog, route, navigate } = session.view.getState();
      if (!dialog && route === startRoute) navigate({ page: 'images' });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const identityHint = i18n.t(snapshot || isRunning ? 'save.identity.running' : 'save.identity');
  return (
    <FormDialog
      title={i18n.t('save.title', { name: instance.spec.name })}
      subtitle={snapshot ? i18n.t('save.line.snapshot', { snapshot: snapshot.name }) : i18n.t(isRunning ? 'save.line.running' : 'save.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('save.yes'), icon: 'disk', disabledReason }}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void save();
      }}
    >
      <Field label={i18n.t('save.name')} value={nameInput} placeholder={title} onValue={setNameInput} hint={i18n.t('images.add.name.hint')} />
      <ReplaceImageField replacement={replacement} />
      {!snapshot && isRunning && <p>{i18n.t('snapshots.cached_writes')}</p>}
      <p>{i18n.t('save.secrets')}</p>
      {canRemoveIdentity && (
        <Checkbox label={i18n.t('save.leave_out')} hint={i18n.t('save.leave_out.hint')} checked={removeIdentity} onCheck={setRemoveIdentity} />
      )}
      {instance.spec.first_boot && !canRemoveIdentity && (
        <div>
          <p>{identityHint}</p>
          <Log label={identityHint} text={REMOVE_IDENTITY_COMMANDS} />
        </div>
      )}
    </FormDialog>
  );
}
