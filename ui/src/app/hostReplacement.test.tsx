// Replacing a host and recovering the quorum, from the High availability page.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HaPage';
import '../features/replacement/RecoverQuorumDialog';
import '../features/replacement/ReplaceHostDialog';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openDialog(button: string, ...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  act(() => session.view.getState().navigate({ page: 'ha' }));
  await app.user.click(await screen.findByRole('button', { name: button }));
  const sent = (name: string) => app.platform.commands.filter((command) => command.name === name).map(({ args }) => args);
  const find = (name: string) => [...session.pool.getState().pool.hosts.values()].find((host) => host.name === name);
  return { user: app.user, dialog: within(await screen.findByRole('dialog')), sent, find };
}

it('replaces a failed host only once it is confirmed to be off, and shows the progress', async () => {
  const { user, dialog, sent, find } = await openDialog('Replace host…', 'ha_enabled');
  const confirmation = await dialog.findByRole('checkbox', { name: /^atlas is powered off for good/ });
  const start = dialog.getByRole('button', { name: 'Replace host' });
  await user.click(start);
  expect(sent('replace_host')).toEqual([]);
  await user.click(confirmation);
  await user.click(start);
  expect(sent('replace_host')).toEqual([{ host: find('cygnus')?.id, request: { host: find('atlas')?.host?.id, force: true } }]);
  expect(await screen.findByRole('region', { name: 'Replace host atlas' })).toHaveTextContent(/Set up the voting host.*Step 2 of 6/);
});

it('does not carry the confirmation over to a host that is running', async () => {
  const { user, dialog, sent, find } = await openDialog('Replace host…', 'ha_enabled');
  await user.click(await dialog.findByRole('checkbox'));
  await user.selectOptions(dialog.getByRole('combobox', { name: 'Host to replace' }), 'borea');
  expect(await dialog.findByText('Migrate web, to cygnus where they fit')).toBeVisible();
  await user.click(dialog.getByRole('button', { name: 'Replace host' }));
  expect(sent('replace_host')).toMatchObject([{ request: { host: find('borea')?.host?.id, force: false } }]);
});

it('names the obstacle of a replacement', async () => {
  const error = { code: 'replacement_failed', message: 'no', details: { why: 'busy', host: 'cygnus' } } as const;
  const { dialog } = await openDialog('Replace host…', 'ha_enabled', { refuse: ({ name }) => (name === 'preview_host_replacement' ? error : undefined) });
  await waitFor(() => expect(dialog.getByRole('button', { name: 'Replace host' })).toHaveAccessibleDescription(/cygnus is busy with another replacement/));
});

it('recovers the quorum without the voting hosts that are down', async () => {
  const { user, dialog, sent, find } = await openDialog('Recover quorum…', 'no_quorum');
  const start = dialog.getByRole('button', { name: 'Recover quorum' });
  await user.click(start);
  expect(sent('quorum_recover')).toEqual([]);
  await user.click(await dialog.findByRole('checkbox', { name: /^Powered off for good: atlas and borea/ }));
  await user.click(start);
  expect(sent('quorum_recover')).toEqual([{ machine: find('cygnus')?.id, failed: [find('atlas')?.host?.id, find('borea')?.host?.id] }]);
  expect(await screen.findByRole('region', { name: 'Recover quorum without atlas, borea' })).toBeVisible();
});
