import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import { startWords } from '../../i18n';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => startWords('en'));
afterEach(() => session.end());

it('opens one more port from among the actions, and leaves the others as open as they are', async () => {
  const { platform, user, ...opened } = openScene('one_running');
  session = opened.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  const [machine, [instance] = []] = [...session.pool.getState().pool.instances][0] ?? [];
  if (machine === undefined || !instance) throw new Error('there is no instance');
  const ports = [80, 22].map((guest) => ({ guest, host: 8000 + guest, open: true }));
  act(() => platform.change({ instances: [{ machine, instance: { ...instance, ports, spec: { ...instance.spec, ports } } }] }));
  act(() => session.view.getState().select({ kind: 'instance', id: instance.id, tab: 'overview' }));
  await user.click(within(await screen.findByRole('region', { name: 'Actions' })).getByRole('button', { name: 'Open a port…' }));
  expect(await screen.findByText(/^Put commas between them/)).toBeVisible();
  const call = vi.spyOn(session.platform, 'call');
  await user.type(within(await screen.findByRole('dialog')).getByLabelText('Open ports'), ', 443{Enter}');
  const change = { ports: [...ports, { guest: 443, host: null, open: true }] };
  expect(call).toHaveBeenCalledWith('instance_change', { machine, instance: instance.id, change });
});
