// Stacks: placement while dragging, a stack on the Services page, and stateful members.

import { act, screen, waitFor, within } from '@testing-library/react';
import type { UserEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

// Preload the on-demand pages, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import './pages/ServicesPage';
import type { ApiError, ServiceState } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { Script, ScriptedPlatform } from '../platform/testing/scripted';
import { buildRoleService, KUBERNETES, withServices } from '../platform/testing/stacks';
import type { Session } from '../session';
import { downloadFile } from '../session/download';
import { openScene } from '../testing/openScene';

vi.mock('../session/download', () => ({ downloadFile: vi.fn() }));

const [ATLAS, BOREA, LOFT] = [fixtureId(2), fixtureId(3), fixtureId(5)];

let session: Session;
let platform: ScriptedPlatform;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

function setup(scene: string, script: Partial<Script> = {}) {
  const app = openScene(scene, script);
  ({ session, platform } = app);
  return app.user;
}

const argsOf = (name: string) => platform.commands.filter((command) => command.name === name).map(({ args }) => args);
const hostItem = (name: string) => document.querySelector(`[data-machine-name="${name}"]`);
const placementDetails = () => screen.getByRole('region', { name: 'Placement details' });
const stackCard = (name: string) => {
  act(() => session.view.getState().navigate({ page: 'services', id: name }));
  return screen.findByRole('region', { name }).then(within);
};
const findRole = async (stack: string, name: string) => (await stackCard(stack)).getByRole('listitem', { name });
const rowTexts = (list: HTMLElement) =>
  within(list)
    .getAllByRole('listitem')
    .map((row) => [...row.children].map((cell) => cell.textContent).join(', '));

/** Applies `change` to the named service in the state that the hosts report. */
async function updateService(name: string, change: (service: ServiceState) => ServiceState) {
  await stackCard('postgresql');
  const hosts = [...session.pool.getState().pool.hosts.values()];
  act(() => platform.updatePool({ hosts: withServices(hosts, (services) => services.map((service) => (service.name === name ? change(service) : service))) }));
}

async function pickUpStack(scene: string, title: string, script: Partial<Script> = {}) {
  const user = setup(scene, script);
  await pickUpCard(user, title);
  return user;
}

async function pickUpCard(user: UserEvent, title: string) {
  await user.click(await screen.findByRole('button', { name: /^All \d+$/ }));
  (await screen.findByRole('button', { name: title })).focus();
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  await user.keyboard('{Enter}');
  await waitFor(() => expect(document.querySelector('[data-fit]')).not.toBeNull());
}

describe('dragging a stack', () => {
  it('shows which members each host gets, and why other hosts are refused', async () => {
    await pickUpStack('stack_capacity', 'PostgreSQL');
    expect(hostItem('borea')).toHaveTextContent('gets etcd-1 and db-1');
    expect(hostItem('castor')).toHaveTextContent('gets etcd-3');
    expect(hostItem('loft')).toHaveTextContent('no capacity for postgresql-db-2');
    expect(hostItem('workbench')).toHaveTextContent('no instance IP addresses here');
    expect(placementDetails()).toHaveTextContent('The stack will be named postgresql.');
    expect(session.view.getState().announcement.text).toMatch(/^PostgreSQL picked up\..* borea gets etcd-1 and db-1\./);
  });

  it('shows the member count of a role that fills the available capacity', async () => {
    await pickUpStack('stack_capacity', 'Spark');
    expect(hostItem('borea')).toHaveTextContent('gets master-1 and 4 × worker');
  });

  it('requests one plan for the cluster network and one for each host outside it', async () => {
    await pickUpStack('stack_capacity', 'PostgreSQL');
    expect(argsOf('stack_plan')).toMatchObject([{ machine: ATLAS }, { machine: LOFT }, { machine: fixtureId(1) }]);
  });

  it('starts it in the cluster network on automatic placement, stays on the map and can be undone', async () => {
    const user = await pickUpStack('stack_capacity', 'PostgreSQL');
    await user.keyboard('{Enter}');
    expect(await screen.findByText('The stack postgresql was created with 5 instances.')).toBeVisible();
    expect(argsOf('stack_start')).toMatchObject([{ machine: ATLAS, template: { name: 'postgresql' } }]);
    expect(session.view.getState().route.page).toBe('pool');
    expect(await findRole('postgresql', 'db')).toHaveTextContent('waiting for etcd');
    await user.click(screen.getByRole('button', { name: 'Undo' }));
    await waitFor(() => expect(screen.queryByRole('region', { name: 'postgresql' })).toBeNull());
    expect(argsOf('delete_stack')).toEqual([{ host: ATLAS, name: 'postgresql' }]);
  });

  it('sends the request to the target host and gives a second stack a new name', async () => {
    const user = await pickUpStack('stacks', 'PostgreSQL');
    await user.keyboard('{ArrowRight}{ArrowRight}{ArrowRight}{Enter}');
    expect(await screen.findByText(/^The stack postgresql2 was created/)).toBeVisible();
    expect(argsOf('stack_start')).toMatchObject([{ machine: BOREA }]);
  });

  it('is cancelled by Escape', async () => {
    const user = await pickUpStack('stack_capacity', 'Spark');
    await user.keyboard('{Escape}');
    expect(document.querySelector('[data-fit]')).toBeNull();
    expect(argsOf('stack_start')).toEqual([]);
  });

  it('shows what this computer lacks and starts nothing on it', async () => {
    const user = await pickUpStack('one', 'PostgreSQL');
    expect(placementDetails()).toHaveTextContent('Install the millpond-agent package');
    await user.keyboard('{Enter}');
    expect(await screen.findByRole('alert')).toHaveTextContent(/^This computer: Instances on that host have no IP addresses of their own/);
    expect(argsOf('stack_start')).toEqual([]);
  });

  it('names the member that does not fit, with the needed and available memory', async () => {
    const user = await pickUpStack('stack_capacity', 'PostgreSQL');
    await user.keyboard('{ArrowLeft}');
    expect(placementDetails()).toHaveTextContent('Not enough memory for postgresql-db-2: 1 GiB needed, 512 MiB would remain for it.');
  });

  it('updates the plan when the pool’s capacity changes', async () => {
    await pickUpStack('stack_capacity', 'PostgreSQL');
    const loft = session.pool.getState().pool.hosts.get(LOFT);
    if (!loft?.usage) throw new Error('the scene has no usage data for loft');
    const upgraded = { ...loft, usage: { ...loft.usage, memory_free_mib: 8192 } };
    act(() => platform.updatePool({ hosts: [upgraded] }));
    await waitFor(() => expect(hostItem('loft')).toHaveTextContent('also fits'));
  });

  it('sends no request to an unreachable host', async () => {
    const user = await pickUpStack('host_unreachable', 'PostgreSQL');
    await user.keyboard('{ArrowLeft}{Enter}');
    expect(await screen.findByRole('alert')).toHaveTextContent('dione is unreachable');
    expect([...argsOf('stack_plan'), ...argsOf('stack_start')]).not.toContainEqual(expect.objectContaining({ machine: fixtureId(3) }));
  });

  it('starts nothing during a simulation', async () => {
    const user = setup('stack_capacity');
    await pickUpCard(user, 'PostgreSQL');
    act(() => session.simulation.setEnabled(true));
    expect(screen.queryByRole('button', { name: 'PostgreSQL' })).toBeNull();
    await act(() => session.dragController.drop());
    expect(await screen.findByRole('alert')).toHaveTextContent('Turn it off to start a stack.');
    expect(argsOf('stack_start')).toEqual([]);
  });

  it('shows the error if the host refuses the start', async () => {
    const nameTaken: ApiError = { code: 'name_taken', message: 'taken', details: { name: 'postgresql-db' } };
    const user = await pickUpStack('stack_capacity', 'PostgreSQL', { refuse: ({ name }) => (name === 'stack_start' ? nameTaken : undefined) });
    await user.keyboard('{Enter}');
    expect(await screen.findByRole('alert')).toHaveTextContent('The stack needs the name postgresql-db');
    expect(session.drag.getState().landings).toEqual([]);
  });
});

describe('starting a stack without dragging', () => {
  it('the template’s dialog shows the plan for the selected hosts', async () => {
    const user = setup('stack_capacity');
    await user.click(await screen.findByRole('link', { name: 'Services' }));
    await user.click(await screen.findByRole('button', { name: 'Start stack' }));
    await user.click(screen.getByRole('menuitem', { name: 'Spark…' }));
    const dialog = within(await screen.findByRole('dialog', { name: 'Start Spark?' }));
    expect(await dialog.findByText('capacity for 12')).toBeVisible();
    await user.selectOptions(dialog.getByLabelText('Target hosts'), 'This computer');
    expect(dialog.getByRole('button', { name: 'Start stack' })).toHaveAttribute('aria-disabled', 'true');
    await user.selectOptions(dialog.getByLabelText('Target hosts'), 'loft');
    expect(dialog.getByText(/^All members are on one host/)).toBeVisible();
    await user.click(dialog.getByRole('button', { name: 'Start stack' }));
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    expect(argsOf('stack_start')).toMatchObject([{ machine: LOFT, template: { name: 'spark' } }]);
    expect(await screen.findByRole('region', { name: 'spark' })).toBeVisible();
  });

  it('the command palette finds a stack by its purpose', async () => {
    const user = setup('stack_capacity');
    await waitFor(() => expect(session.stacks.store.getState().templates).not.toEqual([]));
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'database{Enter}');
    expect(await screen.findByRole('dialog', { name: 'Start PostgreSQL?' })).toBeVisible();
  });
});

describe('a stack on the Services page', () => {
  it('lists its roles in order, with the primary and the connection command', async () => {
    setup('stacks');
    const [etcd, db] = [await findRole('postgresql', 'etcd'), await findRole('postgresql', 'db')];
    expect(etcd.nextElementSibling).toBe(db);
    expect(etcd).toHaveTextContent('3 of 3 healthy');
    expect(etcd).not.toHaveTextContent('port');
    expect(rowTexts(db)).toEqual(['db-1, borea, primary', 'db-2, atlas, standby']);
    expect(db).toHaveTextContent('psql -U postgres -h 192.168.1.11');
  });

  it('distinguishes healthy, installing and starting members, and opens a role’s web page', async () => {
    const user = setup('stacks');
    expect(rowTexts(await findRole('spark', 'worker'))).toEqual(['worker-1, atlas, healthy', 'worker-2, borea, installing', 'worker-3, castor, starting']);
    await user.click(within(await findRole('spark', 'master')).getByRole('button', { name: 'Open in browser' }));
    expect(platform.openedAddresses).toEqual(['http://192.168.1.11:8080/']);
  });

  it('fetches its passwords only on request', async () => {
    const user = setup('stacks');
    expect((await stackCard('spark')).queryByRole('button', { name: 'Passwords…' })).toBeNull();
    expect(argsOf('stack_secrets')).toEqual([]);
    await user.click((await stackCard('postgresql')).getByRole('button', { name: 'Passwords…' }));
    expect(await screen.findByRole('group', { name: 'User postgres' })).toHaveTextContent('k7mpx3rq9tdw4hzn8bvc2fjsCopy');
  });

  it('offers a kubeconfig for the load balancer in place of passwords if it runs Kubernetes', async () => {
    const user = setup('stacks');
    expect((await stackCard('postgresql')).queryByRole('button', { name: 'Download kubeconfig' })).toBeNull();
    const clustered = [...session.pool.getState().pool.hosts.values()].filter(({ host }) => host?.links);
    act(() => platform.updatePool({ hosts: withServices(clustered, () => KUBERNETES.roles.map((role) => buildRoleService('shop', role))) }));
    await waitFor(() => expect(screen.queryByRole('region', { name: 'postgresql' })).toBeNull());
    const card = await stackCard('shop');
    expect(card.queryByRole('button', { name: 'Passwords…' })).toBeNull();
    await user.click(card.getByRole('button', { name: 'Download kubeconfig' }));
    expect(argsOf('stack_kubeconfig')).toEqual([{ machine: ATLAS, stack: 'shop', server: '192.168.1.11' }]);
    await waitFor(() =>
      expect(downloadFile).toHaveBeenCalledWith(session.toasts, 'shop-kubeconfig.yaml', 'application/yaml', 'server: https://192.168.1.11:6443'),
    );
  });

  it('scales only roles that no other role depends on, and asks before removing a stateful member', async () => {
    const user = setup('stacks');
    expect(within(await findRole('postgresql', 'etcd')).queryByRole('button', { name: 'Add member' })).toBeNull();
    await user.click(within(await findRole('spark', 'worker')).getByRole('button', { name: 'Remove member' }));
    expect(argsOf('service_scale')).toMatchObject([{ service: 'service-spark-worker', scale: { members_min: 2, members_max: 2 } }]);
    await updateService('postgresql-db', (db) => ({ ...db, members: db.members.map((member, index) => ({ ...member, is_primary: index === 1 })) }));
    await user.click(within(await findRole('postgresql', 'db')).getByRole('button', { name: 'Remove member…' }));
    const dialog = within(await screen.findByRole('dialog', { name: 'Remove postgresql-db-2?' }));
    expect(await dialog.findByText(/^This member is the primary/)).toBeVisible();
    await user.click(dialog.getByRole('button', { name: 'Remove member' }));
    expect(argsOf('service_scale')[1]).toMatchObject({ service: 'service-postgresql-db', scale: { members_min: 1, members_max: 1 } });
  });

  it('is deleted after a confirmation that states which members can be restored', async () => {
    const user = setup('stacks');
    await user.click((await stackCard('spark')).getByRole('button', { name: 'Delete stack…' }));
    const dialog = await screen.findByRole('dialog', { name: 'Delete the stack spark?' });
    expect(dialog).toHaveTextContent(/1 stateful member is deleted\. For 7 days .* 3 other members cannot be restored\./);
    await user.click(within(dialog).getByRole('button', { name: 'Delete stack' }));
    expect(await screen.findByText('Deleting the stack spark and its members.')).toBeVisible();
    expect(argsOf('delete_stack')).toEqual([{ host: ATLAS, name: 'spark' }]);
  });

  it('warns while it has no primary', async () => {
    setup('stacks');
    await updateService('postgresql-db', (db) => ({ ...db, members: db.members.map((member) => ({ ...member, is_primary: false })) }));
    expect(await screen.findByText(/^There is currently no primary/)).toBeVisible();
  });

  it.each<[ApiError['code'], ApiError['details'], RegExp, RegExp]>([
    ['wrong_state', { why: 'member_at_rest' }, /^db-2 is not running\. Start it/, /^db-2 未运行/],
    ['wrong_state', { why: 'first_boot' }, /^db-2 is unhealthy: its first boot failed/, /^db-2 不健康：首次启动失败/],
    ['may_run_elsewhere', { machine: fixtureId(900_003) }, /^db-2 may be on borea, which is unreachable/, /^db-2 可能位于不可达的 borea 上/],
    ['name_taken', {}, /another instance uses its name, db-2/, /其名称 db-2 已被其他实例占用/],
  ])('describes a member’s problem in both languages: %s %o', async (code, details, english, chinese) => {
    setup('stacks');
    await updateService('postgresql-db', (db) => ({ ...db, problem: { code, message: '', details: { ...details, name: 'db-2' } } }));
    expect(await screen.findByText(english)).toBeVisible();
    await act(() => session.settings.update({ language: 'zh-CN' }));
    expect(await screen.findByText(chinese)).toBeVisible();
  });
});

describe('stateful members', () => {
  /**
   * Detaches the named service from its stack and marks its members as outdated. Returns its details and the labels of
   * its enabled actions.
   */
  async function detachFromStack(user: UserEvent, name: string) {
    await updateService(name, (service) => {
      const standalone = { ...service, members: service.members.map((member) => ({ ...member, outdated: true })) };
      delete standalone.role;
      return standalone;
    });
    await user.click(await screen.findByRole('button', { name }));
    const entry = screen.getByRole('region', { name });
    const buttons = within(entry)
      .getAllByRole('button')
      .filter((button) => !button.hasAttribute('aria-haspopup'));
    await user.click(within(entry).getByRole('button', { name: 'More' }));
    const enabled = [...buttons, ...screen.getAllByRole('menuitem')].filter((control) => control.getAttribute('aria-disabled') !== 'true');
    return { entry, offered: enabled.map(({ textContent }) => textContent) };
  }

  it('offer neither autoscaling nor scale to zero, and are not replaced when outdated', async () => {
    const user = setup('stacks');
    const { entry, offered } = await detachFromStack(user, 'postgresql-db');
    expect(offered).toEqual(['Add member', 'Remove member…', 'Health check…', 'TLS certificate…', 'Allow Internet access', 'Delete service…']);
    expect(entry).toHaveTextContent('they are not replaced until you delete them');
    await user.click(screen.getByRole('menuitem', { name: 'Delete service…' }));
    const dialog = await screen.findByRole('dialog');
    expect(dialog).toHaveTextContent('For 7 days you can restore them');
    expect(dialog).not.toHaveTextContent('stateless');
  });

  it('show no port or certificate settings if the service has no port', async () => {
    const { entry, offered } = await detachFromStack(setup('stacks'), 'postgresql-etcd');
    expect(offered).toEqual(['Add member', 'Remove member…', 'Health check…', 'Delete service…']);
    expect(entry).not.toHaveTextContent('port');
  });

  it('are replaced by a new member when deleted', async () => {
    const user = setup('stacks');
    await user.click(within(await findRole('postgresql', 'db')).getByRole('link', { name: 'db-2' }));
    expect(await screen.findByText(/It is not replaced until you delete it/)).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'More' }));
    await user.click(screen.getByRole('menuitem', { name: /^Delete/ }));
    const dialog = await screen.findByRole('dialog');
    expect(dialog).toHaveTextContent('will be replaced by a new one with an empty disk');
    await user.click(within(dialog).getByRole('button', { name: 'Delete instance' }));
    await waitFor(() => expect(argsOf('instance_act')).toMatchObject([{ action: 'delete' }]));
  });
});
