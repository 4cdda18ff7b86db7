import { useState } from 'react';

import { formatNameList } from '../../domain/displayNames';
import { DEFAULT_LIFETIME_S, findEndMs, listCopies, listExtensions } from '../../domain/rehearsal';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { LifetimeField } from './LifetimeField';

/** Dialog that keeps the copies of a rehearsal for longer. */
export function ExtendRehearsalDialog({ rehearsal }: { rehearsal: string }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const pool = session.pool((state) => state.pool);
  const copies = listCopies(pool, rehearsal);
  const [choices] = useState(() => listExtensions(copies, Date.now()));
  const [lifetime, setLifetime] = useState(choices.find((seconds) => seconds >= DEFAULT_LIFETIME_S) ?? DEFAULT_LIFETIME_S);

  const names = copies.map(({ spec }) => spec.name);
  const disabledReason = copies.length === 0 ? i18n.t('rehearsal.gone') : undefined;
  const extend = () => submit(session.platform.call('rehearsal_extend', { rehearsal, lifetime_s: lifetime }), { key: 'rehearsal.extended' });
  return (
    <FormDialog
      title={i18n.t('rehearsal.extend.title')}
      subtitle={disabledReason ?? i18n.t('rehearsal.extend.line', { names: formatNameList(names, i18n) })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('rehearsal.extend.title'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void extend();
      }}
    >
      <LifetimeField choices={choices} seconds={lifetime} endMs={findEndMs(copies)} onSeconds={setLifetime} />
    </FormDialog>
  );
}
