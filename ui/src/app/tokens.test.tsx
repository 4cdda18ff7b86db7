import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { startWords } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => startWords('en'));
afterEach(() => session.end());

it('makes a token that is shown once, and takes it back', async () => {
  const { user, platform, session: opened } = openScene('guarded');
  session = opened;
  act(() => session.view.getState().openDialog({ kind: 'tokens' }));
  const dialog = await screen.findByRole('dialog', { name: 'Access for programs' });
  await user.type(within(dialog).getByLabelText('What it is for'), 'nightly tests');
  await user.selectOptions(within(dialog).getByLabelText('What it allows'), 'Also start and stop instances');
  await user.type(within(dialog).getByLabelText('Only for the instances of this group'), 'class');
  await user.selectOptions(within(dialog).getByLabelText('How long it lasts'), 'Until it is taken back');
  await user.click(within(dialog).getByRole('button', { name: 'Make a token' }));
  expect(await within(dialog).findByText(/Authorization: Bearer millpond_/)).toBeVisible();
  expect(platform.asked.find(({ name }) => name === 'token_create')).toMatchObject({
    args: { token: { name: 'nightly tests', rights: ['look', 'switch'], groups: ['class'] } },
  });
  expect(within(dialog).getByText(/only class · Until it is taken back/)).toBeVisible();

  await user.click(within(dialog).getByRole('button', { name: 'Take back' }));
  await waitFor(() => expect(within(dialog).queryByText(/Bearer/)).toBeNull());
  expect(within(dialog).queryByRole('button', { name: 'Take back' })).toBeNull();
});

it('says step by step what to do where most of those that decide are gone', async () => {
  const { session: opened } = openScene('undecided');
  session = opened;
  expect(await screen.findByText(/Nobody decides at the moment: atlas and borea do not answer/)).toBeVisible();
  expect(screen.getByText(/Switch one of them on/)).toBeVisible();
  expect(screen.getByRole('button', { name: 'Leave it to people again…' })).toBeEnabled();
});
