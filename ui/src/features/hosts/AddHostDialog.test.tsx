import { screen, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the lazily imported dialog, so that the tests do not time out on it under load.
import './AddHostDialog';
import type { AddHostOutcome } from '../../api/generated/contract';
import { initI18n } from '../../i18n';
import { buildHost } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const passwordNeeded = (host: string, refused = false): AddHostOutcome => ({ outcome: 'password_needed', login: `ada@${host}:22`, refused, left: [] });

it('reuses a password for the next host only on request, and stops offering it once rejected', async () => {
  const added = { outcome: 'added', machine: buildHost({ number: 2, name: 'pc1', gib: 8 }) } as const;
  const { platform, user, ...scene } = openScene('one', { addHostResults: [passwordNeeded('pc1'), added, passwordNeeded('pc2'), passwordNeeded('pc2', true)] });
  session = scene.session;
  const sentSecrets = () => platform.commands.flatMap((call) => (call.name === 'host_add' ? [call.args.request.answers.secrets] : []));
  await user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await user.click(await screen.findByLabelText('Host'));
  await user.paste('pc1, pc2');
  await user.keyboard('{Enter}');
  await user.type(await screen.findByLabelText('Password'), 'secret{Enter}');
  await user.click(await screen.findByRole('button', { name: 'Next: pc2' }));
  const reuseButton = await screen.findByRole('button', { name: 'Try the same password as for ada@pc1' });
  expect(sentSecrets()).toEqual([{}, { 'ada@pc1:22': 'secret' }, {}]);
  await user.click(reuseButton);
  await screen.findByText('The password was rejected.');
  expect(sentSecrets().at(-1)).toEqual({ 'ada@pc2:22': 'secret' });
  expect(screen.queryByRole('button', { name: /^Try the same/ })).toBeNull();
});

it('offers the other hosts of a pool as soon as one of them is added', async () => {
  const host = buildHost({ number: 2, name: 'pc1', gib: 8, clusterPeers: [{ machine: 'unadded', name: 'cellar', state: 'up' }] });
  const { user, ...scene } = openScene('one', { addHostResults: [{ outcome: 'added', machine: host }, passwordNeeded('cellar')] });
  session = scene.session;
  await user.click(await screen.findByRole('button', { name: /^Add host/ }));
  await user.type(await screen.findByLabelText('Host'), 'pc1{Enter}');
  await user.click(await within(screen.getByRole('dialog')).findByRole('button', { name: 'Add missing hosts…' }));
  await screen.findByLabelText('Password');
  expect(scene.platform.commands.filter(({ name }) => name === 'host_add').at(-1)).toMatchObject({ args: { request: { address: { host: 'cellar' } } } });
});
