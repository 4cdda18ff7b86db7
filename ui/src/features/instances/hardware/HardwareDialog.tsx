// The dialogs that add, edit or remove one part of an instance's hardware.

import { useState } from 'react';

import type { HardwareTarget } from '../../../domain/hardware';
import { useI18n, type I18n } from '../../../i18n/useI18n';
import type { OpenDialog } from '../../../session/view';
import { useInstance } from '../useInstance';
import { BootOrderEditor } from './BootOrderEditor';
import { hardwareContext, withoutPart, type HardwareContext } from './edits';
import { HardwareForm, type PartFormProps } from './HardwareForm';
import { NicEditor } from './NicEditor';
import { DeviceForm, FolderForm } from './PassthroughForms';
import { ProcessorEditor } from './ProcessorEditor';
import { listRows, type HardwareRow } from './rows';
import { CdForm, ChoiceForm, SmbiosForm, TpmForm } from './SettingForms';
import { HotplugForm, MemoryForm } from './SizeForms';

type Dialog = Extract<OpenDialog, { kind: 'add_hardware' | 'edit_hardware' | 'remove_hardware' }>;

export function HardwareDialog({ dialog }: { dialog: Dialog }) {
  const i18n = useI18n();
  const found = useInstance(dialog.id);
  if (!found) return null;
  const context = hardwareContext(found);
  const { name } = found.instance.spec;
  const { target } = dialog;
  const form = { context, part: target.part, index: target.index ?? 0 };
  if (dialog.kind === 'add_hardware') {
    return <PartForm {...form} title={i18n.t(`hardware.add.${dialog.target.part}.title`, { name })} submitLabel={i18n.t('hardware.add')} />;
  }
  if (dialog.kind === 'remove_hardware') return <RemoveForm context={context} target={target} />;
  const row = findRow(context, target, i18n);
  return row && <PartForm {...form} title={i18n.t('hardware.edit.title', { part: row.name, name })} submitLabel={i18n.t('change.save')} />;
}

function findRow(context: HardwareContext, { part, index }: HardwareTarget, i18n: I18n): HardwareRow | undefined {
  return listRows(context, [part], i18n).find(({ target, next }) => target.index === index && next !== undefined);
}

function PartForm({ part, ...props }: PartFormProps & Pick<HardwareTarget, 'part'>) {
  switch (part) {
    case 'processor':
      return <ProcessorEditor {...props} />;
    case 'memory':
      return <MemoryForm {...props} />;
    case 'hotplug':
      return <HotplugForm {...props} />;
    case 'tpm':
      return <TpmForm {...props} />;
    case 'smbios':
      return <SmbiosForm {...props} />;
    case 'boot_order':
      return <BootOrderEditor {...props} />;
    case 'cd':
      return <CdForm {...props} />;
    case 'nic':
      return <NicEditor {...props} />;
    case 'usb':
    case 'pci':
      return <DeviceForm {...props} bus={part} />;
    case 'folder':
      return <FolderForm {...props} />;
    case 'windows_setup':
      return null;
    default:
      return <ChoiceForm {...props} part={part} />;
  }
}

function RemoveForm({ context, target }: { context: HardwareContext; target: HardwareTarget }) {
  const i18n = useI18n();
  // If another client changes the list meanwhile, this position names a part that the user has not seen.
  const [row] = useState(() => findRow(context, target, i18n));
  if (!row) return null;
  const isSamePart = findRow(context, target, i18n)?.next === row.next;
  return (
    <HardwareForm
      isDanger
      context={context}
      title={i18n.t('hardware.remove.title', { part: row.name, name: context.instance.spec.name })}
      submitLabel={i18n.t(target.part === 'windows_setup' ? 'hardware.remove.setup' : 'hardware.remove.submit')}
      changed={isSamePart ? withoutPart(context, target) : undefined}
    >
      <p>{row.next}</p>
    </HardwareForm>
  );
}
