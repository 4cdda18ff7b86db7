// Merges students' progress files into one table.

import type { Lesson } from '../api/generated/practice';
import type { I18n } from '../i18n/useI18n';
import { formatCsv, keepAsText, type CsvCell } from './csvExport';
import { totalGrades, type LessonGrade } from './lessonGrades';
import type { Progress } from './lessonProgress';
import type { Message } from './message';

/** A student's file, graded. */
export interface Submission {
  readonly file: string;
  readonly progress: Progress;
  /** By lesson ID, for every lesson that is open. */
  readonly grades: ReadonlyMap<string, LessonGrade>;
}

/** A file that could not be used, and why. */
export interface SkippedFile {
  readonly file: string;
  readonly problem: Message;
}

export interface StudentResult extends Submission {
  /** What the teacher should look into. */
  readonly notes: readonly Message[];
}

/**
 * Returns one result per student. Of several saves by one student, the newest counts, except for lessons in which an
 * older one got further: the student may have worked on two computers. Files that share only the name may come from
 * namesakes, and files that share only the origin from a shared computer, so those are kept and flagged.
 */
export function mergeSubmissions(submissions: readonly Submission[]): { results: StudentResult[]; skipped: SkippedFile[] } {
  const kept: Submission[] = [];
  const skipped: SkippedFile[] = [];
  for (const submission of [...submissions].sort((a, b) => savedAt(b) - savedAt(a))) {
    const newer = kept.find((other) => hasSameOrigin(other, submission) && hasSameName(other, submission));
    if (!newer) {
      kept.push(submission);
      continue;
    }
    const furtherGrades = [...submission.grades].filter(([id, grade]) => rankOf(grade) > rankOf(newer.grades.get(id)));
    if (furtherGrades.length > 0) {
      kept[kept.indexOf(newer)] = { ...newer, grades: new Map([...newer.grades, ...furtherGrades]) };
      continue;
    }
    const key = savedAt(newer) === savedAt(submission) ? 'lessons.file.duplicate' : 'lessons.file.superseded';
    skipped.push({ file: submission.file, problem: { key, values: { other: newer.file } } });
  }
  return { results: kept.map((submission) => ({ ...submission, notes: listNotes(submission, kept) })), skipped };
}

function rankOf(grade: LessonGrade | undefined): number {
  return { not_started: 0, started: 1, unverified: 1, completed: 2 }[grade?.status ?? 'not_started'];
}

function savedAt({ progress }: Submission): number {
  return Date.parse(progress.saved_at);
}

function hasSameOrigin(a: Submission, b: Submission): boolean {
  return a.progress.origin === b.progress.origin;
}

function hasSameName(a: Submission, b: Submission): boolean {
  const normalize = ({ progress }: Submission) => progress.name.normalize('NFKC').replace(/\s/g, '').toLowerCase();
  return normalize(a) === normalize(b);
}

function listNotes(submission: Submission, all: readonly Submission[]): Message[] {
  const { progress, grades } = submission;
  const others = all.filter((other) => other !== submission);
  const lessonIds = progress.lessons.map(({ id }) => id);
  const findings = [
    ['lessons.note.unverified', lessonIds.filter((id) => grades.get(id)?.status === 'unverified')],
    ['lessons.note.unknown', lessonIds.filter((id) => !grades.has(id))],
    ['lessons.note.same_name', others.filter((other) => hasSameName(other, submission)).map(({ file }) => file)],
    ['lessons.note.same_origin', others.filter((other) => hasSameOrigin(other, submission)).map(({ file }) => file)],
  ] as const;
  return findings.filter(([, names]) => names.length > 0).map(([key, names]) => ({ key, values: { names: names.join(', ') } }));
}

/** The lessons that at least one student has started. */
export function lessonsInUse(lessons: readonly Lesson[], results: readonly Submission[]): Lesson[] {
  return lessons.filter(({ id }) => results.some(({ grades }) => (grades.get(id)?.status ?? 'not_started') !== 'not_started'));
}

/** One row per student, with plain numbers that a gradebook can import. A lesson that was not started has empty cells. */
export function formatResultsCsv(results: readonly StudentResult[], lessons: readonly Lesson[], i18n: Pick<I18n, 't' | 'format' | 'join' | 'locale'>): string {
  const totals = ['name', 'student_id', 'completed', 'predictions_correct', 'predictions_answered', 'failed_tries'] as const;
  const perLesson = ['completed', 'predictions_correct', 'failed_tries'] as const;
  const header = [
    ...totals.map((column) => i18n.t(`lessons.column.${column}`)),
    ...lessons.flatMap(({ id }) => perLesson.map((column) => `${id}: ${i18n.t(`lessons.column.${column}`)}`)),
    ...(['saved', 'file', 'notes'] as const).map((column) => i18n.t(`lessons.column.${column}`)),
  ];
  const rows = [...results]
    .sort((a, b) => a.progress.name.localeCompare(b.progress.name, i18n.locale))
    .map(({ file, progress, grades, notes }) => {
      const total = totalGrades(grades.values());
      return [
        keepAsText(progress.name),
        // A gradebook matches this column exactly, so a number must stay as it is.
        progress.student_id.trim(),
        total.completed,
        total.predictionsCorrect,
        total.predictionsAnswered,
        total.failedTries,
        ...lessons.flatMap(({ id }) => gradeCells(grades.get(id))),
        progress.saved_at,
        file,
        i18n.join(...notes.map(i18n.format)),
      ];
    });
  return formatCsv([header, ...rows]);
}

function gradeCells(grade: LessonGrade | undefined): CsvCell[] {
  if (grade === undefined || grade.status === 'not_started') return [null, null, null];
  return [Number(grade.status === 'completed'), grade.predictionsCorrect, grade.failedTries];
}
