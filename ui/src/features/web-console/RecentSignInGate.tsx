import { useEffect, useState, type ReactNode } from 'react';

import { useI18n } from '../../i18n/useI18n';
import type { AccountClient } from '../../platform/platform';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Actions, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import type { OpenDialog } from '../../session/view';

/** The dialogs whose commands the web console accepts only shortly after a sign-in. */
export const GUARDED_DIALOGS: ReadonlySet<OpenDialog['kind']> = new Set([
  'add_host',
  'remove_host',
  'remove_unlisted_host',
  'join_cluster_network',
  'leave_cluster_network',
  'export',
]);

/** Asks for a new sign-in in place of such a dialog, so that nobody fills in a form that cannot be submitted. */
export function RecentSignInGate({ account, children }: { account: AccountClient; children: ReactNode }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const [isRecent, setRecent] = useState<boolean>();

  useEffect(() => {
    // The server decides in the end, and the dialog can explain an outage.
    void account.isRecent().then(setRecent, () => setRecent(true));
  }, [account]);

  if (isRecent === undefined) return null;
  if (isRecent) return children;
  return (
    <Dialog title={i18n.t('web_console.confirm.title')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <Stack>
        <p>{i18n.t('web_console.confirm.line')}</p>
        <Actions>
          <Button kind="primary" icon="key" onClick={() => void platform.signOut?.()}>
            {i18n.t('web_console.confirm.title')}
          </Button>
          <Button kind="quiet" onClick={close}>
            {i18n.t('dialog.cancel')}
          </Button>
        </Actions>
      </Stack>
    </Dialog>
  );
}
