// The console's links to the manual.

import { act, screen, waitFor } from '@testing-library/react';
import { beforeEach, expect, it, onTestFinished } from 'vitest';

import { manualAddressOf } from '../domain/manual';
import { SECTIONS } from '../domain/route';
import { initI18n } from '../i18n';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import { openScene } from '../testing/openScene';

beforeEach(() => initI18n('en'));

async function openPoolWithProblems() {
  const problems = [{ kind: 'disk_almost_full', folder: '/srv', free_gib: 2 }, { kind: 'restart_pending' }] as const;
  const app = openScene('one', { pool: buildPool([{ number: 1, name: 'front', gib: 16, problems: [...problems] }], []) });

  onTestFinished(() => app.session.dispose());
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
  return app;
}

it('links each page to its section', async () => {
  const { session, platform, user } = await openPoolWithProblems();
  const link = screen.getByRole('link', { name: 'Manual for this page' });

  for (const page of SECTIONS) {
    act(() => session.view.getState().navigate({ page }));
    await user.click(link);
  }

  expect(platform.openedAddresses).toEqual(SECTIONS.map((page) => `manual/${manualAddressOf({ page })}`));
});

it('links an alert, and a minor problem on the page of its host, to their sections', async () => {
  const { session, platform, user } = await openPoolWithProblems();

  await user.click(await screen.findByRole('link', { name: /^Manual: front: Disk almost full/ }));
  act(() => session.view.getState().navigate({ page: 'host', id: fixtureId(1) }));
  await user.click(await screen.findByRole('link', { name: 'Manual: Reboot required' }));

  expect(platform.openedAddresses).toEqual(['manual/storage.html#see-what-uses-the-space', 'manual/updates.html#reboot-a-host-for-updates']);
});

it('opens the contents from a search for help', async () => {
  const { platform, user } = await openPoolWithProblems();

  await user.keyboard('{Control>}k{/Control}');
  await user.type(await screen.findByRole('combobox'), 'help');
  await user.click(screen.getByRole('option', { name: /^Open manual/ }));

  expect(platform.openedAddresses).toEqual(['manual/index.html']);
});
