import { useState } from 'react';

import { EditDialog } from '../../components/EditDialog';
import { exampleVirtualIp } from '../../domain/virtualIp';
import { poolAutomationOf } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

const IPV4_PATTERN = /^(\d{1,3})(\.\d{1,3}){3}$/;

/** Dialog that sets or removes the virtual IP: the pool's stable address for services and port forwards. */
export function VirtualIpDialog() {
  const session = useSession();
  const i18n = useI18n();
  const currentAddress = session.pool((state) => poolAutomationOf(state.pool)?.address) ?? '';
  const example = session.pool((state) => exampleVirtualIp(state.pool));
  const [input, setInput] = useState(currentAddress);
  const { isBusy, close, submit } = useDialogSubmit();
  const address = input.normalize('NFKC').replaceAll('。', '.').trim();
  const validationError = address === '' || IPV4_PATTERN.test(address) ? undefined : i18n.t('virtual_ip.bad', { example });
  const disabledReason = validationError ?? (address === currentAddress ? i18n.t('virtual_ip.same') : undefined);
  const handleSubmit = async () => {
    await submit(session.platform.call('automation_set', { change: { address } }));
  };
  return (
    <EditDialog
      stored={currentAddress}
      title={i18n.t('virtual_ip.ask')}
      subtitle={i18n.t('virtual_ip.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(address === '' && currentAddress !== '' ? 'virtual_ip.remove' : 'virtual_ip.yes'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined) void handleSubmit();
      }}
    >
      <Field label={i18n.t('virtual_ip.label')} value={input} onValue={setInput} problem={validationError} hint={i18n.t('virtual_ip.hint', { example })} />
      <p>{i18n.t('virtual_ip.more')}</p>
    </EditDialog>
  );
}
