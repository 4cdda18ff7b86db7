import { act, fireEvent, render, screen } from '@testing-library/react';
import { expect, it } from 'vitest';

import { createScriptedAccount } from '../../platform/testing/webConsole';
import { loadBrowserSettings } from '../../session/browserSettings';
import { AccountSettings } from './AccountSettings';

async function loadPage(sessionId: string) {
  await loadBrowserSettings();
  const account = createScriptedAccount({ id: '7', name: 'mei' });
  const { current_session: session, ...rest } = await account.overview();
  const overview = Promise.resolve({ ...rest, current_session: { ...session, id: sessionId, origin: { ...session.origin, method: 'access_key' as const } } });

  const page = render(<AccountSettings invites client={{ ...account, overview: () => overview }} renderButton={() => null} />);
  await act(() => overview);
  return page;
}

it('invites a user without credentials once in each session', async () => {
  const first = await loadPage('monday');
  fireEvent.click(screen.getByRole('button', { name: 'Close' }));
  first.unmount();

  const reloaded = await loadPage('monday');
  expect(screen.queryByRole('dialog')).toBeNull();
  reloaded.unmount();

  await loadPage('tuesday');
  expect(screen.getByRole('dialog', { name: 'Account' })).toBeVisible();
});
