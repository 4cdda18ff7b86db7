import { useState } from 'react';

import type { SignInOptions } from '../api/generated/contract';
import { MANUAL_PASSWORD_RESET, manualUrl } from '../domain/manual';
import { useI18n } from '../i18n/useI18n';
import { signInWithPasskey, signInWithPassword, signInWithProvider, type SignedOut } from '../platform';
import { Button } from '../primitives/Button';
import { Field } from '../primitives/Field';

interface SignInMethodsProps {
  options: SignInOptions;
  busyReason: string | undefined;
  attempt: (signIn: () => Promise<SignedOut | undefined>) => void;
}

/** The ways to sign in that only the web console has. */
export function SignInMethods({ options: { origin, has_identity_provider: hasProvider }, busyReason, attempt }: SignInMethodsProps) {
  const i18n = useI18n();
  const [name, setName] = useState('');
  const [password, setPassword] = useState('');
  const [code, setCode] = useState('');
  const isAtDomain = origin === location.origin;
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        attempt(() => signInWithPassword({ name, password, code }));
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
      <Field required autoComplete="username" autoCapitalize="none" label={i18n.t('sign_in.name')} value={name} onValue={setName} />
      <Field required type="password" autoComplete="current-password" label={i18n.t('sign_in.password')} value={password} onValue={setPassword} />
      <Field required autoComplete="one-time-code" label={i18n.t('sign_in.code')} hint={i18n.t('sign_in.code.hint')} value={code} onValue={setCode} />
      <Button wide kind={isAtDomain ? 'plain' : 'primary'} type="submit" disabledReason={busyReason}>
        {i18n.t('sign_in.with_password')}
      </Button>
      <a href={manualUrl(MANUAL_PASSWORD_RESET)} target="_blank" rel="noopener">
        {i18n.t('sign_in.forgotten')}
      </a>
    </form>
  );
}
