import { useState } from 'react';

import type { SignInOptions } from '../api/generated/contract';
import { LanguageSwitch } from '../components/LanguageSwitch';
import { useI18n } from '../i18n/useI18n';
import { signInWithKey, type SignedOut, type SignInFailure } from '../platform';
import { Button } from '../primitives/Button';
import { CopyableCode } from '../primitives/CopyableCode';
import { Field } from '../primitives/Field';
import { Disclosure, Notice } from '../primitives/Panel';
import type { SettingsController } from '../session/settings';
import styles from './SignIn.module.css';
import { SignInMethods } from './SignInMethods';

/** The failures that say nothing about the key. */
const TEMPORARY_FAILURES: readonly SignInFailure[] = ['unreachable', 'pool_unreachable'];

interface SignInProps {
  initial: SignedOut;
  /** Only the web console has them. */
  options?: SignInOptions | undefined;
  settings: SettingsController;
  onSignedIn: () => void;
}

/** Says why the browser is not signed in, and offers the ways to sign in. */
export function SignIn({ initial, options, settings, onSignedIn }: SignInProps) {
  const i18n = useI18n();
  const [{ failure, key: failedKey, detail }, setState] = useState(initial);
  const [input, setInput] = useState('');
  const [isBusy, setBusy] = useState(false);
  const busyReason = isBusy ? i18n.t('dialog.working') : undefined;

  const attempt = async (signIn: () => Promise<SignedOut | undefined>) => {
    if (isBusy) return;
    setBusy(true);
    const next = await signIn();
    if (next === undefined) {
      onSignedIn();
      return;
    }
    setState(next);
    setBusy(false);
  };
  const submit = async (key: string) => {
    if (key.trim() !== '') await attempt(() => signInWithKey(key).then((next) => next && { failure: next, key }));
  };
  const keyForm = (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        void submit(input);
      }}
    >
      <Field label={i18n.t('sign_in.key')} hint={i18n.t('sign_in.key.hint')} value={input} onValue={setInput} autoCapitalize="characters" autoCorrect="off" />
      <Button wide kind="primary" type="submit" disabledReason={input.trim() === '' ? i18n.t('sign_in.key.empty') : busyReason}>
        {i18n.t('sign_in.submit')}
      </Button>
    </form>
  );

  return (
    <main className={styles.page}>
      <div className={styles.card}>
        <header>
          <h1>{i18n.t('sign_in.title')}</h1>
          <LanguageSwitch settings={settings} />
        </header>
        <div role="status">
          {failure === 'no_session' ? (
            <p>{i18n.t('sign_in.no_session')}</p>
          ) : (
            <Notice tone="warn">
              <b>{i18n.t(`sign_in.${failure}`)}</b>
              <p>{i18n.t(`sign_in.${failure}.remedy`)}</p>
              {detail !== undefined && <p lang="en">{detail}</p>}
            </Notice>
          )}
        </div>
        {failedKey !== undefined && input === '' && TEMPORARY_FAILURES.includes(failure) && (
          <Button wide icon="again" disabledReason={busyReason} onClick={() => void submit(failedKey)}>
            {i18n.t('sign_in.retry')}
          </Button>
        )}
        {options ? (
          <>
            <SignInMethods options={options} busyReason={busyReason} attempt={(signIn) => void attempt(signIn)} />
            <Disclosure title={i18n.t('sign_in.first_time')} startsOpen={initial.failure === 'unknown_key'}>
              {keyForm}
            </Disclosure>
          </>
        ) : (
          <>
            {keyForm}
            <Disclosure title={i18n.t('sign_in.admin')} startsOpen={failure === 'invalid_link'}>
              <p>{i18n.t('sign_in.remedy')}</p>
              <CopyableCode label={i18n.t('sign_in.admin')} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} text="millpond login-link" />
            </Disclosure>
          </>
        )}
      </div>
    </main>
  );
}
