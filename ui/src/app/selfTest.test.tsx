// The pool self-test, from the Pool page.

import { screen, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand component, so that queries do not time out on a busy computer.
import '../features/selfTest/SelfTestDialog';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('shows failures before warnings with their remedies, and drills only the chosen host', async () => {
  const { user, platform, ...app } = openScene('ha_enabled');
  session = app.session;
  await user.click(await screen.findByText('Test this pool'));
  const dialog = within(await screen.findByRole('dialog'));
  const findings = await dialog.findAllByRole('listitem');
  expect(findings.map((finding) => finding.textContent)).toEqual([expect.stringMatching(/AppArmor.*Permission denied/), expect.stringMatching(/72 ms/)]);
  expect(dialog.getByText('TPM').closest('tr')).toHaveTextContent(/OK.*Failed\s*$/);

  await user.selectOptions(dialog.getByLabelText('Drill a failover'), 'borea');
  await user.click(dialog.getByText('Start test'));
  expect(await dialog.findByText(/^Testing/)).toBeVisible();
  const borea = [...session.pool.getState().pool.hosts.values()].find(({ name }) => name === 'borea');
  expect(platform.commands.filter(({ name }) => name === 'start_self_test')).toMatchObject([{ args: { request: { drill_host: borea?.host?.id } } }]);
});
