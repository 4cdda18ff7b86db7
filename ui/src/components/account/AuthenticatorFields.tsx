import type { TotpSetup } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Field } from '../../primitives/Field';
import { QrCode } from '../../primitives/QrCode';

/** Shows a new secret for an authenticator app, and asks for the code that the app derives from it. */
export function AuthenticatorFields({ totp, code, onCode }: { totp: TotpSetup; code: string; onCode: (code: string) => void }) {
  const i18n = useI18n();
  return (
    <>
      <p>{i18n.t('account.totp.line')}</p>
      <QrCode label={i18n.t('account.totp.qr')} symbol={totp.qr} />
      <CopyableCode label={i18n.t('account.totp.secret')} text={totp.secret} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
      <Field required inputMode="numeric" autoComplete="one-time-code" label={i18n.t('sign_in.code')} value={code} onValue={onCode} />
    </>
  );
}
