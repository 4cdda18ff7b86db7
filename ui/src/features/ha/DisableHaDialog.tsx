import { countPossibleVoters, HA_MIN_HOSTS } from '../../domain/highAvailability';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Confirmation dialog that disables high availability (HA) for the pool. */
export function DisableHaDialog() {
  const session = useSession();
  const i18n = useI18n();
  const possibleVoters = session.pool((state) => countPossibleVoters(state.pool));
  const { isBusy, close, submit } = useDialogSubmit();
  return (
    <FormDialog
      title={i18n.t('ha.disable.ask')}
      subtitle={i18n.t('ha.disable.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ha.disable.yes'), disabledReason: isBusy ? i18n.t('ha.busy') : undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void submit(session.platform.call('ha_disable', {}), { key: 'ha.disabled' });
      }}
    >
      {possibleVoters < HA_MIN_HOSTS && <Notice tone="warn">{i18n.t('ha.disable.few', { count: HA_MIN_HOSTS })}</Notice>}
    </FormDialog>
  );
}
