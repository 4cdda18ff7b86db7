import { describeServiceDeletion } from '../../domain/serviceMembers';
import { listServices } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Confirms the deletion of a service and its members. Only stateful members can be restored afterwards. */
export function DeleteServiceDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  const { isBusy, close, submit } = useDialogSubmit();
  if (!reported) return null;
  const { service, host } = reported;
  const { name, port, keeps_data: isStateful = false } = service;
  const handleSubmit = async () => {
    await submit(session.platform.call('delete_service', { host: host.id, id }), { key: 'services.deleted', values: { name } });
  };
  return (
    <FormDialog
      title={i18n.t('services.delete.ask', { name })}
      subtitle={i18n.join(...describeServiceDeletion([service]).map(i18n.format))}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('services.delete.yes'), disabledReason: undefined, isDanger: true }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      <p>{i18n.t(port === undefined ? 'stacks.delete.portless' : isStateful ? 'stacks.delete.port' : 'services.delete.more')}</p>
    </FormDialog>
  );
}
