import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Read with this file: what waits for it would wait for a busy computer.
import '../features/several/KeepCopies';
import type { HostFailover, PoolPicture } from '../api/generated/contract';
import { startWords } from '../i18n';
import { idOf, type InstanceSketch, pictureOf } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => startWords('en'));
afterEach(() => session.end());

const PCS = [1, 2, 3].map((number) => ({ number, name: `pc${String(number)}`, gib: 16 }));
const LINKED = PCS.map((pc) => ({ ...pc, linkedWith: [{ machine: idOf(900_001), name: 'pc1', state: 'up' } as const] }));

const tiny = (number: number, machine: number): InstanceSketch => ({ number, machine, name: `tiny-${String(number)}`, mib: 512, snapshots: [] });

async function open(picture: PoolPicture) {
  const opened = openScene('one', { picture });
  session = opened.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  return opened;
}

async function askForAll() {
  act(() => session.view.getState().openDialog({ kind: 'keep_copies', ids: [...session.pool.getState().pool.places.keys()] }));
  return within(await screen.findByRole('dialog'));
}

it('shows where second copies will go, and spreads those alone that are chosen', async () => {
  const { user } = await open(pictureOf(LINKED, [1, 2, 3, 4].map((number) => tiny(number, 3))));
  const dialog = await askForAll();
  expect(dialog.getByLabelText('Where')).toHaveAccessibleDescription('pc1: 2 · pc2: 2');
  await user.click(dialog.getByLabelText('tiny-1'));
  await user.click(dialog.getByLabelText('tiny-3'));
  expect(dialog.getByLabelText('Where')).toHaveAccessibleDescription('pc1: 1 · pc2: 1');
});

it('lists the instances that start elsewhere as the picture calls them, and in order', async () => {
  const failover: HostFailover = { state: 'ready', machines: PCS.map(({ number }) => idOf(900_000 + number)) };
  const copy = { machine: idOf(900_001), every_minutes: 15, failover: true, is_guarded: true };
  const picture = pictureOf(LINKED.map((pc) => ({ ...pc, failover })), [10, 9, 3].map((number) => ({ ...tiny(number, 2), copy })));
  const instances = picture.instances.map(({ machine, instance }) => ({
    machine,
    instance: instance.spec.name === 'tiny-3' ? { ...instance, spec: { ...instance.spec, note: 'Ada' } } : instance,
  }));
  await open({ ...picture, instances });
  act(() => session.view.getState().select({ kind: 'pool' }));
  expect(await screen.findByText('3 instances are set to: Ada, tiny-9, and tiny-10')).toBeVisible();
});
