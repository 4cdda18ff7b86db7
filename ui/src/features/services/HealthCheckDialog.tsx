import { EditDialog } from '../../components/EditDialog';
import { formatError } from '../../domain/errors';
import { listServices, type ReportedService } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';
import { useHealthCheckFields } from './useHealthCheckFields';

/** Dialog that changes how a service checks its members. */
export function HealthCheckDialog({ id }: { id: string }) {
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = useSession().pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  const { data: stored, error } = useQuery('service_check_path', reported && { host: reported.host.id, service: id });
  if (!reported) return null;

  if (error) {
    return (
      <Dialog title={i18n.t('services.check.ask', { name: reported.service.name })} closeLabel={i18n.t('dialog.close')} onClose={close}>
        <Notice tone="no">{formatError(error, i18n)}</Notice>
      </Dialog>
    );
  }
  return stored === undefined ? null : <HealthCheckForm reported={reported} stored={stored} />;
}

function HealthCheckForm({ reported: { service, host }, stored }: { reported: ReportedService; stored: string | null }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { path, problem, fields } = useHealthCheckFields(stored);
  const { isBusy, close, submit } = useDialogSubmit();
  const target = { host: host.id, service: service.id };

  return (
    <EditDialog
      stored={stored}
      readStored={() => platform.call('service_check_path', target)}
      title={i18n.t('services.check.ask', { name: service.name })}
      subtitle={i18n.t('services.check.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('services.check.yes'), disabledReason: problem }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => void submit(platform.call('service_check_path_set', { ...target, path }))}
    >
      {fields}
      {stored !== null && path === null && <Notice tone="warn">{i18n.t('services.check.tcp')}</Notice>}
    </EditDialog>
  );
}
