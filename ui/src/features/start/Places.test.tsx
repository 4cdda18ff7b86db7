import { act, screen, within } from '@testing-library/react';
import { userEvent } from '@testing-library/user-event';
import { afterEach, beforeEach, expect, it } from 'vitest';

import type { PoolMachine } from '../../api/generated/contract';
import { startWords } from '../../i18n';
import { idOf, machineOf } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => startWords('en'));
afterEach(() => session.end());

/** The form for so many, in a pool of this computer and atlas as `change` makes them. */
async function form(count: number, change: (atlas: PoolMachine) => PoolMachine[]) {
  const { platform, user, ...opened } = openScene('two');
  session = opened.session;
  await screen.findByRole('button', { name: /^atlas: / });
  const [, atlas] = session.pool.getState().pool.machines.values();
  if (!atlas) throw new Error('the scene has two machines');
  act(() => platform.change({ machines: change(atlas) }));
  await user.click(await screen.findByRole('button', { name: 'New instance…' }));
  const dialog = within(await screen.findByRole('dialog'));
  await user.clear(dialog.getByLabelText('How many'));
  await user.type(dialog.getByLabelText('How many'), String(count));
  return dialog;
}

it('a machine that gets none because it is not linked is said to', async () => {
  const dialog = await form(2, () => [machineOf({ number: 2, name: 'atlas', gib: 62, linkedWith: [{ machine: idOf(3), name: 'borea', state: 'up' }] })]);
  expect(await dialog.findByText(/^None on this computer: it is not linked/)).toBeVisible();
});

it('links are no reason where no machine has any', async () => {
  const dialog = await form(2, () => []);
  await dialog.findByText('2 on atlas');
  expect(dialog.queryByText(/^None on/)).toBeNull();
});

it('a machine that gets none because it refuses says why', async () => {
  const dialog = await form(2, (atlas) => [{ ...atlas, draining: true }]);
  expect(await dialog.findByText('None on atlas: atlas takes no new instances')).toBeVisible();
});

it('a single one is not put on this computer, which a drag prefers, without the reason', async () => {
  const dialog = await form(1, () => []);
  expect((await dialog.findByText('The best machine: atlas')).parentElement).toHaveTextContent('this computer comes last');
});

it('asks for no ports to open where all are open', async () => {
  const dialog = await form(1, () => []);
  await userEvent.selectOptions(dialog.getByLabelText('Who uses them'), 'lan');
  expect(dialog.queryByLabelText('Open ports')).toBeNull();
  expect(dialog.getByLabelText('Ports shown in its panel')).toHaveAccessibleDescription(/^You need not add any: at its LAN address all ports are open/);
});

it('offers no single machine for several while something in the form is wrong', async () => {
  const dialog = await form(2, () => []);
  await dialog.findByText('2 on atlas');
  await userEvent.type(dialog.getByLabelText('Group'), '一班');
  expect(dialog.queryByRole('radio')).toBeNull();
  expect(dialog.queryByText('2 on atlas')).toBeNull();
  expect(dialog.getByLabelText('Name')).toHaveAccessibleDescription(/^They will be called/);
  await userEvent.clear(dialog.getByLabelText('Group'));
  expect(await dialog.findByText('2 on atlas')).toBeVisible();
});

it('says at the button which name is twice in the list', async () => {
  const dialog = await form(1, () => []);
  await userEvent.click(dialog.getByRole('button', { name: 'Several, called after a list…' }));
  await userEvent.type(dialog.getByLabelText('Names'), '张敏、王伟、张敏');
  await dialog.findByText('3 on atlas');
  expect(dialog.getByRole('button', { name: 'Start 3' })).toHaveAccessibleDescription('In the list more than once: 张敏. Each entry gets an instance.');
});
