import { act, screen } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { initI18n } from '../../i18n';
import { buildPool } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('does not count a failed-over instance in the memory of its unreachable host', async () => {
  const { platform, ...scene } = openScene('host_unreachable');
  session = scene.session;
  await screen.findByRole('button', { name: /^teacher-room-right: / });
  const { hosts, instances } = session.pool.getState().pool;
  const [localHost, sourceHost, unreachableHost] = hosts.values();
  const instance = sourceHost && instances.get(sourceHost.id)?.[0];
  if (!localHost || !sourceHost || !unreachableHost || !instance) throw new Error('expected a scene with three hosts and an instance');
  const failedHost = { ...sourceHost, link: unreachableHost.link };

  act(() => platform.updatePool({ hosts: [failedHost] }));
  await screen.findByRole('button', { name: /^teacher-room-right: 48 of .*unreachable/ });

  act(() => platform.updatePool({ hosts: [failedHost], instances: [{ machine: localHost.id, instance }] }));
  const tank = (await screen.findByRole('button', { name: /^teacher-room-right: 0 of / })).closest('li');
  expect(tank).toHaveTextContent(/0 of [\d.]+ GiB/);
  expect(tank?.querySelector('[data-dry]')).toHaveAttribute('data-dry', 'true');
});

async function liftTemplate(name: string): Promise<void> {
  const { user, ...scene } = openScene(name);
  session = scene.session;
  (await screen.findByRole('button', { name: 'Tiny Linux' })).focus();
  await user.keyboard('{Enter}');
}

it('labels the bar under a host with its score during a drag', async () => {
  await liftTemplate('two');
  const total = await screen.findByRole('row', { name: /^Score out of 100/ });
  expect(screen.getByRole('button', { name: /^This computer: / }).closest('li')).toHaveTextContent(`score ${total.lastChild?.textContent ?? '?'}`);
});

it('shows no score for the only host', async () => {
  await liftTemplate('one_running');
  expect(await screen.findByText('It is the only host, and the instance fits. With more hosts, this panel compares them.')).toBeVisible();
  expect(screen.queryByText(/score/i)).toBeNull();
});

it('shows a host as online when it cannot reach a peer', async () => {
  const snapshot = buildPool([{ number: 3, name: 'borea', gib: 8, problems: [{ kind: 'machine_silent', machine: 'atlas' }] }], []);
  ({ session } = openScene('two', { pool: snapshot }));
  expect((await screen.findByRole('button', { name: /^borea: / })).closest('li')).toHaveTextContent('Online, but cannot reach atlas');
});
