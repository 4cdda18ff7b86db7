// Images that the hosts share, and the pool's registries and proxy.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/images/AddImageDialog';
import '../features/images/SourceDialogs';
import '../features/services/RollingUpdateDialog';
import './pages/ImagesPage';
import type { PoolHost, PoolSnapshot } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { poolImagesScene } from '../platform/testing/poolImages';
import { fixtureId, SCENES, TINY } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import { openScene } from '../testing/openScene';

const ATLAS = fixtureId(2);
const BOREA = fixtureId(3);
const CYGNUS = fixtureId(4);

let app: ReturnType<typeof openScene>;
const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command).map(({ args }) => args);
const click = async (label: string) => fireEvent.click(await screen.findByLabelText(label));
const enter = async (label: string, value: string) => fireEvent.change(await screen.findByLabelText(label), { target: { value } });
const select = async (title: string) => fireEvent.click(await screen.findByText(title, { selector: 'th button' }));

async function openImages(script: Partial<Script> = {}) {
  app = openScene('pool_images', script);
  act(() => app.session.view.getState().navigate({ page: 'images' }));
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
}

async function submit() {
  fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());
  await waitFor(() => expect(document.querySelector('dialog')).toBeNull());
}

function withCygnus(change: (host: PoolHost) => PoolHost): PoolSnapshot {
  const pool = poolImagesScene();
  return { ...pool, machines: pool.machines.map((host) => (host.id === CYGNUS ? change(host) : host)) };
}

const withCygnusApart = () =>
  withCygnus((cygnus) => {
    const host = cygnus.host && { ...cygnus.host };
    delete host?.links;
    return { ...cygnus, host, peer_images: [] };
  });

beforeEach(() => initI18n('en'));
afterEach(() => app.session.dispose());

it('tells during a drag which storage a host would use, and how much it must copy', async () => {
  app = openScene('pool_images');
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
  act(() => app.session.dragController.lift({ ...TINY, spec: { ...TINY.spec, image: 'shop', disks: [{ size_mib: 4096 }] } }, 'keyboard'));

  const verdicts = await screen.findAllByText(/^(best|fits) · /);
  expect(verdicts.map(({ textContent }) => textContent.replace(/^(best|fits)( · .* remaining)?/, ''))).toEqual([
    ' · stored on ssd',
    ' · stored on ssd · 1.2 GiB to copy',
    ' · 1.2 GiB to copy',
  ]);
});

it('warns of an only copy and of differing versions, and copies an image to a host', async () => {
  await openImages();
  await select('Wiki');
  expect(await screen.findByText(/^cygnus has a different image of this name.* as Wiki \(eeeeeeee\).$/)).toBeVisible();
  expect(screen.getByText(/keeps it on two hosts/)).toBeVisible();

  await select('Shop');
  expect(screen.getByText(/only one host has it/)).toBeVisible();
  expect(screen.queryByText(/add its file again/)).toBeNull();
  await click('Copy Shop to borea');
  expect(sent('download_image')).toEqual([{ host: BOREA, image: 'shop', request: {} }]);
});

it('shares a private image with one control', async () => {
  await openImages();
  await select('Shop');
  const control = await screen.findByLabelText(/^Share with all users/);
  expect(control).not.toBeChecked();

  fireEvent.click(control);
  expect(sent('share_pool_image')).toEqual([{ host: ATLAS, name: 'shop' }]);
});

it('replaces an image only after the user has agreed for that name', async () => {
  await openImages();
  fireEvent.click(await screen.findByText('Add image…'));
  await enter('URL or file', 'https://example.com/wiki.qcow2');
  fireEvent.click(await screen.findByLabelText(/^Replace the image wiki/));

  await enter('Name', 'shop');
  fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());
  expect(sent('download_image')).toEqual([]);

  fireEvent.click(screen.getByLabelText(/^Replace the image shop/));
  await submit();
  expect(sent('download_image')).toMatchObject([{ image: 'shop', request: { replace: true } }]);
});

it('downloads the latest build once for the hosts that share, and separately for one outside the cluster network', async () => {
  await openImages({ pool: withCygnusApart() });
  await click('Download the latest Debian 12 for the pool');
  await click('Download the latest Debian 12 to cygnus');
  expect(sent('download_image')).toMatchObject([{ host: ATLAS }, { host: CYGNUS }]);
});

it.each([
  [undefined, 'Shop was deleted from the pool.'],
  ['image_in_use', 'The image shop is in use by web.'],
] as const)('deletes an image from all hosts with one command, whose refusal is %s', async (code, outcome) => {
  const refusal = code && { code, message: '', details: { image: 'shop', instances: 'web' } };
  await openImages({ refuse: ({ name }) => (name === 'image_delete_everywhere' ? refusal : undefined) });
  await select('Shop');
  await click('Delete Shop from all hosts');
  await click('Confirm delete: Delete Shop from all hosts');

  expect(await screen.findByText(outcome)).toBeVisible();
  expect(sent('image_delete_everywhere')).toEqual([{ host: ATLAS, image: 'shop' }]);
});

it.each([
  ['one host if all share', poolImagesScene, [ATLAS]],
  ['each host that cannot copy it, too', withCygnusApart, [ATLAS, CYGNUS]],
])('adds an image to %s', async (_, buildPool, hosts) => {
  await openImages({ pool: buildPool() });
  act(() => app.session.view.getState().openDialog({ kind: 'add_image', source: '/a.img' }));
  await screen.findByLabelText('Target host');
  await submit();
  expect(sent('image_upload')).toMatchObject(hosts.map((machine) => ({ machine })));
});

it('lists a copy beside an upload of the same image', async () => {
  const progress = { percent: null, received_mib: 0, total_mib: null, kib_per_second: null, seconds_left: null, problem: null };
  const downloads = (['checking', 'importing'] as const).map((step) => ({ ...progress, image: 'shop', title: 'Shop', step }));
  await openImages({ pool: withCygnus((host) => ({ ...host, downloads })) });
  expect(await screen.findAllByText('Shop on cygnus')).toHaveLength(2);
});

it('rolls out the same image if the pool has a newer version of it', async () => {
  const scene = SCENES['services']?.() ?? expect.fail();
  const pool = {
    ...scene,
    instances: scene.instances.map((placed) => ({ ...placed, instance: { ...placed.instance, image_digest: 'f'.repeat(64) } })),
  };
  app = openScene('services', { pool });
  act(() => app.session.view.getState().openDialog({ kind: 'rolling_update', id: pool.machines.flatMap(({ host }) => host?.services ?? [])[0]?.id ?? '' }));

  await screen.findByText(/has a newer version of this image/);
  await submit();
  expect(sent('service_roll_out')).toHaveLength(1);
});

it('sends a registry to one host, and keeps its password unless the user changes', async () => {
  await openImages();
  await screen.findByText(/^Public registries need no settings/);
  fireEvent.click(screen.getByText('Add registry…'));
  await enter('Registry', 'https://ghcr.io');
  expect(screen.getByLabelText('Registry')).toBeInvalid();

  await enter('Registry', 'ghcr.io');
  await enter('User', 'ada');
  await enter('Password or access token', 'token');
  await submit();
  expect(sent('registry_save')).toMatchObject([{ host: ATLAS, name: 'ghcr.io', registry: { user: 'ada', password: 'token' } }]);

  await click('Edit ghcr.io');
  await enter('User', 'lin');
  expect(screen.getByText('Save').closest('button')).toHaveAccessibleDescription('Enter the password of this user.');

  await enter('User', 'ada');
  await enter('Mirrors', 'a.example, b.example:5000');
  await submit();
  const registry = { name: 'ghcr.io', user: 'ada', ca_certificate: null, plain_http: false, mirrors: ['a.example', 'b.example:5000'] };
  expect(sent('registry_save').at(-1)).toEqual({ host: ATLAS, name: 'ghcr.io', registry });
});

it('sets and removes the proxy by way of one host', async () => {
  await openImages();
  await screen.findByText(/^None. Hosts download images directly/);
  fireEvent.click(screen.getByText('Set proxy…'));
  await enter('Proxy URL', 'http://proxy.example:3128');
  await enter('Exceptions', '*.example.com 192.0.2.0/24');
  await submit();
  expect(sent('proxy_save')).toEqual([{ host: ATLAS, proxy: { url: 'http://proxy.example:3128', user: null, exceptions: ['*.example.com', '192.0.2.0/24'] } }]);

  await click('Remove the proxy');
  await click('Confirm removal: Remove the proxy');
  expect(await screen.findByText('Set proxy…')).toBeVisible();
});
