import { useRef } from 'react';

import type { SavedUser, User } from '../../api/generated/contract';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { formatNameList } from '../../domain/displayNames';
import { userLabel } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { showAccessSlips } from '../../session/accessSlips';
import { useBulkRun } from '../../session/useBulkRun';

/** Replaces the personal links of users, then shows their slips. */
export function IssueLinksDialog({ users }: { users: readonly User[] }) {
  const session = useSession();
  const i18n = useI18n();
  const bulk = useBulkRun<User>();
  const issued = useRef<SavedUser[]>([]);
  const finish = () => showAccessSlips(session.view, issued.current);
  const issue = async () => {
    const issueOne = async ({ id }: User) => {
      const saved = await session.platform.call('user_secret_issue', { id });
      issued.current.push(saved);
    };
    if (await bulk.run(bulk.remaining ?? users, issueOne)) finish();
  };
  const count = users.length;
  return (
    <FormDialog
      title={i18n.t('users.link.title', { count })}
      subtitle={formatNameList(users.map(userLabel), i18n)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(bulk.remaining && bulk.remaining.length < count ? 'slips.continue' : 'dialog.cancel')}
      submit={{ label: bulk.remaining ? i18n.t('add_host.failed.retry') : i18n.t('users.link.submit', { count }), disabledReason: undefined, isDanger: true }}
      busyLabel={bulk.progress && i18n.t('users.saving')}
      note={(bulk.progress ?? bulk.remaining) && <BulkRunStatus run={bulk} nameOf={userLabel} />}
      onClose={bulk.progress ? bulk.stop : finish}
      onSubmit={() => {
        if (!bulk.progress) void issue();
      }}
    >
      <p>{i18n.t('users.link.line', { count })}</p>
      <p>{i18n.t('users.link.credentials', { count })}</p>
      <p>{i18n.t('users.link.ldap')}</p>
    </FormDialog>
  );
}
