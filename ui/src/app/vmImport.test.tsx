// Importing VMs: choosing a source, the tray beside the map, the review, and the imports' tasks.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import type { Task } from '../api/generated/contract';
import { initI18n } from '../i18n';
import type { CommandArgs, CommandName } from '../platform/platform';
import { SOURCE_FINGERPRINT, SOURCE_PASSWORD, UPLOAD_ID } from '../platform/testing/imports';
import { buildInstance, fixtureId } from '../platform/testing/scenes';
import { TEST_SETTINGS, type Script, type ScriptedPlatform } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const [KVM_01, KVM_03] = [fixtureId(1), fixtureId(3)];
const SERVER = { address: 'pve.example', port: 22, user: 'root', fingerprint: SOURCE_FINGERPRINT };
const PROXMOX = { kind: 'proxmox', server: { ...SERVER, password: SOURCE_PASSWORD } } as const;

let session: Session;
let platform: ScriptedPlatform;
let user: ReturnType<typeof openScene>['user'];

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function setup(script: Partial<Script> = {}) {
  ({ session, platform, user } = openScene('importing', { tasks: [], ...script }));
  await waitFor(() => expect(session.tasks.store.getState().isLoaded).toBe(true));
}

const argsOf = <Name extends CommandName>(name: Name) =>
  platform.commands.filter((command) => command.name === name).map(({ args }) => args as CommandArgs<Name>);
/** The imports that a review has started, and then those that were resumed. */
const starts = () => [...argsOf('imports_start').flatMap(({ imports }) => imports), ...argsOf('import_start')];
const dialog = async (name: string | RegExp) => within(await screen.findByRole('dialog', { name }));
const tray = async () => within(await screen.findByRole('region', { name: 'VMs to import' }));
const row = async (name: string) => (await tray()).findByRole('listitem', { name });
const press = async (name: string | RegExp, scope: Pick<typeof screen, 'findByRole'> = screen) => {
  const button = await scope.findByRole('button', { name });
  await waitFor(() => expect(button).not.toHaveAttribute('aria-disabled', 'true'));
  await user.click(button);
};

async function enterLogin(password: string) {
  await press('Import VMs…');
  const form = await dialog('Import VMs');
  await user.click(form.getByLabelText('Address'));
  await user.paste('https://pve.example:8006/');
  await user.type(form.getByLabelText('Password'), `${password}{Enter}`);
}

async function openProxmox() {
  await act(async () => session.imports.show(await session.imports.scan(KVM_01, PROXMOX)));
}

/** Picks a VM up with the keyboard and moves it over the host at `position`, counting from 1. */
async function dragToHost(name: string, position: number) {
  (await (await tray()).findByRole('button', { name })).focus();
  await user.keyboard(`{Enter}${'{ArrowRight}'.repeat(position)}`);
}

async function importWiki() {
  await openProxmox();
  await press('wiki', await tray());
  await press('Import VM', await dialog('Import wiki'));
  await within(await row('wiki')).findByRole('button', { name: 'Cancel import' });
}

function updateTask(change: Partial<Task>) {
  const [placed] = session.tasks.store.getState().tasks.values();
  if (!placed) throw new Error('no import has started');
  act(() => platform.emit({ kind: 'task', placed: { ...placed, task: { ...placed.task, ...change } } }));
}

describe('choosing a source', () => {
  it('asks to confirm the host key, and remembers the source without its password', async () => {
    await setup();
    await enterLogin(SOURCE_PASSWORD);
    const question = await dialog('Verify the host key of pve.example');
    expect(question.getByRole('group', { name: 'Fingerprint' })).toHaveTextContent(SOURCE_FINGERPRINT.slice('SHA256:'.length));
    await press('Trust host key', question);
    await row('nextcloud');
    expect(argsOf('import_scan').map(({ source }) => source.server?.fingerprint)).toEqual([undefined, SOURCE_FINGERPRINT]);
    expect(argsOf('settings_set').map(({ settings }) => settings.import_servers)).toEqual([[{ kind: 'proxmox', ...SERVER }]]);

    await press('Close source');
    expect(JSON.stringify(session.imports.store.getState())).not.toContain(SOURCE_PASSWORD);
  });

  it('replaces a changed host key only after an explicit check', async () => {
    await setup({ settings: { ...TEST_SETTINGS, import_servers: [{ kind: 'libvirt', ...SERVER, fingerprint: 'SHA256:old' }] } });
    await enterLogin('wrong');
    const warning = await dialog('The host key of pve.example has changed');
    await user.click(warning.getByRole('button', { name: 'Replace host key' }));
    expect(argsOf('import_scan').map(({ source }) => source.server?.fingerprint)).toEqual(['SHA256:old']);

    await user.click(warning.getByRole('checkbox'));
    await press('Replace host key', warning);
    expect(await (await dialog('Import VMs')).findByRole('alert')).toHaveTextContent('The source refused the login.');
  });

  it('shows the key of each host, and then sends no password', async () => {
    await setup({ settings: { ...TEST_SETTINGS, import_servers: [{ kind: 'proxmox', ...SERVER }] } });
    await press('Import VMs…');
    await press('root@pve.example');
    await user.type(screen.getByLabelText('Password'), 'x');
    await user.click(screen.getByRole('radio', { name: 'Use the hosts’ keys' }));
    expect((await screen.findByRole('group', { name: 'Import keys' })).textContent.match(/ssh-ed25519/g)).toHaveLength(4);
    await press('List VMs');
    await row('nextcloud');
    expect(argsOf('import_scan')).toEqual([{ host: KVM_01, source: { kind: 'proxmox', server: SERVER } }]);
  });

  it('is found in the palette by the name of another product', async () => {
    await setup();
    await user.keyboard('{Control>}k{/Control}');
    for (const word of ['Proxmox', 'VMware', 'ESXi', 'libvirt', 'Hyper-V', 'OVA', 'migrate']) {
      await user.clear(screen.getByRole('combobox'));
      await user.paste(word);
      expect(await screen.findByRole('option', { name: /^Import VMs/ }), word).toBeVisible();
    }
  });
});

describe('the tray', () => {
  it('says where each VM fits, what is left behind, and what blocks it', async () => {
    await setup();
    await openProxmox();
    const [nextcloud, blocked, large] = [await row('nextcloud'), await row('home-assistant'), await row('warehouse-db')];
    await waitFor(() => expect(nextcloud).toHaveTextContent(/Fits on kvm-0\d and 3 other hosts/));
    expect(nextcloud).toHaveTextContent('Left behind: Snapshots');
    expect(nextcloud).toHaveTextContent(/VLAN 20 .* bc:24:11:a3:64:00/);
    expect(large).toHaveTextContent('No host fitsneeds 96 GiB, kvm-01 has');
    expect(blocked).toHaveTextContent('Cannot import: Power stateThe VM is running.');
    expect(within(blocked).getByRole('checkbox')).toBeDisabled();
    expect(within(blocked).queryByRole('button')).toBeNull();
  });

  it('imports a VM onto the host that it is dropped on, with the reviewed settings', async () => {
    await setup();
    await openProxmox();
    await dragToHost('nextcloud', 3);
    expect(await screen.findByRole('region', { name: 'Placement details' })).toHaveTextContent('kvm-03');
    await user.keyboard('{Enter}');
    const review = await dialog('Import nextcloud');
    await user.type(review.getByLabelText('VLAN of NIC 1'), '5');
    await press('Import VM', review);
    await within(await row('nextcloud')).findByRole('progressbar', { name: /Importing onto kvm-03/ });
    expect(starts()).toMatchObject([
      { host: KVM_03, request: { source: PROXMOX, vm: '100', then: 'test_boot', spec: { name: 'nextcloud', networks: [{ lan: { vlan: 205 } }] } } },
    ]);
  });

  it('imports several VMs, and keeps a refused one in the review', async () => {
    const error = { code: 'import_failed', message: 'the VM has been started', details: {} } as const;
    await setup({ refuse: (command) => (command.name === 'import_start' && command.args.request.vm === '103' ? error : undefined) });
    await openProxmox();
    await user.click(await (await tray()).findByRole('checkbox', { name: 'Select all' }));
    await press('Import 5 VMs…');
    const review = await dialog('Import 5 VMs');
    await waitFor(() => expect(review.getByRole('button', { name: 'Import 5 VMs' })).toHaveAccessibleDescription(/warehouse-db does not fit/));
    await press('Skip VM', within(review.getByRole('group', { name: 'warehouse-db' })));
    await press('Import 4 VMs', review);
    expect(await (await dialog('Import opnsense')).findByText(/The VM has been started/)).toBeVisible();
    expect(starts().map(({ request }) => request.spec?.name)).toEqual(['nextcloud', 'win-accounts', 'opnsense', 'wiki-2']);
    expect(new Set(starts().map(({ host }) => host)).size).toBeGreaterThan(1);
    expect(argsOf('import_place').at(-1)?.request.running).toHaveLength(3);
  });
});

describe('a started import', () => {
  it('is recognized when the source is opened again, and links to its instance when done', async () => {
    await setup();
    await importWiki();
    await press('Close source');
    await openProxmox();
    await within(await row('wiki')).findByRole('button', { name: 'Cancel import' });
    const id = starts()[0]?.id ?? '';
    act(() =>
      platform.updatePool({ instances: [{ machine: KVM_01, instance: { ...buildInstance({ number: 99, host: 1, name: 'wiki-2', mib: 2048 }), id } }] }),
    );
    updateTask({ state: 'succeeded' });
    expect(await within(await row('wiki')).findByRole('link', { name: 'wiki-2' })).toHaveAttribute('href', `#/instances/${id}`);
  });

  it('asks for the password again after the agent has lost it', async () => {
    await setup();
    await importWiki();
    await press('Close source');
    updateTask({ state: 'interrupted', can_retry: false });
    await press('Show recent tasks');
    await press(/^Retry task/);
    await user.type(await screen.findByLabelText('Password of root@pve.example'), `${SOURCE_PASSWORD}{Enter}`);
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    const [first, second] = starts();
    expect(second).toEqual(first);
  });
});

describe('files on this computer', () => {
  it('are uploaded with a pause, imported as the chosen generation, and then deleted from the host', async () => {
    await setup();
    const steps: (() => void)[] = [];
    platform.imports.uploadGate = () => new Promise((resolve) => steps.push(resolve));
    await press('Import VMs…');
    await user.click(await screen.findByRole('radio', { name: /^Files on this computer/ }));
    await user.click(screen.getByLabelText('File or folder'));
    await user.paste('~/vms');
    await press('Upload files');
    await waitFor(() => expect(steps).toHaveLength(1));
    steps[0]?.();
    await screen.findByText(/^Uploading: 2\.\d GiB of 9 GiB/);
    await press('Pause upload');
    await act(async () => Promise.resolve(steps[1]?.()));
    expect(argsOf('import_upload')).toEqual(Array(2).fill({ host: KVM_01, folder: '/home/admin/vms', files: ['fileserver.vhdx'] }));

    platform.imports.uploadGate = () => Promise.resolve();
    await press('Resume upload');
    await dragToHost('fileserver', 2);
    expect(await screen.findByRole('heading', { name: 'Why not kvm-02' })).toBeVisible();
    await user.keyboard('{ArrowLeft}{Enter}');
    await user.selectOptions(await screen.findByLabelText('Hyper-V generation'), 'Generation 1 (BIOS)');
    await press('Import VM');
    await screen.findByRole('button', { name: 'Cancel import' });
    expect(starts()).toMatchObject([{ host: KVM_01, request: { source: { kind: 'upload', upload: UPLOAD_ID }, spec: { hardware: { firmware: 'bios' } } } }]);
    expect(argsOf('import_upload_discard')).toEqual([]);
    updateTask({ state: 'succeeded' });
    expect(argsOf('import_upload_discard')).toEqual([{ host: KVM_01, upload: UPLOAD_ID }]);
  });

  it('are offered for import when dropped on the window', async () => {
    await setup();
    act(() => platform.emit({ kind: 'file_dropped', path: '/home/admin/shop.ova', x: 0, y: 0 }));
    expect((await dialog('Import VMs')).getByLabelText('File or folder')).toHaveValue('/home/admin/shop.ova');
  });
});
