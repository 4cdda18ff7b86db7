// Waking and shutting down many hosts together.

import { screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/HostsPage';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

async function openHosts() {
  const app = openScene('host_unreachable');
  session = app.session;
  await waitFor(() => expect(document.querySelector('[data-machine-name]')).not.toBeNull());

  session.view.getState().navigate({ page: 'hosts' });
  await waitFor(() => expect(screen.getByRole('button', { name: 'Edit schedule…' })).not.toHaveAttribute('aria-disabled', 'true'));
  return app;
}

it('saves a schedule for the chosen hosts, and removes it', async () => {
  const { user, platform } = await openHosts();

  await user.click(screen.getByRole('button', { name: 'Edit schedule…' }));
  expect(within(screen.getByRole('dialog')).getByLabelText('This computer')).not.toBeChecked();
  await user.click(screen.getByRole('button', { name: 'Save schedule' }));

  expect(await screen.findByText('Mon–Fri at 07:30')).toBeVisible();
  expect(screen.getByText('2 of 3')).toBeVisible();
  expect(screen.getByText(/has not reached these hosts: dione\./)).toBeVisible();
  expect(platform.power.schedule).toMatchObject({ wake: { start: '07:30', days: [1, 2, 3, 4, 5] }, shutdown: { start: '18:00', days: [] } });

  await user.click(screen.getByRole('button', { name: 'Edit schedule…' }));
  await user.click(screen.getByRole('checkbox', { name: /^Wake the hosts/ }));
  await user.click(screen.getByRole('checkbox', { name: /^Shut down the hosts/ }));
  await user.click(screen.getByRole('button', { name: 'Remove schedule' }));

  await waitFor(() => expect(screen.queryByText('2 of 3')).toBeNull());
});

it('shuts down the hosts that are on, and says why one stays on', async () => {
  const { user, platform } = await openHosts();
  platform.power.voters = ['workbench'];

  await user.click(screen.getByRole('button', { name: 'Shut down hosts…' }));
  const dialog = within(screen.getByRole('dialog'));
  expect(dialog.queryByLabelText('dione')).toBeNull();
  expect(dialog.getByText('1 instance is running on these hosts.')).toBeVisible();
  await user.click(dialog.getByLabelText('This computer'));
  await user.click(dialog.getByRole('button', { name: 'Shut down 2 hosts' }));

  expect(await dialog.findByText(/^This computer stays on: The hosts that stay on need its vote/)).toBeVisible();
  expect(screen.getByText('1 host is shutting down.')).toBeInTheDocument();
});

it('names a host that does not answer, and keeps it chosen for another attempt', async () => {
  const { user, platform } = await openHosts();
  platform.power.silent = ['teacher-room-right'];

  await user.click(screen.getByRole('button', { name: 'Shut down hosts…' }));
  const dialog = within(screen.getByRole('dialog'));
  await user.click(dialog.getByLabelText('This computer'));
  await user.click(dialog.getByRole('button', { name: 'Shut down 2 hosts' }));

  expect(await dialog.findByText(/^No answer from teacher-room-right\./)).toBeVisible();
  expect(dialog.getByLabelText('teacher-room-right')).toBeChecked();
  expect(dialog.getByLabelText('This computer')).not.toBeChecked();
});

it('names together the hosts that have stayed on for the same cause', async () => {
  const { user, platform } = await openHosts();
  platform.power.shutdownProblems = { workbench: 'updating', 'teacher-room-right': 'updating', dione: 'clock' };

  await user.click(screen.getByRole('button', { name: 'Edit schedule…' }));
  await user.click(screen.getByRole('button', { name: 'Save schedule' }));

  const notices = await screen.findAllByText(/^Stayed on at the shutdown time/);
  expect(notices.map(({ textContent }) => textContent)).toEqual([
    expect.stringMatching(/: This computer, teacher-room-right\. Cause: The host is busy with an update/),
    expect.stringMatching(/: dione\. Cause: Its clock was set back/),
  ]);
});

it('wakes the hosts through the pool and from this computer', async () => {
  const { user, platform } = await openHosts();
  const call = vi.spyOn(platform, 'call');

  await user.click(screen.getByRole('button', { name: 'Wake all hosts' }));

  expect(await screen.findByText(/^Sending Wake-on-LAN packets/)).toBeVisible();
  expect(call.mock.calls.map(([name]) => name)).toEqual(expect.arrayContaining(['wake_hosts', 'host_wake']));
});
