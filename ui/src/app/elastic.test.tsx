// Memory guarantees, live resizing, right-sizing and thin provisioning.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/capacity/OvercommitDialog';
import '../features/instances/hardware/HardwareDialog';
import { initI18n } from '../i18n';
import { openScene } from '../testing/openScene';

let app: ReturnType<typeof openScene>;
const sent = (command: string) => app.platform.commands.filter(({ name }) => name === command);
const enter = async (label: string, value: string) => fireEvent.change(await screen.findByLabelText(label), { target: { value } });

beforeEach(async () => {
  await initI18n('en');
  app = openScene('elastic');
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
});
afterEach(() => app.session.dispose());

it('shows the evidence for a new size, and applies it with one click', async () => {
  const card = within(await screen.findByRole('region', { name: 'Right-sizing' }));
  expect(card.getByText(/at most 1.2\sGiB of 8\sGiB.*0.5 of 4 vCPUs.*30 days.*frees 6\sGiB/)).toBeVisible();
  await app.user.click(card.getByText(/^Resize to 1 vCPU, 2\sGiB/));
  expect(sent('hardware_set')).toMatchObject([{ args: { config: { vcpus: 1, memory_mib: 2048 } } }]);
  await waitFor(() => expect(card.queryByText('wiki')).toBeNull());
});

it('says beforehand which changes of memory need a restart', async () => {
  const id = (await screen.findByLabelText(/^db, .*2\sGiB guaranteed.*3.5\sGiB used/)).dataset['instanceId'] ?? '';
  act(() => app.session.view.getState().openDialog({ kind: 'edit_hardware', id, target: { part: 'memory' } }));
  await enter('Memory, MiB', '5000');
  expect(screen.getByRole('dialog')).toHaveTextContent('in steps of 128');
  await enter('Memory, MiB', '6 GiB');
  expect(screen.getByRole('dialog')).not.toHaveTextContent('stays pending');
  await enter('Guaranteed memory, MiB', '');
  expect(screen.getByRole('dialog')).toHaveTextContent('stays pending');
});

it('offers thin provisioning when a host refuses a disk', async () => {
  const [host] = app.session.pool.getState().pool.hosts.values();
  const error = { code: 'insufficient_disk', message: '', details: { needed_mib: 2, free_mib: 1 } } as const;
  act(() => void app.session.toasts.getState().show({ kind: 'error', error, host: host?.name ?? '', requestId: '' }));
  await app.user.click(await screen.findByText('Thin provisioning…'));
  for (const ratio of ['3', '300']) {
    await enter('Total size of the disks, % of the space', ratio);
    await app.user.type(screen.getByLabelText('Reserve, MiB'), '{Enter}');
  }
  expect(sent('set_overcommit')).toMatchObject([{ args: { host: host?.id, request: { page_sharing: true, thin: { default: { ratio_percent: 300 } } } } }]);
});
