import { act, screen } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the lazily imported dialog, so that the test does not time out on it under load.
import './BackupDialogs';
import { initI18n } from '../../i18n';
import { buildPool, buildStorage } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

it('suggests storage shared by other hosts, but not another host’s local storage', async () => {
  const snapshot = buildPool(
    [2, 3, 4].map((number) => ({ number, name: `pc${String(number)}`, gib: 16 })),
    [],
  );
  const nas = buildStorage('nas', '/mnt/share');
  const storages = [[nas, buildStorage('bulk', '/mnt/bulk')], [], [nas]];
  const hosts = snapshot.machines.map((host, index) => ({ ...host, usage: host.usage && { ...host.usage, storages: storages[index] ?? [] } }));
  const { user, ...scene } = openScene('one', { pool: { ...snapshot, machines: hosts } });
  session = scene.session;
  scene.platform.backupHosts.clear();
  await screen.findByRole('button', { name: /^pc2: / });
  act(() => session.view.getState().openDialog({ kind: 'backup_job' }));
  await user.selectOptions(await screen.findByLabelText('Runs on'), 'pc3 only');
  await user.click(await screen.findByRole('button', { name: /^\/mnt\/share, same as on / }));
  expect(screen.getByLabelText('Folder')).toHaveValue('/mnt/share');
  expect(screen.queryByRole('button', { name: /bulk/ })).toBeNull();
});
