import { useState } from 'react';

import type { TotpSetup } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import type { AccountClient } from '../../platform';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useRequest } from '../../session/useRequest';
import { AuthenticatorFields } from './AuthenticatorFields';
import { RecoveryCodesDialog } from './RecoveryCodesDialog';

/** Sets a password together with an authenticator app, then shows the recovery codes. */
export function PasswordDialog({ client, totp, onClose }: { client: AccountClient; totp: TotpSetup; onClose: () => void }) {
  const i18n = useI18n();
  const [password, setPassword] = useState('');
  const [repeated, setRepeated] = useState('');
  const [code, setCode] = useState('');
  const [recoveryCodes, setRecoveryCodes] = useState<string[]>();
  const { isBusy, error, run } = useRequest();
  if (recoveryCodes) return <RecoveryCodesDialog codes={recoveryCodes} onSaved={onClose} />;

  const mismatch = password === repeated ? undefined : i18n.t('account.password.mismatch');
  return (
    <FormDialog
      title={i18n.t('account.password.set')}
      subtitle={i18n.t('account.password.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('account.password.set'), disabledReason: mismatch }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{describeError(error, i18n).cause}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (mismatch === undefined) run(() => client.change({ kind: 'set_password', password, totp_secret: totp.secret, code }).then(setRecoveryCodes));
      }}
    >
      <Field
        required
        type="password"
        autoComplete="new-password"
        label={i18n.t('account.password.new')}
        hint={i18n.t('error.not_allowed.weak_password')}
        value={password}
        onValue={setPassword}
      />
      <Field
        required
        type="password"
        autoComplete="new-password"
        label={i18n.t('account.password.repeat')}
        problem={password.startsWith(repeated) ? undefined : mismatch}
        value={repeated}
        onValue={setRepeated}
      />
      <AuthenticatorFields totp={totp} code={code} onCode={setCode} />
    </FormDialog>
  );
}
