// Container images: from a dropped name to the Container tab.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/create-instance/NewInstanceDialog';
import '../features/instances/container/EditContainerDialog';
import '../features/services/CreateServiceDialog';
import './pages/InstancePage';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('creates an instance on the host that an image name is dropped on', async () => {
  const { user, platform, ...app } = openScene('two');
  session = app.session;
  const findTank = () => document.querySelector('[data-machine-name="atlas"]');
  await waitFor(() => expect(findTank()).not.toBeNull());
  const machine = findTank()?.getAttribute('data-machine-id');
  fireEvent.drop(findTank() ?? document, { dataTransfer: { types: ['text/plain'], getData: () => 'docker pull ghcr.io/ada/shop:2' } });
  const dialog = within(await screen.findByRole('dialog'));
  fireEvent.change(dialog.getByLabelText('Variables'), { target: { value: 'MODE=a b' } });
  await user.type(dialog.getByLabelText('Name'), '{Enter}');
  const spec = { image: 'ghcr.io/ada/shop:2', memory_mib: 512, ports: [{ guest: 80 }], container: { environment: { MODE: 'a b' } } };
  expect(platform.commands.filter(({ name }) => name === 'instance_create')).toMatchObject([{ args: { machine, request: { name_prefix: 'shop', spec } } }]);
});

it('shows the log of a failing container as text, and changes its image only on request', async () => {
  const { user, platform, ...app } = openScene('container');
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const [id = ''] = session.pool.getState().pool.places.keys();
  act(() => session.view.getState().navigate({ page: 'instance', id, tab: 'containers' }));
  expect(await screen.findByText(/^Error: no password is set for the database's <superuser>/)).toBeVisible();
  for (const [label, text] of [
    ['Run as', 'web'],
    ['Container image', '.1'],
  ] as const) {
    await user.click(screen.getByRole('button', { name: 'Edit container' }));
    await user.type(await screen.findByLabelText(label), `${text}{Enter}`);
  }
  const updates = platform.commands.flatMap((command) => (command.name === 'instance_update' ? [command.args.change] : []));
  expect(updates.map(({ image }) => image)).toEqual([undefined, 'postgres:17.1']);
  expect(updates[0]?.container?.user).toBe('web');
});

it.each([
  ['kept', [true, undefined]],
  ['disposable', [undefined, true]],
  ['none', [undefined, undefined]],
])('creates a service of a container whose volumes are %s', async (policy, expected) => {
  const { user, platform, ...app } = openScene('container');
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const [id = ''] = session.pool.getState().pool.places.keys();
  act(() => session.view.getState().openDialog({ kind: 'create_service', id }));

  await user.selectOptions(await screen.findByLabelText('Volumes'), policy);
  await user.click(screen.getByRole('button', { name: 'Create service' }));

  const specs = platform.commands.flatMap((command) => (command.name === 'service_set' ? [command.args.spec] : []));
  expect(specs.map((spec) => [spec.keeps_data, spec.disposable_volumes])).toEqual([expected]);
});
