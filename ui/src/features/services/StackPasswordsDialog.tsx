import { useEffect, useState } from 'react';

import type { ApiError, Role } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { roleLogin, findStackByService } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Dialog } from '../../primitives/Dialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './Services.module.css';

/**
 * Dialog that shows the passwords of the stack that contains the service `id`. They are fetched on demand and held
 * only while it is open.
 */
export function StackPasswordsDialog({ id }: { id: string }) {
  const pool = useSession().pool((state) => state.pool);
  const stack = findStackByService(pool, id);
  return stack ? <PasswordsDialog hostId={stack.roles[0].host.id} stack={stack.name} /> : null;
}

function PasswordsDialog({ hostId, stack }: { hostId: string; stack: string }) {
  const session = useSession();
  const i18n = useI18n();
  const [response, setResponse] = useState<{ readonly roles?: readonly Role[]; readonly error?: ApiError }>({});
  useEffect(() => {
    let isCurrent = true;
    session.platform.call('stack_secrets', { machine: hostId, stack }).then(
      (roles) => {
        if (isCurrent) setResponse({ roles });
      },
      (thrown: unknown) => {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        if (isCurrent) setResponse({ error: thrown.error });
      },
    );
    return () => {
      isCurrent = false;
    };
  }, [session, hostId, stack]);
  return (
    <Dialog
      title={i18n.t('stacks.passwords.title', { name: stack })}
      subtitle={i18n.t('stacks.passwords.line')}
      closeLabel={i18n.t('dialog.close')}
      onClose={() => session.view.getState().openDialog(undefined)}
    >
      {response.error && <Notice tone="no">{formatError(response.error, i18n)}</Notice>}
      {!response.error && !response.roles && <p role="status">{i18n.t('recycle_bin.busy')}</p>}
      <ul className={styles.passwords}>
        {response.roles?.flatMap((role) =>
          Object.entries(role.secrets).map(([name, secret]) => {
            const login = roleLogin(role);
            const label =
              login?.secret === name ? i18n.t('stacks.passwords.user', { user: login.user }) : i18n.t('stacks.passwords.named', { name, role: role.name });
            return (
              <li key={`${role.name} ${name}`}>
                <b>{label}</b>
                <CopyableCode inline label={label} text={secret} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
              </li>
            );
          }),
        )}
      </ul>
    </Dialog>
  );
}
