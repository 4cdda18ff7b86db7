import { act, screen, waitFor } from '@testing-library/react';
import { expect, it, onTestFinished } from 'vitest';

import { initI18n } from '../../i18n';
import { fixtureId, buildInstance, buildPool } from '../../platform/testing/scenes';
import { openScene } from '../../testing/openScene';

it('hides the failure of an instance that is running again before the next health check', async () => {
  await initI18n('en');
  const shop = { number: 1, host: 1, name: 'shop', mib: 512 };
  const instance = buildInstance(shop);
  const snapshot = buildPool(
    [{ number: 1, name: 'front', gib: 16, problems: [{ kind: 'instance_failed', id: instance.id, name: 'shop' }] }],
    [{ ...shop, state: 'failed' }],
  );
  const { session, platform } = openScene('one', { pool: snapshot });
  onTestFinished(() => session.dispose());
  act(() => session.view.getState().navigate({ page: 'host', id: fixtureId(1) }));
  const problemLink = await screen.findByRole('link', { name: 'shop has failed' });
  act(() => platform.updatePool({ instances: [{ machine: fixtureId(1), instance }] }));
  await waitFor(() => expect(problemLink).not.toBeInTheDocument());
});
