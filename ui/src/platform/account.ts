// The client of `/api/account`, by which a user of the web console manages their own credentials and sessions.

import type { AccountChange, AccountOverview, Challenge, SignInOptions, TotpSetup } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import { isWebConsoleToken, requestJson } from './browserSession';
import { createPasskey } from './passkeys';
import { CommandRefused, type AccountClient } from './platform';

/** Returns undefined for a session of `millpond serve`, which has no accounts. */
export function createAccountClient(token: string): AccountClient | undefined {
  if (!isWebConsoleToken(token)) return undefined;
  const request = <Result>(path: string, body?: object) => requestJson<Result>(token, `/api/${path}`, uuidV7(), body);
  const change = (body: AccountChange) => request<string[]>('account', body);
  return {
    overview: async () => ({ ...(await request<AccountOverview>('account')), ...(await request<SignInOptions>('sign-in')) }),
    change,
    beginTotp: () => request<TotpSetup>('account/totp', {}),
    isRecent: () => request<boolean>('account/recent'),
    addPasskey: async (name) => {
      const challenge = await request<Challenge>('account/passkey', {});
      let credential: unknown;
      try {
        credential = await createPasskey(challenge);
      } catch (thrown) {
        throw new CommandRefused({ error: { code: 'not_allowed', message: String(thrown), details: { why: 'no_passkey' } }, machine: null, request_id: '' });
      }
      await change({ kind: 'add_passkey', name, ceremony: challenge.ceremony, credential });
    },
  };
}
