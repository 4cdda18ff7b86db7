// A user's passkeys, password and sessions, for the console and the portal.

import { useEffect, useState, type ReactNode } from 'react';

import type { AccountChange, TotpSetup } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { describeUserAgent } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import type { AccountClient } from '../../platform';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Dialog } from '../../primitives/Dialog';
import { Card, Item, Items } from '../../primitives/Page';
import { Actions, Notice, Stack } from '../../primitives/Panel';
import { readStored, writeStored } from '../../session/browserStorage';
import { useRequest } from '../../session/useRequest';
import { AuthenticatorDialog } from './AuthenticatorDialog';
import { PasswordDialog } from './PasswordDialog';
import { SessionItem } from './SessionItem';

/** The ID of the session in which the user has last closed the dialog. */
const DISMISSED_KEY = 'millpond.account-dismissed';

type Overview = Awaited<ReturnType<AccountClient['overview']>>;

function hasOnlyAccessKey({ passkeys, recovery_codes: codes, current_session: session }: Overview): boolean {
  return session.origin.method === 'access_key' && passkeys.length === 0 && codes === null;
}

interface AccountSettingsProps {
  client: AccountClient;
  /** Opens by itself for a user who has no credentials of their own yet, until they close it in this session. */
  invites?: boolean;
  renderButton: (open: () => void) => ReactNode;
}

export function AccountSettings({ client, invites = false, renderButton }: AccountSettingsProps) {
  const i18n = useI18n();
  const [isOpen, setOpen] = useState(false);
  const [overview, setOverview] = useState<Overview>();
  const [totp, setTotp] = useState<TotpSetup>();
  const { error, run } = useRequest();
  useEffect(() => {
    const invite = (loaded: Overview) => {
      setOverview(loaded);
      if (hasOnlyAccessKey(loaded) && readStored(DISMISSED_KEY, 'sessionStorage') !== loaded.current_session.id) setOpen(true);
    };
    // The dialog reports a failure when the user opens it.
    if (invites) client.overview().then(invite, () => undefined);
  }, [client, invites]);
  const reloadAfter = (action: () => unknown) =>
    run(async () => {
      await action();
      setOverview(await client.overview());
    });
  const change = (request: AccountChange) => reloadAfter(() => client.change(request));
  const close = () => {
    if (overview) writeStored(DISMISSED_KEY, overview.current_session.id, 'sessionStorage');
    setOpen(false);
  };
  const TotpDialog = overview?.current_session.origin.method === 'ldap' ? AuthenticatorDialog : PasswordDialog;
  return (
    <>
      {renderButton(() => reloadAfter(() => setOpen(true)))}
      {totp && <TotpDialog client={client} totp={totp} onClose={() => reloadAfter(() => setTotp(undefined))} />}
      {isOpen && !totp && (
        <Dialog sheet title={i18n.t('account.title')} subtitle={overview?.current_session.user_name ?? ''} closeLabel={i18n.t('dialog.close')} onClose={close}>
          <Stack>
            <div role="alert">{error && <Notice tone="no">{describeError(error, i18n).cause}</Notice>}</div>
            {overview && (
              <>
                <Credentials
                  overview={overview}
                  onChange={change}
                  onAddPasskey={() => reloadAfter(() => client.addPasskey(describeUserAgent(navigator.userAgent)))}
                  onBeginTotp={() => run(() => client.beginTotp().then(setTotp))}
                />
                <Card title={i18n.t('account.sessions')}>
                  <Items>
                    <SessionItem session={overview.current_session} />
                    {overview.other_sessions.map((session) => (
                      <SessionItem key={session.id} session={session} onEnd={() => change({ kind: 'end_session', id: session.id })} />
                    ))}
                  </Items>
                </Card>
              </>
            )}
          </Stack>
        </Dialog>
      )}
    </>
  );
}

interface CredentialsProps {
  overview: Overview;
  onChange: (change: AccountChange) => void;
  onAddPasskey: () => void;
  onBeginTotp: () => void;
}

function Credentials({ overview, onChange, onAddPasskey, onBeginTotp }: CredentialsProps) {
  const i18n = useI18n();
  const { passkeys, recovery_codes: codes, origin } = overview;
  if (overview.current_session.origin.method === 'oidc') return <p>{i18n.t('error.not_allowed.managed_by_provider')}</p>;
  if (overview.current_session.origin.method === 'ldap') {
    return (
      <>
        <p>{i18n.t('account.ldap', { count: codes ?? 0 })}</p>
        <Actions>
          <Button icon="shield" onClick={onBeginTotp}>
            {i18n.t('account.totp.replace')}
          </Button>
        </Actions>
      </>
    );
  }

  const passkeyBlocker =
    origin === location.origin ? undefined : origin === null ? i18n.t('account.passkey.no_domain') : i18n.t('account.passkey.elsewhere', { origin });
  const removeButton = (name: string, change: AccountChange) => (
    <ConfirmButton
      label={i18n.t('account.remove')}
      confirmLabel={i18n.t('account.remove.sure')}
      description={i18n.t('account.remove.label', { name })}
      onConfirm={() => onChange(change)}
    />
  );
  return (
    <>
      {hasOnlyAccessKey(overview) ? (
        <Notice tone="warn">{i18n.t('account.invitation')}</Notice>
      ) : (
        <Card title={i18n.t('account.credentials')}>
          <Items>
            {passkeys.map(({ id, name, created_at: createdAt }) => (
              <Item key={id} icon="key" title={i18n.t('account.method.passkey')} trailing={removeButton(name, { kind: 'remove_passkey', id })}>
                {`${name} · ${formatDateTime(new Date(createdAt), i18n.locale)}`}
              </Item>
            ))}
            {codes !== null && (
              <Item icon="shield" title={i18n.t('account.method.password')} trailing={removeButton(i18n.t('sign_in.password'), { kind: 'remove_password' })}>
                {i18n.t('account.recovery.left', { count: codes })}
              </Item>
            )}
          </Items>
        </Card>
      )}
      <Actions>
        <Button icon="key" disabledReason={passkeyBlocker} onClick={onAddPasskey}>
          {i18n.t('account.passkey.add')}
        </Button>
        <Button icon="shield" onClick={onBeginTotp}>
          {i18n.t('account.password.set')}
        </Button>
      </Actions>
    </>
  );
}
