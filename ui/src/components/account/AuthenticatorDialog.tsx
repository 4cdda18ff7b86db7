import { useState } from 'react';

import type { TotpSetup } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import type { AccountClient } from '../../platform';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useRequest } from '../../session/useRequest';
import { AuthenticatorFields } from './AuthenticatorFields';
import { RecoveryCodesDialog } from './RecoveryCodesDialog';

/** Replaces the authenticator app of a user whose password is in the directory, then shows the new recovery codes. */
export function AuthenticatorDialog({ client, totp, onClose }: { client: AccountClient; totp: TotpSetup; onClose: () => void }) {
  const i18n = useI18n();
  const [code, setCode] = useState('');
  const [recoveryCodes, setRecoveryCodes] = useState<string[]>();
  const { isBusy, error, run } = useRequest();
  if (recoveryCodes) return <RecoveryCodesDialog codes={recoveryCodes} onSaved={onClose} />;

  return (
    <FormDialog
      title={i18n.t('account.totp.replace')}
      subtitle={i18n.t('account.totp.replace.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('account.totp.replace'), disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{describeError(error, i18n).cause}</Notice>}
      onClose={onClose}
      onSubmit={() => run(() => client.change({ kind: 'set_authenticator', totp_secret: totp.secret, code }).then(setRecoveryCodes))}
    >
      <AuthenticatorFields totp={totp} code={code} onCode={setCode} />
    </FormDialog>
  );
}
