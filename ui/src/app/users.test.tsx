// Users, classes, access slips and the screen wall.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand pages, so that queries do not time out on a busy computer.
import './pages/UsersPage';
import type { Command } from '../api/generated/contract';
import type { Route } from '../domain/route';
import { listAccounts } from '../domain/users';
import { initI18n } from '../i18n';
import { toCommandRefused } from '../platform/platform';
import { buildLabResult } from '../platform/testing/labs';
import { TEMPLATES, TINY } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import { createScriptedAccount } from '../platform/testing/webConsole';
import type { Session } from '../session';
import { showAccessSlips } from '../session/accessSlips';
import { holdBatch } from '../testing/holdBatch';
import { openScene } from '../testing/openScene';
import { enrollSampleClass, SAMPLE_CLASS } from '../testing/sampleClass';

const STUDENTS = ['Ada Lovelace', 'Alan Turing', '张伟'];
const CLASS_PAGE: Route = { page: 'users', id: SAMPLE_CLASS };

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => {
  session.dispose();
  vi.unstubAllGlobals();
});

async function open(route: Route, students: readonly string[] = [], script: Partial<Script> = {}) {
  const stage = openScene('two', { templates: TEMPLATES, ...script });
  ({ session } = stage);
  await screen.findByRole('link', { name: 'Users' });
  const saved = await act(() => enrollSampleClass(stage.platform, students));
  // The store applies changes at the next frame, and a page that is already open samples it later still.
  const ownedCount = () =>
    listAccounts(
      saved.map(({ user }) => user),
      session.pool.getState().pool,
      'en',
    ).flatMap(({ owned }) => owned).length;
  await waitFor(() => expect(ownedCount()).toBe(students.length));
  stage.platform.commands.length = 0;
  act(() => session.view.getState().navigate(route));
  const sent = (name: Command['name']) => stage.platform.commands.filter((command) => command.name === name).map(({ args }) => args);
  /** Clicks a button once it is enabled. */
  const press = async (name: string) => {
    await waitFor(() => expect(screen.getByRole('button', { name })).not.toHaveAttribute('aria-disabled', 'true'));
    await stage.user.click(screen.getByRole('button', { name }));
  };
  const choose = async (menu: string, item: RegExp) => {
    await press(menu);
    await stage.user.click(screen.getByRole('menuitem', { name: item }));
  };
  return { ...stage, saved, sent, press, choose };
}

async function fill(label: string, value: string) {
  fireEvent.change(await screen.findByLabelText(label, { selector: 'input, textarea' }), { target: { value } });
}

it('creates a class, retries only the student who failed, and prints every slip', async () => {
  const { platform, sent, press } = await open({ page: 'users' });
  platform.users.failingStudents.add('Alan Turing');
  await press('New class…');
  await fill('Class name', SAMPLE_CLASS);
  await fill('Roster', STUDENTS.join('\n'));
  await fill('End date', '2999-06-30');
  expect(await screen.findByText(/^The pool has room: 3 on atlas/)).toBeVisible();
  expect(sent('class_enroll')).toEqual([]);

  await press('Create 3 instances');
  expect(await screen.findByRole('alert')).toHaveTextContent(/^Failed for Alan TuringNot enough memory/);
  platform.users.failingStudents.clear();
  await press('Retry');
  await screen.findByRole('dialog', { name: '3 access slips' });
  expect(sent('class_enroll')).toMatchObject([{ students: { length: 3 } }, { students: [{ display_name: 'Alan Turing' }] }]);
  expect(sent('user_secret_issue')).toEqual([]);

  const print = vi.fn();
  vi.stubGlobal('print', print);
  await press('Print 3 slips');
  expect(print).toHaveBeenCalledOnce();
  const slips = screen.getAllByRole('article', { hidden: true });
  expect(slips).toHaveLength(3);
  expect(slips[1]).toHaveTextContent(/^Alan Turing Linux 101Openhttps:\/\/192\.168\.1\.10:4170Access key\S+Valid through June 30, 2999/);
  const key = slips[1]?.querySelector('dd:last-child')?.textContent ?? '';
  expect(sent('qr_encode').at(-1)).toMatchObject({ texts: { 1: `https://192.168.1.10:4170/#key=${key}` } });

  await press('Done');
  expect(await screen.findByRole('row', { name: /^Alan Turing.*alanturing-lab/ })).toBeVisible();
  expect(document.body).not.toHaveTextContent(key);
});

it('creates a class although its dialog is closed, and then offers the slips', async () => {
  const { user, platform, sent, press } = await open({ page: 'users' });
  const end = holdBatch(platform, 'class_enroll');
  await press('New class…');
  await fill('Class name', SAMPLE_CLASS);
  await fill('Roster', STUDENTS.join('\n'));
  await screen.findByRole('button', { name: 'Create 3 instances' });
  await press('Create 3 instances');
  await user.click(screen.getByText('Close', { selector: 'dialog button, dialog button *' }));

  await end();
  expect(await screen.findByText('The access slips for Linux 101 are ready.')).toBeVisible();
  expect(screen.queryByRole('dialog')).toBeNull();
  await press('Show slips');
  expect(await screen.findByRole('dialog', { name: '3 access slips' })).toBeVisible();
  expect(sent('batch_cancel')).toEqual([]);
});

it('issues new links on a retry if the response with the first ones was lost', async () => {
  const { platform, sent, press } = await open({ page: 'users' });
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response: unknown = await call(name, args);
    if (name === 'class_enroll' && sent(name).length === 1) throw toCommandRefused('connection lost', '');
    return response as never;
  });
  await press('New class…');
  await fill('Class name', SAMPLE_CLASS);
  await fill('Roster', STUDENTS.join('\n'));
  await screen.findByRole('button', { name: 'Create 3 instances' });
  await press('Create 3 instances');

  await press('Retry');
  expect(await screen.findByRole('dialog', { name: '3 access slips' })).toBeVisible();
  expect(sent('user_secret_issue')).toHaveLength(3);
});

it('creates nothing if the pool has no room, and offers user data only as an opt-in', async () => {
  const spec = { ...TINY.spec, memory_mib: 40 * 1024, first_boot: { user: '', ssh_keys: [], user_data: 'password: x' } };
  const { user, sent, press } = await open({ page: 'users' }, [], { templates: [{ ...TINY, spec }] });
  await press('New class…');
  await fill('Class name', SAMPLE_CLASS);
  await fill('Roster', STUDENTS.join('\n'));
  expect(await screen.findByText(/Choose a smaller template/)).toBeVisible();
  await user.click(screen.getByRole('button', { name: 'Create 3 instances' }));
  expect(sent('class_enroll')).toEqual([]);
  expect(screen.getByRole('checkbox', { name: /^Include the template’s user data/ })).not.toBeChecked();
});

it('adds only the late student of a roster file, and refuses a workbook', async () => {
  const { user, sent, press } = await open(CLASS_PAGE, ['Ada Lovelace']);
  await press('Add students…');
  await user.upload(await screen.findByLabelText('Roster file'), new File(['PK'], 'class.xlsx'));
  expect(await screen.findByRole('alert')).toHaveTextContent('class.xlsx is not a text or CSV file');
  await user.upload(screen.getByLabelText('Roster file'), new File(['Ada Lovelace\nGrace Hopper'], 'class.csv'));
  expect(await screen.findByText('Already in the class')).toBeVisible();
  await press('Create 1 instance');
  await screen.findByRole('dialog', { name: 'Access slip' });
  expect(sent('class_enroll')).toMatchObject([
    { class: { name: SAMPLE_CLASS, ends_at: expect.any(String) as string }, students: [{ display_name: 'Grace Hopper' }] },
  ]);
});

it('warns that reprinting replaces the links, and that a loopback address is useless', async () => {
  const { sent, press, choose } = await open(CLASS_PAGE, STUDENTS);
  await choose('More', /^Print new slips/);
  expect(await screen.findByText(/all slips that you have handed out stop working/)).toBeVisible();
  expect(sent('user_secret_issue')).toEqual([]);
  await press('Issue new links');
  await fill('Sign-in address', 'localhost:4170');
  expect(sent('user_secret_issue')).toHaveLength(3);
  expect(screen.getByText(/^Other computers cannot reach this address/)).toBeVisible();
});

it('resets, extends and ends a class', async () => {
  const { sent, press, choose } = await open(CLASS_PAGE, STUDENTS);
  await choose('More', /^Reset all/);
  expect(await screen.findByText(/^Students lose all their files/)).toBeVisible();
  await press('Reinstall 3');
  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  expect(sent('instances_act')).toMatchObject([{ action: 'reset', instances: { length: 3 } }]);

  await choose('More', /^Change end date/);
  await fill('End date', '2999-06-30');
  await press('Change end date');
  await waitFor(() => expect(screen.getAllByText('Jun 30, 2999')).toHaveLength(3));

  await choose('More', /^End class/);
  await press('End class');
  expect(await screen.findByText('No users yet')).toBeVisible();
  expect(sent('users_remove')).toMatchObject([{ users: { length: 3 }, delete_instances: true }]);
});

it('adds a user with a quota, and keeps the instances of a removed user by default', async () => {
  const { sent, press, choose } = await open({ page: 'users' }, ['Ada Lovelace']);
  await press('Add user…');
  await fill('User name', 'adalovelace');
  expect(await screen.findByText('Another user has this name.', { selector: 'small' })).toBeVisible();
  await fill('User name', 'Mei');
  // An operator creates nothing that a quota could limit.
  fireEvent.change(screen.getByLabelText('Role'), { target: { value: 'operator' } });
  expect(screen.queryByLabelText('Memory (GiB)')).toBeNull();
  fireEvent.change(screen.getByLabelText('Role'), { target: { value: 'owner' } });
  await fill('Memory (GiB)', '1,5');
  await press('Add user');
  await press('Done');
  expect(sent('users_save')).toEqual([
    { request: { users: [{ name: 'mei', display_name: '', role: 'owner', quota: { memory_mib: 1536 } }], update_existing: false } },
  ]);

  await choose('Actions for Ada Lovelace', /^Remove user/);
  expect(await screen.findByText(/^The instance stays as it is/)).toBeVisible();
  await press('Remove user');
  await waitFor(() => expect(sent('users_remove')).toMatchObject([{ delete_instances: false }]));
});

it('shows an instance’s owner and gives it to another user', async () => {
  const { user, saved, sent, press } = await open(CLASS_PAGE, STUDENTS);
  await user.click(await screen.findByRole('link', { name: 'adalovelace-lab' }));
  expect(await within(await screen.findByRole('region', { name: 'Details' })).findByRole('link', { name: 'Ada Lovelace' })).toBeVisible();
  await press('Change owner…');
  await user.selectOptions(await screen.findByRole('combobox', { name: 'Owner' }), 'Alan Turing · Linux 101');
  await press('Change owner');
  expect(sent('instance_update')).toMatchObject([{ change: { group: saved[1]?.user.group } }]);
});

it('connects at most 36 visible tiles, never types, and disconnects those that leave the screen', async () => {
  let report: (entries: { target: Element; isIntersecting: boolean }[]) => void = () => undefined;
  vi.stubGlobal(
    'IntersectionObserver',
    class {
      constructor(callback: typeof report) {
        report = callback;
      }
      observe = () => undefined;
      disconnect = () => undefined;
    },
  );
  const { platform } = await open(
    { ...CLASS_PAGE, tab: 'screens' },
    Array.from({ length: 40 }, (_, index) => `Student ${String(index + 1)}`),
  );
  let openStreams = 0;
  const write = vi.fn();
  platform.openStream = (_target, _host, { onData }) => {
    openStreams += 1;
    // A terminal would answer the cursor position query.
    queueMicrotask(() => onData(new TextEncoder().encode('old\r\u001b[2K\u001b[6n~ # make')));
    return { write, resize: () => undefined, close: () => void (openStreams -= 1) };
  };
  await waitFor(() => expect(document.querySelectorAll('[data-tile]')).toHaveLength(40));
  const showFirst = (count: number) =>
    report([...document.querySelectorAll('[data-tile]')].map((target, index) => ({ target, isIntersecting: index < count })));
  expect(openStreams).toBe(0);

  showFirst(40);
  await waitFor(() => expect(screen.getAllByText('~ # make')).toHaveLength(36));
  expect(openStreams).toBe(36);
  showFirst(2);
  await waitFor(() => expect(openStreams).toBe(2));
  expect(write).not.toHaveBeenCalled();

  fireEvent.click(screen.getByLabelText(/^Open the screen of Student 40 /));
  expect(session.view.getState().route).toMatchObject({ page: 'instance', tab: 'console' });
});

it('does not undo a change of role that was made while the form was open', async () => {
  const { platform, saved, sent, press, choose } = await open({ page: 'users' }, ['Ada Lovelace']);
  await choose('Actions for Ada Lovelace', /^Edit user/);
  await fill('Name', 'Ada King');

  const users = saved.map(({ user }) => ({ ...user.spec, role: 'viewer' as const }));
  await platform.call('users_save', { request: { users, update_existing: true } });
  await press('Save user');

  await waitFor(() => expect(sent('users_save')).toHaveLength(2));
  expect(sent('users_save')[1]).toMatchObject({ request: { users: [{ display_name: 'Ada King', role: 'viewer' }] } });
});

it('does not recreate a user who was removed while the form was open', async () => {
  const { platform, saved, sent, press, choose } = await open({ page: 'users' }, ['Ada Lovelace']);
  await choose('Actions for Ada Lovelace', /^Edit user/);
  await fill('Name', 'Ada King');

  await platform.call('users_remove', { batch: '', users: [saved[0]?.user.id ?? ''], delete_instances: false });
  await press('Save user');

  expect(await screen.findByText(/Nothing was saved/)).toBeVisible();
  expect(sent('users_save')).toEqual([]);
});

/** Opens a page as Ada Lovelace, who is in a class with Alan Turing. */
async function openAsAda(route: Route) {
  const stage = await open(route, STUDENTS.slice(0, 2));
  act(() => session.signedInUser.setState({ id: stage.saved[0]?.user.id ?? '' }));
  return stage;
}

it('learns from the web console who is signed in', async () => {
  await open({ page: 'users' }, [], { account: createScriptedAccount({ id: '7', name: 'mei' }) });
  await waitFor(() => expect(session.signedInUser.getState()).toEqual({ id: '7', name: 'mei' }));
});

it('marks one’s own user, and offers nothing that would lock one out', async () => {
  const { user, press } = await openAsAda({ page: 'users' });
  expect(await screen.findByRole('rowheader', { name: /Ada Lovelace/ })).toHaveTextContent(/You$/);
  expect(screen.getByRole('rowheader', { name: /Alan Turing/ })).not.toHaveTextContent('You');

  await press('Actions for Ada Lovelace');
  for (const name of [/^Issue new link.*ask another administrator/, /^Remove user.*Ask another administrator/]) {
    expect(screen.getByRole('menuitem', { name })).toHaveAttribute('aria-disabled', 'true');
  }

  await user.click(screen.getByRole('menuitem', { name: /^Edit user/ }));
  expect(await screen.findByRole('combobox', { name: 'Role' })).toHaveAccessibleDescription(/cannot change your own role/);
  expect(screen.getByRole('option', { name: 'Viewer' })).toBeDisabled();
});

it('neither ends one’s own class nor replaces its links', async () => {
  const { press } = await openAsAda(CLASS_PAGE);
  await press('More');
  expect(screen.getAllByRole('menuitem', { name: /You are in this class/ })).toHaveLength(2);
});

it('says that a new link voids the password and passkeys', async () => {
  const { choose } = await openAsAda({ page: 'users' });
  await choose('Actions for Alan Turing', /^Issue new link/);
  expect(await screen.findByRole('dialog')).toHaveTextContent(/password and passkeys for the web console stop working/);
});

it('does not mention “millpond serve” in an invitation to the web console', async () => {
  const { saved } = await open({ page: 'users' }, ['Ada Lovelace'], { account: createScriptedAccount({ id: '7', name: 'mei' }) });
  act(() => showAccessSlips(session.view, saved));
  expect(await screen.findByRole('dialog', { name: 'Access slip' })).not.toHaveTextContent('millpond serve');
});

it('creates a class without instances, for labs', async () => {
  const { user, sent, press } = await open({ page: 'users' });
  await press('New class…');
  await fill('Class name', SAMPLE_CLASS);
  await fill('Roster', STUDENTS.join('\n'));
  await user.selectOptions(screen.getByLabelText('Template'), 'None: only labs');

  await screen.findByRole('button', { name: 'Add 3 students' });
  await press('Add 3 students');
  await screen.findByRole('dialog', { name: /slips/ });
  expect(sent('class_enroll')).toMatchObject([{ students: STUDENTS.map(() => ({ instance: null })) }]);
});

it('names the students whose lab could not be reset, and resets only those again that certainly were not', async () => {
  const refused = new Map<string, 'timed_out' | 'insufficient_memory'>();
  const refuse: Script['refuse'] = (command) => {
    const code = command.name === 'act_on_student_lab' ? refused.get(command.args.id) : undefined;
    return code && { code, message: 'no', details: {} };
  };
  const { user, saved, sent, press } = await open({ ...CLASS_PAGE, tab: 'lab' }, STUDENTS, { refuse });
  const ids = saved.map((student) => student.user.id);
  await user.click(await screen.findByRole('button', { name: 'Assign…' }));
  await press('Assign lab');

  refused.set(ids[0] ?? '', 'insufficient_memory').set(ids[1] ?? '', 'timed_out');
  await user.click(await screen.findByRole('button', { name: 'Reset all copies…' }));
  await press('Reset all copies');
  expect(await screen.findByText('Failed for Ada Lovelace')).toBeVisible();

  refused.clear();
  await press('Retry');
  await waitFor(() => expect(screen.getByRole('button', { name: 'Retry' })).toHaveAccessibleDescription(/^The copies of Alan Turing may have been reset/));
  expect(sent('labs_reset')).toMatchObject([{ users: ids }, { users: ids.slice(0, 1) }]);
});

it('assigns a lab only if the hosts have room, and keeps the results when it ends', async () => {
  const { platform, user, sent, press, choose } = await open({ ...CLASS_PAGE, tab: 'lab' }, STUDENTS);

  platform.labs.room = 2;
  await user.click(await screen.findByRole('button', { name: 'Assign…' }));
  await screen.findByText(/^The hosts that are on can take 2 of 3 copies/);
  expect(screen.getByRole('button', { name: 'Assign lab' })).toHaveAttribute('aria-disabled', 'true');

  platform.labs.room = 3;
  platform.labs.students.set('adalovelace', { results: [buildLabResult('passed', 'failed')] });
  await user.selectOptions(screen.getByLabelText('Instances that a student may add'), '2');
  await screen.findByText('There is room for 3 copies, on 2 hosts.');
  await press('Assign lab');
  expect(sent('assign_lab')).toMatchObject([{ name: 'load-balancer', request: { class: SAMPLE_CLASS, extra_instances: 2 } }]);

  await user.click(await screen.findByRole('button', { name: 'Reset all copies…' }));
  await press('Reset all copies');
  await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
  expect(sent('labs_reset')).toMatchObject([{ users: { length: 3 } }]);

  await press('End lab…');
  await press('End lab');
  await waitFor(() => expect(screen.queryByRole('button', { name: 'End lab…' })).toBeNull());
  const marks = within(screen.getByRole('row', { name: /^Ada Lovelace/ })).getAllByRole('img');
  expect(marks.map((mark) => mark.getAttribute('aria-label'))).toEqual(['Passed', 'Failed']);

  await choose('More', /^End class/);
  await screen.findByText(/^The lab results of 1 student are deleted/);
});
