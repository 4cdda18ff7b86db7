import { expect, it } from 'vitest';

import type { BackupInfo } from '../api/generated/contract';
import { isDefiniteRejection, RETENTION_PRESETS, matchRetentionPreset, groupBackupsByInstance, replaceRetention } from './backups';

function backupInfo(name: string, instance: string, hostId: string, day: number): BackupInfo {
  const takenAt = `2026-12-0${String(day)}T10:00:00Z`;
  return { backup: `${instance}${String(day)}`, machine: hostId, machine_name: hostId, instance, name, taken_at: takenAt };
}

it('lists each instance once, under its latest name', () => {
  const allBackups = [backupInfo('web', 'a', 'atlas', 3), backupInfo('shop', 'b', 'atlas', 2), backupInfo('old-name', 'a', 'atlas', 1)];
  const groups = groupBackupsByInstance(allBackups);
  expect(groups.map(({ name, backups }) => [name, backups.length])).toEqual([
    ['shop', 1],
    ['web', 2],
  ]);
});

it('lists an instance once, whichever hosts backed it up', () => {
  expect(groupBackupsByInstance([backupInfo('web', 'a', 'borea', 2), backupInfo('web', 'a', 'atlas', 1)])).toHaveLength(1);
});

it('recognizes retention presets and custom retention', () => {
  expect(matchRetentionPreset(RETENTION_PRESETS.months)).toBe('months');
  expect(matchRetentionPreset({ daily: 3, weekly: 0, monthly: 0 })).toBeUndefined();
  expect(matchRetentionPreset({ ...RETENTION_PRESETS.months, last: 3 })).toBeUndefined();
});

it('names an optional count only to set it or to remove the stored one', () => {
  const { week, hours } = RETENTION_PRESETS;
  expect(replaceRetention(hours, week)).toEqual({ ...week, hourly: 0 });
  expect(replaceRetention(week, { ...week, last: 2, hourly: 0 })).toEqual({ ...week, last: 2 });
});

it('does not treat a missing response as a rejection, because the request may have succeeded', () => {
  expect(isDefiniteRejection({ code: 'backup_failed' })).toBe(true);
  expect(isDefiniteRejection({ code: 'timed_out' })).toBe(false);
  expect(isDefiniteRejection({ code: 'unreachable' })).toBe(false);
});
