// From one host to a protected pool: the checklist, and changing hosts in the web console.

import { act, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import { initI18n } from '../i18n';
import { CommandRefused } from '../platform';
import { createScriptedAccount } from '../platform/testing/webConsole';
import type { Session } from '../session';
import { outliveRestart } from '../features/hosts/outliveRestart';
import { openScene } from '../testing/openScene';

let session: Session;
const account = createScriptedAccount({ id: '7', name: 'mei' });

function open(...args: Parameters<typeof openScene>) {
  const app = openScene(...args);
  session = app.session;
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('offers an action only for the open steps of the checklist, and undoes its dismissal', async () => {
  const { user } = open('one', {
    checklist: [
      { step: 'second_host', state: 'done' },
      { step: 'backups', state: 'open', obstacles: [{ kind: 'backups', cause: 'same_disk', instances: 2 }] },
      { step: 'recovery_key', state: 'waiting' },
    ],
  });
  expect(await screen.findByText('2 instances are backed up to their own disk, so one failure would take both.')).toBeVisible();
  expect(screen.getByRole('button', { name: 'Review backups' })).toBeVisible();
  expect(screen.queryByRole('button', { name: /^(Connect a host…|I have it)$/ })).toBeNull();

  await user.click(screen.getByRole('button', { name: 'Hide list' }));
  await waitFor(() => expect(screen.queryByText('Protect this pool')).toBeNull());
  await user.click(screen.getByRole('button', { name: 'Show again' }));
  expect(await screen.findByText('Protect this pool')).toBeVisible();
});

it('asks for a new sign-in before it shows the form for a host', async () => {
  const { user, platform } = open('one', { account: { ...account, isRecent: () => Promise.resolve(false) } });
  const signOut = vi.fn<() => Promise<void>>().mockResolvedValue();
  Object.assign(platform, { signOut });

  await user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await user.click(await screen.findByRole('button', { name: 'Sign in again' }));

  expect(screen.queryByLabelText('Host')).toBeNull();
  expect(signOut).toHaveBeenCalledOnce();
});

it('learns from the pool how the upgrade of the serving host has ended', async () => {
  const { platform } = open('one', { account });
  await screen.findByRole('button', { name: /^Add host/ });
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const [host] = session.pool.getState().pool.hosts.values();
  if (!host?.host) throw new Error('the scene has no connected host');
  const upgraded = { ...host, host: { ...host.host, agent_version: '9.0.0' } };

  const lost = new CommandRefused({ error: { code: 'internal', message: 'Failed to fetch', details: {} }, machine: null, request_id: '' });
  const outcome = outliveRestart(session, Promise.reject(lost), host.id, '9.0.0');
  await act(() => Promise.resolve());
  act(() => platform.updatePool({ hosts: [upgraded] }));

  expect(await outcome).toMatchObject({ outcome: 'added', machine: { host: { agent_version: '9.0.0' } } });
});
