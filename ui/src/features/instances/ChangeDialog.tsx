import { useEffect, type ReactNode } from 'react';

import type { Instance, InstanceUpdate } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import type { MessageKey } from '../../i18n/en';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { applyChange } from './applyChange';
import { needsRestart, portChangeDisconnects } from './changeEffects';

interface ChangeDialogProps {
  title: string;
  submitLabel: string;
  isDanger?: boolean;
  instance: Instance;
  /** The part of the spec that the change replaces as a whole. */
  stored: unknown;
  /** Undefined while nothing has changed or a field is invalid. */
  change: InstanceUpdate | undefined;
  /** An update typical of this form, whose effect is announced until there is a `change`. */
  typicalChange: InstanceUpdate;
  /** Why the form cannot be submitted, whatever its input. */
  disabledReason?: string | undefined;
  children: ReactNode;
}

function effectKey(instance: Instance, change: InstanceUpdate): MessageKey {
  const changesPorts = (change.ports ?? change.udp_ports) !== undefined;
  // A guest that is still shutting down keeps its port forwards.
  const isLiveWhileStopping = instance.state === 'stopping' && changesPorts && !needsRestart(change, instance);
  if (!instance.wanted_running && !isLiveWhileStopping) return 'change.line';

  if (needsRestart(change, instance)) return 'change.line.restart';
  return changesPorts && portChangeDisconnects(instance) ? 'change.line.reconnect' : 'change.line.now';
}

/** The frame of every form that updates an instance. It says beforehand whether the instance will restart. */
export function ChangeDialog({ title, submitLabel, isDanger = false, instance, stored, change, typicalChange, disabledReason, children }: ChangeDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const effect = effectKey(instance, change ?? typicalChange);

  // The host refuses an edit before it shuts the guest down, so the input need not be kept for the rest of that wait.
  const isShuttingDown = isBusy && instance.state === 'stopping' && needsRestart(change ?? typicalChange, instance);
  useEffect(() => {
    if (isShuttingDown) close();
  }, [isShuttingDown, close]);

  return (
    <EditDialog
      stored={stored}
      title={title}
      subtitle={i18n.t(effect)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: effect === 'change.line.restart' ? i18n.t('change.restart') : submitLabel,
        isDanger,
        disabledReason: disabledReason ?? (change ? undefined : i18n.t('change.none')),
      }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (change && disabledReason === undefined) void submit(applyChange(session, instance, change));
      }}
    >
      {children}
    </EditDialog>
  );
}
