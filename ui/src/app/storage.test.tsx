// The Storage page, a host's additional storage, and the first-boot status of an instance.

import { screen, waitFor, within } from '@testing-library/react';
import type { UserEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HostPage';
import './pages/InstancePage';
import './pages/StoragePage';
import type { Command } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { SCENES, buildStorage } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function setup(script: Partial<Script> = {}, scene = 'storages') {
  const app = openScene(scene, script);
  session = app.session;
  const argsOf = (name: Command['name']) => app.platform.commands.filter((command) => command.name === name).map(({ args }) => args);
  return { ...app, argsOf };
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const findLocations = () => screen.findByRole('table', { name: 'Storage' });
const contentNames = () =>
  within(screen.getByRole('table', { name: 'Contents' }))
    .queryAllByRole('rowheader')
    .map((cell) => cell.textContent);

async function findLocationRow(title: string | RegExp) {
  const name = await within(await findLocations()).findByRole('button', { name: title });
  return name.closest('tr') ?? name;
}

async function openStoragePage(user: UserEvent) {
  await user.click(screen.getByRole('link', { name: /^Storage/ }));
  await within(await findLocations()).findAllByRole('rowheader');
}

async function openAddDialogOnHost(user: UserEvent, name: string) {
  await user.click(await screen.findByRole('button', { name: new RegExp(`^${name}: `) }));
  await user.click(await screen.findByRole('tab', { name: 'Storage' }));
  await user.click(await screen.findByRole('button', { name: 'Add storage' }));
  return screen.findByRole('dialog', { name: `Add storage on ${name}` });
}

describe('the Storage page', () => {
  it('opens on the location that is almost full, with its remedy and what is stored on it', async () => {
    const { user } = setup({}, 'infrastructure');
    await openStoragePage(user);
    expect(await findLocationRow(/^bulk on /)).toHaveTextContent('Almost full');
    expect(screen.getByRole('region', { name: /^bulk on / })).toHaveTextContent('Instances are paused if this storage fills up.');
    expect(contentNames()).toEqual(['nvr']);
  });

  it('lists shared storage once, with the disks and allocations of all of its hosts', async () => {
    const { user } = setup({}, 'infrastructure');
    await openStoragePage(user);
    const row = await findLocationRow(/^nas on /);
    expect(row).toHaveTextContent(/4 hosts.*760 GiB/);
    await user.click(row);
    expect(contentNames()).toEqual(['files', 'db-01']);
  });

  it('lists the replicas on a local disk', async () => {
    const { user } = setup({}, 'infrastructure');
    await openStoragePage(user);
    await user.click(await findLocationRow('Local disk on kvm-02'));
    expect(contentNames()).toContain('build');
    await user.click(screen.getByText('Replicas'));
    expect(contentNames()).toEqual(expect.arrayContaining(['db-01', 'erp']));
    expect(contentNames()).not.toContain('build');
  });
});

describe('additional storage', () => {
  it('shows its usage, and is flagged on the Pool, Storage and instance pages when unavailable', async () => {
    const { user } = setup();
    expect(await screen.findByText('This computer: nas is unavailable')).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'View storage' }));
    expect(await findLocationRow('bulk on this computer')).toHaveTextContent('1.1 TiB');
    expect(await findLocationRow('nas on this computer')).toHaveTextContent('Unavailable');
    const unavailable = screen.getByRole('region', { name: 'nas on this computer' });
    expect(unavailable).toHaveTextContent('Check that /mnt/nas is mounted');
    expect(unavailable).toHaveTextContent('it has not answered for 41 s');
    await user.click(within(unavailable).getByRole('link', { name: 'files' }));
    await user.click(await screen.findByRole('tab', { name: 'Overview' }));
    expect(await screen.findByText(/^The disk is on nas, which is unavailable on this computer/)).toBeVisible();
  });

  it('is added by folder and removed from its row’s menu', async () => {
    const { user, argsOf } = setup();
    await openStoragePage(user);
    await user.click(screen.getByRole('button', { name: 'Add storage' }));
    const dialog = await screen.findByRole('dialog');
    await user.type(within(dialog).getByLabelText('Folder'), 'mnt{Enter}');
    expect(argsOf('host_storage')).toEqual([]);
    await user.clear(within(dialog).getByLabelText('Folder'));
    await user.type(within(dialog).getByLabelText('Folder'), '/mnt/usb{Enter}');
    expect(await findLocationRow('disk on this computer')).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'Actions for bulk on this computer' }));
    await user.click(screen.getByRole('menuitem', { name: 'Remove from this computer' }));
    expect(argsOf('host_storage')).toMatchObject([{ action: { kind: 'add', path: '/mnt/usb' } }, { action: { kind: 'remove', name: 'bulk' } }]);
  });

  it('can be added on all hosts in one step, for a share mounted on each', async () => {
    const { user, argsOf } = setup({}, 'seven');
    const dialog = await openAddDialogOnHost(user, 'boreas');
    const otherHostCount = [...session.pool.getState().pool.hosts.values()].filter(({ link }) => link.state === 'connected').length - 1;
    await user.click(within(dialog).getByRole('checkbox', { name: /^Add on all hosts/ }));
    await user.type(within(dialog).getByLabelText('Folder'), '/mnt/share{Enter}');
    await findLocationRow(/^disk on /);
    expect(otherHostCount).toBeGreaterThan(0);
    await waitFor(() => expect(argsOf('host_storage')).toHaveLength(1 + otherHostCount));
    expect(await screen.findByText(/^Storage .* is now available for new disks on boreas, /)).toBeVisible();
  });

  it('is not added on a host whose agent is unprivileged', async () => {
    const pool = SCENES['seven']?.() ?? { version: 1, machines: [], instances: [] };
    const hosts = pool.machines.map((host) => ({
      ...host,
      host: host.host && { ...host.host, privileged: host.address.kind !== 'local' },
    }));
    const { user } = setup({ pool: { ...pool, machines: hosts } }, 'seven');
    const hint = within(await openAddDialogOnHost(user, 'boreas')).getByText(/^Also adds it on /);
    expect(hint).toHaveTextContent('atlas');
    expect(hint).not.toHaveTextContent('this computer');
  });

  it('warns if its folder is on the host’s local disk', async () => {
    const pool = SCENES['storages']?.() ?? { version: 1, machines: [], instances: [] };
    const onLocalDisk = { ...buildStorage('same', '/srv/disks'), total_mib: 512_000, available_mib: 409_000 };
    const hosts = pool.machines.map((host) => ({
      ...host,
      usage: host.usage && { ...host.usage, disk_available_mib: 409_600, storages: [...(host.usage.storages ?? []), onLocalDisk] },
    }));
    const { user } = setup({ pool: { ...pool, machines: hosts } });
    await openStoragePage(user);
    const warning = 'This folder appears to be on the host’s local disk.';
    await user.click(await findLocationRow('same on this computer'));
    expect(screen.getByRole('region', { name: 'same on this computer' })).toHaveTextContent(warning);
    await user.click(await findLocationRow('bulk on this computer'));
    expect(screen.getByRole('region', { name: 'bulk on this computer' })).not.toHaveTextContent(warning);
  });

  it('can be selected for the disk of a new instance', async () => {
    const { user, argsOf } = setup();
    await screen.findByRole('button', { name: /^files, / });
    await user.click(screen.getByRole('button', { name: 'New instance' }));
    const dialog = await screen.findByRole('dialog');
    await user.selectOptions(within(dialog).getByLabelText('Storage'), 'bulk');
    const disk = within(dialog).getByLabelText('Disk, MiB');
    await user.clear(disk);
    await user.type(disk, '64{Enter}');
    expect(argsOf('instance_create')).toMatchObject([{ request: { spec: { disks: [{ size_mib: 64, storage: 'bulk' }] } } }]);
  });
});

describe('network storage', () => {
  async function openAddDialog(user: UserEvent, type: string) {
    await openStoragePage(user);
    await user.click(screen.getByRole('button', { name: 'Add storage' }));
    const dialog = within(await screen.findByRole('dialog'));
    await user.selectOptions(dialog.getByLabelText('Type'), type);
    const fill = async (label: string, text: string) => {
      await user.click(dialog.getByLabelText(label));
      await user.paste(text);
    };
    return { dialog, fill, submit: () => user.click(dialog.getByRole('button', { name: 'Add storage' })) };
  }

  it('shows a Ceph warning once for all hosts, with its checks, and replaces the key on each host', async () => {
    const { user, argsOf } = setup({}, 'network_storage');
    expect(await screen.findAllByText('The Ceph cluster of vms reports a warning')).toHaveLength(1);
    await openStoragePage(user);
    expect(await findLocationRow(/^nas on /)).toHaveTextContent('NFS');
    expect(await findLocationRow(/^vms on /)).toHaveTextContent(/Ceph RBD.*4 hosts.*Ceph warning/);
    expect(screen.getByRole('region', { name: /^vms on / })).toHaveTextContent('1 osds down');
    await user.click(screen.getByRole('button', { name: /^Actions for vms / }));
    await user.click(screen.getByRole('menuitem', { name: 'Replace key of client.millpond…' }));
    await user.type(await screen.findByLabelText('New key'), 'AQ=={Enter}');
    expect(await screen.findByText(/^The key of vms was replaced on /)).toBeVisible();
    expect(argsOf('host_storage')).toMatchObject(Array(4).fill({ action: { kind: 'replace_ceph_key', name: 'vms', request: { key: 'AQ==' } } }));
  });

  it('attaches Ceph on all hosts, and keeps the form open for a host that fails', async () => {
    let attempts = 0;
    const unreachable = { code: 'ceph_failed', message: 'no', details: { why: 'unreachable', pool: 'fast' } } as const;
    const { user, argsOf } = setup({ refuse: ({ name }) => (name === 'host_storage' && ++attempts === 2 ? unreachable : undefined) }, 'office');
    const { dialog, fill, submit } = await openAddDialog(user, 'Ceph RBD');
    await fill('RBD pool', 'fast');
    await fill('ceph.conf and keyring', 'mon_host = a');
    await submit();
    expect(await dialog.findByRole('alert')).toHaveTextContent(/^Failed on kvm-\d+: The Ceph monitors cannot be reached.*3300/);
    expect(argsOf('host_storage')).toMatchObject(Array(4).fill({ action: { kind: 'attach_ceph', request: { pool: 'fast', config: 'mon_host = a' } } }));
    await submit();
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    expect(await findLocationRow(/^fast on /)).toHaveTextContent('4 hosts');
  });

  it('tries a wrong SMB password on one host only, and does not send it for NFS', async () => {
    const rejected = { code: 'mount_failed', message: 'no', details: { why: 'login_rejected', source: '//nas/vms' } } as const;
    const { user, argsOf } = setup({ refuse: ({ name }) => (name === 'host_storage' ? rejected : undefined) }, 'infrastructure');
    const { dialog, fill, submit } = await openAddDialog(user, 'SMB');
    await fill('File server', 'nas');
    await fill('Share', 'vms');
    await fill('User', 'ada');
    await fill('Password', ' secret');
    await submit();
    expect(await dialog.findByRole('alert')).toHaveTextContent('rejects the user or password');
    await user.selectOptions(dialog.getByLabelText('Type'), 'NFS');
    await submit();
    const mount = (request: object) => ({
      machine: expect.any(String) as string,
      action: { kind: 'mount_share', request: { server: 'nas', share: 'vms', ...request } },
    });
    expect(argsOf('host_storage')).toEqual([mount({ protocol: 'smb', user: 'ada', password: ' secret' }), mount({ protocol: 'nfs' })]);
  });
});

describe('an instance’s first boot', () => {
  it('is shown while in progress, and with its errors afterwards', async () => {
    const { user } = setup();
    await user.click(await screen.findByRole('button', { name: /^files, / }));
    expect(await screen.findByText(/may still be installing software/)).toBeVisible();
    await user.click(screen.getByRole('link', { name: /^Pool/ }));
    await user.click(await screen.findByRole('button', { name: /^shop, / }));
    expect(await screen.findByText('First boot completed with errors.')).toBeVisible();
    expect(screen.getByText(/Runparts: 1 failures/)).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'View console' }));
    expect(await screen.findByRole('tab', { name: 'Console' })).toHaveAttribute('aria-selected', 'true');
  });
});
