// A host whose agent is no longer supported.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand components, so that queries do not time out on a busy computer.
import '../features/hosts/AddHostDialog';
import './pages/HostPage';
import type { ApiError } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { buildHost, SCENES } from '../platform/testing/scenes';
import { openScene } from '../testing/openScene';

const OUTDATED: ApiError = { code: 'version_mismatch', message: '', details: { why: 'outdated_agent', machine: 'atlas', version: '0.3.0' } };

let app: ReturnType<typeof openScene>;

beforeEach(() => initI18n('en'));
afterEach(() => app.session.dispose());

it('says that the agent must be upgraded, and upgrades it over a new login', async () => {
  const host = buildHost({ number: 1, name: 'atlas', gib: 8, neverConnected: true, link: { state: 'refused', error: OUTDATED } });
  app = openScene('office', { pool: { ...(SCENES['office']?.() ?? expect.fail()), machines: [host], instances: [] } });
  await waitFor(() => expect(app.session.pool.getState().read).toBe(true));
  act(() => app.session.view.getState().navigate({ page: 'host', id: host.id }));

  expect(await screen.findByText('atlas runs agent 0.3.0, which is no longer supported.')).toBeVisible();
  expect(screen.getAllByText(/needs an agent upgrade/i)).not.toHaveLength(0);
  fireEvent.click(screen.getByText('Upgrade agent…'));

  const upgrades = () => app.platform.commands.filter(({ name }) => name.startsWith('agent_upgrade'));
  await waitFor(() => expect(upgrades()).toMatchObject([{ name: 'agent_upgrade_with_login', args: { host: host.id, login: { address: host.address } } }]));
});
