// Scheduled snapshots: the schedule form, the schedule's status and its failures.

import { screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/instances/SnapshotScheduleDialog';
import './pages/InstancePage';
import { localTimeZone } from '../domain/schedule';
import { initI18n } from '../i18n';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

async function setup(scene: 'snapshots' | 'snapshot-schedule', script: Partial<Script> = {}) {
  const app = openScene(scene, script);
  session = app.session;
  const { user, platform } = app;
  await user.click(await screen.findByRole('button', { name: /^web, / }));
  await user.click(await screen.findByRole('tab', { name: 'Snapshots' }));
  const card = await screen.findByRole('region', { name: 'Snapshot schedule' });
  const openForm = async (button: string) => {
    await user.click(within(card).getByRole('button', { name: button }));
    return within(await screen.findByRole('dialog', { name: 'Schedule snapshots of web' }));
  };
  const policies = () =>
    platform.commands.flatMap((command) =>
      command.name === 'set_snapshot_schedule' ? [command.args.request] : command.name === 'disable_snapshot_schedule' ? [null] : [],
    );
  return { user, card, openForm, policies };
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('creates a schedule once its start time is valid, and disables it', async () => {
  const { user, card, openForm, policies } = await setup('snapshots');
  const form = await openForm('Schedule snapshots…');
  await user.clear(form.getByLabelText('Start time'));
  await user.type(form.getByLabelText('Start time'), '24:00{Enter}');
  expect(form.getByLabelText('Start time')).toBeInvalid();
  await user.clear(form.getByLabelText('Start time'));
  await user.type(form.getByLabelText('Start time'), '23:30');
  for (const day of ['Sat', 'Sun']) await user.click(form.getByLabelText(day));
  await user.selectOptions(form.getByLabelText('Snapshots to keep'), '3');
  await user.click(form.getByText('Save schedule'));
  await waitFor(() => expect(card).toHaveTextContent('Mon–Fri at 23:30'));
  expect(policies()).toEqual([{ keep: 3, schedule: { start: '23:30', time_zone: localTimeZone(), days: [1, 2, 3, 4, 5], every_hours: 24 } }]);

  await user.click(await within(card).findByRole('button', { name: 'Disable schedule' }));
  await within(card).findByRole('button', { name: 'Schedule snapshots…' });
  expect(policies().at(-1)).toBeNull();
});

it('opens the form from the command palette', async () => {
  const { user } = await setup('snapshot-schedule');
  await user.keyboard('{Control>}k{/Control}');
  await user.type(await screen.findByRole('combobox', { name: 'Search or run a command' }), 'schedule snapshots of web{Enter}');
  expect(await screen.findByRole('dialog', { name: 'Schedule snapshots of web' })).toBeInTheDocument();
});

it('explains a failed run and marks scheduled snapshots', async () => {
  const { card } = await setup('snapshot-schedule');
  expect(card).toHaveTextContent('The last scheduled snapshot failed. The host’s disk is full');
  expect(within(screen.getByRole('region', { name: 'Snapshots' })).getAllByText('Scheduled')).toHaveLength(3);
});

it('warns before a lower retention deletes snapshots, and drops the days of a long interval', async () => {
  const { user, openForm, policies } = await setup('snapshot-schedule');
  const form = await openForm('Edit schedule…');
  await user.selectOptions(form.getByLabelText('Snapshots to keep'), '1');
  expect(form.getByText('The next run deletes the 3 oldest scheduled snapshots.')).toBeInTheDocument();
  await user.selectOptions(form.getByLabelText('Repeat'), '48');
  await user.click(form.getByText('Save schedule'));
  expect(policies()).toMatchObject([{ keep: 1, schedule: { days: [], every_hours: 48, time_zone: 'Europe/Berlin' } }]);
});

it('keeps the form open if the agent is too old', async () => {
  const error = { code: 'no_such_endpoint', message: 'no such endpoint', details: {} } as const;
  const { user, openForm } = await setup('snapshots', { refuse: ({ name }) => (name === 'set_snapshot_schedule' ? error : undefined) });
  const form = await openForm('Schedule snapshots…');
  await user.click(form.getByText('Save schedule'));
  expect(await screen.findAllByText(/too old for this operation/)).not.toHaveLength(0);
  expect(form.getByLabelText('Start time')).toBeInTheDocument();
});
