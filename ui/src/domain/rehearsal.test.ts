// @vitest-environment jsdom
import { expect, it } from 'vitest';

import type { ApiError, HostInfo, PoolHost } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { currentI18n } from '../i18n/useI18n';
import { fixtureId, SCENES } from '../platform/testing/scenes';
import { actionDisabledReason } from './actions';
import { listBackupCoverage } from './backupCoverage';
import { jobCovers } from './backupJobs';
import { describeError } from './errors';
import { migrationDisabledReason, replicationDisabledReason } from './migration';
import { assessFailureImpact } from './plans';
import { findInstance, listDuplicateNotes, listGroups, listUnreplicatedInstances, poolFromSnapshot, type Pool } from './pool';
import { poolMoveDisabledReason } from './pools';
import { editPortsDisabledReason } from './ports';
import { listCopies, listExtensions, listOriginals, listRestoreTimes, rehearseDisabledReason } from './rehearsal';
import { listReplicationEntries } from './replicas';

const WEB = fixtureId(100_001);
const MAIL = fixtureId(100_003);
const MAIL_COPY = fixtureId(100_004);
const DELETED = fixtureId(7);

/** The scene in which `mail` has a copy, with a change to the host of `web`. */
function buildScene(change: (host: PoolHost) => PoolHost = (host) => host): Pool {
  const scene = SCENES['rehearsal']?.();
  if (!scene) throw new Error('no such scene');
  return poolFromSnapshot({ ...scene, machines: scene.machines.map((host) => (host.name === 'atlas' ? change(host) : host)) });
}

function withInfo(info: Partial<HostInfo>): Pool {
  return buildScene((host) => ({ ...host, host: host.host && { ...host.host, ...info } }));
}

function locate(pool: Pool, id: string) {
  const found = findInstance(pool, id);
  if (!found) throw new Error('no such instance');
  return found;
}

it('says why an instance cannot be rehearsed, from now and from a restore point', () => {
  const reasons = (pool: Pool, id: string) => (['now', 'restore_point'] as const).map((source) => rehearseDisabledReason(pool, id, source)?.key);
  const down = buildScene((host) => ({ ...host, link: { state: 'connecting' } }));

  expect(reasons(buildScene(), WEB)).toEqual([undefined, undefined]);
  expect(reasons(buildScene(), MAIL_COPY)).toEqual(['rehearsal.blocked.copy', 'rehearsal.blocked.copy']);
  expect(reasons(withInfo({ api_revision: 5 }), WEB)).toEqual(['error.version_mismatch.rehearsal', 'error.version_mismatch.rehearsal']);
  expect(reasons(withInfo({ network: 'user' }), WEB)).toEqual(['rehearsal.blocked.user_mode', 'rehearsal.blocked.user_mode']);
  expect(reasons(withInfo({ network: 'user' }), DELETED)).toEqual(['rehearsal.blocked.deleted', undefined]);
  expect(reasons(down, WEB)).toEqual(['blocked.link', undefined]);
});

it('disables for a copy, and not for its original, what the agent refuses', () => {
  const pool = buildScene();
  const reasons = (id: string) => {
    const { host, instance } = locate(pool, id);
    return [
      migrationDisabledReason(pool, host, instance),
      replicationDisabledReason(pool, host, instance),
      poolMoveDisabledReason(instance, host.link),
      editPortsDisabledReason(host, instance),
      actionDisabledReason('reset', instance, host.link),
    ].map((reason) => reason?.key);
  };

  expect(new Set(reasons(MAIL_COPY))).toEqual(new Set(['error.wrong_state.rehearsal']));
  expect(new Set(reasons(MAIL))).toEqual(new Set([undefined]));
});

it('counts no copy among the instances that need protection', () => {
  const pool = buildScene();
  const { host, instance } = locate(pool, MAIL_COPY);
  const lists = [
    listUnreplicatedInstances(pool),
    listReplicationEntries(pool).map((entry) => entry.instance),
    listBackupCoverage(pool, new Map()).map((entry) => entry.instance),
  ];

  for (const list of lists) expect(list.map(({ spec }) => spec.name)).toEqual(['web', 'db', 'mail']);
  expect(assessFailureImpact(pool, host.id).map((impact) => impact.instance.id)).toEqual([MAIL]);
  expect(jobCovers({ target: { folder: '/mnt' }, selection: { instances: [MAIL_COPY], groups: [] } }, host, instance)).toBe(false);
});

it('neither offers a rehearsal as a group nor lets a copy change the label of its original', () => {
  const pool = buildScene();
  const noted = [MAIL, MAIL_COPY].map((id) => locate(pool, id).instance).map((instance) => ({ ...instance, spec: { ...instance.spec, note: 'Office' } }));

  expect(listGroups(pool)).toEqual([]);
  expect(listDuplicateNotes({ instances: new Map([['borea', noted]]) })).toEqual([]);
});

it('offers the readable restore points of the ticked instances, and deleted instances that have one', () => {
  const point = (instance: string, name: string, day: number, needsKey = false) => ({
    instance,
    name,
    taken_at: `2027-01-0${day}T02:00:00Z`,
    needs_key: needsKey,
  });
  const points = [point(WEB, 'www', 5), point(WEB, 'www', 4, true), point(MAIL, 'mail', 7), point(DELETED, 'shop', 6), point(DELETED, 'store', 5)];

  expect(listRestoreTimes(points, [WEB, DELETED])).toEqual([
    ['2027-01-06T02:00:00Z', [DELETED]],
    ['2027-01-05T02:00:00Z', [WEB, DELETED]],
  ]);

  const names = listOriginals(buildScene(), [...points, point(fixtureId(8), 'locked', 3, true)]);
  expect([WEB, DELETED, fixtureId(8)].map((id) => names.get(id))).toEqual(['web', 'shop', undefined]);
});

it('offers no extension that would change nothing, unless no other is left', () => {
  const pool = buildScene();
  const { rehearsal = '', expires_at: expiresAt = '' } = locate(pool, MAIL_COPY).instance.rehearsal ?? {};
  const offeredHours = (hoursLeft: number) =>
    listExtensions(listCopies(pool, rehearsal), Date.parse(expiresAt) - hoursLeft * 3_600_000).map((seconds) => seconds / 3600);

  expect(offeredHours(0.5)).toEqual([1, 4, 24, 72, 168]);
  expect(offeredHours(30)).toEqual([72, 168]);
  expect(offeredHours(200)).toEqual([168]);
});

it.each([
  ['wrong_state', 'rehearsal'],
  ['wrong_state', 'is_copy'],
  ['wrong_state', 'absent'],
  ['wrong_state', 'no_restore_point'],
  ['version_mismatch', 'rehearsal'],
] as const)('translates the refusal %s for the reason %s', async (code, why) => {
  await initI18n('zh-CN');
  const error: ApiError = { code, message: 'no', details: { why, name: 'web', machine: 'atlas' } };

  expect(describeError(error, currentI18n()).cause).toContain('演练');
});
