import { expect, it } from 'vitest';

import { buildPool, fixtureId } from './scenes';
import { ScriptedPlatform } from './scripted';

it('returns null for commands that have no result', async () => {
  const platform = new ScriptedPlatform({ pool: buildPool([{ number: 1, name: 'atlas', gib: 8 }], []) });
  const machine = fixtureId(1);
  await expect(platform.call('host_wake', { machine })).resolves.toBeNull();
  await expect(platform.call('delete_service', { host: machine, id: 'shop' })).resolves.toBeNull();
  await expect(platform.call('ingress_enable', { machine })).resolves.toBeNull();
});
