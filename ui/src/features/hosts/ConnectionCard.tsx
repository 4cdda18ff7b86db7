import { useState } from 'react';

import type { AddHostOutcome, ApiError, LoginChallenge, PoolHost } from '../../api/generated/contract';
import { needsAgentUpgrade } from '../../domain/agentRevision';
import { Fingerprint, FingerprintInstructions } from '../../components/Fingerprint';
import { describeError } from '../../domain/errors';
import { describeHostConnection } from '../../domain/health';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { Card } from '../../primitives/Page';
import { Actions, Disclosure, Notice, Stack } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { NO_CREDENTIALS, withSecret } from './addHostFlow';
import styles from './Host.module.css';
import { LoginChallengeForm, shortLogin } from './LoginChallengeForm';
import { SshKeyHelp } from './SshKeyHelp';
import { authorizeKey, SshKeyOption } from './SshKeyOption';
import { useHostActions } from './useHostActions';

function challengeFromOutcome(outcome: AddHostOutcome | null): LoginChallenge | undefined {
  return outcome?.outcome === 'questions_asked' ? outcome.questions : undefined;
}

/** Returns the kind of secret that a connection needs, and the login or key file that it is for. */
function requiredSecret({ code, details }: ApiError): { secret: 'password' | 'passphrase'; subject: string } | undefined {
  if (code === 'authentication_failed' && details['why'] !== 'questions') {
    return { secret: 'password', subject: String(details['login'] ?? '') };
  }
  return code === 'passphrase_needed' ? { secret: 'passphrase', subject: String(details['path'] ?? '') } : undefined;
}

/**
 * Whether a login failed without a password being tried, as after every app start. The user entered nothing wrong in
 * that case.
 */
function isPasswordMissing(error: ApiError): boolean {
  const tried = String(error.details['tried'] ?? '').split(', ');
  return requiredSecret(error)?.secret === 'password' && !tried.includes('password') && !tried.includes('keyboard-interactive');
}

/** Explains why the connection is down, and prompts for whatever is needed to reconnect. */
export function ConnectionCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const [secret, setSecret] = useState('');
  const [shouldAuthorizeKey, setShouldAuthorizeKey] = useState(false);
  const [challenge, setChallenge] = useState<LoginChallenge | undefined>(undefined);
  const { wake, upgrade } = useHostActions(host);
  const { link: connection } = host;
  const now = useNow(1000, connection.state === 'unreachable');
  const awaitChallenge = async (pending: Promise<LoginChallenge | undefined>) => {
    setSecret('');
    setChallenge(undefined);
    try {
      setChallenge(await pending);
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  if (challenge && connection.state !== 'connected') {
    const submitAnswers = async (answers: string[]) => challengeFromOutcome(await session.platform.call('login_answer', { questions: challenge.id, answers }));
    return (
      <Card padded title={i18n.t('host.address')}>
        <div className={styles.trouble}>
          <LoginChallengeForm key={challenge.id} challenge={challenge} onAnswer={(answers) => void awaitChallenge(submitAnswers(answers))}>
            <Actions>
              <Button type="submit">{i18n.t('add_host.continue')}</Button>
            </Actions>
          </LoginChallengeForm>
        </div>
      </Card>
    );
  }
  if (connection.state !== 'unreachable' && connection.state !== 'refused') return null;
  // A timeout here usually means that the host is off, so do not use the generic message that it is busy.
  const isTimedOut = connection.state === 'unreachable' && connection.error.code === 'timed_out';
  const needsPassword = isPasswordMissing(connection.error);
  const { cause, remedy, details } = isTimedOut
    ? { cause: i18n.t('host.unreachable'), remedy: i18n.t('host.unreachable.remedy'), details: connection.error.message }
    : needsPassword
      ? { cause: i18n.t('host.password.again'), remedy: i18n.t('host.password.again.line'), details: connection.error.message }
      : describeError(connection.error, i18n);
  const required = requiredSecret(connection.error);
  const fingerprint = connection.error.code === 'host_key_unknown' ? connection.error.details['fingerprint'] : undefined;
  const foundAgent = connection.error.code === 'another_agent' ? connection.error.details['found'] : undefined;
  const reconnect = async () => {
    const nextChallenge = await session.platform.call('host_reconnect', {
      machine: host.id,
      answers: {
        ...(required && secret !== '' ? withSecret(NO_CREDENTIALS, required.subject, secret) : NO_CREDENTIALS),
        // The fingerprint is shown above the button, so pressing it confirms that the user has compared it.
        accepted_fingerprints: fingerprint === undefined ? [] : [String(fingerprint)],
      },
      ...(foundAgent === undefined ? {} : { accepted_agent: String(foundAgent) }),
    });
    if (shouldAuthorizeKey && !nextChallenge && secret !== '') void authorizeKey(session, host.id);
    return nextChallenge ?? undefined;
  };
  // While retrying, the message keeps changing, so the button goes above it. If input is needed, the prompt comes
  // first.
  const isRetrying = connection.state === 'unreachable' && !required && fingerprint === undefined && foundAgent === undefined;
  const submitButton = (
    <Actions>
      <Button type="submit" icon={fingerprint === undefined ? 'again' : 'key'}>
        {i18n.t(fingerprint !== undefined ? 'add_host.key.accept' : foundAgent !== undefined ? 'host.accept_agent' : 'host.reconnect')}
      </Button>
      {wake.disabledReason === undefined && (
        <Button icon="power" onClick={wake.run}>
          {wake.label}
        </Button>
      )}
    </Actions>
  );
  return (
    <Card padded title={i18n.t('host.address')} hint={i18n.format(describeHostConnection(host, now))}>
      <form
        className={styles.trouble}
        data-simulated={isRetrying}
        onSubmit={(event) => {
          event.preventDefault();
          void awaitChallenge(reconnect());
        }}
      >
        <Stack>
          {isRetrying && submitButton}
          <Notice tone={connection.state === 'refused' && !needsPassword ? 'no' : 'warn'}>
            <b>{cause}</b>
            {remedy !== undefined && <p>{remedy}</p>}
            <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
          </Notice>
          {fingerprint !== undefined && (
            <>
              <Fingerprint
                label={i18n.t('add_host.key.fingerprint')}
                type={String(connection.error.details['key_type'] ?? '')}
                fingerprint={String(fingerprint)}
              />
              <FingerprintInstructions type={String(connection.error.details['key_type'] ?? '')} />
            </>
          )}
          {!required && <SshKeyHelp error={connection.error} />}
          {connection.error.code === 'agent_missing' && host.address.kind === 'ssh' && (
            <p>
              <Button kind="primary" onClick={() => session.view.getState().openDialog({ kind: 'add_host', again: host.address })}>
                {i18n.t('install.again')}
              </Button>
            </p>
          )}
          {needsAgentUpgrade(host) && upgrade.disabledReason === undefined && (
            <p>
              <Button kind="primary" onClick={upgrade.run}>
                {upgrade.label}
              </Button>
            </p>
          )}
          {required && (
            <Field
              type="password"
              label={i18n.t(`host.${required.secret}`, { login: shortLogin(required.subject) })}
              hint={i18n.t('add_host.secret.line')}
              value={secret}
              onValue={setSecret}
            />
          )}
          {required?.secret === 'password' && <SshKeyOption checked={shouldAuthorizeKey} onCheck={setShouldAuthorizeKey} />}
          {!isRetrying && submitButton}
        </Stack>
      </form>
    </Card>
  );
}
