import { useState } from 'react';

import type { PoolHost, WebConsoleSettings, WebConsoleStatus } from '../../api/generated/contract';
import { SessionItem } from '../../components/account/SessionItem';
import { CertificateState } from '../../components/CertificateState';
import { Link } from '../../components/Link';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { findRecordHost, WEB_CONSOLE_CERTIFICATE } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Card, Items, Status } from '../../primitives/Page';
import { Actions, Disclosure, Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';
import { LdapDialog } from './LdapDialog';
import { RefusedIdentities } from './RefusedIdentities';
import { ReverseProxyDialog } from './ReverseProxyDialog';
import { WebConsoleDialog } from './WebConsoleDialog';

const REFRESH_INTERVAL_MS = 5000;

/** Enables the web console, and shows its addresses, hosts, certificate and sessions. */
export function WebConsoleCard() {
  const { platform, pool, toasts, view } = useSession();
  const i18n = useI18n();
  const host = pool((state) => findRecordHost(state.pool.hosts)?.id);
  const { data: status, error, reload } = useQuery('get_web_console', host === undefined ? undefined : { host }, REFRESH_INTERVAL_MS);
  const [dialog, setDialog] = useState<'settings' | 'ldap' | 'proxy'>();
  if (host === undefined) return null;
  const settings = status?.settings;
  const close = () => setDialog(undefined);
  const disable = () => void platform.call('disable_web_console', { host }).then(reload, (thrown: unknown) => showCommandError(toasts, thrown));
  return (
    <Card padded title={i18n.t('web_console.title')}>
      <Stack>
        {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
        {settings ? <Details host={host} status={status} settings={settings} /> : <p>{i18n.t('web_console.line')}</p>}
        <Actions>
          {status && (
            <Button small onClick={() => setDialog('settings')}>
              {i18n.t(settings ? 'web_console.edit' : 'web_console.enable')}
            </Button>
          )}
          {settings && (
            <>
              <Button
                small
                onClick={() => view.getState().openDialog({ kind: 'certificate', id: WEB_CONSOLE_CERTIFICATE, domain: settings.domain ?? undefined })}
              >
                {i18n.t('services.certificate')}
              </Button>
              <Button small onClick={() => setDialog('ldap')}>
                {i18n.t('web_console.ldap')}
              </Button>
              {settings.domain && (
                <Button small onClick={() => setDialog('proxy')}>
                  {i18n.t('web_console.proxy')}
                </Button>
              )}
              <ConfirmButton
                label={i18n.t('web_console.disable')}
                confirmLabel={i18n.t('web_console.disable.sure')}
                description={i18n.t('web_console.disable')}
                onConfirm={disable}
              />
            </>
          )}
        </Actions>
      </Stack>
      {dialog === 'settings' && <WebConsoleDialog host={host} current={settings ?? undefined} proxy={status?.proxy} onSaved={reload} onClose={close} />}
      {dialog === 'ldap' && <LdapDialog host={host} current={status?.ldap} onSaved={reload} onClose={close} />}
      {dialog === 'proxy' && settings?.domain && (
        <ReverseProxyDialog host={host} domain={settings.domain} current={status?.proxy} onSaved={reload} onClose={close} />
      )}
    </Card>
  );
}

function Details({ host, status, settings }: { host: string; status: WebConsoleStatus; settings: WebConsoleSettings }) {
  const { platform, pool, toasts } = useSession();
  const i18n = useI18n();
  const hosts = [...pool((state) => state.pool.hosts).values()];
  const serving = hosts.filter(({ id, host: info }) => (settings.hosts.length === 0 ? id === host || info?.links : settings.hosts.includes(info?.id ?? '')));
  const certificate = useQuery('list_certificates', { host }, REFRESH_INTERVAL_MS).data?.find(({ id }) => id === WEB_CONSOLE_CERTIFICATE);
  const { data: sessions = [], reload } = useQuery('list_web_sessions', { host }, REFRESH_INTERVAL_MS);
  const endSession = (id: string, session: string) =>
    void platform.call('end_web_session', { host, id, session }).then(reload, (thrown: unknown) => showCommandError(toasts, thrown));
  return (
    <>
      <CopyableCode label={i18n.t('web_console.addresses')} text={status.urls.join('\n')} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
      <Facts>
        {serving.map((server) => (
          <Fact key={server.id} name={createHostNamer(i18n).title(server)}>
            <ServerState host={server} />
          </Fact>
        ))}
        <Fact name={i18n.t('web_console.certificate')} note={status.fingerprint ?? undefined}>
          {certificate ? <CertificateState certificate={certificate} /> : i18n.t('web_console.self_signed')}
        </Fact>
        {status.ldap && <Fact name={i18n.t('web_console.ldap.title')}>{status.ldap.servers.join(' · ')}</Fact>}
      </Facts>
      {sessions.length === 0 ? (
        <Link to={{ page: 'users' }}>{i18n.t('web_console.first_user')}</Link>
      ) : (
        <Disclosure title={i18n.t('web_console.sessions', { count: sessions.length })}>
          <Items>
            {sessions.map((session) => (
              <SessionItem key={session.id} session={session} onEnd={() => endSession(session.user, session.id)} />
            ))}
          </Items>
        </Disclosure>
      )}
      {(settings.oidc ?? status.ldap) && <RefusedIdentities host={host} />}
    </>
  );
}

function ServerState({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const { data, error } = useQuery('get_web_console', { host: host.id }, REFRESH_INTERVAL_MS);
  if (host.link.state !== 'connected') return <Status tone="warn">{i18n.t('host.state.unreachable')}</Status>;
  const problem = error ? formatError(error, i18n) : data?.problem;
  if (problem) return <Status tone="no">{problem}</Status>;
  return data?.is_running ? <Status tone="ok">{i18n.t('web_console.running')}</Status> : i18n.t('web_console.starting');
}
