// Rehearsals, from their start to their end.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/bulk-actions/BulkActionDialog';
import '../features/rehearsals/ExtendRehearsalDialog';
import '../features/rehearsals/RehearseDialog';
import './pages/InstancePage';
import { findInstance } from '../domain/pool';
import type { InstanceTab } from '../domain/route';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const WEB = fixtureId(100_001);
const DB = fixtureId(100_002);
const MAIL_COPY = fixtureId(100_004);

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openPool(script: Partial<Script> = {}) {
  const app = openScene('rehearsal', script);
  session = app.session;
  await screen.findByRole('button', { name: /^web, / });
  return app;
}

function showInstance(id: string, tab: InstanceTab = 'overview') {
  act(() => session.view.getState().navigate({ page: 'instance', id, tab }));
}

const findDialog = async (name: string) => within(await screen.findByRole('dialog', { name }));
const listNames = () => [...session.pool.getState().pool.instances.values()].flat().map(({ spec }) => spec.name);

it('starts, extends and discards a rehearsal of two instances', async () => {
  const { user, platform } = await openPool();
  showInstance(WEB);
  await user.click(await screen.findByRole('button', { name: 'More' }));
  await user.click(screen.getByRole('menuitem', { name: /^Rehearse…/ }));

  const form = await findDialog('Rehearse');
  await user.click(form.getByRole('checkbox', { name: 'db' }));
  await user.selectOptions(form.getByLabelText('Discard after'), '4 hours');
  await form.findByText('db-rehearsal');
  await user.click(form.getByRole('button', { name: 'Start rehearsal' }));

  const card = within(await screen.findByRole('region', { name: 'Sealed copy of web' }));
  const [start] = platform.commands.flatMap((command) => (command.name === 'rehearsal_start' ? [command.args] : []));
  expect(start).toMatchObject({ instances: [WEB, DB], as_of: null, lifetime_s: 4 * 3600 });
  expect(card.getByText('10.77.1.1')).toBeVisible();
  expect(card.getByRole('link', { name: 'db-rehearsal' })).toBeVisible();
  expect(screen.getByText(/SSH cannot reach a copy/)).toBeVisible();

  await user.click(card.getByRole('button', { name: 'Extend' }));
  await user.click((await findDialog('Extend rehearsal')).getByRole('button', { name: 'Extend rehearsal' }));
  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  expect(platform.commands).toContainEqual({ name: 'rehearsal_extend', args: { rehearsal: start?.batch, lifetime_s: 24 * 3600 } });

  await user.click(card.getByRole('button', { name: 'Discard rehearsal…' }));
  const confirmation = await findDialog('Discard 2 copies?');
  expect(confirmation.getByText(/lost for good/)).toBeVisible();
  await user.click(confirmation.getByRole('button', { name: 'Discard 2 copies' }));

  await waitFor(() => expect(session.toasts.getState().toasts.at(-1)?.body).toMatchObject({ message: { key: 'bulk.discard.done' } }));
  expect(session.toasts.getState().toasts.at(-1)?.action).toBeUndefined();
  await waitFor(() => expect(listNames()).toEqual(['web', 'db', 'mail', 'mail-rehearsal']));
});

it('starts from a restore point, and names a copy that has failed before it leads to the others', async () => {
  const error = { code: 'insufficient_memory', message: 'no', details: { needed_mib: 8192, free_mib: 2560 } } as const;
  const { user, platform } = await openPool({
    refuse: (command) => (command.name === 'rehearsal_start' && command.args.instances.join() === DB ? error : undefined),
  });
  showInstance(WEB, 'backups');
  const menus = await screen.findAllByRole('button', { name: /^More actions for the restore point/ });
  await user.click(menus[1] as HTMLElement);
  await user.click(screen.getByRole('menuitem', { name: /^Rehearse…/ }));

  const form = await findDialog('Rehearse');
  await user.click(form.getByRole('checkbox', { name: 'db' }));
  await form.findByText('db-rehearsal');
  expect(form.getAllByText(/^Restore point of /)).toHaveLength(2);
  await user.click(form.getByRole('button', { name: 'Start rehearsal' }));

  expect(await form.findByRole('alert')).toHaveTextContent(/Failed for db-rehearsal.*8 GiB needed.*a host that can read the backup/);
  const [start] = platform.commands.flatMap((command) => (command.name === 'rehearsal_start' ? [command.args] : []));
  expect(Date.now() - Date.parse(start?.as_of ?? '')).toBeGreaterThan(24 * 3_600_000);

  await user.click(await form.findByRole('button', { name: 'Open the copies' }));
  expect(await screen.findByRole('region', { name: 'Sealed copy of web' })).toBeVisible();
});

it('names the host that has no room for a copy, and a remedy that the dialog offers', async () => {
  const error = { code: 'insufficient_memory', message: 'no', details: { needed_mib: 8192, free_mib: 2560 } } as const;
  const { user } = await openPool({
    refuse: (command) => (command.name === 'rehearsal_start' && command.args.instances.join() === DB ? error : undefined),
  });
  act(() => session.view.getState().openDialog({ kind: 'rehearse', ids: [WEB, DB] }));

  const form = await findDialog('Rehearse');
  await form.findByText('db-rehearsal');
  await user.click(form.getByRole('button', { name: 'Start rehearsal' }));

  expect(await form.findByRole('alert')).toHaveTextContent(/memory on atlas: 8 GiB needed.*rehearse from a restore point/);
});

it('never brings the end of a rehearsal forward', async () => {
  const { platform } = await openPool();
  const extend = (hours: number) => act(() => platform.call('rehearsal_extend', { rehearsal: fixtureId(5000), lifetime_s: hours * 3600 }));
  await extend(72);
  await extend(1);

  const hoursLeft = () => (Date.parse(findInstance(session.pool.getState().pool, MAIL_COPY)?.instance.rehearsal?.expires_at ?? '') - Date.now()) / 3_600_000;
  await waitFor(() => expect(hoursLeft()).toBeCloseTo(72, 0));
});

it('marks a copy on the map, and warns of its end until it is extended', async () => {
  const { user } = await openPool();
  expect(screen.getByRole('button', { name: /^mail-rehearsal, .* · rehearsal copy of mail/ })).toHaveAttribute('data-instance-id', MAIL_COPY);

  await screen.findByText('rehearsal-00001388 is about to expire');
  await user.click(screen.getByRole('button', { name: 'Extend' }));
  await user.click((await findDialog('Extend rehearsal')).getByRole('button', { name: 'Extend rehearsal' }));

  // The host's health report still has the problem.
  await waitFor(() => expect(screen.queryByText('rehearsal-00001388 is about to expire')).toBeNull());
});
