import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import type { HostInfo } from '../../api/generated/contract';
import { initI18n } from '../../i18n';
import { buildPool, SCENES } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it.each<[Partial<HostInfo>, string]>([
  [{ privileged: false }, 'millpond-agent'],
  [{ privileged: true }, '--network pool'],
  [
    { privileged: true, capabilities: [{ name: 'network', state: 'limited', finding: 'nft is missing', remedy: 'install it' }] },
    'in the host’s System tab for the fix',
  ],
])('shows the remedy for a host that cannot join: %#', async (info, remedy) => {
  const scene = SCENES['cluster_network']?.() ?? { version: 1, machines: [], instances: [] };
  const hosts = scene.machines.map((host) => (host.name === 'loft' && host.host ? { ...host, host: { ...host.host, ...info } } : host));
  session = openScene('cluster_network', { pool: { ...scene, machines: hosts } }).session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().openDialog({ kind: 'join_cluster_network' }));
  const dialog = within(await screen.findByRole('dialog'));
  expect(dialog.getByText('loft').closest('li')).toHaveTextContent(remedy);
  expect(dialog.getByRole('button', { name: 'Join hosts' })).toHaveAccessibleDescription(/^Anyone with root access/);
});

it('explains on the Network page why no host can join when all are blocked', async () => {
  const scene = buildPool(
    [1, 2].map((number) => ({ number, name: `pc${String(number)}`, gib: 16 })),
    [],
  );
  const info: Partial<HostInfo> = {
    privileged: true,
    network: 'user',
    capabilities: [{ name: 'network', state: 'limited', finding: 'ufw drops it', remedy: 'let it pass' }],
  };
  const hosts = scene.machines.map((host) => ({ ...host, host: host.host && { ...host.host, ...info } }));
  session = openScene('one', { pool: { ...scene, machines: hosts } }).session;
  act(() => session.view.getState().navigate({ page: 'network' }));
  expect(await screen.findByText(/^pc2: Instances on this host get no IP addresses/)).toBeVisible();
});

it('shows the error and allows a retry if the whole request is rejected', async () => {
  const scene = buildPool(
    [1, 2].map((number) => ({ number, name: `pc${String(number)}`, gib: 16, clusterPeers: [] })),
    [],
  );
  const error = { code: 'port_taken', message: 'port 7766 is taken', details: {} } as const;
  const app = openScene('one', { pool: scene, refuse: ({ name }) => (name === 'cluster_network_join' ? error : undefined) });
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  act(() => session.view.getState().openDialog({ kind: 'join_cluster_network' }));
  const dialog = within(await screen.findByRole('dialog'));
  await app.user.click(dialog.getByRole('button', { name: 'Join hosts' }));
  expect(await screen.findByText(/Port 7766 is taken/)).toBeVisible();
  await app.user.click(dialog.getByRole('button', { name: 'Join hosts' }));
  expect(app.platform.commands.filter(({ name }) => name === 'cluster_network_join')).toHaveLength(2);
});
