import { fireEvent, render, screen, waitFor, within } from '@testing-library/react';
import { expect, it, vi } from 'vitest';

import type { Instance, PortalOverview, StudentLab, UserRole } from '../../api/generated/contract';
import { CommandRefused } from '../../platform';
import type { PortalClient } from '../../platform/portal';
import { buildLabResult, buildStudentLab, SAMPLE_LAB } from '../../platform/testing/labs';
import { buildInstance } from '../../platform/testing/scenes';
import { loadBrowserSettings } from '../../session/browserSettings';
import type { GuestViewProps } from '../../session/consoleServices';
import { Portal } from './Portal';

const AT = '2026-03-02T09:00:00Z';
const SNAPSHOT = { id: 'snapshot-1', name: 'clean', taken_at: AT, consistency: 'at_rest' } as const;
const WEB = buildInstance({ number: 1, host: 1, name: 'mei-web', mib: 512, snapshots: [SNAPSHOT] });
const DB = buildInstance({ number: 2, host: 1, name: 'mei-db', mib: 512, snapshots: [] });

function overviewOf(role: UserRole, instances: readonly Instance[]): PortalOverview {
  return {
    user: {
      id: 'mei',
      group: 'mei-1',
      created_at: AT,
      changed_at: AT,
      spec: { name: 'mei', display_name: '李梅', role, quota: { memory_mib: 2048 }, ends_at: AT },
    },
    usage: { instances: 2, vcpus: 2, memory_mib: 1024, disk_mib: 0, snapshots: 1 },
    instances: instances.map((instance) => ({ machine: 'atlas', instance })),
    is_partial: false,
  };
}

async function openPortal(first: PortalOverview | Error, lab: StudentLab | null = null) {
  const client = {
    overview: vi.fn<PortalClient['overview']>(() => (first instanceof Error ? Promise.reject(first) : Promise.resolve(first))),
    act: vi.fn<PortalClient['act']>().mockResolvedValue(WEB),
    lab: vi.fn<PortalClient['lab']>().mockResolvedValue(lab),
    actOnLab: vi.fn<PortalClient['actOnLab']>().mockResolvedValue(null),
    images: vi.fn<PortalClient['images']>(),
    create: vi.fn<PortalClient['create']>(),
    delete: vi.fn<PortalClient['delete']>(),
    consoleLogin: vi.fn(),
    openStream: vi.fn(),
    setFullscreen: vi.fn(),
    signOut: vi.fn(),
  };
  const View = ({ instance }: GuestViewProps) => <div data-testid="console">{instance.id}</div>;
  render(<Portal client={client} settings={await loadBrowserSettings()} views={{ Console: View, GuestDisplay: View }} />);
  if (!(first instanceof Error)) await screen.findByRole('heading', { name: lab?.lab.title.text ?? '李梅' });
  return client;
}

const button = (name: string | RegExp) => screen.getByRole('button', { name });
const confirm = (name: string) => fireEvent.click(within(screen.getByRole('dialog')).getByRole('button', { name }));
const refresh = () => fireEvent(document, new Event('visibilitychange'));

it('shows the quota and the end date, and shuts an instance down without asking', async () => {
  const client = await openPortal(overviewOf('owner', [WEB]));
  expect(screen.getByRole('meter', { name: 'Memory' })).toHaveAttribute('aria-valuenow', '50');
  expect(screen.getByText(/^Your access ends on .*Mar/)).toBeVisible();
  fireEvent.click(button('Shut down'));
  expect(client.act).toHaveBeenCalledWith(WEB.id, { kind: 'stop' });
  await waitFor(() => expect(client.overview).toHaveBeenCalledTimes(2));
});

it.each([
  ['Force stop', { kind: 'force_stop' }],
  ['Reinstall', { kind: 'reinstall' }],
  ['Roll back', { kind: 'roll_back', snapshot: SNAPSHOT.id }],
  ['Delete snapshot', { kind: 'delete_snapshot', snapshot: SNAPSHOT.id }],
])('asks before “%s”', async (name, action) => {
  const client = await openPortal(overviewOf('owner', [WEB]));
  fireEvent.click(screen.getByRole('tab', { name: 'Snapshots' }));
  fireEvent.click(button(name));
  expect(client.act).not.toHaveBeenCalled();
  confirm(name);
  await waitFor(() => expect(client.act).toHaveBeenCalledWith(WEB.id, action));
});

it('warns that shutting down a diskless instance loses its files', async () => {
  await openPortal(overviewOf('owner', [{ ...WEB, spec: { ...WEB.spec, disks: [] } }]));
  fireEvent.click(button('Shut down'));
  expect(screen.getByRole('dialog')).toHaveTextContent('has no disk');
});

it('follows the open instance through a reinstall, and drops a confirmation meant for the old one', async () => {
  const client = await openPortal(overviewOf('owner', [WEB, DB]));
  fireEvent.click(button(/^mei-db/));
  fireEvent.click(button('Force stop'));
  client.overview.mockResolvedValue(overviewOf('owner', [WEB, { ...DB, reset_to: 'fresh' }, { ...DB, id: 'fresh', reset_of: DB.id }]));
  refresh();
  await waitFor(() => expect(screen.getByTestId('console')).toHaveTextContent('fresh'));
  expect(screen.getAllByRole('button', { name: /^mei-db/ })).toHaveLength(1);
  expect(screen.queryByRole('dialog')).toBeNull();
});

it('gives a viewer no console and no actions', async () => {
  await openPortal(overviewOf('viewer', [WEB, DB]));
  expect(screen.queryByTestId('console')).toBeNull();
  expect(button('Shut down')).toHaveAccessibleDescription('A viewer cannot use or change instances.');
});

it('lets an operator do everything but reinstall', async () => {
  await openPortal(overviewOf('operator', [WEB]));
  expect(button('Shut down')).toHaveAttribute('aria-disabled', 'false');
  expect(button('Reinstall')).toHaveAccessibleDescription(/^Only the instance’s owner/);
});

it('explains a refusal without an administrator’s remedy', async () => {
  const client = await openPortal(overviewOf('owner', [WEB]));
  client.act.mockRejectedValue(new CommandRefused({ error: { code: 'insufficient_memory', message: 'no', details: {} }, machine: null, request_id: '1' }));
  fireEvent.click(button('Restart'));
  await waitFor(() => expect(screen.getByRole('alert')).toHaveTextContent('tell your teacher'));
});

it('recovers from an unreachable pool, and keeps the console through a later outage', async () => {
  const client = await openPortal(new Error('down'));
  await screen.findByText('The computers that run your instances are not answering.');
  client.overview.mockResolvedValueOnce(overviewOf('owner', [WEB]));
  refresh();
  const view = await screen.findByTestId('console');
  refresh();
  await screen.findByText(/^The connection is lost/);
  expect(view).toBeInTheDocument();
  expect(button('Shut down')).toHaveAttribute('aria-disabled', 'true');
});

const NODES = SAMPLE_LAB.nodes.map(({ name }, index) => buildInstance({ number: index + 1, host: 1, name: `mei-${name}`, mib: 128 }));
const openLab = (changes: Partial<StudentLab> = {}, instances = NODES) => openPortal(overviewOf('owner', instances), { ...buildStudentLab(), ...changes });

it('opens a console, pulls a cable and cuts the power in a lab’s diagram', async () => {
  const client = await openLab();
  fireEvent.click(button(/^web-1/));
  expect(screen.getByTestId('console')).toHaveTextContent(NODES[2]?.id ?? 'missing');

  fireEvent.click(button('Pull the cable between front and inside'));
  expect(client.actOnLab).toHaveBeenCalledWith({ kind: 'set_cable', node: 'front', interface: 1, is_connected: false });

  fireEvent.click(button('Cut power'));
  confirm('Cut power');
  await waitFor(() => expect(client.act).toHaveBeenCalledWith(NODES[2]?.id, { kind: 'force_stop' }));
});

it('shows a failed check’s hint, and takes no action while the checks run', async () => {
  const client = await openLab({ result: buildLabResult('passed', 'failed') });
  const checks = screen.getByRole('region', { name: 'Checks' });
  expect(checks).toHaveTextContent(/1 of 2 passed.*Read \/data\/failover/);

  client.lab.mockResolvedValue({ ...buildStudentLab(), activity: 'checking' });
  fireEvent.click(button('Check'));
  await waitFor(() => expect(within(checks).getByRole('status')).toHaveTextContent('Checking…'));
  fireEvent.click(button('Pull the cable between front and inside'));
  expect(client.actOnLab.mock.calls).toEqual([[{ kind: 'check' }]]);
});

it('shows a lab as unchecked after a reset', async () => {
  await openLab({ result: { ...buildLabResult(), checks: [], completed_at: AT } });
  expect(within(screen.getByRole('region', { name: 'Checks' })).getByRole('status')).toHaveTextContent('Not checked yet');
});

it('does not invite a student with a quota of 0 to create an instance', async () => {
  const { user, ...rest } = overviewOf('owner', []);
  await openPortal({ ...rest, user: { ...user, spec: { ...user.spec, quota: { instances: 0 } } } });

  expect(button('Create instance')).toHaveAttribute('aria-disabled', 'true');
  expect(screen.queryByText(/Create one/)).toBeNull();
});

it('asks before it resets a lab, and says why nothing more can be added', async () => {
  const client = await openLab({ added_networks: ['dmz'] });
  fireEvent.click(button('Change lab'));
  expect(screen.getByRole('menuitem', { name: /^Add network/ })).toHaveAttribute('aria-disabled', 'true');

  fireEvent.click(screen.getByRole('menuitem', { name: /^Reset lab/ }));
  expect(client.actOnLab).not.toHaveBeenCalled();
  confirm('Reset lab');
  await waitFor(() => expect(client.actOnLab).toHaveBeenCalledWith({ kind: 'reset' }));
});

it('does not offer to create the instances of a host that is off', async () => {
  await openLab({ instances: buildStudentLab().instances.map((instance) => ({ ...instance, state: 'host_off' })) }, []);

  expect(screen.getByText(/^The computer that runs client is off/)).toBeVisible();
  expect(screen.queryByRole('button', { name: 'Create missing instances' })).toBeNull();
});
