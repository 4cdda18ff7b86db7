// Tests for several small modules: lifecycle, display names, activity timeline, UUIDs and ports.

import { describe, expect, it } from 'vitest';

import type { ActivityEntry, ErrorCode } from '../api/generated/contract';
import { buildInstance } from '../platform/testing/scenes';
import { bootStepStates, cpuLoadLevel, phaseOf, diagnoseSlowBoot } from './lifecycle';
import { createHostNameFormatter, isInstanceName, hostDisplayName, splitNameSuffix, findLocalHostName, formatSshTarget } from './displayNames';
import { formatEndpoint } from './ports';
import { describeActivity, timelinePosition, severityOf } from './activityTimeline';
import { uuidV7 } from './uuid';

describe('instance lifecycle', () => {
  const base = { number: 1, host: 1, name: 'a', mib: 128 };
  it('is booting until the login prompt appears', () => {
    expect(phaseOf({ state: 'running', progress: null })).toBe('booting');
    expect(phaseOf({ state: 'running', progress: 'powered_on' })).toBe('booting');
    expect(phaseOf({ state: 'running', progress: 'ready' })).toBe('ready');
    expect(phaseOf({ state: 'stopped', progress: null })).toBe('stopped');
  });
  it('reports the state of each boot step', () => {
    expect(bootStepStates(buildInstance({ ...base, state: 'creating' }))).toEqual(['now', 'ahead', 'ahead', 'ahead']);
    expect(bootStepStates(buildInstance({ ...base, progress: 'booting' }))).toEqual(['done', 'done', 'now', 'ahead']);
    expect(bootStepStates(buildInstance(base))).toEqual(['done', 'done', 'done', 'done']);
    expect(bootStepStates(buildInstance({ ...base, state: 'failed' }))).toContain('failed');
    expect(bootStepStates(buildInstance({ ...base, state: 'stopped' }))).toBeUndefined();
  });
  it('classifies CPU load relative to the number of vCPUs', () => {
    expect(cpuLoadLevel(49, 1)).toBe('calm');
    expect(cpuLoadLevel(60, 1)).toBe('busy');
    expect(cpuLoadLevel(60, 2)).toBe('calm');
    expect(cpuLoadLevel(180, 2)).toBe('hot');
    expect(cpuLoadLevel(10, 0)).toBe('calm');
  });
});

describe('display names', () => {
  it('splits a name before its distinguishing suffix', () => {
    expect(splitNameSuffix('student-linux-17')).toEqual(['student-linux', '-17']);
    expect(splitNameSuffix('teacher room left')).toEqual(['teacher room', ' left']);
    expect(splitNameSuffix('buildserver')).toEqual(['buildse', 'rver']);
    expect(splitNameSuffix('web-frankfurt')).toEqual(['web-frank', 'furt']);
    expect(splitNameSuffix('tiny-1')).toEqual(['tiny-1', '']);
  });
  it('accepts only host name labels as instance names', () => {
    for (const valid of ['a', 'web-1', '0', 'a'.repeat(63)]) expect(isInstanceName(valid)).toBe(true);
    for (const invalid of ['', '-a', 'a-', 'A', '../a', 'a b', 'a\n', 'ä', 'a'.repeat(64)]) {
      expect(isInstanceName(invalid)).toBe(false);
    }
  });
  it('shows the local host as “This computer”', () => {
    expect(hostDisplayName({ name: 'vm', address: { kind: 'local' } }, 'This computer')).toBe('This computer');
  });
  it('formats an SSH target as it would be typed', () => {
    expect(formatSshTarget({ kind: 'ssh', host: 'atlas', user: 'admin', port: 2222, identity_file: null })).toBe('admin@atlas:2222');
    expect(formatSshTarget({ kind: 'ssh', host: 'atlas', user: null, port: null, identity_file: null })).toBe('atlas');
  });
});

describe('activity timeline', () => {
  const entry: ActivityEntry = {
    id: 1,
    at: '2026-01-31T14:00:00Z',
    kind: 'instance_ready',
    machine: 'atlas',
    instance: 'tiny-1',
    instance_id: null,
    took_ms: 6240,
    error: null,
    request_id: null,
  };
  const localHostName = findLocalHostName(new Map([['1', { name: 'vm', address: { kind: 'local' } }]]));
  const names = {
    hostName: createHostNameFormatter(localHostName, { t: (key: string) => key }),
    unnamedHost: 'a machine',
    unnamedInstance: { title: 'An instance', within: 'an instance' },
    instanceByNote: { title: (note: string) => `Instance “${note}”`, within: (note: string) => `instance “${note}”` },
    duration: (ms: number) => `${String(ms)} ms`,
    time: (timestamp: string) => timestamp.slice(0, 10),
  };
  it('names the source of a rollback', () => {
    const restoration = { at: entry.at, source: 'snapshot', name: 'clean', data_at: '2026-01-30T09:00:00Z' } as const;
    expect(describeActivity({ ...entry, kind: 'instance_rolled_back', restoration }, names)).toEqual({
      key: 'activity.restoration.snapshot',
      values: { host: 'atlas', instance: 'tiny-1', name: 'clean', at: '2026-01-30' },
    });
  });
  it('includes the boot duration', () => {
    expect(describeActivity(entry, names)).toEqual({
      key: 'activity.instance_ready_in',
      values: { host: 'atlas', instance: 'tiny-1', took: '6240 ms' },
    });
    expect(describeActivity({ ...entry, took_ms: null, instance: null }, names)).toEqual({
      key: 'activity.instance_ready',
      values: { host: 'atlas', instance: 'An instance' },
    });
  });
  it('names the local host as the map does', () => {
    const displayedHost = (kind: ActivityEntry['kind'], hostName: string | null) =>
      describeActivity({ ...entry, kind, machine: hostName }, names).values?.['host'];
    expect(displayedHost('machine_connected', 'vm')).toBe('host.this_computer');
    expect(displayedHost('instance_created', 'vm')).toBe('host.this_computer.within');
    expect(displayedHost('machine_connected', 'atlas')).toBe('atlas');
    expect(displayedHost('machine_connected', null)).toBe('a machine');
  });
  it('describes a refused command as specifically as the entry allows', () => {
    const refused = (code: ErrorCode, overrides: Partial<ActivityEntry>) =>
      describeActivity({ ...entry, kind: 'command_refused', error: { code, message: '', details: {} }, ...overrides }, names);
    const noSubject = { machine: null, instance: null };
    expect(refused('authentication_failed', { machine: '127.0.0.1', instance: null })).toMatchObject({
      key: 'activity.refused.connect',
      values: { host: '127.0.0.1' },
    });
    expect(refused('insufficient_memory', { instance: null })).toEqual({
      key: 'activity.refused.start_on',
      values: { host: 'atlas', instance: 'an instance' },
    });
    expect(refused('no_engine', noSubject).key).toBe('activity.refused.start');
    expect(refused('wrong_state', {}).key).toBe('activity.refused.change');
    expect(refused('internal', { instance: null }).key).toBe('activity.refused.host');
    expect(refused('storage', noSubject).key).toBe('activity.command_refused');
  });
  it('positions an entry on a timeline that ends now', () => {
    const now = Date.parse('2026-01-31T14:30:00Z');
    expect(timelinePosition(entry.at, now, 3_600_000)).toBe(0.5);
    expect(timelinePosition('2026-01-31T12:00:00Z', now, 3_600_000)).toBeUndefined();
    expect(timelinePosition('2026-01-31T15:00:00Z', now, 3_600_000)).toBe(1);
    expect(timelinePosition('not a time', now, 3_600_000)).toBeUndefined();
  });
  it('classifies a failure as a problem', () => expect(severityOf('instance_failed')).toBe('trouble'));
});

it('generates UUIDv7 ids that sort by creation time', () => {
  const earlier = uuidV7(1_700_000_000_000);
  const later = uuidV7(1_700_000_000_001);
  expect(earlier).toMatch(/^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/);
  expect(earlier < later).toBe(true);
  expect(earlier.startsWith('018bcfe5-6800-7')).toBe(true);
});

it('attributes a slow boot to emulation first and to a missing login prompt much later', () => {
  const reasonsOverTime = (accelerated: boolean) =>
    [10, 60, 200, 1000].map((seconds) => diagnoseSlowBoot({ engine: { kind: 'qemu', accelerated, reason: '' } }, seconds * 1000));
  expect(reasonsOverTime(true)).toEqual([undefined, undefined, 'silent', 'silent']);
  expect(reasonsOverTime(false)).toEqual([undefined, 'emulated', 'emulated', 'silent']);
});

it('formats only web ports as URLs', () =>
  expect([80, 443, 5432].map((port) => formatEndpoint('192.168.1.5', port))).toEqual(['http://192.168.1.5', 'https://192.168.1.5', '192.168.1.5:5432']));
