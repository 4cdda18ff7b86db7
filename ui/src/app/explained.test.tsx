import { act, screen, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import { startWords } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function open(scene: string) {
  const opened = openScene(scene);
  session = opened.session;
  return opened;
}

beforeEach(() => startWords('en'));
afterEach(() => session.end());

/** Takes a card into the hand, and gives the panel that explains. */
async function lift(user: ReturnType<typeof open>['user']) {
  (await screen.findByRole('button', { name: 'Tiny Linux' })).focus();
  await user.keyboard('{Enter}');
  return within(await screen.findByRole('region', { name: 'Why' }));
}

describe('memory that is neither promised nor left', () => {
  async function openWithEngines() {
    const { user, platform } = open('one_running');
    await screen.findByRole('button', { name: /^This computer: / });
    const [machine] = session.pool.getState().pool.machines.values();
    if (!machine?.usage) throw new Error('the scene has a machine');
    const usage = { ...machine.usage, memory_free_mib: machine.usage.memory_free_mib - 336 };
    act(() => platform.change({ machines: [{ ...machine, usage }] }));
    return user;
  }

  it('is said to be the engines’ during a drag', async () => {
    const why = await lift(await openWithEngines());
    expect(await why.findByRole('row', { name: /Memory left after/ })).toHaveTextContent('after 336 MiB for the engines');
  });

  it('is said to be the engines’ in the machine’s panel', async () => {
    const user = await openWithEngines();
    await user.click(screen.getByRole('button', { name: /^This computer: / }));
    expect(await screen.findByText(/another 336 MiB is kept for the engines/)).toBeVisible();
  });
});

it('a weight is shown in tenths of a per cent', async () => {
  const why = await lift(open('one_running').user);
  expect(await why.findByRole('row', { name: /Memory left after/ })).toHaveTextContent('weight 60.0%');
});
