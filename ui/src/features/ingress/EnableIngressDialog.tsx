import { hostDisplayName } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Confirmation dialog that explains the role and limits of an ingress gateway and enables it on a host. */
export function EnableIngressDialog({ hostId: id }: { hostId: string }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const { isBusy, close, submit } = useDialogSubmit();
  if (!host) return null;
  const name = hostDisplayName(host, i18n.t('host.this_computer'));
  const handleSubmit = async () => {
    await submit(session.platform.call('ingress_enable', { machine: id }), { key: 'ingress.done', values: { name } });
  };
  return (
    <FormDialog
      title={i18n.t('ingress.ask', { name })}
      subtitle={i18n.t('ingress.ask.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ingress.yes'), disabledReason: isBusy ? i18n.t('ingress.busy') : undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      <Stack>
        {(['member', 'port', 'haproxy'] as const).map((point) => (
          <p key={point}>{i18n.t(`ingress.ask.${point}`)}</p>
        ))}
      </Stack>
    </FormDialog>
  );
}
