import { SPEC_BOUNDS, type HardwareConfig } from '../../../api/generated/contract';
import { hardwareDisabledReason, listCdDrives } from '../../../domain/hardware';
import type { Message } from '../../../domain/message';
import { disksReservedReason } from '../../../domain/restoring';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { diskMoveDisabledReason } from '../diskMove';
import { EditButton } from '../EditButton';
import { findConflict } from './checks';
import { withCd, withDisk, withLink, withoutPart, type HardwareContext } from './edits';
import type { HardwareRow } from './rows';
import { useHardwareCommands } from './useHardwareCommands';

/** The buttons of a row: one that acts at once, if the part has any, then Remove and Edit. */
export function RowActions({ context, row: { target, name, next } }: { context: HardwareContext; row: HardwareRow }) {
  const i18n = useI18n();
  const { host, instance, image, config } = context;
  const { id } = instance;
  const { part, index = 0 } = target;
  // A part whose removal is pending has nothing left to edit.
  if (next === undefined) return null;
  const reason = hardwareDisabledReason(host);
  const isLastNic = part === 'nic' && config.networks.length <= SPEC_BOUNDS.networks.min;
  const hasCd = part === 'cd' && listCdDrives(config.hardware, image)[index]?.image !== undefined;
  const isDisconnected = config.hardware.nics?.[index]?.disconnected === true;
  const isDetached = config.hardware.disks?.[index]?.detached === true;
  const linkReason: Message | undefined = instance.wanted_running && instance.engine?.kind === 'microvm' ? { key: 'hardware.link.microvm' } : undefined;
  return (
    <>
      {part === 'disk' && (
        <>
          <EditButton
            host={host}
            subject={name}
            label={i18n.t('disk_move.open')}
            dialog={{ kind: 'move_disk', id, index }}
            disabledReason={diskMoveDisabledReason(host, instance)}
          />
          <EditButton
            host={host}
            subject={name}
            label={i18n.t('disk.resize')}
            dialog={{ kind: 'instance_disk', id, index }}
            disabledReason={disksReservedReason(instance)}
          />
          <InstantButton
            context={context}
            subject={name}
            label={i18n.t(isDetached ? 'disk.attach' : 'disk.detach')}
            changed={withDisk(config, index, { detached: isDetached ? undefined : true })}
            disabledReason={reason}
          />
          {isDetached && <EditButton host={host} subject={name} label={i18n.t('disk.delete')} dialog={{ kind: 'delete_disk', id, index }} />}
        </>
      )}
      {part === 'cd' && (
        <InstantButton
          context={context}
          subject={name}
          label={i18n.t('hardware.cd.eject')}
          changed={withCd(context, index, undefined)}
          disabledReason={reason ?? (hasCd ? undefined : { key: 'hardware.cd.empty' })}
        />
      )}
      {part === 'nic' && (
        <InstantButton
          context={context}
          subject={name}
          label={i18n.t(isDisconnected ? 'hardware.link.connect' : 'hardware.link.disconnect')}
          changed={withLink(config, isDisconnected, index)}
          disabledReason={reason ?? linkReason}
        />
      )}
      {withoutPart(context, target) && (
        <EditButton
          host={host}
          subject={name}
          label={i18n.t('hardware.remove')}
          dialog={{ kind: 'remove_hardware', id, target }}
          disabledReason={reason ?? (isLastNic ? { key: 'hardware.nic.last' } : undefined)}
        />
      )}
      {part !== 'tpm' && part !== 'windows_setup' && (
        <EditButton
          host={host}
          subject={name}
          label={i18n.t(part === 'cd' && !hasCd ? 'hardware.cd.insert' : 'change.open')}
          dialog={{ kind: 'edit_hardware', id, target }}
          disabledReason={reason}
        />
      )}
    </>
  );
}

interface InstantButtonProps {
  context: HardwareContext;
  label: string;
  subject: string;
  changed: HardwareConfig;
  disabledReason: Message | undefined;
}

/** Applies a change that needs no form. */
function InstantButton({ context, label, subject, changed, disabledReason }: InstantButtonProps) {
  const i18n = useI18n();
  const commands = useHardwareCommands(context);
  const reason = disabledReason ?? findConflict(context, changed);
  return (
    <Button
      small
      aria-label={i18n.t('instance.action_on', { action: label, subject })}
      disabledReason={reason && i18n.format(reason)}
      // The second click of a double click would undo the first.
      onClick={(event) => event.detail < 2 && commands.set(changed)}
    >
      {label}
    </Button>
  );
}
