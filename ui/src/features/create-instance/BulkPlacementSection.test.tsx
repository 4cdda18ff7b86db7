import { act, screen, within } from '@testing-library/react';
import { userEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, expect, it } from 'vitest';

import type { PoolHost } from '../../api/generated/contract';
import { initI18n } from '../../i18n';
import { fixtureId, buildHost } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/**
 * Opens the dialog for `count` instances, in a pool of this computer and atlas. `updateHosts` returns the hosts to
 * replace.
 */
async function openDialog(count: number, updateHosts: (atlas: PoolHost) => PoolHost[]) {
  const { platform, user, ...scene } = openScene('two');
  session = scene.session;
  await screen.findByRole('button', { name: /^atlas: / });
  const [, atlas] = session.pool.getState().pool.hosts.values();
  if (!atlas) throw new Error('expected a scene with two hosts');
  act(() => platform.updatePool({ hosts: updateHosts(atlas) }));
  await user.click(await screen.findByRole('button', { name: 'New instance' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.clear(dialog.getByLabelText('Count'));
  await user.type(dialog.getByLabelText('Count'), String(count));
  return dialog;
}

it('explains that a host gets no instances because it is outside the cluster network', async () => {
  const dialog = await openDialog(2, () => [
    buildHost({ number: 2, name: 'atlas', gib: 62, clusterPeers: [{ machine: fixtureId(3), name: 'borea', state: 'up' }] }),
  ]);
  expect(await dialog.findByText(/^None on this computer: not in the cluster network/)).toBeVisible();
});

it('does not mention the cluster network if no host has joined it', async () => {
  const dialog = await openDialog(2, () => []);
  await dialog.findByText('2 on atlas');
  expect(dialog.queryByText(/^None on/)).toBeNull();
});

it('shows the refusal reason of a host that gets no instances', async () => {
  const dialog = await openDialog(2, (atlas) => [{ ...atlas, draining: true }]);
  expect(await dialog.findByText('None on atlas: atlas is in maintenance mode')).toBeVisible();
});

it('explains why a single instance avoids this computer, which a drag would prefer', async () => {
  const dialog = await openDialog(1, () => []);
  expect((await dialog.findByText('Best host: atlas')).parentElement).toHaveTextContent('this computer ranks last');
});

it('does not ask for port forwards when all ports are open', async () => {
  const dialog = await openDialog(1, () => []);
  await userEvent.selectOptions(dialog.getByLabelText('Network access'), 'lan');
  expect(dialog.queryByLabelText('Port forwards')).toBeNull();
  expect(dialog.getByLabelText('Ports shown on the instance’s page')).toHaveAccessibleDescription(/^Optional: all ports are open at the LAN address/);
});

it('hides both the host picker and the bulk placement while a bulk form is invalid', async () => {
  const dialog = await openDialog(2, () => []);
  await dialog.findByText('2 on atlas');
  await userEvent.type(dialog.getByLabelText('Group'), '一班');
  expect(dialog.queryByRole('radio')).toBeNull();
  expect(dialog.queryByText('2 on atlas')).toBeNull();
  expect(dialog.getByLabelText('Name')).toHaveAccessibleDescription(/^The instances will be named/);
  await userEvent.clear(dialog.getByLabelText('Group'));
  expect(await dialog.findByText('2 on atlas')).toBeVisible();
});

it('describes the submit button with the names that are listed twice', async () => {
  const dialog = await openDialog(1, () => []);
  await userEvent.click(dialog.getByRole('button', { name: 'Create from a list of names…' }));
  await userEvent.type(dialog.getByLabelText('Names'), '张敏、王伟、张敏');
  await dialog.findByText('3 on atlas');
  expect(dialog.getByRole('button', { name: 'Start 3' })).toHaveAccessibleDescription('Listed more than once: 张敏. Each entry gets an instance.');
});
