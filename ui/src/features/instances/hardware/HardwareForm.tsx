import type { ReactNode } from 'react';

import type { HardwareConfig } from '../../../api/generated/contract';
import { EditDialog } from '../../../components/EditDialog';
import { isLiveResize } from '../../../domain/elastic';
import { currentHardware, hardwareDisabledReason } from '../../../domain/hardware';
import type { Message } from '../../../domain/message';
import { useI18n } from '../../../i18n/useI18n';
import { Notice } from '../../../primitives/Panel';
import { useSession } from '../../../session';
import { useDialogSubmit } from '../../../session/useDialogSubmit';
import { findConflict, listRisks } from './checks';
import type { HardwareContext } from './edits';

/** What the form for one part gets from its dialog and hands on to `HardwareForm`. */
export interface PartFormProps {
  readonly context: HardwareContext;
  /** Position of the part in its list. */
  readonly index: number;
  readonly title: string;
  readonly submitLabel: string;
}

interface HardwareFormProps extends Omit<PartFormProps, 'index'> {
  /** Undefined while a field is invalid. */
  changed: HardwareConfig | undefined;
  /** Whether a running guest takes the change without a restart. */
  isLive?: boolean;
  isDanger?: boolean;
  children?: ReactNode;
}

/** The frame of every hardware form. It says beforehand when the change applies and what it puts at risk. */
export function HardwareForm({ context, title, submitLabel, changed, isLive = false, isDanger = false, children }: HardwareFormProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const { host, instance, config } = context;
  const conflict = changed && findConflict(context, changed);
  const isChanged = changed !== undefined && JSON.stringify(changed) !== JSON.stringify(config);
  const reason: Message | undefined = hardwareDisabledReason(host) ?? conflict ?? (isChanged ? undefined : { key: 'change.none' });
  const notices = conflict ? [conflict] : changed ? listRisks(context, changed) : [];
  return (
    <EditDialog
      stored={config}
      title={title}
      subtitle={i18n.t(
        !instance.wanted_running
          ? 'change.line'
          : isLive || (isChanged && isLiveResize(currentHardware(instance), changed))
            ? 'change.line.now'
            : 'hardware.line.pending',
      )}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: submitLabel, isDanger, disabledReason: reason && i18n.format(reason) }}
      busyLabel={isBusy ? i18n.t('hardware.saving') : undefined}
      note={notices.map((notice) => (
        <Notice key={notice.key} tone={conflict ? 'no' : 'warn'}>
          {i18n.format(notice)}
        </Notice>
      ))}
      onClose={close}
      onSubmit={() => {
        if (changed && !reason && !isBusy) void submit(platform.call('hardware_set', { machine: host.id, instance: instance.id, config: changed }));
      }}
    >
      {children}
    </EditDialog>
  );
}
