// The Metrics tabs of the instance and host pages.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import type { Instance, PoolSnapshot } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { fixtureId, SCENES } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the Metrics tab of the scene's first instance, which runs on 2 vCPUs unless `change` says otherwise. */
function openInstanceMetrics(change: Partial<Instance> = {}, script: Partial<Script> = {}) {
  const scene = SCENES['one_running']?.();
  const placed = scene?.instances[0];
  if (!scene || !placed) throw new Error('the scene has no instance');
  const instance = { ...placed.instance, spec: { ...placed.instance.spec, vcpus: 2 }, usage: { cpu_percent: 80, memory_mib: 96 }, ...change };
  const pool: PoolSnapshot = { ...scene, instances: [{ ...placed, instance }] };
  const opened = openScene('one_running', { pool, ...script });
  session = opened.session;
  act(() => session.view.getState().navigate({ page: 'instance', id: instance.id, tab: 'metrics' }));
  const lastRequest = () => opened.platform.commands.findLast(({ name }) => name === 'metrics_charts')?.args;
  return { ...opened, instance, lastRequest };
}

async function figures(table: string) {
  const cells = within(await screen.findByRole('table', { name: table })).getAllByRole('cell');
  return cells.map((cell) => cell.textContent);
}

it('shows each chart as an image with its figures, for the selected range', async () => {
  const { user, instance, lastRequest } = openInstanceMetrics();
  expect(await figures('CPU')).toEqual(['40%', '30%', '40%']);
  expect(await figures('Disk I/O')).toEqual(['14 MiB/s', '11 MiB/s', '14 MiB/s', '6 MiB/s', '4.5 MiB/s', '6 MiB/s']);
  expect(screen.getByRole('img', { name: /^Chart of CPU/ })).toHaveAttribute('src', expect.stringMatching(/^data:image\/svg\+xml/));

  await user.click(screen.getByRole('radio', { name: '30 days' }));
  await waitFor(async () => expect(await figures('CPU')).toEqual(['40%', '30%', '42%']));
  expect(lastRequest()).toMatchObject({ instance: instance.id, range: 'month' });
});

it('redraws the charts in the new language', async () => {
  const { lastRequest } = openInstanceMetrics();
  await figures('CPU');
  await act(() => session.settings.update({ language: 'zh-CN' }));
  await waitFor(() => expect(lastRequest()).toMatchObject({ style: { date_pattern: '{month}{day}日', months: expect.arrayContaining(['12月']) as unknown } }));
});

it('explains why the user-mode network of QEMU has no chart', async () => {
  openInstanceMetrics({ engine: { kind: 'qemu', accelerated: true, reason: '' } });
  const card = await screen.findByRole('region', { name: 'Network traffic' });
  expect(card).toHaveTextContent('Not measuredQEMU does not count traffic with user-mode networking.');
  expect(within(card).queryByRole('table')).toBeNull();
});

it('explains the empty history of a stopped instance', async () => {
  openInstanceMetrics({ state: 'stopped' });
  expect(await screen.findByText(/Start it, or choose a longer range/)).toBeVisible();
});

it('reports a failure and loads the charts on retry', async () => {
  let isFailing = true;
  const { user } = openInstanceMetrics(
    {},
    { refuse: ({ name }) => (isFailing && name === 'metrics_charts' ? { code: 'timed_out', message: 'no', details: {} } : undefined) },
  );
  const retry = await screen.findByRole('button', { name: 'Reload metrics' });
  isFailing = false;
  await user.click(retry);
  expect(await figures('Memory')).toEqual(['96 MiB', '72 MiB', '96 MiB']);
});

it('charts a host, and says so when the host disconnects', async () => {
  const { platform, session: opened } = openScene('two');
  session = opened;
  const host = SCENES['two']?.().machines.find(({ id }) => id === fixtureId(2));
  if (!host) throw new Error('the scene has no second host');
  act(() => session.view.getState().navigate({ page: 'host', id: host.id, tab: 'metrics' }));
  expect(await figures('CPU')).toEqual(['41%', '31%', '41%']);
  expect(screen.getAllByRole('img', { name: /^Chart of/ })).toHaveLength(4);

  act(() => platform.updatePool({ hosts: [{ ...host, link: { state: 'connecting' } }] }));
  expect(await screen.findByText('atlas is not connected')).toBeVisible();
  expect(screen.queryByRole('table', { name: 'CPU' })).toBeNull();
});
