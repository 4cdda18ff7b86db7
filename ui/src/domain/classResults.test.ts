import { describe, expect, it } from 'vitest';

import { mergeSubmissions, type Submission } from './classResults';
import type { LessonStatus } from './lessonGrades';
import { emptyProgress } from './lessonProgress';

function submission(file: string, name: string, origin: string, minute = 0): Submission {
  return { file, progress: { ...emptyProgress(origin, new Date(minute * 60_000)), name }, grades: new Map() };
}

describe('mergeSubmissions', () => {
  it('counts a student’s newest save, and names the other files', () => {
    const { results, skipped } = mergeSubmissions([
      submission('old', 'Li Lei', 'a', 1),
      submission('new', 'li  lei', 'a', 2),
      submission('copy', 'li  lei', 'a', 2),
    ]);
    expect(results.map(({ file, notes }) => [file, notes])).toEqual([['new', []]]);
    expect(skipped).toEqual([
      { file: 'copy', problem: { key: 'lessons.file.duplicate', values: { other: 'new' } } },
      { file: 'old', problem: { key: 'lessons.file.superseded', values: { other: 'new' } } },
    ]);
  });

  it('adds the lessons that a student completed only on another computer', () => {
    const save = (file: string, minute: number, statuses: Record<string, LessonStatus>): Submission => ({
      ...submission(file, 'Li Lei', 'a', minute),
      grades: new Map(Object.entries(statuses).map(([id, status]) => [id, { status, predictionsAnswered: 1, predictionsCorrect: 1, failedTries: minute }])),
    });
    const home = save('home', 1, { one: 'completed', two: 'completed', three: 'not_started' });
    const school = save('school', 2, { one: 'completed', two: 'started', three: 'completed' });
    const { results, skipped } = mergeSubmissions([home, school]);
    expect(skipped).toEqual([]);
    expect(results.flatMap(({ grades }) => [...grades].map(([id, { status, failedTries }]) => `${id} ${status} ${failedTries}`))).toEqual([
      'one completed 2',
      'two completed 1',
      'three completed 2',
    ]);
  });

  it('keeps and flags namesakes, and students who continued the same progress', () => {
    const { results, skipped } = mergeSubmissions([submission('1', '张伟', 'a'), submission('2', '张伟', 'b'), submission('3', 'Sam', 'b')]);
    expect(skipped).toEqual([]);
    expect(results.map(({ notes }) => notes.map(({ key, values }) => `${key} ${String(values?.['names'])}`))).toEqual([
      ['lessons.note.same_name 2'],
      ['lessons.note.same_name 1', 'lessons.note.same_origin 3'],
      ['lessons.note.same_origin 2'],
    ]);
  });
});
