import { useState } from 'react';

import { formatList } from '../../domain/format';
import { findLostQuorum } from '../../domain/hostReplacement';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';

/** Confirms that most voting hosts are gone for good, and restarts HA on those that are left. */
export function RecoverQuorumDialog() {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  // Fixed when the dialog opens, so that the confirmation covers no host that fails later.
  const [lost] = useState(() => findLostQuorum(session.pool.getState().pool));
  const [isConfirmed, setConfirmed] = useState(false);
  const { data: members } = useQuery('pool_members_list', lost && { machine: lost.survivor.id });
  if (!lost) return null;
  const names = lost.failed.map((id) => members?.find(({ machine }) => machine === id)?.name ?? '…');
  const hosts = formatList(names, i18n.locale);
  const disabledReason = isConfirmed ? undefined : i18n.t('recover.blocked');
  return (
    <FormDialog
      title={i18n.t('recover.title')}
      subtitle={i18n.t('recover.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('recover.yes'), isDanger: true, disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (isConfirmed && !isBusy) void submit(session.platform.call('quorum_recover', { machine: lost.survivor.id, failed: [...lost.failed] }));
      }}
    >
      <Items>
        <Item icon="bin" title={i18n.t('recover.remove', { hosts })} />
        <Item icon="shield" title={i18n.t('recover.restart')}>
          {i18n.t('recover.restart.line')}
        </Item>
        <Item icon="play" tone="warn" title={i18n.t('recover.fail_over')}>
          {i18n.t('recover.fail_over.line')}
        </Item>
      </Items>
      <Checkbox label={i18n.t('recover.confirm', { hosts })} hint={i18n.t('replace.confirm.hint')} checked={isConfirmed} onCheck={setConfirmed} />
    </FormDialog>
  );
}
