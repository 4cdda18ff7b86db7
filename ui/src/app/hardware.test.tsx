// Virtual hardware: the instance's Hardware tab, the host's Devices tab and the Windows preset.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/create-instance/NewInstanceDialog';
import '../features/instances/hardware/HardwareDialog';
import './pages/HostPage';
import './pages/InstancePage';
import { listNetworks } from '../domain/networks';
import type { InstanceTab } from '../domain/route';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openPool(script?: Partial<Script>) {
  const { platform, user, ...scene } = openScene('hardware', script);
  session = scene.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  return { platform, user, sentConfigs: () => platform.commands.flatMap((command) => (command.name === 'hardware_set' ? [command.args.config] : [])) };
}

async function openInstance(name: string, tab: InstanceTab = 'hardware', script?: Partial<Script>) {
  const opened = await openPool(script);
  const id = [...session.pool.getState().pool.instances.values()].flat().find(({ spec }) => spec.name === name)?.id ?? '';
  act(() => session.view.getState().navigate({ page: 'instance', id, tab }));
  await screen.findByRole('heading', { name });
  return opened;
}

const row = (name: string) => screen.getByText(name, { selector: 'th span' }).closest('tr') as HTMLElement;
const button = (name: string) => screen.getByRole('button', { name });
const findDialog = async () => within(await screen.findByRole('dialog'));

it('shows a change as pending with both values, and applies it with a restart', async () => {
  const { user } = await openInstance('web');
  await user.click(button('Edit… (Memory)'));
  const memory = (await findDialog()).getByLabelText('Memory, MiB');
  await user.clear(memory);
  await user.type(memory, '4 GB{Enter}');
  await screen.findByText('Hardware changes are pending.');
  expect(within(row('Memory')).getByRole('deletion')).toHaveTextContent(/^1.GiB$/);
  expect(within(row('Memory')).getByRole('insertion')).toHaveTextContent(/^Pending 4.GiB$/);
  await user.click(button('Restart now'));
  await waitFor(() => expect(row('Memory')).toHaveTextContent(/^Memory4.GiBEdit/));
});

it('shows pending additions and removals, and discards them', async () => {
  const { user } = await openInstance('desktop');
  expect(row('USB device 1')).toHaveTextContent('Pending addition Yubico');
  expect(row('CD drive 2')).toHaveTextContent('Pending removal');
  expect(row('Machine type')).toHaveTextContent('Default (q35)Last started with pc-q35-7.2');
  await user.click(button('Discard changes'));
  await waitFor(() => expect(screen.queryByText(/^Pending/)).toBeNull());
  expect(button('Insert CD… (CD drive 2)')).toBeVisible();
});

it('ejects a CD and inserts another without dropping the pending changes', async () => {
  const { user, sentConfigs } = await openInstance('desktop');
  await user.click(button('Eject (CD drive 1)'));
  await user.click(await screen.findByRole('button', { name: 'Insert CD… (CD drive 1)' }));
  const dialog = await findDialog();
  expect(dialog.getByText('Changes apply immediately, without a restart.')).toBeVisible();
  await user.selectOptions(dialog.getByLabelText('CD image'), 'VirtIO drivers for Windows');
  await user.click(dialog.getByRole('button', { name: 'Save' }));
  expect(sentConfigs().map(({ memory_mib: memory, hardware }) => [memory, hardware.cd_drives])).toEqual([
    [16_384, [{}]],
    [16_384, [{ image: 'virtio-win' }]],
  ]);
});

it('connects the network of an imported VM, which cannot be reinstalled', async () => {
  const { user, sentConfigs } = await openInstance('router', 'overview');
  await user.click(button('More'));
  expect(screen.getByRole('menuitem', { name: /^Reinstall/ })).toHaveTextContent('The instance has no image.');
  await user.keyboard('{Escape}');
  await user.click(button('Connect network'));
  await waitFor(() => expect(screen.queryByText('All network interfaces are disconnected.')).toBeNull());
  expect(sentConfigs()[0]?.hardware.nics).toEqual([
    { mac: 'bc:24:11:a3:da:b1' },
    { mac: 'bc:24:11:5e:07:42', model: 'e1000', trunk: [10, 20, 21, 22] },
    { isolated_network: 'lab' },
  ]);
  const networks = listNetworks(session.pool.getState().pool).filter(({ instances }) => instances.some(({ spec }) => spec.name === 'router'));
  expect(networks.map(({ kind, vlan, name }) => name ?? vlan ?? kind)).toEqual(['lan', 5, 10, 20, 21, 22, 'lab']);
});

it('adds a GPU from the host’s devices, of which the unavailable ones say why', async () => {
  const { user, sentConfigs } = await openInstance('router');
  await user.click(button('Add device'));
  await user.click(screen.getByRole('menuitem', { name: 'PCI device or GPU…' }));
  const dialog = await findDialog();
  expect(dialog.getByRole('radio', { name: /In use by desktop/ })).toBeDisabled();
  expect(dialog.getByRole('radio', { name: /The host uses a disk on it/ })).toBeDisabled();
  await user.click(dialog.getByRole('radio', { name: /0000:02:00\.0/ }));
  await user.selectOptions(dialog.getByLabelText('Use'), 'Only this device');
  await user.click(dialog.getByRole('button', { name: 'Add device' }));
  expect(sentConfigs()).toMatchObject([{ hardware: { devices: [{ bus: 'pci', model: '10de:2204', address: '0000:02:00.0' }] } }]);
});

it('warns of BitLocker before it removes a TPM', async () => {
  const { user, sentConfigs } = await openInstance('desktop');
  await user.click(button('Remove… (TPM)'));
  const dialog = await findDialog();
  expect(dialog.getByText(/BitLocker then opens only with its recovery key/)).toBeVisible();
  await user.click(dialog.getByRole('button', { name: 'Remove device' }));
  expect(sentConfigs().map(({ hardware }) => [hardware.tpm, hardware.firmware])).toEqual([[undefined, 'secure_boot']]);
});

it('refuses firmware that the host lacks, and keeps the form open if the host refuses a change', async () => {
  const refusal = { code: 'wrong_state', message: 'it is migrating', details: {} } as const;
  const { user, sentConfigs } = await openInstance('web', 'hardware', { refuse: ({ name }) => (name === 'hardware_set' ? refusal : undefined) });
  await user.click(button('Edit… (Firmware)'));
  const dialog = await findDialog();
  await user.selectOptions(dialog.getByLabelText('Firmware'), 'UEFI with Secure Boot');
  expect(dialog.getByRole('button', { name: 'Save' })).toHaveAccessibleDescription(/^kvm-02 has no Secure Boot firmware\. Install the package ovmf/);
  await user.selectOptions(dialog.getByLabelText('Firmware'), 'BIOS');
  await user.click(dialog.getByRole('button', { name: 'Save' }));
  await screen.findByText(/migrating/);
  expect(sentConfigs()).toHaveLength(1);
  expect(dialog.getByLabelText('Firmware')).toHaveValue('bios');
});

it('does not let the LAN access form replace a pending NIC', async () => {
  const { user } = await openInstance('web');
  await user.click(button('Add device'));
  await user.click(screen.getByRole('menuitem', { name: 'Network interface…' }));
  await user.type((await findDialog()).getByLabelText('VLAN ID'), '30{Enter}');
  await waitFor(() => expect(row('Network interface 2')).toHaveTextContent('Pending addition LAN, VLAN 30'));
  await user.click(screen.getByRole('tab', { name: 'Network' }));
  await user.click(button('Edit… (LAN access and VLAN)'));
  await user.selectOptions(await screen.findByLabelText('Network access'), 'lan');
  expect(button('Save and restart')).toHaveAccessibleDescription(/^The network interfaces have other changes/);
});

it('lists a host’s devices and folders with their users', async () => {
  await openPool();
  act(() => session.view.getState().navigate({ page: 'host', id: fixtureId(2), tab: 'devices' }));
  expect(await screen.findByRole('row', { name: /0000:01:00\.0.* 14 desktop$/ })).toBeVisible();
  expect(screen.getByRole('row', { name: 'media /srv/media desktop' })).toBeVisible();
});

it('creates a Windows 11 instance, and says what the selected host lacks for it', async () => {
  const { user, platform } = await openPool();
  act(() => session.view.getState().openDialog({ kind: 'new_instance', template: undefined, image: 'win11-24h2' }));
  const dialog = await findDialog();
  expect(dialog.getByLabelText('OS type')).toHaveDisplayValue('Windows 11 / Server 2025');
  await user.click(dialog.getByRole('checkbox', { name: /^Install unattended/ }));
  await user.click(await dialog.findByRole('radio', { name: /^kvm-02/ }));
  expect(dialog.getByText('kvm-02 cannot emulate a TPM. Install the package swtpm there.')).toBeVisible();
  await user.click(dialog.getByRole('radio', { name: /^kvm-01/ }));
  await user.type(dialog.getByLabelText('Edition'), 'Windows 11 Pro{Enter}');
  const hardware = { firmware: 'secure_boot', tpm: true, windows_setup: { user: 'admin', edition: 'Windows 11 Pro' } };
  expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({ args: { machine: fixtureId(2), request: { spec: { hardware } } } });
});
