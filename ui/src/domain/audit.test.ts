// @vitest-environment jsdom
import { expect, it } from 'vitest';

import { initI18n } from '../i18n';
import { describeAuditEntry, parsePoolUserLogin } from './audit';

it.each([
  ['service_scale', 'shop', 'scaled the service shop'],
  ['service_scale', null, 'scaled a service'],
  ['stack_end', 'wiki', 'deleted the stack wiki'],
  ['token_revoke', 'ci', 'revoked the API token ci'],
  ['deleted_remove', 'web', 'permanently deleted web from the recycle bin'],
  ['registry_remove', 'registry.lan:5000', 'removed the settings of the registry registry.lan:5000'],
  ['copy_remove', null, 'deleted the replica of an instance'],
  // The host logs only that it accepted the migration, which may still fail.
  ['instance_move', 'web', 'requested migration of web'],
] as const)('describes an audit entry using only what the host logged: %s of %s', async (action, subject, expected) => {
  const i18n = await initI18n('en');
  const { key, values } = describeAuditEntry({ action, subject }, 'an instance');
  expect(i18n.t(key, { ...values })).toBe(expected);
});

it.each(['pool user lin (via millpond-web)', 'pool user lin (via millpond-web)@atlas', 'pool user lin (via millpond-web) (via root)'])(
  'finds the user in %s',
  (login) => expect(parsePoolUserLogin(login)).toEqual({ name: 'lin', via: 'millpond-web' }),
);
