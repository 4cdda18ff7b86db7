import { describeServiceDeletion } from '../../domain/serviceMembers';
import { findStackByService } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/**
 * Confirms the deletion of the stack that contains the service `id`, stating what is deleted and what can be
 * restored.
 */
export function DeleteStackDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const stack = findStackByService(pool, id);
  const { isBusy, close, submit } = useDialogSubmit();
  if (!stack) return null;
  const { name, roles } = stack;
  const services = roles.map(({ service }) => service);
  const hasRestorableMembers = services.some(({ keeps_data: isStateful, members }) => isStateful === true && members.length > 0);
  const handleSubmit = () => submit(session.platform.call('delete_stack', { host: roles[0].host.id, name }), { key: 'stacks.deleted', values: { name } });
  return (
    <FormDialog
      title={i18n.t('stacks.delete.ask', { name })}
      subtitle={i18n.t('stacks.delete.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('stacks.delete.yes'), disabledReason: undefined, isDanger: true }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      <p>{i18n.join(...describeServiceDeletion(services).map(i18n.format))}</p>
      {hasRestorableMembers && roles.some(({ role }) => role.has_secrets) && <Notice tone="warn">{i18n.t('stacks.delete.passwords')}</Notice>}
    </FormDialog>
  );
}
