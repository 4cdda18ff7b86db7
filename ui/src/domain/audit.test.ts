import { expect, it } from 'vitest';

import { startWords } from '../i18n';
import { auditText } from './audit';

it.each([
  ['service_scale', 'shop', 'changed how many members the service shop has'],
  ['service_scale', null, 'changed how many members a service has'],
  ['stack_end', 'wiki', 'ended the stack wiki'],
  ['token_revoke', 'ci', 'took the token ci back'],
  ['copy_remove', null, 'removed the copy of an instance'],
  // The machine notes that it has taken the move on, which may still fail.
  ['instance_move', 'web', 'asked for web to move to another machine'],
] as const)('a line of the audit list says as much as the machine has noted: %s of %s', async (action, subject, said) => {
  const i18n = await startWords('en');
  const { key, values } = auditText({ action, subject }, 'an instance');
  expect(i18n.t(key, { ...values })).toBe(said);
});
