import { act, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { startWords } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => startWords('en'));
afterEach(() => session.end());

async function guarded() {
  const opened = openScene('guarded');
  session = opened.session;
  await waitFor(() => expect(session.pool.getState().pool.order).not.toEqual([]));
  return opened;
}

it.each([
  ['begin_failover', 'failover_begin', /^No instance ever runs twice/, 'Keep them running'],
  ['end_failover', 'failover_end', /its instances then wait for somebody/, 'Leave it to people'],
] as const)('says what follows from %s, and does it after a yes', async (kind, command, follows, yes) => {
  const { user, platform } = await guarded();
  const isAsked = () => platform.asked.some(({ name }) => name === command);
  act(() => session.view.getState().openDialog({ kind }));
  expect(await screen.findByText(follows)).toBeVisible();
  expect(isAsked()).toBe(false);
  await user.click(screen.getByRole('button', { name: yes }));
  await waitFor(() => expect(isAsked()).toBe(true));
});

it('says of an instance that was started elsewhere why, and how old its disk is', async () => {
  await guarded();
  const recovered = [...session.pool.getState().pool.instances.values()].flat().find((one) => one.recovered);
  session.view.getState().select({ kind: 'instance', id: recovered?.id ?? '', tab: 'overview' });
  expect(await screen.findByText(/^It started here 12 min.*, as atlas did not answer\. Its disk is as it was 21 min/)).toBeVisible();
});
