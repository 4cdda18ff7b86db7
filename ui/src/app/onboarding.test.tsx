// Adding a PC that has booted from the USB stick.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import type { WaitingHostDetails } from '../api/generated/contract';
// Preload the on-demand component, so that queries do not time out on a busy computer.
import '../features/onboarding/OnboardDialog';
import { initI18n } from '../i18n';
import { createRunningTask } from '../platform/testing/lanNetworks';
import { SAMPLE_PC, SAMPLE_WORDS } from '../platform/testing/onboarding';
import { openScene } from '../testing/openScene';

let app: ReturnType<typeof openScene>;
const sent = () => app.platform.commands.flatMap(({ name, args }) => (name === 'host_onboard' ? [args.request] : []));
const submit = () => fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());
const enter = (label: string | RegExp, value: string) => fireEvent.change(screen.getByLabelText(label), { target: { value } });

async function pair(pc: WaitingHostDetails, words = SAMPLE_WORDS) {
  app.platform.onboarding.pc = pc;
  act(() => app.session.view.getState().openDialog({ kind: 'onboard_host', pc: pc.host }));
  await screen.findByLabelText('Four words');
  enter('Four words', words);
  submit();
}

beforeEach(async () => {
  await initI18n('en');
  app = openScene('hardware');
});
afterEach(() => app.session.dispose());

it('shows a waiting PC beside the map, with its size', async () => {
  app.platform.onboarding.pc = SAMPLE_PC;

  fireEvent.click(await screen.findByRole('button', { name: /pc-3f9a.*4 cores · 16.GiB memory/ }, { timeout: 15_000 }));
  expect(await screen.findByLabelText('Four words')).toBeVisible();
});

it('says that the words are wrong', async () => {
  await pair(SAMPLE_PC, 'zoo zoo zoo zoo');
  expect(await screen.findByText(/not the words on that PC’s screen/)).toBeVisible();
});

it('preselects the empty disk that is large enough, and needs no further input', async () => {
  await pair(SAMPLE_PC);
  expect(await screen.findByLabelText('Install on')).toHaveValue('S-sdc');
  submit();

  await waitFor(() => expect(sent()).toHaveLength(1));
  expect(sent()[0]?.installation).toMatchObject({ name: 'pc-3f9a', disks: [{ id: 'S-sdc' }], network: { nics: ['eno1'] } });
  expect(sent()[0]?.installation?.ssh_keys).not.toEqual([]);
});

it('preselects no disk with data, and erases one only after its name is typed', async () => {
  await pair({ ...SAMPLE_PC, disks: SAMPLE_PC.disks.slice(0, 2) });
  expect(await screen.findByLabelText('Install on')).toHaveValue('');
  expect(screen.getByText(/Has data: gpt, ntfs/)).toBeVisible();

  enter('Install on', 'S-sda');
  await act(() => Promise.resolve(submit()));
  expect(sent()).toEqual([]);

  enter(/Serial number/i, 'S-sda');
  submit();
  await waitFor(() => expect(sent().map(({ installation }) => installation?.disks)).toEqual([[{ id: 'S-sda', confirmation: 'S-sda' }]]));
});

it('adds a PC that is already installed without an installation', async () => {
  await pair({ ...SAMPLE_PC, host: { ...SAMPLE_PC.host, stage: 'installed' }, disks: [] });
  await screen.findByRole('button', { name: 'Add to pool' });
  submit();

  await waitFor(() => expect(sent()).toEqual([{ access: { address: '192.168.1.50', words: SAMPLE_WORDS } }]));
});

it('connects the app to the new host with the fingerprint that the words have authenticated, even if the dialog is closed', async () => {
  const call = app.platform.call.bind(app.platform);
  const member = { host: 'admin@192.168.1.77', name: 'pc-3f9a', source: 'pool' };
  vi.spyOn(app.platform, 'call').mockImplementation(async (name, args) => (name === 'host_suggest' ? ([member] as never) : call(name, args)));

  await pair(SAMPLE_PC);
  await screen.findByLabelText('Install on');
  submit();
  fireEvent.click(await screen.findByRole('button', { name: 'Done' }));

  const task = { ...createRunningTask('host_onboarding', 'pc-3f9a'), state: 'succeeded' as const };
  act(() => app.session.tasks.handleEvent({ machine: app.session.pool.getState().pool.order[0] ?? '', task }));

  const added = () => app.platform.commands.flatMap(({ name, args }) => (name === 'host_add' ? [args.request] : []));
  await waitFor(() =>
    expect(added()).toMatchObject([{ address: { host: '192.168.1.77', user: 'admin' }, answers: { accepted_fingerprints: ['SHA256:3f9a'] } }]),
  );
});
