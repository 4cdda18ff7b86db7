import { useState } from 'react';

import { BatchControls } from '../../components/BatchControls';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { formatNameList } from '../../domain/displayNames';
import { userLabel, type Account } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useBatch } from '../../session/useBatch';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useLabResultCount } from '../../session/useLabs';

function accountLabel({ user }: Account): string {
  return userLabel(user);
}

/** Removes one user, or with `className` ends a class by removing all of its members. */
export function RemoveUsersDialog({ accounts, className }: { accounts: readonly Account[]; className: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const batch = useBatch(accountLabel);
  // A class's instances end with it, whereas a colleague's may be in use by others.
  const [deletesInstances, setDeletesInstances] = useState(className !== undefined);
  const names = formatNameList(accounts.map(accountLabel), i18n);
  const instanceNames = accounts.flatMap(({ owned }) => owned.map(({ instance }) => instance.spec.name));
  const resultCount = useLabResultCount(accounts.map(({ user }) => user.id));

  const remove = async () => {
    const targets = batch.remaining ?? accounts;
    const users = targets.map(({ user }) => user.id);
    const result = await batch.run(targets, (id) => session.platform.call('users_remove', { batch: id, users, delete_instances: deletesInstances }));
    if (result?.succeeded.length !== targets.length) return;

    close();
    // The user may have closed the dialog and moved on.
    const { route, navigate } = session.view.getState();
    if (className !== undefined && route.page === 'users' && route.id === className) navigate({ page: 'users' }, { replace: true });
    session.toasts.getState().show({ kind: 'said', message: { key: 'users.remove.done', values: { count: accounts.length } } });
  };

  const isSubmitted = (batch.progress ?? batch.remaining) !== undefined;
  return (
    <FormDialog
      title={className === undefined ? i18n.t('users.remove.title', { name: names }) : i18n.t('classes.end.title', { name: className })}
      subtitle={className === undefined ? i18n.t('users.remove.line') : i18n.t('classes.end.line', { count: accounts.length })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(isSubmitted ? 'dialog.close' : 'dialog.cancel')}
      submit={{
        label: i18n.t(batch.remaining ? 'add_host.failed.retry' : className === undefined ? 'users.remove.submit' : 'classes.end.submit'),
        disabledReason: undefined,
        isDanger: true,
      }}
      busyLabel={batch.progress && i18n.t('users.remove.busy')}
      note={
        isSubmitted && (
          <>
            <BulkRunStatus run={batch} nameOf={accountLabel} />
            <BatchControls batch={batch} />
          </>
        )
      }
      onClose={close}
      onSubmit={() => void remove()}
    >
      {resultCount > 0 && <Notice tone="warn">{i18n.t('labs.results.loss', { count: resultCount })}</Notice>}
      {instanceNames.length > 0 && (
        <>
          <Checkbox
            label={i18n.t('users.remove.delete', { count: instanceNames.length })}
            hint={formatNameList(instanceNames, i18n)}
            checked={deletesInstances}
            disabled={batch.progress !== undefined}
            onCheck={setDeletesInstances}
          />
          <p aria-live="polite">{i18n.t(deletesInstances ? 'bulk.delete.line' : 'users.remove.kept', { count: instanceNames.length })}</p>
        </>
      )}
    </FormDialog>
  );
}
