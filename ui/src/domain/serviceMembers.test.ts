// @vitest-environment jsdom
import { renderHook } from '@testing-library/react';
import { expect, it } from 'vitest';

import type { ApiError, Instance, ServiceMember, ServiceState } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { useI18n } from '../i18n/useI18n';
import { fixtureId, buildInstance, buildHost } from '../platform/testing/scenes';
import { degradedServices, memberStatusOf, describeServiceProblem } from './serviceMembers';
import { poolFromSnapshot } from './pool';

const READY_MS = Date.parse('2026-01-31T08:00:10Z');
const LATER_MS = READY_MS + 300_000;
const memberInstance = buildInstance({ number: 1, host: 1, name: 'shop-1', mib: 512 });
const member: ServiceMember = { instance: memberInstance.id, name: 'shop-1', machine: fixtureId(900_001), answers: false };

function poolWith(service: Partial<ServiceState> = {}, instance: Partial<Instance> = {}, clockAheadSeconds = 0) {
  const services = [{ id: fixtureId(7001), name: 'shop', is_http: true, scale: { members_min: 1, members_max: 1 }, members: [member], ...service }];
  return poolFromSnapshot({
    version: 1,
    machines: [{ ...buildHost({ number: 1, name: 'atlas', gib: 16, services }), clock_ahead_s: clockAheadSeconds }],
    instances: [{ machine: fixtureId(1), instance: { ...memberInstance, started_at: '2026-01-31T08:00:00Z', boot_ms: 10_000, ...instance } }],
  });
}

it('treats a member that just booted, by its host’s clock, as starting unless it has had requests', () => {
  expect(memberStatusOf(poolWith(), member, READY_MS + 3000)).toBe('starting');
  expect(memberStatusOf(poolWith(), member, LATER_MS)).toBe('silent');
  expect(memberStatusOf(poolWith({}, {}, -300), member, LATER_MS)).toBe('starting');
  expect(memberStatusOf(poolWith(), { ...member, requests_per_min: 4 }, READY_MS + 3000)).toBe('silent');
});

it('flags a service that has a problem or too few healthy members', () => {
  expect(degradedServices(poolWith(), LATER_MS)).toHaveLength(1);
  expect(degradedServices(poolWith({ members: [], problem: { code: 'port_taken', message: '', details: {} } }), LATER_MS)).toHaveLength(1);
});

it('does not flag a service that is starting, updating, scaling in or scaled to zero', () => {
  const outdatedMember = { ...member, instance: fixtureId(2), answers: true, outdated: true };
  expect(degradedServices(poolWith(), READY_MS)).toEqual([]);
  expect(degradedServices(poolWith({ members: [] }), LATER_MS)).toEqual([]);
  expect(degradedServices(poolWith({ members: [outdatedMember, member] }), LATER_MS)).toEqual([]);
  expect(degradedServices(poolWith({}, { state: 'deleting' }), LATER_MS)).toEqual([]);
  const changes = [{ at: '2026-01-31T08:05:00Z', from: 1, to: 0, why: 'asleep' as const }];
  expect(degradedServices(poolWith({ scale: { members_min: 0, members_max: 1 }, changes }), LATER_MS)).toEqual([]);
});

it('explains a failed health check and an unusable certificate in both languages', async () => {
  const check = { address: 'shop-1:80', why: 'silent', member: 'shop-1', port: 80, check: 'GET /health' };
  const describeIn = async (language: 'en' | 'zh-CN', code: ApiError['code'], details: ApiError['details']) => {
    await initI18n(language);
    return describeServiceProblem(poolWith(), { code, message: '', details }, 'atlas', renderHook(useI18n).result.current);
  };
  const status = { ...check, cause: 'status', status: 400 };
  expect(await describeIn('en', 'unreachable', status)).toBe(
    'shop-1 fails its health check (GET /health on port 80). The member returns HTTP status 400; a healthy member returns 2xx or 3xx.',
  );
  expect(await describeIn('zh-CN', 'unreachable', status)).toContain('HTTP 状态码 400');
  expect(await describeIn('en', 'unreachable', { ...check, cause: 'from_a_later_agent' })).toBe('shop-1:80 is not responding.');
  const certificate = { field: 'certificate', why: 'unusable_certificate', reason: 'HAProxy rejects it (ee key too small)' };
  expect(await describeIn('en', 'malformed_request', certificate)).toContain(
    'on atlas, which cannot use the certificate: HAProxy rejects it (ee key too small)',
  );
});
