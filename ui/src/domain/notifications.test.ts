import { expect, it } from 'vitest';

import { createMailServerDraft, keepsStoredSecrets, toMailServer } from './notifications';

const EMPTY = createMailServerDraft(undefined);

it('derives the settings of Microsoft 365 from a tenant and an application', () => {
  const form = { sender: 'pool@example.org', tenant: ' example.org ', clientId: 'client', clientSecret: 'secret', password: 'left over' };

  expect(toMailServer({ ...EMPTY, ...form, provider: 'microsoft365' })).toEqual({
    host: 'smtp.office365.com',
    port: 587,
    encryption: 'starttls',
    sender: 'pool@example.org',
    username: 'pool@example.org',
    password: '',
    oauth2: {
      token_url: 'https://login.microsoftonline.com/example.org/oauth2/v2.0/token',
      client_id: 'client',
      client_secret: 'secret',
      scope: 'https://outlook.office365.com/.default',
    },
  });
});

it('reopens a provider’s short form only if it loses no setting', () => {
  const gmail = toMailServer({ ...EMPTY, provider: 'gmail', sender: 'pool@example.org' });
  const microsoft = toMailServer({ ...EMPTY, provider: 'microsoft365', sender: 'pool@example.org', tenant: 'example.org' });
  const servers = [gmail, microsoft, { ...gmail, port: 465, encryption: 'tls' as const }, { ...microsoft, sender: 'alias@example.org' }];

  const drafts = servers.map(createMailServerDraft);

  expect(drafts.map(({ provider }) => provider)).toEqual(['gmail', 'microsoft365', 'other', 'other']);
  expect(drafts.map(toMailServer)).toEqual(servers);
});

it('sends no credentials without encryption', () => {
  const server = toMailServer({ ...EMPTY, encryption: 'none', username: 'pool', password: 'secret' });
  expect(server).toMatchObject({ username: '', password: '' });
});

it.each([
  [{ port: '2525', sender: 'other@example.org' }, true],
  [{ host: 'smtp.example.net' }, false],
  [{ caCertificate: 'PEM' }, false],
  [{ authentication: 'oauth2' }, false],
] as const)('after the edit %o, promises the stored secret: %s', (edit, isKept) => {
  const stored = { host: 'smtp.example.org', port: 587, encryption: 'starttls', sender: 'pool@example.org', username: 'pool', password: '' } as const;
  expect(keepsStoredSecrets({ ...createMailServerDraft(stored), ...edit }, stored)).toBe(isKept);
});
