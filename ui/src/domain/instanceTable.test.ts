import { describe, expect, it } from 'vitest';

import { buildPool } from '../platform/testing/scenes';
import { poolFromSnapshot, poolTotals } from './pool';
import { buildRows, matchesState, searchableText } from './instanceTable';
import { filterRows } from './table';

const HOSTS = [
  { number: 1, name: 'atlas', gib: 16 },
  { number: 2, name: 'boreas', gib: 16 },
];
const pool = poolFromSnapshot(
  buildPool(HOSTS, [
    { number: 1, host: 1, name: 'web-10', mib: 512, cpu: 90 },
    { number: 2, host: 2, name: 'web-2', mib: 256, cpu: 10 },
    { number: 3, host: 1, name: 'db', mib: 1024, state: 'stopped' },
    { number: 4, host: 2, name: 'db', mib: 1024, vcpus: 4, cpu: 100 },
  ]),
);
const rows = buildRows(pool, { hostName: ({ name }) => name, state: (phase) => phase, unreachable: 'away', migrating: 'moving' });

describe('instance table', () => {
  it('shows instances on an unreachable host as unreachable', () => {
    const [atlas, ...others] = HOSTS;
    const unreachableHost = {
      ...atlas,
      number: 1,
      name: 'atlas',
      gib: 16,
      link: { state: 'unreachable' as const, since: '2026-01-01T00:00:00Z', retry_at: null, error: { code: 'unreachable' as const, message: '', details: {} } },
    };
    const degradedPool = poolFromSnapshot(buildPool([unreachableHost, ...others], [{ number: 1, host: 1, name: 'web-1', mib: 512 }]));
    expect(
      buildRows(degradedPool, { hostName: ({ name }) => name, state: (phase) => phase, unreachable: 'away', migrating: 'moving' }).map(({ state }) => state),
    ).toEqual(['away']);
    expect(poolTotals(degradedPool).running).toBe(0);
  });

  it('finds instances by group name', () => {
    const [first] = rows;
    if (!first) throw new Error('expected at least one row');
    expect(filterRows([{ ...first, group: 'media' }, ...rows.slice(1)], 'MEDIA', searchableText)).toHaveLength(1);
  });

  it('finds instances by IP address and image', () => {
    const [first] = rows;
    if (!first) throw new Error('expected at least one row');
    const addressed = {
      ...first,
      instance: { ...first.instance, address: '10.77.1.5', lan_address: '192.0.2.9', spec: { ...first.instance.spec, image: 'debian-12' } },
    };
    for (const query of ['10.77.1.5', '192.0.2.9', 'debian']) expect(filterRows([addressed, ...rows.slice(1)], query, searchableText)).toEqual([addressed]);
  });

  it('puts each instance in exactly one state', () => {
    const count = (filter: 'running' | 'stopped' | 'problem') => rows.filter((row) => matchesState(row, filter)).length;
    expect([count('running'), count('stopped'), count('problem')]).toEqual([3, 1, 0]);
  });

  it('requires every filter word to match some column', () => {
    const namesMatching = (query: string) => filterRows(rows, query, searchableText).map(({ name }) => name);
    expect(namesMatching('')).toHaveLength(4);
    expect(namesMatching('WEB atl')).toEqual(['web-10']);
    expect(namesMatching('stopped')).toEqual(['db']);
    expect(namesMatching('web stopped')).toEqual([]);
  });
});
