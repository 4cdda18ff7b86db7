// Checks a teacher's lesson files, and adds the playable ones to the catalogue.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { FileContent, LessonSource, Mistake } from '../../api/generated/practice';
import type { SkippedFile } from '../../domain/classResults';
import { decodeText } from '../../domain/textFile';
import type { PracticeController } from '../../platform';
import type { LessonCatalogue } from './catalogue';
import { readFile } from './files';

/** Bounds what is read. The lesson parser has a lower limit, which it reports itself. */
const LESSON_FILE_MAX_MIB = 1;

export interface LocatedMistake {
  readonly mistake: Mistake;
  readonly file: string;
  /** The line that has the mistake. */
  readonly excerpt: string | undefined;
}

/** The result of checking a lesson together with its translation, if it has one. */
export interface LessonReport {
  readonly files: readonly string[];
  /** Set if the lesson can be played. It may still have mistakes, such as a solution that misses a goal. */
  readonly id: string | undefined;
  readonly mistakes: readonly LocatedMistake[];
}

export interface CheckerState {
  readonly reports: readonly LessonReport[];
  readonly unreadable: readonly SkippedFile[];
}

export interface LessonChecker {
  readonly store: UseBoundStore<StoreApi<CheckerState>>;
  /** Replaces the reports with those for `files`. */
  readonly check: (files: readonly File[]) => Promise<void>;
}

interface LessonFile {
  readonly name: string;
  readonly content: FileContent;
  /** The ID of the lesson that it is or translates, if it is valid enough to tell. */
  readonly id: string | undefined;
  readonly isTranslation: boolean;
}

export function createLessonChecker(practice: Pick<PracticeController, 'request'>, catalogue: LessonCatalogue): LessonChecker {
  const store = create<CheckerState>(() => ({ reports: [], unreadable: [] }));

  const identify = (name: string, content: FileContent): LessonFile => {
    const { lesson, mistakes } = practice.request('lesson_parse', { source: { lesson: content, translation: null } });
    const [translatedId] = mistakes.flatMap(({ kind }) => (kind.code === 'is_translation' ? [kind.id] : []));
    return { name, content, id: translatedId ?? lesson?.id, isTranslation: translatedId !== undefined };
  };

  const checkPair = (lesson: LessonFile, translation?: LessonFile): LessonReport => {
    const source: LessonSource = { lesson: lesson.content, translation: translation?.content ?? null };
    const { mistakes } = practice.request('lesson_check', { source });
    const id = lesson.isTranslation ? undefined : lesson.id;
    if (id !== undefined) catalogue.add(source);
    return {
      files: translation ? [lesson.name, translation.name] : [lesson.name],
      id,
      mistakes: mistakes.map((mistake) => {
        const { name, content } = (mistake.file === 'translation' ? translation : undefined) ?? lesson;
        return { mistake, file: name, excerpt: typeof content === 'string' ? content.split(/\r\n?|\n/)[mistake.line - 1] : undefined };
      }),
    };
  };

  /** Finds a translation's lesson among the files, or else among the lessons that are already open. */
  const findOriginal = (translation: LessonFile, lessons: readonly LessonFile[]): LessonFile | undefined => {
    const stem = ({ name }: LessonFile) => name.split('.')[0];
    // A lesson with mistakes has no known ID, which leaves its file name.
    const dropped = lessons.find(({ id }) => id === translation.id) ?? lessons.find((lesson) => stem(lesson) === stem(translation));
    const open = catalogue.find(translation.id ?? '');
    return dropped ?? (open && { name: open.id, content: open.original.source.lesson, id: open.id, isTranslation: false });
  };

  return {
    store,
    check: async (files) => {
      const readable: LessonFile[] = [];
      const unreadable: SkippedFile[] = [];
      for (const file of files) {
        const { bytes, problem } = await readFile(file, LESSON_FILE_MAX_MIB);
        if (bytes) readable.push(identify(file.name, decodeText(bytes) ?? [...bytes]));
        else unreadable.push({ file: file.name, problem });
      }
      const lessons: LessonFile[] = [];
      for (const file of readable.filter(({ isTranslation }) => !isTranslation)) {
        const other = lessons.find(({ id }) => id !== undefined && id === file.id);
        if (other) unreadable.push({ file: file.name, problem: { key: 'lessons.file.same_lesson', values: { other: other.name } } });
        else lessons.push(file);
      }
      const pairs = readable.filter(({ isTranslation }) => isTranslation).map((translation) => ({ translation, original: findOriginal(translation, lessons) }));
      const reports = [
        ...lessons.filter((lesson) => !pairs.some(({ original }) => original === lesson)).map((lesson) => checkPair(lesson)),
        ...pairs.map(({ translation, original }) => (original ? checkPair(original, translation) : checkPair(translation))),
      ];
      store.setState({ reports, unreadable });
    },
  };
}
