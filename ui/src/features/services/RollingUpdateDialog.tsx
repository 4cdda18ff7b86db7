import { useState } from 'react';

import type { Instance, InstanceSpec, MemberUpdate, PoolHost } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { isContainerImage, parseImageReference } from '../../domain/containers';
import { findCurrentDigest } from '../../domain/images';
import { findInstance } from '../../domain/pool';
import { listMemberImages, type ReportedService, listServices, parseBoundedInteger } from '../../domain/services';
import { parseSizeMib } from '../../domain/userInput';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Select, Field } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';

const MAX_VCPUS = 64;

/** Dialog that starts a rolling update of a service's members to a new image, vCPU count or memory size. */
export function RollingUpdateDialog({ id }: { id: string }) {
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  const members = reported?.service.members.flatMap(({ instance }) => findInstance(pool, instance) ?? []) ?? [];
  const spec = members[0]?.instance.spec;
  return reported && spec ? <RollingUpdateForm reported={reported} spec={spec} members={members} /> : null;
}

interface RollingUpdateFormProps {
  reported: ReportedService;
  spec: InstanceSpec;
  members: readonly { readonly host: PoolHost; readonly instance: Instance }[];
}

/** Whether an update would move a member to another version of its image. Stateful members keep theirs. */
function useHasNewerImage({ reported: { service, host }, members }: Omit<RollingUpdateFormProps, 'spec'>): boolean {
  const canRollOut = service.keeps_data !== true;
  const { data: versions = [] } = useQuery('list_pool_images', canRollOut ? { host: host.id } : undefined);

  return members.some(({ host: memberHost, instance: { spec, image_digest: digest } }) => {
    const current = findCurrentDigest(versions, spec.image, memberHost);
    return digest !== undefined && current !== undefined && digest !== current;
  });
}

function RollingUpdateForm({ reported, spec, members }: RollingUpdateFormProps) {
  const { service, host } = reported;
  const session = useSession();
  const i18n = useI18n();
  const hosts = session.pool((state) => state.pool.hosts);
  const templates = session.templates((state) => state.templates);
  const images = listMemberImages(hosts.values(), templates);
  const [imageInput, setImage] = useState(spec.image);
  const image = isContainerImage(spec.image) ? parseImageReference(imageInput) : imageInput;
  const [vcpus, setVcpus] = useState(String(spec.vcpus));
  const [memory, setMemory] = useState(String(spec.memory_mib));
  const [discardsVolumes, setDiscardsVolumes] = useState(false);
  const { isBusy, close, submit } = useDialogSubmit();
  const hasNewerImage = useHasNewerImage({ reported, members }) && image === spec.image;
  const minMemoryMib = images.find(({ name }) => name === image)?.memory_min_mib ?? 1;
  const [vcpuCount, memoryMib] = [parseBoundedInteger(vcpus, 1, MAX_VCPUS), parseSizeMib(memory)];
  const errors = {
    image: image === undefined ? i18n.t('container.image.bad') : undefined,
    vcpus: vcpuCount === undefined ? i18n.t('services.number', { min: 1, max: MAX_VCPUS }) : undefined,
    memory: memoryMib === undefined || memoryMib < minMemoryMib ? i18n.t('services.roll.memory', { min: minMemoryMib }) : undefined,
  };
  const isUnchanged = image === spec.image && vcpuCount === spec.vcpus && memoryMib === spec.memory_mib && !discardsVolumes && !hasNewerImage;
  const unchangedReason = i18n.t('services.roll.same');
  const newerHint = hasNewerImage ? i18n.t('services.roll.newer') : undefined;
  const handleSubmit = async (member: MemberUpdate) => {
    await submit(session.platform.call('service_roll_out', { machine: host.id, service: service.id, member }), {
      key: 'services.rolled',
      values: { name: service.name },
    });
  };
  return (
    <EditDialog
      stored={[spec.image, spec.vcpus, spec.memory_mib]}
      title={i18n.t('services.roll.ask', { name: service.name })}
      subtitle={i18n.t('services.roll.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: i18n.t('services.roll.yes'),
        disabledReason: errors.image ?? errors.vcpus ?? errors.memory ?? (isUnchanged ? unchangedReason : undefined),
      }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (image !== undefined && vcpuCount !== undefined && memoryMib !== undefined && !isBusy)
          void handleSubmit({ image, vcpus: vcpuCount, memory_mib: memoryMib, ...(discardsVolumes && { disposable_volumes: true }) });
      }}
    >
      {isContainerImage(spec.image) ? (
        <Field label={i18n.t('container.image')} value={imageInput} onValue={setImage} hint={newerHint} problem={errors.image} />
      ) : (
        <Select
          label={i18n.t('start.image')}
          value={imageInput}
          options={images.map(({ name, title }) => ({ value: name, label: title }))}
          onValue={setImage}
          hint={newerHint ?? i18n.t('services.roll.image.hint')}
        />
      )}
      <Field label={i18n.t('start.vcpus')} value={vcpus} onValue={setVcpus} inputMode="numeric" problem={errors.vcpus} />
      <Field label={i18n.t('start.memory')} value={memory} onValue={setMemory} inputMode="numeric" problem={errors.memory} />
      {isContainerImage(spec.image) && service.keeps_data !== true && (
        <Checkbox label={i18n.t('container.service.volumes.disposable')} checked={discardsVolumes} onCheck={setDiscardsVolumes} />
      )}
    </EditDialog>
  );
}
