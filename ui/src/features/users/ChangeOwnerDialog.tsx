import { useState } from 'react';

import type { User } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { findInstance } from '../../domain/pool';
import { userLabel } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Gives an instance to a user by moving it into their group. */
export function ChangeOwnerDialog({ id, users }: { id: string; users: readonly User[] }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const pool = session.pool((state) => state.pool);
  const found = findInstance(pool, id);
  const current = users.find(({ group }) => group === found?.instance.spec.placement?.group)?.group ?? '';
  const [group, setGroup] = useState(current);
  if (!found) return null;
  const disabledReason = group === current ? i18n.t('users.owner.unchanged') : undefined;
  const options = users.map((user) => ({ value: user.group, label: [userLabel(user), user.spec.class].filter(Boolean).join(' · ') }));
  return (
    <EditDialog
      stored={current}
      title={i18n.t('users.owner.title', { name: found.instance.spec.name })}
      subtitle={i18n.t('users.owner.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('users.owner.submit'), disabledReason }}
      busyLabel={isBusy ? i18n.t('users.saving') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy)
          void submit(session.platform.call('instance_update', { machine: found.host.id, instance: id, change: { group } }));
      }}
    >
      <Select label={i18n.t('users.owner')} value={group} options={[{ value: '', label: i18n.t('instance.none') }, ...options]} onValue={setGroup} />
      {group !== current && <Notice tone="warn">{i18n.t(group === '' ? 'users.owner.ungrouped' : 'users.owner.exposed')}</Notice>}
    </EditDialog>
  );
}
