import { describe, expect, it } from 'vitest';

import { fixtureId, buildInstance, SCENES } from '../platform/testing/scenes';
import { POSTGRESQL, buildRoleService, SPARK, withServices } from '../platform/testing/stacks';
import { assessFailureImpact } from './plans';
import { findInstance, poolFromSnapshot } from './pool';
import { listEndpoints } from './endpoints';
import { splitBlockLabel, listHostGroups, roleLogin, type StackPreviewResult, describeStackSize, listStacks, chooseStackPlacement } from './stacks';

const snapshot = SCENES['stacks']?.() ?? { version: 1, machines: [], instances: [] };
const pool = poolFromSnapshot(snapshot);

it('describes the minimum size of a stack', () => {
  expect(describeStackSize(POSTGRESQL)).toEqual({ key: 'stacks.size', values: { count: 5, memory: 3584 } });
  expect(describeStackSize(SPARK)).toEqual({ key: 'stacks.size.least', values: { count: 2, memory: 3072 } });
});

describe('automatic stack placement', () => {
  const groups = listHostGroups(pool);
  const fits: StackPreviewResult = { kind: 'fits', plan: { name: 'spark', is_unchanged: false, members: [], ends: [] } };
  const refused: StackPreviewResult = { kind: 'refused', error: { code: 'no_network', message: '', details: {} }, requestId: '' };
  const best = (previews: Record<number, StackPreviewResult>) =>
    chooseStackPlacement(groups, new Map(Object.entries(previews).map(([number, preview]) => [fixtureId(Number(number)), preview]))).best;

  it('ranks the cluster network first and this computer last', () =>
    expect(groups.map((group) => group.map(({ name }) => name))).toEqual([['atlas', 'borea', 'castor'], ['loft'], ['workbench']]));

  it('waits only for hosts that rank higher', () => {
    expect(best({ 5: fits })).toBeUndefined();
    expect(best({ 2: fits })).toBe(fixtureId(2));
    expect(best({ 2: refused, 5: fits })).toBe(fixtureId(5));
  });

  it('chooses no host once all have refused', () => expect(best({ 1: refused, 2: refused, 5: refused })).toBeNull());
});

it('keeps same-named stacks separate if their hosts share no cluster network', () => {
  const loftServices = POSTGRESQL.roles.map((role) => ({ ...buildRoleService('postgresql', role), id: `loft-${role.name}` }));
  const hosts = snapshot.machines.flatMap((host) => (host.name === 'loft' ? withServices([host], () => loftServices) : host));
  const stacks = listStacks(poolFromSnapshot({ ...snapshot, machines: hosts })).map(({ name, roles }) =>
    [name, ...roles.map(({ role }) => role.name)].join(' '),
  );
  expect(stacks).toEqual(['postgresql etcd db', 'postgresql etcd db', 'spark master worker']);
});

it('suggests a login only for the database role of the built-in template', () => {
  expect(roleLogin({ stack: 'postgresql2', name: 'db' })?.user).toBe('postgres');
  expect(roleLogin({ stack: 'postgresql', name: 'etcd' })).toBeUndefined();
  expect(roleLogin({ stack: 'shop', name: 'db' })).toBeUndefined();
});

it('includes a non-default port in the login command', () =>
  expect(roleLogin({ stack: 'postgresql2', name: 'db' })?.command('atlas', 5433)).toBe('psql -U postgres -h atlas -p 5433'));

it('keeps a member’s role visible when its label is truncated', () => {
  const names = snapshot.instances.map(({ instance }) => splitBlockLabel(instance.spec, instance.spec.name));
  expect(names).toContainEqual(['postgresql', '-etcd-1']);
  expect(names).toContainEqual(['files', '']);
});

it('waits for stateful members and replaces stateless ones after a host failure', () =>
  expect(
    assessFailureImpact(pool, fixtureId(4))
      .map(({ instance, outcome }) => `${instance.spec.name} ${outcome}`)
      .sort(),
  ).toEqual(['postgresql-etcd-3 awaited', 'spark-master-1 awaited', 'spark-worker-3 replaced']));

it('reports no endpoint for a member of a service without a port', () => {
  const located = findInstance(pool, snapshot.instances.find(({ instance }) => instance.spec.name === 'postgresql-etcd-1')?.instance.id ?? '');
  if (!located) throw new Error('fixture member not found');
  expect(listEndpoints(pool, located.instance, located.host)).toBeUndefined();
});

it.each([
  ['阿依古丽·买买提', '阿依古丽·买买提', ['阿依古丽·买买提', '']],
  ['张敏', 'tiny-25（张敏）', ['张敏', '-25']],
])('starts a block label with the note and disambiguates duplicates: %s', (note, label, parts) => {
  const { spec } = buildInstance({ number: 1, host: 1, name: 'tiny-25', mib: 128 });
  expect(splitBlockLabel({ ...spec, note }, label)).toEqual(parts);
});
