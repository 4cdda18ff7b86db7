import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Read with this file: what waits for it would wait for a busy computer.
import '../features/several/KeepCopies';
import type { PoolPicture } from '../api/generated/contract';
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
