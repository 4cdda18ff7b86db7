// Restore test scenarios: running one, scheduling them, and their results in the recovery report.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/BackupsPage';
import './pages/HaPage';
import './pages/InstancePage';
import '../features/backups/BackupDialogs';
import type { BackupProof, HostRecovery } from '../api/generated/contract';
import { initI18n } from '../i18n';
import type { ScriptedPlatform } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

async function openBackups(scene: string) {
  const app = openScene(scene);
  session = app.session;
  await app.user.click(await screen.findByRole('link', { name: 'Backups' }));
  await screen.findByRole('button', { name: /^More actions for job .* only$/ });
  return app;
}

async function testRestore(name: string) {
  const app = await openBackups('backed_up');
  await app.user.click(within(screen.getByRole('table', { name: 'By instance' })).getByRole('link', { name }));
  const card = await screen.findByRole('region', { name: 'Restore tests' });
  await within(card).findByText(/^No test has run yet/);
  await app.user.click(within(card).getByRole('button', { name: 'Test restore' }));
  return { ...app, card };
}

const schedulesSent = ({ commands }: ScriptedPlatform) =>
  commands.flatMap((command) =>
    command.name === 'host_backups' && command.args.action.kind === 'schedule_restore_tests' ? [command.args.action.schedule] : [],
  );

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('lists a passed test with its times', async () => {
  const { card } = await testRestore('shop');
  expect(await within(card).findByRole('row', { name: /Passed/ })).toHaveTextContent(/1 min 34 s12 s$/);
});

it('explains a backup that does not boot, on the instance and on the Backups page', async () => {
  const { card } = await testRestore('mail');
  expect(await within(card).findByText(/Kernel panic - not syncing/)).toBeInTheDocument();
  expect(card).toHaveTextContent('The guest crashed during boot.');
  expect(card).not.toHaveTextContent('Force stop');
  act(() => session.view.getState().navigate({ page: 'backups' }));
  expect(await screen.findByRole('region', { name: 'Needs attention' })).toHaveTextContent('Restore test of mail failed');
  expect(within(screen.getByRole('table', { name: 'By instance' })).getByRole('row', { name: /^mail/ })).toHaveTextContent('Test did not boot');
});

it('schedules weekly tests for a job, and disables them', async () => {
  const { user, platform } = await openBackups('storages');
  await user.click(screen.getByRole('button', { name: 'New backup job' }));
  await user.click(await screen.findByRole('button', { name: 'Create job' }));
  const openSchedule = async () => {
    await user.click(await screen.findByRole('button', { name: 'More actions for job Nightly' }));
    await user.click(screen.getByRole('menuitem', { name: 'Schedule restore tests…' }));
    return screen.findByRole('button', { name: 'Save schedule' });
  };
  await user.click(await openSchedule());
  await screen.findByText(/Tests: .*05:00/);

  const save = await openSchedule();
  await user.click(screen.getByRole('checkbox', { name: 'Test every instance of this job on a schedule' }));
  await user.click(save);
  await waitFor(() => expect(screen.queryByText(/Tests: /)).toBeNull());
  expect(schedulesSent(platform)).toMatchObject([{ start: '05:00', days: [7] }, undefined]);
});

it('shows the measured time of a restore and the unproven backups in the recovery report', async () => {
  const { user, platform } = await openBackups('backed_up');
  const { pool } = session.pool.getState();
  const [host, instances] = [...pool.instances].find(([id, { length }]) => length > 1 && pool.hosts.get(id)?.link.state === 'connected') ?? ['', []];
  const proofs: BackupProof[] = [
    { proven_at: new Date(Date.now() - 50 * 3_600_000).toISOString(), back_after_s: 106, gap: null },
    { proven_at: null, back_after_s: null, gap: 'untested' },
  ];
  const restored = { outcome: { kind: 'restore' }, data_loss: { kind: 'recent_writes', seconds: 60 }, gap: null, fix: null } as const;
  const report: HostRecovery[] = [
    { host, fenced: [], instances: proofs.map((backup, index) => ({ ...restored, instance: instances[index]?.id ?? '', backup })) },
  ];
  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response = await call(name, args);
    return name === 'recovery_report' ? (report as typeof response) : response;
  });
  act(() => session.view.getState().navigate({ page: 'ha' }));

  expect(await screen.findByRole('row', { name: /about 1 min 46 s/ })).toHaveTextContent(/Manual restore from backupBackup proven 2 days ago/);
  const gaps = screen.getByRole('region', { name: 'Gaps and fixes' });
  expect(gaps).toHaveTextContent('The backup has never been tested');
  expect(gaps).not.toHaveTextContent('No gaps found');
  await user.click(within(gaps).getByRole('button', { name: 'Show restore tests' }));
  expect(session.view.getState().route).toEqual({ page: 'instance', id: instances[1]?.id, tab: 'backups' });
});
