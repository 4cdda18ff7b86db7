// The sign-in page of a web console that has an LDAP directory.

import { render, screen, waitFor } from '@testing-library/react';
import { userEvent } from '@testing-library/user-event';
import { afterEach, expect, it, vi } from 'vitest';

import { loadBrowserSettings } from '../session/browserSettings';
import { SignIn } from './SignIn';

const GRANT = { token: 'session.1', scope: 'console' };

afterEach(() => {
  vi.unstubAllGlobals();
  localStorage.clear();
});

/** Fills in a name and a password. The console then answers each request with the next of `responses`. */
async function openSignIn(responses: Response[]) {
  const proofs: unknown[] = [];
  vi.stubGlobal('isSecureContext', true);
  vi.stubGlobal('fetch', (_: string, { body }: { body: string }) => {
    proofs.push(JSON.parse(body));
    return Promise.resolve(responses.shift());
  });

  const onSignedIn = vi.fn();
  const options = { origin: null, has_identity_provider: false, has_ldap: true };
  render(<SignIn initial={{ failure: 'no_session' }} options={options} settings={await loadBrowserSettings()} onSignedIn={onSignedIn} />);

  const user = userEvent.setup();
  await user.type(screen.getByLabelText('User name'), 'ada');
  await user.type(screen.getByLabelText('Password'), 'secret{Enter}');
  return { user, proofs, onSignedIn };
}

it('has a user of the directory set up an authenticator app and save the recovery codes', async () => {
  const totp = { secret: 'BASE32', qr: { size: 1, path: '' } };
  const { user, proofs, onSignedIn } = await openSignIn([Response.json({ totp }), Response.json({ grant: GRANT, recovery_codes: ['FIRST-CODE'] })]);

  await screen.findByText('BASE32');
  await user.type(screen.getByLabelText('One-time code'), '123456{Enter}');
  await screen.findByText('FIRST-CODE');
  expect(proofs[1]).toEqual({ account: 'ada', password: 'secret', code: '123456', totp_secret: 'BASE32' });
  expect(onSignedIn).not.toHaveBeenCalled();

  await user.click(screen.getByRole('button', { name: 'I have saved them' }));
  await waitFor(() => expect(onSignedIn).toHaveBeenCalledOnce());
  expect(localStorage.getItem('millpond.session')).toBe(GRANT.token);
});

it('lets a local user in while the directory is down', async () => {
  const outage = Response.json({ error: { code: 'not_allowed', message: 'no', details: { why: 'ldap_unavailable' } } }, { status: 403 });
  const { user, proofs, onSignedIn } = await openSignIn([outage, Response.json(GRANT)]);

  await screen.findByText('The directory is unavailable.');
  await user.selectOptions(screen.getByLabelText('Account'), 'local');
  await user.type(screen.getByLabelText('One-time code'), '123456{Enter}');

  await waitFor(() => expect(onSignedIn).toHaveBeenCalledOnce());
  expect(proofs[1]).toEqual({ name: 'ada', password: 'secret', code: '123456' });
});
