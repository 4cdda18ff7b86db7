import { expect, it } from 'vitest';

import type { PoolHost, Presence, RegisteredInstance } from '../api/generated/contract';
import { listUnseenInstances } from './unreachableInstances';

const host = (id: string, state: string) => [id, { link: { state }, host: { id } } as PoolHost] as const;
const entry = (id: string, hostId: string, presence: Presence = 'existing') => ({ id, host: hostId, presence }) as RegisteredInstance;

it('lists only existing instances that no host has reported or can report', () => {
  const pool = { hosts: new Map([host('up', 'connected'), host('off', 'unreachable')]), places: new Map([['cached', 'off']]) };
  const register = [entry('new', 'up'), entry('cached', 'off'), entry('unseen', 'off'), entry('gone', 'off', 'deleted'), entry('stranger', 'never-reached')];

  expect(listUnseenInstances(pool, register).map(({ id }) => id)).toEqual(['unseen', 'stranger']);
});
