import { expect, it } from 'vitest';

import type { BackupRun, BackupRunResult } from '../api/generated/contract';
import { mergeRuns, resultStateOf } from './backupJobs';

const succeeded = (name: string): BackupRunResult => ({ instance: name, name, added_mib: 1, finished_at: '2026-03-02T02:05:00Z' });
const failed = (name: string): BackupRunResult => ({ ...succeeded(name), problem: { code: 'backup_failed', message: 'the share is gone', details: {} } });
const run = (day: number, results: BackupRunResult[]): BackupRun => ({
  job: 'job',
  scheduled_at: `2026-03-0${String(day)}T02:00:00Z`,
  is_manual: false,
  results,
});

it('merges the parts of a run, and counts an instance that migrated once, with its best result', () => {
  const parts = [
    ['atlas', [run(1, [succeeded('web')]), run(2, [failed('web'), failed('db')])]],
    ['borea', [run(2, [succeeded('web')])]],
  ] as const;
  for (const ordered of [parts, [...parts].reverse()]) {
    const summary = mergeRuns(ordered).map(({ results }) => results.map((result) => `${result.name} ${result.hostId} ${resultStateOf(result)}`));
    expect(summary).toEqual([['web borea succeeded', 'db atlas failed'], ['web atlas succeeded']]);
  }
});

it('neither hides the failure of an instance that migrated, nor counts it as added later', () => {
  const later = (name: string) => ({ ...succeeded(name), is_added_later: true });
  const [merged] = mergeRuns([
    ['atlas', [run(1, [failed('web')])]],
    ['borea', [run(1, [later('web'), later('new')])]],
  ]);

  const facts = merged?.results.map((result) => [result.name, result.is_added_later, result.earlier_problem?.message]);
  expect(facts).toEqual([
    ['web', false, 'the share is gone'],
    ['new', true, undefined],
  ]);
});
