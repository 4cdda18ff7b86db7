import { useState } from 'react';

import type { DiskSpec } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import type { Message } from '../../domain/message';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { diskMoveDisabledReason, listDiskLocations, targetProblem } from './diskMove';
import { useInstance, type InstanceProps } from './useInstance';

/** Dialog that moves the disk at `index` to another storage of its host. */
export function MoveDiskDialog({ id, index }: { id: string; index: number }) {
  const found = useInstance(id);
  const disk = found?.instance.spec.disks[index];
  return found && disk && <MoveDiskForm {...found} disk={disk} index={index} />;
}

function MoveDiskForm({ host, instance, disk, index }: InstanceProps & { disk: DiskSpec; index: number }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const source = disk.storage ?? '';
  const locations = listDiskLocations(host);
  const targets = locations.filter(({ name }) => name !== source);
  const [chosen, setChosen] = useState(() => targets.find((candidate) => !targetProblem(instance, disk.size_mib, candidate))?.name);
  const [mayDeleteSnapshots, setMayDeleteSnapshots] = useState(false);
  const target = targets.find(({ name }) => name === chosen) ?? targets[0];
  const snapshots = instance.snapshots?.filter(({ failure }) => !failure).length ?? 0;
  const losesSnapshots = snapshots > 0 && locations.some(({ name, isCeph }) => isCeph && (name === source || name === target?.name));
  const problem = target && targetProblem(instance, disk.size_mib, target);
  const missingConsent: Message | undefined = losesSnapshots && !mayDeleteSnapshots ? { key: 'disk_move.consent.missing' } : undefined;
  const blocker = diskMoveDisabledReason(host, instance) ?? problem ?? missingConsent;
  const describe = (name: string) => name || i18n.t('hardware.local_disk', { host: createHostNamer(i18n).within(host) });
  const move = () => {
    if (isBusy || blocker || !target) return;
    const request = { disk: index, ...(target.name !== '' && { storage: target.name }), ...(losesSnapshots && { delete_snapshots: true }) };
    void submit(platform.call('move_disk', { host: host.id, id: instance.id, request }));
  };
  const hint = i18n.t('disk_move.hint', { size: disk.size_mib, storage: describe(source) });
  return (
    <FormDialog
      title={i18n.t('disk_move.title', { name: instance.spec.name, number: index + 1 })}
      subtitle={i18n.join(i18n.t(instance.wanted_running ? 'disk_move.line.running' : 'disk_move.line.stopped'), i18n.t('disk_move.postpones'))}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('disk_move.submit'), disabledReason: blocker && i18n.format(blocker) }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={move}
    >
      <Select
        label={i18n.t('disk_move.target')}
        value={target?.name ?? ''}
        onValue={setChosen}
        options={targets.map(({ name, freeMib, isReady }) => ({
          value: name,
          label: i18n.t(isReady ? 'disk_move.option' : 'disk_move.option.lost', { storage: describe(name), free: freeMib }),
        }))}
        hint={snapshots > 0 && !losesSnapshots ? i18n.join(hint, i18n.t('disk_move.keeps_snapshots')) : hint}
        problem={problem && i18n.format(problem)}
      />
      {losesSnapshots && (
        <Checkbox
          label={i18n.t('disk_move.consent', { count: snapshots })}
          hint={i18n.t('disk_move.consent.hint')}
          checked={mayDeleteSnapshots}
          onCheck={setMayDeleteSnapshots}
        />
      )}
    </FormDialog>
  );
}
