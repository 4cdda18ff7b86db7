import { useState } from 'react';

import type { PhysicalDisk, PoolHost } from '../../api/generated/contract';
import { canCreateDefaultStorage } from '../../domain/agentRevision';
import { createHostNamer } from '../../domain/displayNames';
import { storageNameProblem, suggestStorageName } from '../../domain/physicalDisks';
import { listStoragePools } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { diskOption, diskTitle } from '../../components/diskLabels';
import { useErasure } from '../../components/useErasure';

interface DiskProps {
  disk: PhysicalDisk;
  /** The disks that could be its mirror. */
  spares: readonly PhysicalDisk[];
}

/** Dialog that erases a disk, or two for a mirror, and adds the result as a storage. */
export function UseDiskDialog({ hostId, ...disks }: DiskProps & { hostId: string }) {
  const host = useSession().pool(({ pool }) => pool.hosts.get(hostId));
  return host && <UseDiskForm host={host} {...disks} />;
}

function UseDiskForm({ host, disk, spares }: DiskProps & { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [name, setName] = useState(() => suggestStorageName(host, session.pool.getState().pool.hosts.values()));
  const [partnerId, setPartnerId] = useState('');
  // A host's first data disk is usually meant for its instances, unless it is easily unplugged.
  const [wantsDefault, setDefault] = useState(disk.transport !== 'usb' && !listStoragePools(host).some((storage) => storage.is_default));
  const canBeDefault = canCreateDefaultStorage(host);
  const isDefault = wantsDefault && canBeDefault;

  const partner = spares.find(({ id }) => id === partnerId);
  const erasure = useErasure(partner ? [disk, partner] : [disk]);
  // The new storage takes the name before the request returns.
  const problem = isBusy ? undefined : storageNameProblem(name, host);
  const nameProblem = problem && i18n.format(problem);
  const disabledReason = nameProblem ?? erasure.disabledReason;
  const hostName = createHostNamer(i18n).within(host);

  const create = async () => {
    const storage = await erasure.send((disks) =>
      session.platform.call('create_disk_storage', { host: host.id, request: { name, disks, ...(isDefault && { make_default: true }) } }),
    );
    if (isDefault && !storage.is_default) {
      session.toasts.getState().show({ kind: 'refused', title: { key: 'disks.use.default.failed', values: { name } }, reasons: [] });
    }
  };

  return (
    <FormDialog
      title={i18n.t('disks.use.title', { disk: diskTitle(disk, i18n) })}
      subtitle={i18n.t('disks.use.line', { host: hostName, size: disk.size_mib })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('disks.use.submit'), isDanger: true, disabledReason }}
      busyLabel={isBusy ? i18n.t('disks.use.busy') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void submit(create(), { key: 'storages.added', values: { name, host: hostName } });
      }}
    >
      <Field label={i18n.t('disks.use.name')} value={name} onValue={setName} hint={i18n.t('disks.use.name.hint')} problem={nameProblem} />
      {spares.length > 0 && (
        <Select
          label={i18n.t('disks.use.mirror')}
          value={partnerId}
          onValue={setPartnerId}
          options={[{ value: '', label: i18n.t('disks.use.mirror.none') }, ...spares.map((spare) => diskOption(spare, i18n))]}
          hint={partner ? i18n.t('disks.use.mirror.size', { size: Math.min(disk.size_mib, partner.size_mib) }) : i18n.t('disks.use.mirror.hint')}
        />
      )}
      <Checkbox
        label={i18n.t('disks.use.default')}
        hint={i18n.t(canBeDefault ? 'disks.use.default.hint' : 'disks.use.default.outdated')}
        checked={isDefault}
        disabled={!canBeDefault}
        onCheck={setDefault}
      />
      {erasure.fields}
    </FormDialog>
  );
}
