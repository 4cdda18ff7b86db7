import { useState } from 'react';

import type { SignInOptions } from '../api/generated/contract';
import { AuthenticatorFields } from '../components/account/AuthenticatorFields';
import { RecoveryCodesDialog } from '../components/account/RecoveryCodesDialog';
import { MANUAL_PASSWORD_RESET, manualUrl } from '../domain/manual';
import { useI18n } from '../i18n/useI18n';
import { signInWithLdap, signInWithPasskey, signInWithPassword, signInWithProvider, type Enrollment, type SignedOut } from '../platform';
import { Button } from '../primitives/Button';
import { Field, Select } from '../primitives/Field';

interface SignInMethodsProps {
  options: SignInOptions;
  busyReason: string | undefined;
  attempt: (signIn: () => Promise<SignedOut | undefined>) => void;
}

/** The ways to sign in that only the web console has. */
export function SignInMethods({ options: { origin, has_identity_provider: hasProvider, has_ldap: hasLdap }, busyReason, attempt }: SignInMethodsProps) {
  const i18n = useI18n();
  const [name, setName] = useState('');
  const [password, setPassword] = useState('');
  const [code, setCode] = useState('');
  const [isLdap, setLdap] = useState(hasLdap);
  const [enrollment, setEnrollment] = useState<Enrollment>();
  const isAtDomain = origin === location.origin;

  const signInToDirectory = async (totpSecret?: string): Promise<SignedOut | undefined> => {
    const result = await signInWithLdap({ account: name, password, code, ...(totpSecret !== undefined && { totp_secret: totpSecret }) });
    if (result === undefined || 'failure' in result) return result;

    setEnrollment(result);
    setCode('');
    return { failure: 'no_session' };
  };

  // The session has begun by now, but leaving the page would lose the codes.
  if (enrollment && 'recovery_codes' in enrollment) {
    return <RecoveryCodesDialog codes={enrollment.recovery_codes} onSaved={() => attempt(() => Promise.resolve(undefined))} />;
  }
  if (enrollment) {
    return (
      <form
        onSubmit={(event) => {
          event.preventDefault();
          attempt(() => signInToDirectory(enrollment.totp.secret));
        }}
      >
        <b>{i18n.t('sign_in.enroll')}</b>
        <AuthenticatorFields totp={enrollment.totp} code={code} onCode={setCode} />
        <Button wide kind="primary" type="submit" disabledReason={busyReason}>
          {i18n.t('sign_in.submit')}
        </Button>
        <Button wide onClick={() => setEnrollment(undefined)}>
          {i18n.t('dialog.cancel')}
        </Button>
      </form>
    );
  }
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        attempt(() => (isLdap ? signInToDirectory() : signInWithPassword({ name, password, code })));
      }}
    >
      {isAtDomain && (
        <Button wide kind="primary" icon="key" disabledReason={busyReason} onClick={() => attempt(signInWithPasskey)}>
          {i18n.t('sign_in.passkey')}
        </Button>
      )}
      {isAtDomain && hasProvider && (
        <Button wide icon="users" disabledReason={busyReason} onClick={() => attempt(signInWithProvider)}>
          {i18n.t('sign_in.single_sign_on')}
        </Button>
      )}
      {!isAtDomain && origin !== null && <a href={origin}>{i18n.t('sign_in.elsewhere', { origin })}</a>}
      {hasLdap && (
        <Select
          label={i18n.t('sign_in.account')}
          value={isLdap ? 'ldap' : 'local'}
          options={(['ldap', 'local'] as const).map((value) => ({ value, label: i18n.t(`sign_in.account.${value}`) }))}
          onValue={(value) => setLdap(value === 'ldap')}
        />
      )}
      <Field required autoComplete="username" autoCapitalize="none" label={i18n.t('sign_in.name')} value={name} onValue={setName} />
      <Field required type="password" autoComplete="current-password" label={i18n.t('sign_in.password')} value={password} onValue={setPassword} />
      <Field
        required={!isLdap}
        autoComplete="one-time-code"
        label={i18n.t('sign_in.code')}
        hint={i18n.t(isLdap ? 'sign_in.code.hint.ldap' : 'sign_in.code.hint')}
        value={code}
        onValue={setCode}
      />
      <Button wide kind={isAtDomain ? 'plain' : 'primary'} type="submit" disabledReason={busyReason}>
        {i18n.t('sign_in.with_password')}
      </Button>
      <a href={manualUrl(MANUAL_PASSWORD_RESET)} target="_blank" rel="noopener">
        {i18n.t('sign_in.forgotten')}
      </a>
    </form>
  );
}
