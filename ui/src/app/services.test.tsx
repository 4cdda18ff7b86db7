// Load-balanced services: creation, scaling, rolling updates, TLS and the virtual IP.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand pages, so that queries do not time out on a busy computer.
import './pages/NetworkPage';
import './pages/ServicesPage';
import { initI18n } from '../i18n';
import { en } from '../i18n/en';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the Services page at `shop`. The helpers select another service, and choose from its “More” menu. */
async function setup() {
  const app = openScene('services');
  session = app.session;
  await app.user.click(await screen.findByRole('link', { name: 'Services' }));
  const select = async (name: string) => {
    await app.user.click(await screen.findByRole('button', { name }));
    return screen.getByRole('region', { name });
  };
  const choose = async (action: string) => {
    await app.user.click(screen.getByRole('button', { name: 'More' }));
    await app.user.click(screen.getByRole('menuitem', { name: action }));
  };
  return { ...app, select, choose, shop: within(await select('shop')) };
}

it('lists each service with its health, listener and scaling', async () => {
  await setup();
  const rows = within(screen.getByRole('table', { name: 'Services and stacks' }))
    .getAllByRole('row')
    .slice(1);
  expect(rows.map((row) => [...row.children].map((cell) => cell.textContent.trim()))).toEqual([
    ['queue', 'Needs attention', '0 of 2', 'TCP 5672', 'Fixed, 2 members', '–'],
    ['shop', 'Healthy', '2 of 2', 'HTTPS 8080', 'Automatic, 2 to 6', '12'],
    ['wiki', 'Scaled to zero', '–', 'HTTP 8090', 'Fixed, 1 member', '–'],
  ]);
});

it('creates a service from the instance selected in the form, and selects the new service', async () => {
  const { user, platform } = await setup();
  await user.click(screen.getByRole('button', { name: 'Create service…' }));
  await user.selectOptions(await screen.findByLabelText('Based on'), 'Instance: queue-1');
  await user.type(screen.getByRole('textbox', { name: 'Name' }), '-b{Enter}');
  expect(platform.commands.find(({ name }) => name === 'service_set')).toMatchObject({ args: { spec: { name: 'queue-b', member: { memory_mib: 1024 } } } });
  expect(await screen.findByRole('region', { name: 'queue-b' })).toBeVisible();
});

it('starts a rolling update and shows its progress', async () => {
  const { user, platform, shop } = await setup();
  expect(shop.getByText('1 of 2 members still run the previous version')).toBeVisible();
  await user.click(shop.getByRole('button', { name: 'Rolling update…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Rolling update of shop' });
  const submit = within(dialog).getByRole('button', { name: 'Start update' });
  await user.click(submit);
  expect(platform.commands.some(({ name }) => name === 'service_roll_out')).toBe(false);
  const memory = within(dialog).getByLabelText('Memory, MiB');
  await user.clear(memory);
  await user.type(memory, '2048');
  await user.click(submit);
  await waitFor(() =>
    expect(platform.commands.find(({ name }) => name === 'service_roll_out')).toMatchObject({ args: { member: { vcpus: 1, memory_mib: 2048 } } }),
  );
});

it('rolls back on request and reports an automatic rollback', async () => {
  const { platform, select, choose } = await setup();
  await choose('Roll back update');
  await select('queue');
  expect(
    screen.getByText(
      /^The update failed and was rolled back to the previous version\. queue-2 fails its health check \(TCP on port 5672\)\. The connection is refused/,
    ),
  ).toBeVisible();
  expect(platform.commands.some(({ name }) => name === 'service_roll_back')).toBe(true);
});

it('enables and disables scheduled scaling', async () => {
  const { user, platform, select, choose } = await setup();
  expect(await select('queue')).toHaveTextContent('Monday to Friday from 08:00 to 18:00: at least 4 members');
  const openDialog = () => choose('Scheduled scaling…');
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'service_schedule_set');
  await openDialog();
  const from = await screen.findByLabelText('From');
  await user.clear(from);
  await user.type(from, '9');
  expect(from).toBeInvalid();
  await user.clear(from);
  await user.type(from, '09:00');
  await user.click(screen.getByRole('button', { name: 'Save schedule' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { hours: [{ days: [1, 2, 3, 4, 5], from: '09:00', until: '18:00', members_min: 4 }] } }));
  await openDialog();
  await user.click(await screen.findByLabelText('Enable scheduled scaling'));
  await user.click(screen.getByRole('button', { name: 'Save schedule' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { hours: [] } }));
});

it('shows the cost on rented hosts, and changes or clears the prices', async () => {
  const { user, platform, shop, choose } = await setup();
  expect(shop.getByText('Monthly cost on rented hosts: 4.50 of a 20.00 budget')).toBeVisible();
  const openDialog = () => choose('Cloud bursting…');
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'service_budget_set');
  await openDialog();
  const budget = await screen.findByLabelText('Monthly budget for all members');
  await user.clear(budget);
  await user.click(screen.getByRole('button', { name: 'Save budget' }));
  expect(lastRequest()).toBeUndefined();
  await user.type(budget, '9,5{Enter}');
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { rent: { prices: { cellar: 450 }, cost_max: 950 } } }));
  await openDialog();
  await user.clear(await screen.findByLabelText('Monthly cost per member at cellar'));
  await user.click(screen.getByRole('button', { name: 'Save budget' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { rent: null } }));
});

it('scales to the slider’s value only when the slider is released', async () => {
  const { platform, select } = await setup();
  const queue = await select('queue');
  const slider = within(queue).getByRole('slider');
  const requests = () => platform.commands.filter(({ name }) => name === 'service_scale');
  fireEvent.input(slider, { target: { value: '5' } });
  expect(within(queue).getByText('5')).toBeVisible();
  expect(requests()).toEqual([]);
  fireEvent.change(slider);
  expect(requests()).toMatchObject([{ args: { scale: { members_min: 5, members_max: 5 } } }]);
});

it('creates a service from a template, with a health check path', async () => {
  const { user, platform } = await setup();
  await waitFor(() => expect(session.templates.getState().templates).not.toEqual([]));
  const [template] = session.templates.getState().templates;
  if (!template) throw new Error('no templates are loaded');
  act(() => session.view.getState().openDialog({ kind: 'create_service_from_template', template, host: session.pool.getState().pool.order[0] ?? '' }));
  const checkPath = await screen.findByLabelText('Health check path');
  await user.type(checkPath, 'are you well');
  expect(checkPath).toBeInvalid();
  await user.clear(checkPath);
  await user.type(checkPath, '/health{Enter}');
  const spec = { name: template.name_prefix, check_path: '/health', member: { image: template.spec.image } };
  await waitFor(() => expect(platform.commands.find(({ name }) => name === 'service_set')).toMatchObject({ args: { spec } }));
});

it('keeps what was typed when the service’s source changes', async () => {
  const { user } = await setup();
  await user.click(screen.getByRole('button', { name: 'Create service…' }));
  const source = await screen.findByLabelText('Based on');
  const [name, port] = [screen.getByLabelText(en['services.name']), screen.getByLabelText(en['services.port'])];
  fireEvent.change(name, { target: { value: 'blog' } });
  fireEvent.change(port, { target: { value: '8123' } });

  await user.selectOptions(source, within(source).getAllByRole('option').slice(-1));
  expect(screen.getByLabelText(en['services.name'])).toHaveValue('blog');
  expect(screen.getByLabelText(en['services.port'])).toHaveValue('8123');
});

it('changes a service’s health check', async () => {
  const { user, platform, choose } = await setup();
  await choose('Health check…');
  const path = await screen.findByLabelText('Health check path');
  expect(path).toHaveValue('/health');

  await user.type(path, 'z{Enter}');
  await waitFor(() => expect(platform.commands.find(({ name }) => name === 'service_check_path_set')).toMatchObject({ args: { path: '/healthz' } }));
});

it('shows a service’s request rate and enables autoscaling by request rate', async () => {
  const { user, platform, shop } = await setup();
  // The rate is the sum of the requests that each of the two hosts forwards.
  expect(shop.getByText('12 requests/s, response time 16 ms')).toBeVisible();
  act(() => session.view.getState().openDialog({ kind: 'create_service', id: session.pool.getState().pool.instances.values().next().value?.[0]?.id ?? '' }));
  await user.click(await screen.findByLabelText(/^Enable autoscaling/));
  const targetRate = screen.getByLabelText('Target requests per second per member');
  await user.type(targetRate, 'many');
  expect(targetRate).toBeInvalid();
  await user.clear(targetRate);
  await user.type(targetRate, '20{Enter}');
  await waitFor(() =>
    expect(platform.commands.find(({ name }) => name === 'service_set')).toMatchObject({
      args: { spec: { scale: { members_min: 2, members_max: 6, requests_per_s: 20 } } },
    }),
  );
});

it.each(['Load balancer port', 'Member port'])('refuses to create a service, giving the port range, if only one port is invalid: %s', async (label) => {
  const { user, platform } = await setup();
  act(() => session.view.getState().openDialog({ kind: 'create_service', id: session.pool.getState().pool.instances.values().next().value?.[0]?.id ?? '' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.clear(dialog.getByLabelText(label));
  const submit = dialog.getByRole('button', { name: 'Create service' });
  expect(submit).toHaveAttribute('data-tip', expect.stringMatching(/65,?535/));
  await user.click(submit);
  expect(platform.commands.some(({ name }) => name === 'service_set')).toBe(false);
});

it('spreads a new service across sites if the hosts are at several sites', async () => {
  const { user, platform } = await setup();
  act(() => session.view.getState().openDialog({ kind: 'create_service', id: session.pool.getState().pool.instances.values().next().value?.[0]?.id ?? '' }));
  await user.click(await screen.findByLabelText(/^Spread members across sites/));
  await user.type(screen.getByLabelText('Name'), '{Enter}');
  await waitFor(() =>
    expect(platform.commands.find(({ name }) => name === 'service_set')).toMatchObject({ args: { spec: { sites: { spread: true, nearest_first: true } } } }),
  );
});

it('toggles scale to zero and lists scaling events with their reasons', async () => {
  const { user, platform, shop, select, choose } = await setup();
  expect(shop.getByText(/: scaled from 3 to 2 members, due to low load \(CPU at 21%\)$/)).toBeVisible();
  expect(shop.getByText(/: scaled from 2 to 3 members, by predictive scaling, based on previous days$/)).toBeVisible();
  const wiki = await select('wiki');
  expect(within(wiki).getByText('Scaled to zero. The next request starts a member.')).toBeVisible();
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'service_scale');
  await choose('Disable scale to zero');
  expect(lastRequest()).toMatchObject({ args: { scale: { members_min: 1, members_max: 1 } } });
  await user.click(within(wiki).getByRole('button', { name: 'Add member' }));
  expect(lastRequest()).toMatchObject({ args: { scale: { members_min: 0, members_max: 2 } } });
  await select('shop');
  await choose('Enable scale to zero');
  expect(lastRequest()).toMatchObject({ args: { scale: { members_min: 0, members_max: 6, cpu_percent: 60 } } });
});

it('enables TLS only with both certificate and key, and disables it again', async () => {
  const { user, platform, shop, choose } = await setup();
  expect(shop.getByText('TLS is enabled (https://).')).toBeVisible();
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'set_certificate' || name === 'remove_certificate');
  await choose('TLS certificate…');
  const pem = await screen.findByLabelText('Certificate and private key (PEM)');
  await user.click(pem);
  await user.paste('-----BEGIN CERTIFICATE-----\n');
  expect(pem).toBeInvalid();
  expect(screen.getAllByText('Missing PEM block: PRIVATE KEY')[0]).toBeVisible();
  await user.paste('-----BEGIN PRIVATE KEY-----\n');
  await user.click(screen.getByRole('button', { name: 'Save certificate' }));
  await waitFor(() =>
    expect(lastRequest()).toMatchObject({
      args: { request: { pem: '-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----\n' } },
    }),
  );
  await choose('TLS certificate…');
  await user.click(await screen.findByRole('button', { name: 'Disable TLS' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ name: 'remove_certificate' }));
});

it('asks before deleting a service, and warns that a deleted member is replaced', async () => {
  const { user, platform, choose } = await setup();
  await choose('Delete service…');
  const dialog = await screen.findByRole('dialog', { name: 'Delete the service shop?' });
  expect(platform.commands.some(({ name }) => name === 'delete_service')).toBe(false);
  await user.click(within(dialog).getByRole('button', { name: 'Delete service' }));
  await waitFor(() => expect(platform.commands.some(({ name }) => name === 'delete_service')).toBe(true));

  const [member] = [...session.pool.getState().pool.instances.values()].flat();
  if (!member) throw new Error('the scene has no instance');
  Object.assign(member.spec, { placement: { service: 'shop' } });
  act(() => session.view.getState().openDialog({ kind: 'bulk_action', action: 'delete', ids: [member.id] }));
  expect(await screen.findByText(/would be replaced automatically/)).toBeVisible();
});

it('sets a virtual IP for the pool’s services', async () => {
  const { user, platform } = await setup();
  await user.click(screen.getByRole('link', { name: 'Network' }));
  await user.click(await screen.findByRole('button', { name: 'Set virtual IP…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Set a virtual IP for the pool?' });
  const address = within(dialog).getByLabelText('IP address');
  await user.type(address, 'atlas');
  expect(address).toBeInvalid();
  await user.clear(address);
  await user.type(address, '192.168.1.200{Enter}');
  await waitFor(() =>
    expect(platform.commands.find(({ name }) => name === 'automation_set')).toMatchObject({ args: { change: { address: '192.168.1.200' } } }),
  );
});

it('switches between autoscaling and a fixed member count with scale to zero', async () => {
  const { user, platform, shop } = await setup();
  const lastRequest = () => platform.commands.findLast(({ name }) => name === 'service_scale');
  await user.click(shop.getByRole('button', { name: 'Scaling…' }));
  const dialog = await screen.findByRole('dialog', { name: 'Scaling for shop' });
  await user.selectOptions(within(dialog).getByLabelText('Scaling mode'), 'Autoscaling by request rate');
  const maxMembers = within(dialog).getByLabelText('Maximum members');
  await user.clear(maxMembers);
  await user.type(maxMembers, '99');
  expect(maxMembers).toBeInvalid();
  await user.clear(maxMembers);
  await user.type(maxMembers, '5');
  await user.click(within(dialog).getByRole('button', { name: 'Save scaling settings' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { scale: { members_min: 2, members_max: 5, requests_per_s: 10 } } }));
  await user.click(shop.getByRole('button', { name: 'Scaling…' }));
  await user.selectOptions(await screen.findByLabelText('Scaling mode'), 'Fixed number of members');
  await user.click(screen.getByLabelText('Scale to zero when idle'));
  const minutes = screen.getByLabelText('Idle timeout, minutes');
  await user.clear(minutes);
  await user.type(minutes, '20');
  await user.click(screen.getByRole('button', { name: 'Save scaling settings' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ args: { scale: { members_min: 0, sleeps_after_s: 1200 } } }));
});

it('keeps the scaling settings that its form does not show', async () => {
  const { user, platform, shop } = await setup();
  const scale = { members_min: 0, members_max: 6, cpu_percent: 60, requests_per_s: 20, sleeps_after_s: 90 };
  const services = [...session.pool.getState().pool.hosts.values()].flatMap(({ host }) => host?.services ?? []);
  for (const service of services) Object.assign(service, { scale });

  await user.click(shop.getByRole('button', { name: 'Scaling…' }));
  await user.click(await screen.findByRole('button', { name: 'Save scaling settings' }));
  await waitFor(() => expect(platform.commands.findLast(({ name }) => name === 'service_scale')).toMatchObject({ args: { scale } }));
});

it('opens a service that needs attention from the Pool page', async () => {
  const { user } = await setup();
  await user.click(screen.getByRole('link', { name: 'Pool' }));
  await user.click(await screen.findByRole('button', { name: 'Open service' }));
  expect(session.view.getState().route).toMatchObject({ page: 'services', id: expect.any(String) as string });
  expect(await screen.findByRole('region', { name: 'queue' })).toBeVisible();
});

it('shows a placeholder for a new service unless a host already reports it', async () => {
  const { select } = await setup();
  const reportedId = [...session.pool.getState().pool.hosts.values()][0]?.host?.services?.[0]?.id ?? '';
  act(() => {
    session.services.addPending({ id: reportedId, name: 'shop' });
    session.services.addPending({ id: 'new', name: 'blog' });
  });
  expect(screen.getAllByRole('button', { name: 'shop' })).toHaveLength(1);
  expect(await select('blog')).toHaveTextContent('The service is being set up.');
});

it('shows a busy state until the hosts have applied the virtual IP', async () => {
  const { user, platform } = await setup();
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation((name, args) => (name === 'automation_set' ? new Promise<never>(() => undefined) : call(name, args)));
  await user.click(screen.getByRole('link', { name: 'Network' }));
  await user.click(await screen.findByRole('button', { name: 'Set virtual IP…' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.type(dialog.getByLabelText('IP address'), '192.168.1.200{Enter}');
  expect(dialog.getByRole('button', { name: 'Working…' })).toHaveAttribute('aria-disabled', 'true');
});
