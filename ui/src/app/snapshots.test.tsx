// Disk snapshots: taking and deleting them, rollback, cloning and saving as an image.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import './pages/InstancePage';
import type { Command, DiskSnapshot, PoolSnapshot } from '../api/generated/contract';
import { MAX_SNAPSHOTS } from '../domain/snapshots';
import { initI18n } from '../i18n';
import { SCENES } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

/** Renders the app and opens the Snapshots tab of an instance that has a disk. */
async function setup(name: 'web' | 'web-copy', script: Partial<Script> = {}) {
  const app = openScene('snapshots', script);
  session = app.session;
  const { user, platform } = app;
  await user.click(await screen.findByRole('button', { name: new RegExp(`^${name}, `) }));
  await user.click(await screen.findByRole('tab', { name: 'Snapshots' }));
  const section = await screen.findByRole('region', { name: 'Snapshots' });
  const rowOf = (snapshot: string) => within(section).getByRole('row', { name: new RegExp(`^${snapshot} `) });
  /** Scopes queries to the row of one snapshot. */
  const inSnapshot = (snapshot: string) => within(rowOf(snapshot));
  /** Chooses an action from a snapshot's menu, or without `snapshot` from the instance's. */
  const choose = async (action: string, snapshot?: string) => {
    await user.click(screen.getByRole('button', { name: snapshot === undefined ? 'More' : `Actions (${snapshot})` }));
    await user.click(screen.getByRole('menuitem', { name: action }));
  };
  const argsOf = (...names: Command['name'][]) => platform.commands.filter((command) => names.includes(command.name)).map(({ args }) => args);
  return { user, platform, section, rowOf, inSnapshot, choose, argsOf };
}

/** Returns the most recent snapshot of the first instance. */
function latestSnapshot(): DiskSnapshot | undefined {
  return [...session.pool.getState().pool.instances.values()].flat()[0]?.snapshots?.at(-1);
}

function basePool(): PoolSnapshot {
  const pool = SCENES['snapshots']?.();
  if (!pool) throw new Error('unknown scene');
  return pool;
}

/** Returns the scene with every instance at the snapshot limit. */
function poolAtSnapshotLimit(reserved = 0): PoolSnapshot {
  const pool = basePool();
  const common = { taken_at: '2026-01-31T08:00:00Z', consistency: 'at_rest' } as const;
  const snapshots = Array.from({ length: MAX_SNAPSHOTS + reserved }, (_, index) => ({
    ...common,
    safety: index >= MAX_SNAPSHOTS,
    id: String(index),
    name: `no. ${String(index)}`,
  }));
  return { ...pool, instances: pool.instances.map((placed) => ({ ...placed, instance: { ...placed.instance, snapshots } })) };
}

/** Returns the scene with no free disk space on any host. */
function poolWithFullDisk(): PoolSnapshot {
  const pool = basePool();
  const fullHosts = pool.machines.map((host) => ({ ...host, usage: host.usage && { ...host.usage, disk_free_mib: 0 } }));
  return { ...pool, machines: fullHosts };
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

describe('snapshots', () => {
  it('are taken with a click or with a name and Enter, and listed newest first', async () => {
    const { user, section, argsOf } = await setup('web-copy');
    expect(section).toHaveTextContent('Writes from the last minute may not be on disk yet.');
    await user.click(within(section).getByRole('button', { name: 'Take snapshot…' }));
    await user.click(await screen.findByRole('button', { name: 'Take snapshot' }));
    await user.click(screen.getByRole('button', { name: 'Snapshot…' }));
    await user.type(await screen.findByLabelText('Name'), 'Before the update{Enter}');
    expect(argsOf('instance_snapshot')).toMatchObject([
      { action: { kind: 'take', name: expect.stringMatching(/^\w{3} \d+, \d{4}, \d\d:\d\d$/) as string } },
      { action: { kind: 'take', name: 'Before the update' } },
    ]);
    await waitFor(() => expect(within(section).getAllByText(/taken while stopped$/)).toHaveLength(2));
    expect(within(section).getAllByRole('rowheader')[0]).toHaveAccessibleName('Before the update');
    expect(screen.getByText('Snapshot “Before the update” of web-copy taken.')).toBeVisible();
  });

  it('show their time and consistency, or the reason they failed', async () => {
    const { section, rowOf, inSnapshot } = await setup('web');
    expect(rowOf('As installed')).toHaveTextContent(/Jan 12, 2026, \d\d:\d\dtaken while stopped/);
    expect(section).toHaveTextContent('The snapshot “Friday” failed. The disk of this host is full.');
    expect(inSnapshot('Friday').getByRole('button', { name: 'Roll back…' })).toHaveAccessibleDescription('The snapshot failed and can only be deleted.');
  });

  it('are deleted after a confirmation', async () => {
    const { user, choose, argsOf, section } = await setup('web');
    await choose('Delete snapshot…', 'As installed');
    expect(argsOf('instance_snapshot')).toEqual([]);
    await user.click(await screen.findByRole('button', { name: 'Delete snapshot' }));
    await waitFor(() => expect(within(section).queryByRole('rowheader', { name: 'As installed' })).toBeNull());
  });

  it('are disabled at the limit, without a request to the host', async () => {
    const { user, section, inSnapshot } = await setup('web', { pool: poolAtSnapshotLimit() });
    const take = within(section).getByRole('button', { name: 'Take snapshot…' });
    expect(take).toHaveAccessibleDescription('The limit of 12 snapshots is reached. Delete one first.');
    await user.click(inSnapshot('no. 3').getByRole('button', { name: 'Roll back…' }));
    const dialog = await screen.findByRole('dialog');
    expect(within(dialog).getByRole('checkbox')).toBeChecked();
    expect(within(dialog).getByRole('button', { name: 'Roll back' })).not.toHaveAccessibleDescription();
  });

  it('are not rolled back to without room for the current state, unless the user discards that', async () => {
    const { user, inSnapshot, argsOf } = await setup('web', { pool: poolAtSnapshotLimit(2) });
    await user.click(inSnapshot('no. 3').getByRole('button', { name: 'Roll back…' }));
    const dialog = within(await screen.findByRole('dialog'));
    expect(dialog.getByRole('button', { name: 'Roll back' })).toHaveAccessibleDescription(/no room/);

    await user.click(dialog.getByRole('checkbox'));
    await user.click(dialog.getByRole('button', { name: 'Roll back' }));
    expect(argsOf('instance_snapshot')).toMatchObject([{ action: { kind: 'revert', discard: true } }]);
  });

  it('show an upgrade hint if the agent is too old to support them', async () => {
    const error = { code: 'no_such_endpoint', message: 'no such endpoint', details: {} } as const;
    const { user, section } = await setup('web-copy', {
      refuse: ({ name }) => (name === 'instance_snapshot' ? error : undefined),
    });
    await user.click(within(section).getByRole('button', { name: 'Take snapshot…' }));
    await user.click(await screen.findByRole('button', { name: 'Take snapshot' }));
    expect(await screen.findByRole('alert')).toHaveTextContent('host-runner on that host is too old for this operation.Upgrade host-runner');
  });

  it('are disabled for an instance without a disk', async () => {
    const app = openScene('one_running');
    session = app.session;
    await app.user.click(await screen.findByRole('button', { name: /^tiny-1, / }));
    expect(await screen.findByRole('button', { name: 'Snapshot…' })).toHaveAccessibleDescription('The instance has no disk.');
  });
});

describe('rollback', () => {
  it('warns that the guest boots from disk if the saved memory no longer matches the instance', async () => {
    const scene = SCENES['snapshots']?.() ?? { version: 1, machines: [], instances: [] };
    const instances = scene.instances.map(({ machine: host, instance }) => {
      const snapshots = (instance.snapshots ?? []).map((snapshot) => ({ ...snapshot, memory_mib: 512, memory_is_unfit: true }));
      return { machine: host, instance: { ...instance, snapshots } };
    });
    const { user, inSnapshot } = await setup('web', { pool: { ...scene, instances } });
    await user.click(inSnapshot('Before the update').getByRole('button', { name: 'Roll back…' }));
    const dialog = await screen.findByRole('dialog');
    expect(dialog).toHaveTextContent('The instance boots from the snapshot’s disks');
    expect(dialog).not.toHaveTextContent('Programs resume');
  });

  it('asks once, takes a snapshot of the current state and can be undone', async () => {
    const { user, inSnapshot, argsOf, section } = await setup('web');
    await user.click(inSnapshot('Before the update').getByRole('button', { name: 'Roll back…' }));
    const dialog = await screen.findByRole('dialog', { name: 'Roll back web to “Before the update”?' });
    expect(dialog).toHaveTextContent(/All changes since Jan 31, 2026, \d\d:\d\d are reverted/);
    expect(dialog).toHaveTextContent('The running instance is powered off immediately, without a shutdown, and then restarted.');
    expect(within(dialog).getByRole('checkbox', { name: /^Keep the current disks in a snapshot for 7 days/ })).toBeChecked();
    await user.click(within(dialog).getByRole('button', { name: 'Roll back' }));
    expect(argsOf('instance_snapshot').at(-1)).not.toHaveProperty('action.discard');

    const undo = await screen.findByRole('button', { name: 'Undo' });
    expect(within(section).getAllByRole('rowheader')[0]).toHaveAccessibleName('before-rollback-1');
    const safetySnapshot = latestSnapshot();
    await user.click(undo);
    expect(argsOf('instance_snapshot').at(-1)).toMatchObject({ action: { kind: 'revert', snapshot: safetySnapshot?.id } });
    expect(await screen.findByText('Rolling back web to “before-rollback-1”.')).toBeVisible();
  });

  it('warns about data loss if no snapshot of the current state is taken', async () => {
    const { user, inSnapshot, argsOf } = await setup('web');
    await user.click(inSnapshot('As installed').getByRole('button', { name: 'Roll back…' }));
    const dialog = await screen.findByRole('dialog');
    expect(dialog).not.toHaveTextContent('permanently discarded');
    await user.click(within(dialog).getByRole('checkbox'));
    expect(dialog).toHaveTextContent('are permanently discarded');
    await user.click(within(dialog).getByRole('button', { name: 'Roll back' }));
    expect(await screen.findByText('Rolling back web to “As installed”.')).toBeVisible();
    expect(screen.queryByRole('button', { name: 'Undo' })).toBeNull();
    expect(argsOf('instance_snapshot')).toMatchObject([{ action: { kind: 'revert', discard: true } }]);
  });

  it('is reported as cancelled if the snapshot of the current state fails', async () => {
    const { user, inSnapshot } = await setup('web', { pool: poolWithFullDisk() });
    await user.click(inSnapshot('As installed').getByRole('button', { name: 'Roll back…' }));
    await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Roll back' }));
    expect(await screen.findByRole('alert')).toHaveTextContent('The snapshot of web failed, so the operation was cancelled.');
    expect(screen.queryByText(/^Rolling back web/)).toBeNull();
  });
});

it('clones a snapshot under an unused name and opens the new instance', async () => {
  const { user, choose, argsOf } = await setup('web');
  await choose('Clone…', 'As installed');
  const dialog = await screen.findByRole('dialog', { name: 'Clone snapshot “As installed”' });
  expect(within(dialog).getByLabelText('Name')).toHaveFocus();
  await user.keyboard('{Enter}');
  expect(argsOf('instance_snapshot')).toMatchObject([
    { action: { kind: 'clone', snapshot: basePool().instances[0]?.instance.snapshots?.[0]?.id, name: 'web-copy-2', start: false } },
  ]);
  expect(await screen.findByRole('heading', { name: 'web-copy-2' })).toBeVisible();
});

it('keeps the clone form open, and takes no snapshot, if the name is taken', async () => {
  const { user, choose, argsOf } = await setup('web');
  await choose('Clone…');
  const dialog = within(await screen.findByRole('dialog'));
  await user.type(dialog.getByLabelText('Name'), 'web-copy{Enter}');

  expect(dialog.getByLabelText('Name')).toHaveAccessibleDescription('An instance named web-copy already exists.');
  expect(argsOf('instance_snapshot')).toEqual([]);
});

it('keeps the rename form open if the name is taken', async () => {
  const { user, argsOf } = await setup('web');
  const web = [...session.pool.getState().pool.instances.values()].flat().find(({ spec }) => spec.name === 'web');
  act(() => session.view.getState().openDialog({ kind: 'edit_instance', id: web?.id ?? '' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.type(dialog.getByLabelText('Name'), '-copy{Enter}');

  expect(dialog.getByLabelText('Name')).toHaveAccessibleDescription(/An instance named web-copy already exists/);
  expect(argsOf('instance_update')).toEqual([]);
});

it('leaves the snapshot for a clone of the current state to the host', async () => {
  const { user, choose, argsOf } = await setup('web');
  await choose('Clone…');
  await user.click(await screen.findByRole('checkbox', { name: /^Start the clone/ }));
  await user.click(screen.getByRole('button', { name: 'Clone' }));
  expect(await screen.findByRole('heading', { name: 'web-copy-2' })).toBeVisible();
  expect(argsOf('instance_snapshot')).toMatchObject([{ action: { kind: 'clone', snapshot: null, start: true } }]);
});

describe('saving as an image', () => {
  it('uses an existing snapshot while the instance runs', async () => {
    const { user, choose, argsOf } = await setup('web');
    await choose('Save as image…', 'As installed');
    const dialog = await screen.findByRole('dialog', { name: 'Save web as an image' });
    expect(dialog).toHaveTextContent('first disk in the snapshot “As installed”');
    await user.click(within(dialog).getByRole('button', { name: 'Save' }));
    const first = basePool().instances[0]?.instance;
    const order = { instance: first?.id, title: 'web-image', snapshot: first?.snapshots?.[0]?.id };
    expect(argsOf('instance_snapshot', 'image_save')).toMatchObject([{ image: 'web-image', ...order }]);
  });

  it('leaves the snapshot of a running instance to the agent', async () => {
    const { user, choose, argsOf } = await setup('web');
    await choose('Save as image…');
    const dialog = await screen.findByRole('dialog', { name: 'Save web as an image' });
    expect(dialog).toHaveTextContent('The instance keeps running.');
    await user.click(within(dialog).getByRole('button', { name: 'Save' }));
    expect(await screen.findByRole('heading', { name: 'Images', level: 1 })).toBeVisible();
    expect(argsOf('instance_snapshot', 'image_save')).toMatchObject([{ image: 'web-image', snapshot: null }]);
  });

  it('shows a refusal, and stays on the instance’s page', async () => {
    const error = { code: 'insufficient_disk', message: 'no room', details: { needed_mib: 1024, free_mib: 0 } } as const;
    const { user, choose } = await setup('web', { refuse: ({ name }) => (name === 'image_save' ? error : undefined) });
    await choose('Save as image…');
    await user.click(within(await screen.findByRole('dialog')).getByRole('button', { name: 'Save' }));
    expect(await screen.findByRole('alert')).toHaveTextContent('Not enough disk space');
    expect(session.view.getState().route.page).toBe('instance');
  });
});
