// Firewall rules of instances and groups, and UDP port forwards.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/firewall/FirewallDialogs';
import '../features/instances/PortForwardDialog';
import '../features/instances/RemovePortForwardDialog';
import './pages/InstancePage';
import './pages/NetworkPage';
import type { PoolSnapshot } from '../api/generated/contract';
import { NO_FIREWALL } from '../domain/firewall';
import type { InstanceTab } from '../domain/route';
import { initI18n } from '../i18n';
import { firewallScene } from '../platform/testing/firewall';
import { SCENES } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function buildPool(change: (pool: PoolSnapshot) => PoolSnapshot = (pool) => pool): PoolSnapshot {
  const base = SCENES['snapshots']?.();
  if (!base) throw new Error('the scene is missing');
  return change(firewallScene(base));
}

async function setup(tab: InstanceTab, pool = buildPool()) {
  const app = openScene('snapshots', { pool });
  session = app.session;
  const { user, platform } = app;
  await user.click(await screen.findByRole('button', { name: /^web, / }));
  const id = pool.instances.find(({ instance }) => instance.spec.name === 'web')?.instance.id ?? '';
  act(() => session.view.getState().navigate({ page: 'instance', id, tab }));
  const choose = async (menu: HTMLElement, action: RegExp) => {
    await user.click(menu);
    await user.click(await screen.findByRole('menuitem', { name: action }));
  };
  return { user, platform, id, choose, machine: pool.machines[0]?.id ?? '' };
}

const findCard = async (name: string) => within(await screen.findByRole('region', { name }));
const rowTexts = (card: ReturnType<typeof within>) =>
  (card as typeof screen)
    .getAllByRole('row')
    .slice(1)
    .map((row) => row.textContent);

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('adds a rule once it is valid, then moves, removes and restores it', async () => {
  const { user, choose } = await setup('firewall');
  await screen.findByText('The rules are in effect');
  const card = await findCard('Rules of web');
  await user.click(card.getByRole('button', { name: 'Add rule…' }));
  const form = within(await screen.findByRole('dialog', { name: 'Add a firewall rule' }));
  await user.type(form.getByLabelText('Destination ports'), '99999{Enter}');
  expect(form.getByLabelText('Destination ports')).toBeInvalid();
  await user.type(form.getByLabelText('Destination ports'), '{Backspace}{Enter}');
  await waitFor(() => expect(rowTexts(card)[4]).toContain('TCP 9999'));

  await choose(card.getByRole('button', { name: 'Actions for rule 5' }), /Move up/);
  await waitFor(() => expect(rowTexts(card)[3]).toContain('TCP 9999'));
  await choose(card.getByRole('button', { name: 'Actions for rule 4' }), /Remove rule/);
  await waitFor(() => expect(card.queryByText('TCP 9999')).toBeNull());
  await user.click(await screen.findByRole('button', { name: 'Undo' }));
  await waitFor(() => expect(rowTexts(card)[3]).toContain('TCP 9999'));
});

it('does not overwrite rules that someone else has changed', async () => {
  const { user, platform, id, machine } = await setup('firewall');
  await screen.findByText('The rules are in effect');
  await user.click((await findCard('Rules of web')).getByRole('button', { name: 'Add rule…' }));
  const form = within(await screen.findByRole('dialog'));
  await platform.call('set_firewall', { host: machine, id, request: { firewall: NO_FIREWALL } });
  await user.click(form.getByRole('button', { name: 'Add rule' }));
  expect(await screen.findAllByText(/Someone else has changed these firewall rules/)).not.toHaveLength(0);
  expect((await session.platform.call('get_firewall', { host: machine, id })).firewall.rules).toEqual([]);
});

it('shows the policy that an instance inherits from its group', async () => {
  const { user } = await setup('firewall');
  await user.click((await findCard('Rules of group shop')).getByRole('button', { name: 'Edit default policies…' }));
  const form = within(await screen.findByRole('dialog'));
  await user.selectOptions(form.getByLabelText('Outbound'), 'reject');
  await user.click(form.getByRole('button', { name: 'Save policies' }));
  const card = await findCard('Rules of web');
  await waitFor(() => expect(rowTexts(card).at(-1)).toMatch(/Outbound.*Reject.*The group’s policy/));
});

it('adds and removes a UDP port forward beside a TCP one with the same number', async () => {
  const { user, platform, choose } = await setup('network');
  const changes = () => platform.commands.flatMap((command) => (command.name === 'instance_update' ? [command.args.change] : []));
  const card = await findCard('Port forwards');
  await user.click(card.getByRole('button', { name: 'Add port forward…' }));
  const form = within(await screen.findByRole('dialog'));
  await user.selectOptions(form.getByLabelText('Protocol'), 'udp');
  await user.type(form.getByLabelText('Instance port'), '80{Enter}');
  await choose(await card.findByRole('button', { name: /80\/udp/ }), /Remove port forward/);
  await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Remove port forward' }));
  await waitFor(() => expect(changes()).toEqual([{ udp_ports: [{ guest: 80, host: null }] }, { udp_ports: [] }]));
});
