// The forms in which an owner creates and resizes instances. The agents enforce the quota.

import { useEffect, useState, type ReactNode } from 'react';

import type { ApiError, Instance, PortalImage, PortalSize } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { toInstanceName } from '../../domain/instanceNames';
import { uuidV7 } from '../../domain/uuid';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform';
import type { PortalClient } from '../../platform/portal';
import { Field, Select, TextArea } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useRequest } from '../../session/useRequest';
import { describeFailure } from './errors';

interface DialogProps {
  client: PortalClient;
  onDone: (instance: Instance) => void;
  onClose: () => void;
}

export function CreateDialog({ client, owner, ...dialog }: DialogProps & { owner: string }) {
  const i18n = useI18n();
  // Stays the same, so that repeating a request whose response was lost creates nothing twice.
  const [id] = useState(() => uuidV7());
  const [images, setImages] = useState<PortalImage[]>([]);
  const [error, setError] = useState<ApiError>();
  const [name, setName] = useState('');
  const [choice, setChoice] = useState<{ image?: string; size?: PortalSize }>({});
  const [keys, setKeys] = useState('');
  useEffect(() => void client.images().then(setImages, (thrown: unknown) => setError(toCommandRefused(thrown, '').error)), [client]);
  const image = images.find((found) => found.name === choice.image) ?? images[0];
  const size = choice.size ?? image?.size;
  // The names of an owner's instances start with their own.
  const fullName = toInstanceName(`${name}-`.startsWith(`${owner}-`) ? name : `${owner}-${name}`);
  const sshKeys = keys.split('\n').filter((line) => line.trim() !== '');
  return (
    <RequestDialog
      kind="create"
      request={image && size && (() => client.create(id, { name: fullName, image: image.name, size, ssh_keys: sshKeys }))}
      {...dialog}
    >
      {error && <Notice tone="no">{describeFailure(error, i18n)}</Notice>}
      <Field
        required
        autoCapitalize="none"
        label={i18n.t('portal.name')}
        hint={i18n.t('portal.name.hint', { name: fullName })}
        value={name}
        onValue={setName}
      />
      <Select
        label={i18n.t('portal.image')}
        value={image?.name ?? ''}
        options={images.map((found) => ({ value: found.name, label: found.title }))}
        onValue={(next) => setChoice({ image: next })}
      />
      {size && <SizeFields size={size} diskMinMib={0} onChange={(next) => setChoice({ ...choice, size: next })} />}
      {image?.has_cloud_init && (
        <TextArea isCode rows={3} label={i18n.t('web_console.ssh_keys')} hint={i18n.t('portal.ssh_keys.hint')} value={keys} onValue={setKeys} />
      )}
    </RequestDialog>
  );
}

export function ResizeDialog({ client, instance: { id, spec }, ...dialog }: DialogProps & { instance: Instance }) {
  const i18n = useI18n();
  const diskMib = spec.disks[0]?.size_mib;
  const stored = { vcpus: spec.vcpus, memory_mib: spec.memory_mib, disk_mib: diskMib ?? 0 };
  const [size, setSize] = useState(stored);
  return (
    <RequestDialog kind="resize" stored={stored} request={() => client.act(id, { kind: 'resize', size })} {...dialog}>
      <SizeFields size={size} diskMinMib={diskMib} onChange={setSize} />
      {diskMib === undefined && <Notice tone="warn">{i18n.t('portal.loss.no_disk')}</Notice>}
    </RequestDialog>
  );
}

/** Without `diskMinMib`, the disk cannot be changed. */
function SizeFields({ size, diskMinMib, onChange }: { size: PortalSize; diskMinMib: number | undefined; onChange: (size: PortalSize) => void }) {
  const i18n = useI18n();
  const renderField = (key: keyof PortalSize, min: number) => (
    <Field
      required={min > 0}
      type="number"
      min={min}
      max={2 ** 31}
      label={i18n.t(`portal.size.${key}`)}
      value={String(size[key] || '')}
      onValue={(text) => onChange({ ...size, [key]: Number(text) })}
    />
  );
  return (
    <>
      {renderField('vcpus', 1)}
      {renderField('memory_mib', 1)}
      {diskMinMib !== undefined && renderField('disk_mib', diskMinMib)}
    </>
  );
}

interface RequestDialogProps extends Omit<DialogProps, 'client'> {
  kind: 'create' | 'resize';
  stored?: PortalSize;
  /** Undefined while the form is loading. */
  request: (() => Promise<Instance>) | undefined;
  children: ReactNode;
}

function RequestDialog({ kind, stored, request, onDone, onClose, children }: RequestDialogProps) {
  const i18n = useI18n();
  const { isBusy, error, run } = useRequest();
  return (
    <EditDialog
      stored={stored}
      title={i18n.t(`portal.action.${kind}`)}
      subtitle={i18n.t(`portal.${kind}.line`)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(`portal.action.${kind}`), disabledReason: request ? undefined : i18n.t('portal.image.missing') }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{describeFailure(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => request && run(() => request().then(onDone).then(onClose))}
    >
      {children}
    </EditDialog>
  );
}
