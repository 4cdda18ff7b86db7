// The task drawer, the Tasks page, and the Tasks tabs of instances and hosts.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import type { Task } from '../api/generated/contract';
import type { Route } from '../domain/route';
import { initI18n } from '../i18n';
import { fixtureId } from '../platform/testing/scenes';
import type { Script, ScriptedPlatform } from '../platform/testing/scripted';
import { buildTask } from '../platform/testing/tasks';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const [KVM_01, KVM_03, KVM_04] = [fixtureId(1), fixtureId(3), fixtureId(4)];
const UNREACHABLE = { code: 'unreachable', message: 'no route to host', details: {} } as const;

let session: Session;
let platform: ScriptedPlatform;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function setup(route: Route, script: Partial<Script> = {}) {
  const app = openScene('office', script);
  ({ session, platform } = app);
  await waitFor(() => expect(session.tasks.store.getState().isLoaded).toBe(true));
  act(() => session.view.getState().navigate(route));
  return app.user;
}

const drawer = () => within(screen.getByRole('contentinfo'));
const argsOf = (name: string) => platform.commands.filter((command) => command.name === name).map(({ args }) => args);
const titles = async () =>
  within(await screen.findByRole('table', { name: 'Tasks' }))
    .getAllByRole('rowheader')
    .map((cell) => cell.textContent);
const emit = (task: Task) => act(() => platform.emit({ kind: 'task', placed: { machine: KVM_01, task } }));
const download = (fields: Partial<Task>) =>
  buildTask(99, { kind: 'image_download', target: { name: 'debian-13', instance: null, destination: null }, ...fields });

describe('the task drawer', () => {
  it('keeps a failure until it is dismissed', async () => {
    const user = await setup({ page: 'hosts' });
    await user.click(await drawer().findByRole('button', { name: 'Tasks 2 running 1 failed' }));
    await user.click(drawer().getByRole('button', { name: 'Dismiss task: Back up nvr' }));
    expect(await drawer().findByRole('button', { name: 'Tasks 2 running' })).toBeVisible();
    expect(argsOf('task_control')).toEqual([{ machine: KVM_03, task: fixtureId(700_003), action: 'dismiss' }]);
  });

  it('shows the newest progress and ignores an outdated event', async () => {
    await setup({ page: 'hosts' }, { tasks: [] });
    emit(download({ percent: 40, updated_at: '2026-01-31T10:00:02Z' }));
    emit(download({ percent: 10, updated_at: '2026-01-31T10:00:01.5Z' }));
    expect(await drawer().findByRole('progressbar', { name: 'Download image debian-13' })).toHaveValue(40);
  });

  it('opens the details of a task', async () => {
    const user = await setup({ page: 'hosts' });
    await user.click(drawer().getByRole('button', { name: 'Show recent tasks' }));
    await user.click(await drawer().findByRole('button', { name: 'Migrate mail to kvm-03' }));
    expect(await screen.findByRole('region', { name: 'Migrate mail to kvm-03' })).toHaveTextContent('Started byada');
  });
});

describe('the Tasks page', () => {
  it('shows the failed step and the error first, and retries the task', async () => {
    const user = await setup({ page: 'tasks' });
    const details = await screen.findByRole('region', { name: 'Back up nvr' });
    expect(details).toHaveTextContent(/backup target stopped responding/);
    expect(
      within(details)
        .getAllByRole('listitem')
        .map((step) => step.textContent),
    ).toEqual(['Take snapshotDone', 'Copy disksFailed']);
    await user.click(within(details).getByRole('button', { name: 'Retry task: Back up nvr' }));
    expect(await within(details).findByRole('button', { name: 'Cancel task: Back up nvr' })).toBeVisible();
  });

  it('filters by state and text', async () => {
    const user = await setup({ page: 'tasks' });
    await user.click(await screen.findByRole('radio', { name: 'Running 2' }));
    expect(await titles()).toEqual(['Migrate mail to kvm-03', 'Download image ubuntu-24-04']);
    await user.type(screen.getByRole('searchbox'), 'kvm-04');
    expect(await titles()).toEqual(['Migrate mail to kvm-03']);
  });

  it('says why a task cannot be cancelled', async () => {
    const task = buildTask(1, { kind: 'disk_copy', target: { name: 'web', instance: null, destination: null }, can_cancel: false });
    await setup({ page: 'tasks' }, { tasks: [{ machine: KVM_01, task }] });
    expect(await screen.findByRole('button', { name: /^Cancel task/ })).toHaveAccessibleDescription('To stop the copy, delete the instance.');
  });

  it('keeps the tasks of an unreachable host without counting them as running, and lists them again when it returns', async () => {
    await setup({ page: 'tasks' });
    const host = session.pool.getState().pool.hosts.get(KVM_04);
    if (!host) throw new Error('the scene has no kvm-04');
    const since = new Date().toISOString();
    act(() => platform.updatePool({ hosts: [{ ...host, link: { state: 'unreachable', since, retry_at: since, error: UNREACHABLE } }] }));
    await waitFor(() => expect(argsOf('tasks_list')).toHaveLength(2), { timeout: 5000 });
    expect(await drawer().findByRole('button', { name: 'Tasks 1 running 1 failed' })).toBeVisible();
    expect(screen.getByText(/The tasks of kvm-04 may be missing or out of date/)).toBeVisible();
    expect(await titles()).toContain('Migrate mail to kvm-03');
    act(() => platform.updatePool({ hosts: [{ ...host, link: { state: 'connected', since } }] }));
    await waitFor(() => expect(argsOf('tasks_list')).toHaveLength(3), { timeout: 5000 });
  });

  it('reports a failed listing', async () => {
    await setup({ page: 'tasks' }, { refuse: ({ name }) => (name === 'tasks_list' ? UNREACHABLE : undefined) });
    expect(await screen.findByRole('button', { name: 'Reload tasks' })).toBeVisible();
  });

  it('shows the name of a pool user first', async () => {
    await setup({ page: 'tasks', tab: 'audit', subject: KVM_03 });
    expect(await screen.findAllByRole('cell', { name: 'lin pool user, via host-runner' })).toHaveLength(2);
  });

  it('reads the audit log of an unreachable host through another one', async () => {
    const app = openScene('replicated');
    ({ session, platform } = app);
    act(() => session.view.getState().navigate({ page: 'tasks', tab: 'audit', subject: fixtureId(2) }));

    const table = await screen.findByRole('table', { name: 'Audit log of atlas' });
    expect(await within(table).findByText('deleted old-shop')).toBeVisible();
    expect(argsOf('host_audit_copy')).toMatchObject([{ of: fixtureId(900_002), before: null }]);
  });

  it('pages through the audit log of the chosen host', async () => {
    const user = await setup({ page: 'tasks', tab: 'audit', subject: KVM_03 });
    await user.click(await screen.findByRole('button', { name: 'Load older entries' }));
    await waitFor(() => expect(within(screen.getByRole('table', { name: 'Audit log of kvm-03' })).getAllByRole('rowheader')).toHaveLength(8));
    await user.selectOptions(screen.getByRole('combobox', { name: 'Host' }), 'kvm-01');
    await screen.findByRole('table', { name: 'Audit log of kvm-01' });
    expect(argsOf('host_audit')).toEqual([
      { machine: KVM_03, before: null },
      { machine: KVM_03, before: '4096' },
      { machine: KVM_01, before: null },
    ]);
  });
});

it('limits the Tasks tabs to their host or instance', async () => {
  await setup({ page: 'host', id: KVM_01, tab: 'tasks' });
  expect(await titles()).toEqual(['Back up db-01', 'Back up erp']);
  const id = session.pool.getState().pool.instances.get(KVM_04)?.[0]?.id ?? '';
  act(() => session.view.getState().navigate({ page: 'instance', id, tab: 'tasks' }));
  await waitFor(async () => expect(await titles()).toEqual(['Migrate mail to kvm-03']));
});

describe('titles', () => {
  const batch = (number: number, name: string, subjects: readonly string[]) =>
    buildTask(
      number,
      { kind: 'batch', target: { name, instance: null, destination: null }, steps: subjects.map((subject) => ({ kind: 'change', subject, state: 'pending' })) },
      number,
    );

  it('name a batch after its action and its subjects', async () => {
    const many = Array.from({ length: 50 }, (_, index) => `w${index}`);
    const tasks = [batch(1, 'stop', ['erp', 'git']), batch(2, 'reinstall', ['erp']), batch(3, 'from_a_later_release', ['erp']), batch(4, 'purge', many)];
    await setup({ page: 'tasks' }, { tasks: tasks.map((task) => ({ machine: KVM_01, task })) });
    expect(await titles()).toEqual([
      'Ask instances to shut down (2): erp, git',
      'Reinstall erp',
      'Apply changes',
      'Delete instances permanently (50+): w0, w1, w2, …',
    ]);
  });

  it('do not claim that an edit copies changes', async () => {
    const steps = (['shut_down', 'apply_edit'] as const).map((kind) => ({ kind, subject: null, state: 'pending' as const }));
    const task = buildTask(1, { kind: 'instance_edit', target: { name: 'erp', instance: null, destination: null }, steps });
    await setup({ page: 'tasks' }, { tasks: [{ machine: KVM_01, task }] });
    const details = within(await screen.findByRole('region', { name: 'Edit and restart erp' }));
    expect(details.getByRole('list', { name: 'Steps' })).toHaveTextContent('Shut downPendingApply the changesPending');
  });
});
