import { useState } from 'react';

import type { TotpSetup } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import type { AccountClient } from '../../platform';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Dialog } from '../../primitives/Dialog';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice, Stack } from '../../primitives/Panel';
import { QrCode } from '../../primitives/QrCode';
import { useRequest } from '../../session/useRequest';

/** Sets a password together with an authenticator app, then shows the recovery codes. */
export function PasswordDialog({ client, totp, onClose }: { client: AccountClient; totp: TotpSetup; onClose: () => void }) {
  const i18n = useI18n();
  const [password, setPassword] = useState('');
  const [repeated, setRepeated] = useState('');
  const [code, setCode] = useState('');
  const [recoveryCodes, setRecoveryCodes] = useState<string[]>();
  const { isBusy, error, run } = useRequest();
  const copyLabels = [i18n.t('commands.copy'), i18n.t('commands.copied')] as const;
  if (recoveryCodes) {
    return (
      <Dialog title={i18n.t('account.recovery')} subtitle={i18n.t('account.recovery.line')}>
        <Stack>
          <CopyableCode label={i18n.t('account.recovery')} text={recoveryCodes.join('\n')} copyLabels={copyLabels} />
          <Button kind="primary" onClick={onClose}>
            {i18n.t('account.recovery.saved')}
          </Button>
        </Stack>
      </Dialog>
    );
  }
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
      <p>{i18n.t('account.totp.line')}</p>
      <QrCode label={i18n.t('account.totp.qr')} symbol={totp.qr} />
      <CopyableCode label={i18n.t('account.totp.secret')} text={totp.secret} copyLabels={copyLabels} />
      <Field required inputMode="numeric" autoComplete="one-time-code" label={i18n.t('sign_in.code')} value={code} onValue={setCode} />
    </FormDialog>
  );
}
