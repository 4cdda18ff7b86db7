import { describe, expect, it } from 'vitest';

import { emptyProgress, parseProgress, parseProgressFile, progressFileName, withRecord } from './lessonProgress';

const PROGRESS = withRecord({ ...emptyProgress('origin-1', new Date('2026-03-02T10:00:00Z')), name: '王小明' }, 'one-host', {
  predictions: [1],
  failed_tries: 2,
});
const TEXT = JSON.stringify(PROGRESS, null, 2);

describe('parseProgressFile', () => {
  it('reads version 1', () => {
    const text = `{"format":"millpond-progress/1","origin":"origin-1","name":"王小明","student_id":"","saved_at":"2026-03-02T10:00:00.000Z",
      "lessons":[{"id":"one-host","predictions":[1],"failed_tries":2,"attempt":null,"solution":null}]}`;
    expect(parseProgressFile(Buffer.from(text))).toEqual({ progress: PROGRESS });
  });

  it.each([
    ['UTF-8 with a byte order mark and CRLF', Buffer.from(`\uFEFF${TEXT.replaceAll('\n', '\r\n')}`)],
    ['UTF-16LE', Buffer.from(`\uFEFF${TEXT}`, 'utf16le')],
    ['UTF-16BE', Buffer.from(`\uFEFF${TEXT}`, 'utf16le').swap16()],
  ])('reads %s', (_, bytes) => expect(parseProgressFile(bytes)).toEqual({ progress: PROGRESS }));

  it('refuses a legacy encoding instead of garbling the name', () =>
    expect(parseProgressFile(Buffer.from(TEXT.replace('王小明', 'Zoë'), 'latin1')).problem?.key).toBe('lessons.file.encoding'));
});

describe('parseProgress', () => {
  it.each([
    [' \n', 'empty'],
    ['name,grade', 'foreign'],
    ['null', 'foreign'],
    ['{"format":"millpond-practice/1"}', 'foreign'],
    [TEXT.slice(0, -20), 'damaged'],
    [TEXT.replace('progress/1', 'progress/2'), 'newer'],
  ])('names the problem with %j', (text, problem) => expect(parseProgress(text).problem?.key).toBe(`lessons.file.${problem}`));

  const [record] = PROGRESS.lessons;
  it.each([
    ['name', { name: 7 }],
    ['name', { name: 'x'.repeat(101) }],
    ['saved_at', { saved_at: '01/02/2026' }],
    ['lessons', { lessons: [record, record] }],
    ['lessons', { lessons: [null] }],
    ['predictions', { lessons: [{ ...record, predictions: [0.5] }] }],
    ['failed_tries', { lessons: [{ ...record, failed_tries: -1 }] }],
    ['solution', { lessons: [{ ...record, solution: true }] }],
  ])('names the invalid member %s', (member, change) =>
    expect(parseProgress(JSON.stringify({ ...PROGRESS, ...change })).problem).toEqual({ key: 'lessons.file.invalid', values: { member } }),
  );
});

it('names a progress file after the student, without characters that Windows forbids', () =>
  expect(progressFileName({ ...PROGRESS, name: ' 王小明 3/B: Zoë ' })).toBe('millpond-progress-王小明-3-B-Zoë.json'));
