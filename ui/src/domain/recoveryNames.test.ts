import { expect, it } from 'vitest';

import { LOST_HOST_BACKUPS } from '../platform/testing/backups';
import { buildPool, fixtureId } from '../platform/testing/scenes';
import { poolFromSnapshot } from './pool';
import { currentNameOf, listRecordedHostNames, nameForOriginal } from './recoveryNames';

const DB = { id: fixtureId(100_001), name: 'db' };
const POOL = poolFromSnapshot(buildPool([{ number: 2, name: 'atlas', gib: 8 }], [{ number: 1, host: 2, name: 'db', mib: 512 }]));

it('prefers the name of an existing or lost instance to that in its backup', () => {
  const lost = [{ id: 'lost', name: 'post' }];
  expect([DB.id, 'lost', 'deleted'].map((id) => currentNameOf(POOL, lost, id, 'mail'))).toEqual(['db', 'post', 'mail']);
});

it('predicts the name under which a lost instance returns', () => {
  const namesake = { id: 'lost', name: 'db' };
  expect(nameForOriginal(POOL, [], DB)).toBe('db');
  expect(nameForOriginal(POOL, [], { id: 'lost', name: 'post' })).toBe('post');
  expect(nameForOriginal(POOL, [namesake], namesake)).toBe('db-restored');
  expect(nameForOriginal(POOL, [namesake, { id: 'other', name: 'db-restored' }], namesake)).toBe('db-restored-2');
});

it('knows a removed host’s name from any of its restore points', () => {
  const points = LOST_HOST_BACKUPS.map((backup) => ({ hostId: fixtureId(2), backup }));
  expect(listRecordedHostNames(points).get(fixtureId(900))).toBe('atlas');
});
