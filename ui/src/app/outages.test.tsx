// The HA page while a host is down.

import { act, screen } from '@testing-library/react';
import { expect, it, onTestFinished } from 'vitest';

// Preload the on-demand page, so that queries do not time out on a busy computer.
import './pages/HaPage';
import { initI18n } from '../i18n';
import { openScene } from '../testing/openScene';

it('names the missing voter and what has failed over from it', async () => {
  await initI18n('en');
  const { session } = openScene('ha_enabled');
  onTestFinished(() => session.dispose());
  act(() => session.view.getState().navigate({ page: 'ha' }));

  expect(await screen.findByText('The voting host atlas is unreachable.')).toBeVisible();
  expect(screen.getByRole('link', { name: /^web failed over to borea 1\d min/ })).toBeVisible();
});
