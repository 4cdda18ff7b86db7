// The instance list: navigation, selection, bulk actions and printing.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { Command } from '../api/generated/contract';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { holdBatch } from '../testing/holdBatch';
import { openScene } from '../testing/openScene';

let session: Session;

function setup(scene: string, script: Parameters<typeof openScene>[1] = {}) {
  const app = openScene(scene, script);
  session = app.session;
  act(() => session.view.getState().navigate({ page: 'instances' }));
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const findRow = (name: string) => screen.findByRole('row', { name: new RegExp(`\\b${name}\\b`) });
const instanceActions = (commands: readonly Command[]) => commands.filter(({ name }) => name === 'instance_act' || name === 'instances_act');

describe('the instance list', () => {
  it('finds an instance by its IP address and opens its page', async () => {
    const { user } = setup('office');
    await user.type(await screen.findByRole('searchbox'), '10.77.1.12');
    await waitFor(() => expect(screen.getAllByRole('row')).toHaveLength(2));
    await user.click(within(await findRow('erp')).getByText('10.77.1.12'));
    expect(await screen.findByRole('heading', { name: 'erp' })).toBeVisible();

    // The filter is still there on the way back.
    act(() => session.view.getState().navigate({ page: 'instances' }));
    expect(await screen.findByRole('searchbox')).toHaveValue('10.77.1.12');
  });

  it('sorts by load, relative to the vCPU count, and filters by state', async () => {
    const { user } = setup('office');
    const names = () => screen.getAllByRole('rowheader').map((cell) => cell.textContent);
    await findRow('erp');
    await user.click(screen.getByRole('button', { name: 'CPU' }));
    expect(names().slice(0, 3)).toEqual(['build', 'db-01', 'nvr']);
    await user.click(screen.getByRole('radio', { name: 'Stopped' }));
    expect(names()).toEqual(['staging']);
  });

  it('shows which instances have a recent backup', async () => {
    setup('office');
    expect(await within(await findRow('db-01')).findByText(/hours ago/)).toBeVisible();
    expect(within(await findRow('build')).getByText('Not backed up')).toBeVisible();
  });

  it('never acts on a selected instance that the filter hides', async () => {
    const { user } = setup('office');
    await findRow('erp');
    await user.click(screen.getByRole('checkbox', { name: 'Select all' }));
    await user.type(screen.getByRole('searchbox'), 'dc-0');
    await user.click(within(screen.getByRole('toolbar', { name: 'Actions' })).getByRole('button', { name: 'Stop' }));
    expect(await screen.findByRole('dialog', { name: 'Stop 2 instances?' })).toBeVisible();
  });

  it('shows addresses next to the names, so that a narrow list does not clip them', async () => {
    const { platform } = setup('one_running');
    await findRow('build-1');
    const [host, hostInstances = []] = [...session.pool.getState().pool.instances][0] ?? [];
    const instance = hostInstances.find(({ state }) => state === 'running');
    if (host === undefined || !instance) throw new Error('the scene has no running instance');
    act(() => platform.updatePool({ instances: [{ machine: host, instance: { ...instance, ports: [{ guest: 80, host: 28_963, open: true }] } }] }));
    await waitFor(() => expect(screen.getAllByRole('columnheader')[2]).toHaveTextContent('Endpoints'), { timeout: 3000 });
    expect(within(await findRow(instance.spec.name)).getByRole('rowheader').nextElementSibling).toHaveTextContent('28963');
  });

  it('supports selecting, opening and filtering with the keyboard', async () => {
    const { user } = setup('seven');
    const grid = await screen.findByRole('grid');
    await findRow('files');
    grid.focus();
    await user.keyboard('{ArrowDown}{Shift>}{ArrowDown}{/Shift}');
    expect(screen.getByText('2 of 14 selected')).toBeVisible();
    await user.keyboard('{Control>}a{/Control}');
    expect(screen.getByText('14 of 14 selected')).toBeVisible();
    await user.keyboard('{Escape}wiki');
    expect(screen.getByRole('searchbox')).toHaveValue('wiki');
    await waitFor(() => expect(screen.getAllByRole('row')).toHaveLength(2));
    grid.focus();
    await user.keyboard('{Home}{Enter}');
    expect(await screen.findByRole('heading', { name: 'wiki' })).toBeVisible();
  });

  it('renders only the visible rows out of thousands', async () => {
    setup('large');
    await findRow('vm-1-1');
    expect(screen.getByRole('grid')).toHaveAttribute('aria-rowcount', '4001');
    expect(screen.getAllByRole('row').length).toBeLessThan(80);
  });

  it('stops several instances after one confirmation, excludes ineligible ones and reports each failure', async () => {
    let failuresLeft = 1;
    const { user, platform } = setup('one_running', {
      refuse: (command) =>
        command.name === 'instance_act' && failuresLeft-- > 0 ? { code: 'timed_out', message: 'too long', details: { deadline_ms: 1000 } } : undefined,
    });
    await findRow('tiny-1');
    screen.getByRole('grid').focus();
    await user.keyboard('{Control>}a{/Control}');
    const toolbar = screen.getByRole('toolbar', { name: 'Actions' });
    await user.click(within(toolbar).getByRole('button', { name: 'Stop' }));
    const dialog = await screen.findByRole('dialog', { name: 'Stop 3 instances?' });
    expect(dialog).toHaveTextContent('Unsaved work in the guests is discarded');
    expect(dialog).toHaveTextContent('Excluded: build-1. The instance is stopped.');
    expect(instanceActions(platform.commands)).toHaveLength(0);
    await user.click(within(dialog).getByRole('button', { name: 'Stop 3' }));
    const failureDialog = await screen.findByRole('dialog', { name: 'Failed for 1 of 3' });
    expect(within(failureDialog).getByRole('alert')).toHaveTextContent(/on this computer.*The operation timed out/);
    await user.click(within(failureDialog).getByRole('button', { name: 'Retry' }));
    await waitFor(() => expect(screen.queryByRole('dialog')).toBeNull());
    expect(instanceActions(platform.commands)).toMatchObject([{ name: 'instances_act', args: { instances: { length: 3 } } }, { name: 'instance_act' }]);
  });

  describe('a running batch', () => {
    const SUCCEEDED = { state: 'succeeded', error: null } as const;
    const PENDING = { state: 'pending', error: null } as const;
    const CANCELLED = { state: 'cancelled', error: null } as const;

    async function confirmStopOfThree(script: Parameters<typeof openScene>[1] = {}) {
      const { user, platform } = setup('one_running', script);
      const end = holdBatch(platform, 'instances_act', [SUCCEEDED, PENDING, PENDING]);
      await findRow('tiny-1');
      await user.click(screen.getByRole('checkbox', { name: 'Select all' }));
      await user.click(within(screen.getByRole('toolbar', { name: 'Actions' })).getByRole('button', { name: 'Stop' }));
      await user.dblClick(await screen.findByRole('button', { name: 'Stop 3' }));
      const sent = (name: Command['name']) => platform.commands.filter((command) => command.name === name).map(({ args }) => args);
      return { user, end, sent };
    }

    it('starts once after a double click, shows its progress and skips the rest on request', async () => {
      const { user, end, sent } = await confirmStopOfThree();
      expect(await screen.findByText('1 of 3 done')).toBeVisible();
      await user.click(screen.getByRole('button', { name: 'Skip remaining' }));
      expect(sent('instances_act')).toMatchObject([sent('batch_cancel')[0]]);

      await end([SUCCEEDED, CANCELLED, CANCELLED]);
      expect(await screen.findByText('2 instances were skipped and are unchanged.')).toBeVisible();
      expect(screen.queryByRole('dialog')).toBeNull();
    });

    it('continues when its dialog is closed, and then reports a failure in a toast', async () => {
      const { user, end, sent } = await confirmStopOfThree();
      await user.click(screen.getByText('Close', { selector: 'dialog button, dialog button *' }));
      expect(screen.queryByRole('dialog')).toBeNull();

      await end([SUCCEEDED, SUCCEEDED, { state: 'failed', error: { code: 'timed_out', message: 'too long', details: {} } }]);
      expect(await screen.findByRole('alert')).toHaveTextContent(/^Failed for \S+/);
      expect(sent('batch_cancel')).toEqual([]);
    });

    it('blames no instance if the command fails as a whole', async () => {
      await confirmStopOfThree({ refuse: ({ name }) => (name === 'instances_act' ? { code: 'timed_out', message: 'too long', details: {} } : undefined) });
      expect((await screen.findAllByRole('alert'))[0]).toHaveTextContent('The operation timed out');
      expect(screen.getByRole('dialog', { name: 'Stop 3 instances?' })).toBeVisible();
    });
  });

  it('deletes with the Delete key and warns about data loss', async () => {
    const { user, platform } = setup('one_running');
    await user.click(within(await findRow('build-1')).getByRole('checkbox'));
    await user.keyboard('{Delete}');
    const dialog = await screen.findByRole('dialog', { name: 'Delete build-1 on this computer?' });
    expect(dialog).toHaveTextContent('restore it with its disk from the recycle bin for 7 days');
    expect(dialog).toHaveTextContent('build-1 has no disk. All its data is discarded.');
    await user.click(within(dialog).getByRole('button', { name: 'Delete instance' }));
    await waitFor(() => expect(instanceActions(platform.commands)).toMatchObject([{ args: { action: 'delete' } }]));
  });

  it('prints each instance’s note and address', async () => {
    const print = vi.spyOn(window, 'print').mockImplementation(() => undefined);
    const { user, platform } = setup('one_running');
    await findRow('tiny-1');
    const { pool } = session.pool.getState();
    const [host, [tiny] = []] = [...pool.instances][0] ?? [];
    if (host === undefined || !tiny) throw new Error('the scene has no instance');
    const shared = { ...tiny, spec: { ...tiny.spec, note: 'Anna' }, ports: [{ guest: 80, host: 8080, open: true }] };
    act(() => platform.updatePool({ instances: [{ machine: host, instance: shared }] }));
    await screen.findByText('Anna');
    await user.click(screen.getByRole('button', { name: 'Print' }));
    const sheet = screen.getByRole('region', { name: 'Print' });
    expect(print).toHaveBeenCalledOnce();
    expect(within(sheet).getAllByRole('row')).toHaveLength(6);
    expect(within(sheet).getByRole('row', { name: /^Anna/ })).toHaveTextContent('Annatiny-1http://workbench:8080workbench (the computer that printed this)');
    expect(within(sheet).getByRole('row', { name: /^build-1/ })).toHaveTextContent('build-1in Millpond only');
    window.dispatchEvent(new Event('afterprint'));
    await waitFor(() => expect(screen.queryByRole('region', { name: 'Print' })).toBeNull());
  });
});
