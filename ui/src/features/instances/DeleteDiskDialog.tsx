import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useInstance } from './useInstance';

/** Confirms the deletion of a detached disk, which cannot be undone. */
export function DeleteDiskDialog({ id, index }: { id: string; index: number }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const found = useInstance(id);
  const disk = found?.instance.spec.disks[index];
  if (!found || !disk) return null;
  const { host, instance } = found;
  const count = instance.spec.disks.length;
  const obstacles = {
    only: count === 1,
    running: instance.state !== 'stopped',
    replicated: instance.copy !== undefined,
    snapshots: Boolean(instance.snapshots?.length),
  };
  const obstacle = (['only', 'running', 'replicated', 'snapshots'] as const).find((name) => obstacles[name]);
  const disabledReason = obstacle && i18n.t(`disk.delete.${obstacle}`);
  const remove = () => {
    if (obstacle) return;
    close();
    session.platform.call('delete_disk', { host: host.id, id, request: { disk: index } }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  };
  return (
    <FormDialog
      title={i18n.t('disk.delete.title', { name: instance.spec.name, number: index + 1 })}
      subtitle={i18n.t('disk.delete.line', { size: disk.size_mib })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('disk.delete.submit'), icon: 'bin', isDanger: true, disabledReason }}
      note={disabledReason !== undefined && <Notice tone="warn">{disabledReason}</Notice>}
      onClose={close}
      onSubmit={remove}
    >
      {index + 1 < count && <p>{i18n.t('disk.delete.placeholder')}</p>}
    </FormDialog>
  );
}
