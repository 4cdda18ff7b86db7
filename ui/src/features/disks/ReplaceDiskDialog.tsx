import { useState } from 'react';

import type { PhysicalDisk } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { diskOption, diskTitle } from '../../components/diskLabels';
import { useErasure } from '../../components/useErasure';

interface ReplaceDiskDialogProps {
  hostId: string;
  /** The half to replace, or either half of a degraded mirror. */
  disk: PhysicalDisk;
  spares: readonly PhysicalDisk[];
}

/** Dialog that erases a disk and makes it one half of a mirror. */
export function ReplaceDiskDialog({ hostId, disk, spares }: ReplaceDiskDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [spareId, setSpareId] = useState(() => suggestSpare(disk, spares)?.id);
  const spare = spares.find(({ id }) => id === spareId);
  const erasure = useErasure(spare ? [spare] : []);
  if (!disk.mirror) return null;

  const { storage, is_degraded: isDegraded } = disk.mirror;
  const disabledReason = spare ? erasure.disabledReason : i18n.t('disks.replace.none');

  const replace = () =>
    erasure.send(async ([erased]) => {
      if (erased)
        await platform.call('replace_mirror_disk', { host: hostId, name: storage, request: { disk: erased, ...(!isDegraded && { replaces: disk.id }) } });
    });

  return (
    <FormDialog
      title={i18n.t('disks.replace.title', { storage })}
      subtitle={isDegraded ? i18n.t('disks.replace.line.degraded') : i18n.t('disks.replace.line', { disk: diskTitle(disk, i18n) })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('disks.replace.submit'), isDanger: true, disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void submit(replace(), { key: 'disks.replace.begun', values: { storage } });
      }}
    >
      {spare ? (
        <Select
          label={i18n.t('disks.replace.new')}
          value={spare.id}
          onValue={setSpareId}
          options={spares.map((candidate) => diskOption(candidate, i18n))}
          hint={i18n.t('disks.replace.new.hint')}
        />
      ) : (
        <Notice tone="warn">{i18n.t('disks.replace.none')}</Notice>
      )}
      {erasure.fields}
    </FormDialog>
  );
}

/** Prefers an empty disk that is as large as the old one. A smaller one may do, which only the host can tell. */
function suggestSpare(old: PhysicalDisk, spares: readonly PhysicalDisk[]): PhysicalDisk | undefined {
  const empty = spares.filter(({ usage }) => usage === 'empty');
  return empty.find((spare) => spare.size_mib >= old.size_mib) ?? empty[0] ?? spares[0];
}
