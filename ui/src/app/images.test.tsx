// Images (download, import and deletion) and the templates that use them.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import type { UserEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

// Preload the on-demand pages, so that queries do not time out on a busy computer.
import './pages/ImagesPage';
import './pages/InstancePage';
import type { ApiError, ImageDownload, PoolHost, PoolSnapshot } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { SCENES, TINY } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const DOWNLOAD: ImageDownload = {
  image: 'ubuntu-24-04',
  title: 'Ubuntu 24.04',
  step: 'receiving',
  percent: 42,
  received_mib: 252,
  total_mib: 600,
  kib_per_second: 12_288,
  seconds_left: 29,
  problem: null,
};

const UNREACHABLE_ERROR: ApiError = {
  code: 'download_failed',
  message: 'cannot reach cloud-images.ubuntu.com: no such host',
  details: { address: 'cloud-images.ubuntu.com' },
};

let session: Session;

/**
 * Returns the `one_running` scene with `overrides` applied to each host, and every instance waiting for the Ubuntu
 * image.
 */
function poolWith(overrides: Partial<PoolHost>): PoolSnapshot {
  const pool = SCENES['one_running']?.();
  if (!pool) throw new Error('unknown scene');
  return {
    ...pool,
    machines: pool.machines.map((host) => ({ ...host, ...overrides })),
    instances: pool.instances.map(({ machine: host, instance }) => ({
      machine: host,
      instance: { ...instance, state: 'creating', engine: null, spec: { ...instance.spec, image: 'ubuntu-24-04' } },
    })),
  };
}

function setup(overrides: Partial<PoolHost>) {
  const app = openScene('one_running', { pool: poolWith(overrides) });
  session = app.session;
  return app;
}

const openPage = async (user: UserEvent) => user.click(await screen.findByRole('link', { name: 'Images' }));

/** Opens the “Add image” form and returns its source field. */
async function openAddForm(user: UserEvent) {
  await openPage(user);
  await user.click(await screen.findByRole('button', { name: 'Add image…' }));
  return screen.findByRole('textbox', { name: 'URL or file' });
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

describe('an image download', () => {
  it('shows its rate and remaining time in the panel of the waiting instance', async () => {
    const { user, platform } = setup({ downloads: [DOWNLOAD] });
    await user.click(await screen.findByRole('button', { name: /^tiny-1, being created/ }));
    const progress = await screen.findByRole('region', { name: 'Downloading Ubuntu 24.04' });
    expect(progress).toHaveTextContent('42% of 600 MiB · 12 MiB/s · 29 s left');
    await user.click(within(progress).getByRole('button', { name: 'Cancel' }));
    expect(platform.commands.map(({ name }) => name)).toContain('instance_act');
  });

  it('shows why it is stalled, and that this computer can download the image for a remote host', async () => {
    const waiting: ImageDownload = { ...DOWNLOAD, step: 'waiting', percent: null, problem: UNREACHABLE_ERROR };
    const address = { kind: 'ssh', host: 'atlas', user: null, port: null, identity_file: null } as const;
    const { user } = setup({ downloads: [waiting], address });
    await user.click(await screen.findByRole('button', { name: /^tiny-1, being created/ }));
    const progress = await screen.findByRole('region', { name: 'Downloading Ubuntu 24.04' });
    expect(progress).toHaveTextContent('retried automatically');
    expect(progress).toHaveTextContent(
      'Cannot reach cloud-images.ubuntu.com: no such host. If this computer can reach the source, it downloads the image for the host.',
    );
  });
});

describe('images', () => {
  it('are listed, and deleted only after a second click', async () => {
    const { user, platform } = setup({});
    await openPage(user);
    const remove = within(await screen.findByRole('region', { name: 'Debian 12' })).getByRole('button', { name: 'Delete Debian 12 from this computer' });
    await user.click(remove);
    expect(platform.commands.some(({ name }) => name === 'remove_image')).toBe(false);
    await user.click(remove);
    expect(platform.commands.at(-1)).toMatchObject({ name: 'remove_image', args: { name: 'debian-12' } });
  });

  it('show a rejected upload without calling it a download', async () => {
    const problem: ApiError = { code: 'download_failed', message: 'checksum mismatch', details: { why: 'upload_checksum' } };
    const { user } = setup({ downloads: [{ ...DOWNLOAD, step: 'failed', problem }] });
    await openPage(user);
    const item = within(await screen.findByRole('region', { name: 'Downloads and imports' })).getByRole('listitem');
    expect(item).toHaveTextContent('The image could not be added.');
    expect(item).toHaveTextContent('upload it again');
    expect(item).not.toHaveTextContent(/download/i);
  });

  it('show their downloads, which can be cancelled', async () => {
    const { user, platform } = setup({ downloads: [DOWNLOAD] });
    await openPage(user);
    expect(await screen.findByRole('region', { name: 'Downloads and imports' })).toHaveTextContent('42% of 600 MiB');
    await user.click(screen.getByRole('button', { name: 'Cancel download of Ubuntu 24.04' }));
    expect(platform.commands.at(-1)).toMatchObject({ name: 'image_download_cancel', args: { image: 'ubuntu-24-04' } });
  });

  it('open the form for a new instance with the image selected', async () => {
    const { user } = setup({});
    await openPage(user);
    await user.click(await screen.findByRole('button', { name: 'Create instance from the image Debian 12' }));
    expect(await screen.findByRole('combobox', { name: 'Image' })).toHaveValue('debian-12');
  });

  it('can be added from a URL or a file, with a name derived from the source', async () => {
    const { user, platform } = setup({});
    const source = await openAddForm(user);
    await user.type(source, 'ftp://old.example/disk');
    expect(screen.getByText('Enter a URL starting with https:// or a file path starting with /.')).toBeVisible();
    await user.clear(source);
    await user.type(source, 'https://images.example/Shop Server.ova?x=1{Enter}');
    expect(platform.commands.at(-1)).toMatchObject({
      name: 'download_image',
      args: { image: 'shop-server', request: { address: 'https://images.example/Shop Server.ova?x=1' } },
    });
    await user.type(await openAddForm(user), '/home/ada/old.vmdk.gz{Enter}');
    expect(platform.commands.at(-1)).toMatchObject({ name: 'image_upload', args: { image: 'old', path: '/home/ada/old.vmdk.gz' } });
  });

  it('can be added with the native file dialog, and cancelling it changes nothing', async () => {
    const dialogResults = ['/home/ada/shop.qcow2', undefined];
    const { user, platform, session: appSession } = openScene('one_running', { chosenFile: () => dialogResults.shift() });
    session = appSession;
    const source = await openAddForm(user);
    while (dialogResults.length > 0) {
      await user.click(screen.getByRole('button', { name: 'Choose file…' }));
      await waitFor(() => expect(source).toHaveValue('/home/ada/shop.qcow2'));
    }
    await user.type(source, '{Enter}');
    expect(platform.commands.at(-1)).toMatchObject({ name: 'image_upload', args: { image: 'shop', path: '/home/ada/shop.qcow2' } });
  });

  it('can be selected in the form before any host has them, and set suitable default sizes', async () => {
    const { user } = setup({});
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    await user.selectOptions(await screen.findByRole('combobox', { name: 'Image' }), 'Ubuntu 24.04');
    expect(screen.getByRole('textbox', { name: 'Memory, MiB' })).toHaveValue('1024');
    expect(screen.getByRole('textbox', { name: 'Disk, MiB' })).toHaveValue('10240');
    expect(screen.getByRole('textbox', { name: 'User' })).toHaveAccessibleDescription(/if the image has cloud-init/);
  });
});

it('saves a stopped instance’s disk as an image and opens the Images page', async () => {
  const pool = SCENES['one_running']?.();
  if (!pool) throw new Error('unknown scene');
  const stopped = pool.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: { ...instance, state: 'stopped' as const, wanted_running: false, spec: { ...instance.spec, disks: [{ size_mib: 1024 }] } },
  }));
  const app = openScene('one_running', { pool: { ...pool, instances: stopped } });
  session = app.session;
  const { user, platform } = app;
  await user.click(await screen.findByRole('button', { name: /^tiny-1, / }));
  await user.click(await screen.findByRole('button', { name: 'More' }));
  await user.click(screen.getByRole('menuitem', { name: 'Save as image…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Save tiny-1 as an image' });
  await user.type(within(dialog).getByLabelText('Name'), 'Web Server');
  await user.click(within(dialog).getByRole('button', { name: 'Save' }));
  const id = stopped[0]?.instance.id;
  const host = stopped[0]?.machine;
  expect(platform.commands).toContainEqual({
    name: 'image_save',
    args: { host, instance: id, image: 'web-server', title: 'Web Server', replace: false, snapshot: null, without_identity: false },
  });
  expect(await screen.findByRole('heading', { name: 'Images' })).toBeVisible();
});

it('saves the form as a template, which can be removed and restored', async () => {
  const app = openScene('one_running');
  session = app.session;
  const { user } = app;
  await user.click(await screen.findByRole('button', { name: 'New instance' }));
  const form = await screen.findByRole('dialog', { name: 'New instance' });
  await user.click(within(form).getByRole('button', { name: 'Save as template…' }));
  await user.type(within(form).getByLabelText('Template title'), 'Web server');
  await user.click(within(form).getByRole('button', { name: 'Save template' }));
  expect(await within(form).findByText('Template “Web server” saved.')).toBeVisible();
  await user.keyboard('{Escape}');

  await openPage(user);
  const findMenu = () => screen.findByRole('button', { name: 'More actions for Web server' });
  await user.click(await findMenu());
  await user.click(await screen.findByRole('menuitem', { name: 'Remove template' }));
  await waitFor(() => expect(screen.queryByRole('row', { name: /^Web server/ })).toBeNull());
  await user.click(await screen.findByRole('button', { name: 'Restore' }));
  expect(await findMenu()).toBeVisible();
});

it('exports a template with a command only once the user confirms it', async () => {
  const refusal: ApiError = { code: 'wrong_state', message: 'has a command', details: { why: 'has_scripts' } };
  const app = openScene('one_running', {
    templates: [{ ...TINY, id: 'own-1', title: 'Cache' }],
    refuse: (command) => (command.name === 'template_export' && !command.args.with_scripts ? refusal : undefined),
  });
  session = app.session;
  fireEvent.contextMenu(await within(screen.getByRole('navigation', { name: 'Templates' })).findByRole('button', { name: 'Cache' }));
  await app.user.click(await screen.findByRole('menuitem', { name: 'Export to file' }));
  expect(await screen.findByText(/may contain passwords/)).toBeVisible();

  await app.user.click(screen.getByRole('button', { name: 'Export anyway' }));
  expect(await screen.findByText(/^Saved as .*\.json$/)).toBeVisible();
});

it('exports a template to a file and opens an imported one for review', async () => {
  const spec = { ...TINY.spec, image: 'shop', disks: [{ size_mib: 1024, limit: { mib_per_second: 20 } }, { size_mib: 2048 }] };
  const imported = { ...TINY, id: '', title: 'Shop', name_prefix: 'shop', spec };
  const app = openScene('one_running', { templates: [{ ...TINY, id: 'own-1', title: 'Web server' }], templateFile: () => imported });
  session = app.session;
  const { user, platform } = app;
  const templateList = screen.getByRole('navigation', { name: 'Templates' });
  fireEvent.contextMenu(await within(templateList).findByRole('button', { name: 'Web server' }));
  await user.click(await screen.findByRole('menuitem', { name: 'Export to file' }));
  expect(platform.commands.at(-1)).toEqual({ name: 'template_export', args: { id: 'own-1', with_scripts: false } });
  expect(await screen.findByText(/^Saved as .*\.json$/)).toBeVisible();

  act(() => platform.emit({ kind: 'file_dropped', path: '/home/ada/shop.json', x: 0, y: 0 }));
  const form = await screen.findByRole('dialog', { name: 'New instance' });
  expect(form).toHaveTextContent('This template was imported from a file.');
  expect(form).toHaveTextContent('No host has the image “shop”.');
  await user.selectOptions(within(form).getByLabelText('Image'), 'Tiny Linux');
  await user.click(within(form).getByRole('button', { name: 'Save as template…' }));
  expect(within(form).getByLabelText('Template title')).toHaveValue('Shop');
  await user.click(within(form).getByRole('button', { name: 'Save template' }));
  // The template keeps all disks, although the form shows only the first.
  expect(platform.commands.find(({ name }) => name === 'template_save')?.args).toMatchObject({
    title: 'Shop',
    request: { name_prefix: 'shop', spec: { image: 'tiny-linux', disks: spec.disks } },
  });
});

it('fills the “Add image” form from each dropped file, replacing the previous one', async () => {
  const app = openScene('one_running');
  session = app.session;
  for (const [path, name] of [
    ['/home/ada/Shop 2019.vmdk', 'shop-2019'],
    ['/home/ada/debian.iso', 'debian'],
  ] as const) {
    act(() => app.platform.emit({ kind: 'file_dropped', path, x: 0, y: 0 }));
    const dialog = await screen.findByRole('dialog', { name: 'Add image' });
    expect(within(dialog).getByLabelText('URL or file')).toHaveValue(path);
    expect(within(dialog).getByLabelText('Name')).toHaveAttribute('placeholder', name);
  }
});

it('adds an image to all reachable hosts or to a single host', async () => {
  const { user, platform, ...app } = openScene('cluster_network');
  session = app.session;
  const uploadCount = () => platform.commands.filter(({ name }) => name === 'image_upload').length;
  const source = await openAddForm(user);
  expect(screen.getByLabelText('Target host')).toHaveDisplayValue('All reachable hosts');
  await user.type(source, '/a.img{Enter}');
  // borea copies the image from atlas.
  expect(uploadCount()).toBe(3);
  const nextSource = await openAddForm(user);
  await user.selectOptions(screen.getByLabelText('Target host'), 'atlas');
  await user.type(nextSource, '/b.img{Enter}');
  expect(uploadCount()).toBe(4);
});

it('lists the hosts that lack an image and how to add it there', async () => {
  const scene = SCENES['cluster_network']?.() ?? { version: 1, machines: [], instances: [] };
  const origin = { address: 'https://images.example/shop.img', digest: 'a'.repeat(64) };
  const hosts = scene.machines.map((host) => {
    const customImages = host.images.slice(0, 1).flatMap((image) => [
      { ...image, name: 'shop', title: 'Shop', origin },
      { ...image, name: 'old', title: 'Old' },
    ]);
    return host.name === 'loft' ? host : { ...host, images: [...host.images, ...customImages] };
  });
  const { user, platform, ...app } = openScene('cluster_network', { pool: { ...scene, machines: hosts } });
  session = app.session;
  await openPage(user);
  await user.click(await screen.findByRole('button', { name: 'Old' }));
  expect(screen.getByText(/^Not on loft. .* add its file again with the name old.$/)).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Shop' }));
  await user.click(screen.getByRole('button', { name: 'Download from images.example' }));
  expect(platform.commands.filter(({ name }) => name === 'download_image').map(({ args }) => args)).toEqual([
    { host: hosts.at(-1)?.id, image: 'shop', request: { ...origin, title: 'Shop' } },
  ]);
});
