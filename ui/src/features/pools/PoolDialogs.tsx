// The dialogs that create, rename and forget a pool.

import { useState } from 'react';

import type { PoolSummary } from '../../api/generated/contract';
import { FIRST_POOL, poolName } from '../../domain/pools';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

const NAME_LENGTH_MAX = 100;

/** Renames `pool`, or without it creates a pool and switches to it. */
export function PoolNameDialog({ pool }: { pool: PoolSummary | undefined }) {
  const { platform, pools } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [input, setInput] = useState(pool ? poolName(pool, i18n) : '');
  const name = input.trim();
  const isTaken = pools.store((state) => state.pools.some((other) => other.id !== pool?.id && poolName(other, i18n).toLowerCase() === name.toLowerCase()));
  const problem = isTaken ? i18n.t('pools.name.taken') : undefined;
  const disabledReason = name === '' ? i18n.t('pools.name.missing') : problem;
  const save = () =>
    pool ? platform.call('pool_rename', { pool: pool.id, name }).then(pools.reload) : platform.call('pool_create', { name }).then((id) => pools.switchTo(id));
  return (
    <FormDialog
      title={i18n.t(pool ? 'pools.rename' : 'pools.create')}
      subtitle={i18n.t(pool ? 'pools.rename.line' : 'pools.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(pool ? 'pools.rename' : 'pools.create'), disabledReason }}
      busyLabel={isBusy ? i18n.t('pools.saving') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void submit(save());
      }}
    >
      <Field label={i18n.t('pools.name')} value={input} onValue={setInput} maxLength={NAME_LENGTH_MAX} problem={problem} />
    </FormDialog>
  );
}

export function ForgetPoolDialog({ pool }: { pool: PoolSummary }) {
  const { platform, pools } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const forget = async () => {
    await platform.call('pool_forget', { pool: pool.id });
    if (pool.id === platform.pools?.current) pools.switchTo(FIRST_POOL);
    else await pools.reload();
  };
  return (
    <FormDialog
      title={i18n.t('pools.forget.title', { pool: poolName(pool, i18n) })}
      subtitle={i18n.t('pools.forget.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('pools.forget'), isDanger: true, disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('pools.saving') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void submit(forget());
      }}
    >
      <p>{i18n.t('pools.forget.loses')}</p>
    </FormDialog>
  );
}
