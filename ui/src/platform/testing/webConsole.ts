// A scripted web console and the pool's certificates.

import type {
  CertificateStatus,
  CertificateWarning,
  LdapSettings,
  RefusedIdentity,
  SetCertificate,
  WebConsoleProxy,
  WebConsoleSettings,
  WebConsoleStatus,
} from '../../api/generated/contract';
import type { AccountClient } from '../platform';

export class ScriptedWebConsole {
  settings: WebConsoleSettings | null = null;
  proxy: WebConsoleProxy | undefined;
  ldap: LdapSettings | undefined;
  refused: RefusedIdentity[] = [];
  /** What the preview of any certificate finds. */
  certificateWarnings: CertificateWarning[] = [];
  readonly certificates = new Map<string, CertificateStatus>();

  status(): WebConsoleStatus {
    const { settings, proxy, ldap } = this;
    const urls = settings ? [`https://${settings.domain ?? '192.168.1.10'}:${String(settings.port)}`] : [];
    return { settings, urls, fingerprint: null, is_running: settings !== null, problem: null, ...(proxy && { proxy }), ...(ldap && { ldap }) };
  }

  setCertificate(id: string, { acme }: SetCertificate): null {
    this.certificates.set(id, { id, name: id, acme: acme ?? null, expires_at: '2099-01-01T12:00:00Z', is_pending: false, problem: null });
    return null;
  }
}

/** The account of a user who signed in with single sign-on, and so has no credentials to change. */
export function createScriptedAccount(user: { id: string; name: string }): AccountClient {
  const refuse = () => Promise.reject(new Error('not scripted'));
  const session = {
    id: 'current',
    user: user.id,
    user_name: user.name,
    origin: { method: 'oidc', address: '192.168.1.20', user_agent: 'Firefox' },
    started_at: '2026-01-01T08:00:00Z',
    expires_at: '2099-01-01T08:00:00Z',
  } as const;

  return {
    overview: () =>
      Promise.resolve({
        passkeys: [],
        recovery_codes: null,
        current_session: session,
        other_sessions: [],
        origin: null,
        has_identity_provider: true,
        has_ldap: false,
      }),
    change: refuse,
    addPasskey: refuse,
    beginTotp: refuse,
    isRecent: () => Promise.resolve(true),
  };
}
