// Severities of notifications, and the settings of mail servers as a form edits them.

import type { MailEncryption, MailServer, NotificationSeverity } from '../api/generated/contract';
import { isSameValue } from './equality';

export const SEVERITIES = ['info', 'warning', 'critical'] as const satisfies readonly NotificationSeverity[];

export const MAIL_PROVIDERS = ['microsoft365', 'gmail', 'other'] as const;
export type MailProvider = (typeof MAIL_PROVIDERS)[number];

export const MAIL_AUTHENTICATIONS = ['password', 'oauth2', 'none'] as const;
export type MailAuthentication = (typeof MAIL_AUTHENTICATIONS)[number];

export const MAIL_PORTS = { starttls: 587, tls: 465, none: 25 } as const satisfies Partial<Record<MailEncryption, number>>;

const MICROSOFT_HOST = 'smtp.office365.com';
const MICROSOFT_SCOPE = 'https://outlook.office365.com/.default';
const MICROSOFT_TOKEN_URL = /^https:\/\/login\.microsoftonline\.com\/([^/]+)\/oauth2\/v2\.0\/token$/;
const GMAIL_HOST = 'smtp.gmail.com';

/** The fields of the mail server's form. An empty secret keeps the stored one. */
export interface MailServerDraft {
  provider: MailProvider;
  host: string;
  port: string;
  encryption: keyof typeof MAIL_PORTS;
  sender: string;
  authentication: MailAuthentication;
  username: string;
  password: string;
  tenant: string;
  tokenUrl: string;
  clientId: string;
  clientSecret: string;
  scope: string;
  usesRefreshToken: boolean;
  refreshToken: string;
  caCertificate: string;
}

/** Returns the form for a stored server. It shows a provider's short form only if that loses no setting. */
export function createMailServerDraft(server: MailServer | undefined): MailServerDraft {
  const oauth2 = server?.oauth2;
  const draft: MailServerDraft = {
    provider: 'other',
    host: server?.host ?? '',
    port: String(server?.port ?? MAIL_PORTS.starttls),
    encryption: server && server.encryption !== 'unknown' ? server.encryption : 'starttls',
    sender: server?.sender ?? '',
    authentication: findAuthentication(server),
    username: server?.username ?? '',
    password: '',
    tenant: MICROSOFT_TOKEN_URL.exec(oauth2?.token_url ?? '')?.[1] ?? '',
    tokenUrl: oauth2?.token_url ?? '',
    clientId: oauth2?.client_id ?? '',
    clientSecret: '',
    scope: oauth2?.scope ?? '',
    usesRefreshToken: oauth2?.refresh_token !== undefined,
    refreshToken: '',
    caCertificate: server?.ca_certificate ?? '',
  };

  const provider = MAIL_PROVIDERS.find((candidate) => isSameValue(toMailServer({ ...draft, provider: candidate }), toMailServer(draft)));
  return { ...draft, provider: provider ?? 'other' };
}

function findAuthentication(server: MailServer | undefined): MailAuthentication {
  if (server?.oauth2) return 'oauth2';
  return server?.username === '' ? 'none' : 'password';
}

export function toMailServer(form: MailServerDraft): MailServer {
  const draft = applyProvider(form);
  const authentication = draft.encryption === 'none' ? 'none' : draft.authentication;
  const oauth2 = {
    token_url: draft.tokenUrl.trim(),
    client_id: draft.clientId.trim(),
    client_secret: draft.clientSecret.trim(),
    scope: draft.scope.trim(),
    ...(draft.usesRefreshToken && { refresh_token: draft.refreshToken.trim() }),
  };

  return {
    host: draft.host.trim(),
    port: Number(draft.port),
    encryption: draft.encryption,
    sender: draft.sender.trim(),
    username: authentication === 'none' ? '' : draft.username.trim(),
    password: authentication === 'password' ? draft.password : '',
    ...(authentication === 'oauth2' && { oauth2 }),
    ...(draft.caCertificate.trim() !== '' && { ca_certificate: draft.caCertificate }),
  };
}

/**
 * Whether an empty secret in this form stands for the stored one. An agent keeps a secret only for the server that already
 * gets it, and another CA could vouch for another server.
 */
export function keepsStoredSecrets(draft: MailServerDraft, stored: MailServer): boolean {
  const recipientOf = ({ host, ca_certificate: ca, oauth2 }: MailServer) => ({ host, ca, tokenUrl: oauth2?.token_url });
  return stored.username !== '' && isSameValue(recipientOf(toMailServer(draft)), recipientOf(stored));
}

/** Fills in the fields that a provider's short form hides. Both providers send as the account that authenticates. */
function applyProvider(draft: MailServerDraft): MailServerDraft {
  const common = { ...draft, port: String(MAIL_PORTS.starttls), encryption: 'starttls', username: draft.sender, caCertificate: '' } as const;
  switch (draft.provider) {
    // Exchange Online disables passwords for SMTP by default.
    case 'microsoft365':
      return {
        ...common,
        host: MICROSOFT_HOST,
        authentication: 'oauth2',
        tokenUrl: `https://login.microsoftonline.com/${encodeURIComponent(draft.tenant.trim())}/oauth2/v2.0/token`,
        scope: MICROSOFT_SCOPE,
        usesRefreshToken: false,
      };
    case 'gmail':
      return { ...common, host: GMAIL_HOST, authentication: 'password' };
    case 'other':
      return draft;
  }
}
