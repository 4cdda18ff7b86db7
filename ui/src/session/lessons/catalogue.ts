// The lessons that can be played: the built-in ones, and those opened from files.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { Lesson, LessonSource, Recording } from '../../api/generated/practice';
import { gradeLesson, type LessonGrade } from '../../domain/lessonGrades';
import { recordOf, type Progress } from '../../domain/lessonProgress';
import { LANGUAGES } from '../../i18n';
import type { PracticeController } from '../../platform';
import { readStored, writeStored } from '../browserStorage';

const STORAGE_KEY = 'millpond-lessons/1';

/** A lesson in one language, and the files that requests about it need. */
export interface Edition {
  readonly source: LessonSource;
  readonly lesson: Lesson;
}

export interface CatalogueEntry {
  readonly id: string;
  readonly isBuiltIn: boolean;
  readonly original: Edition;
  readonly translated: Edition | undefined;
}

export interface LessonCatalogue {
  readonly store: UseBoundStore<StoreApi<{ readonly entries: readonly CatalogueEntry[] }>>;
  readonly find: (id: string) => CatalogueEntry | undefined;
  readonly hasBuiltIn: (id: string) => boolean;
  /** Adds a valid lesson. Until it is removed, it takes the place of a built-in lesson with the same ID. */
  readonly add: (source: LessonSource) => void;
  readonly remove: (id: string) => void;
  /** Grades `entries`, by default all lessons, by replaying the recorded solutions. */
  readonly grade: (progress: Progress, entries?: readonly CatalogueEntry[]) => ReadonlyMap<string, LessonGrade>;
}

/** The edition for a UI language. A translation into a language that the UI lacks is always used, since no setting could select it. */
export function editionFor({ original, translated }: CatalogueEntry, locale: string): Edition {
  const isIn = ({ lesson }: Edition, tag: string) => lesson.language.split('-')[0] === tag.split('-')[0];
  if (!translated) return original;
  return isIn(original, locale) && LANGUAGES.some(({ tag }) => isIn(translated, tag)) ? original : translated;
}

export function createLessonCatalogue(practice: Pick<PracticeController, 'request'>, builtInSources: readonly LessonSource[]): LessonCatalogue {
  const parse = (source: LessonSource): Edition | undefined => {
    const { lesson } = practice.request('lesson_parse', { source });
    return lesson ? { source, lesson } : undefined;
  };
  const toEntries = (sources: readonly LessonSource[], isBuiltIn: boolean): CatalogueEntry[] =>
    sources.flatMap((source) => {
      const original = parse({ lesson: source.lesson, translation: null });
      return original ? [{ id: original.lesson.id, isBuiltIn, original, translated: source.translation === null ? undefined : parse(source) }] : [];
    });
  const loadOpened = () => {
    try {
      return toEntries(JSON.parse(readStored(STORAGE_KEY) ?? '[]') as LessonSource[], false);
    } catch {
      // These are only copies; the teacher's files can be opened again.
      return [];
    }
  };

  const builtIn = toEntries(builtInSources, true);
  let opened = loadOpened();
  // A map keeps the position of a key's first entry, and the value of its last.
  const listEntries = () => [...new Map([...builtIn, ...opened].map((entry) => [entry.id, entry])).values()];
  const store = create<{ readonly entries: readonly CatalogueEntry[] }>(() => ({ entries: listEntries() }));
  const setOpened = (entries: CatalogueEntry[]) => {
    opened = entries;
    // If this fails, the lessons stay open until the page is closed.
    writeStored(STORAGE_KEY, JSON.stringify(opened.map(({ original, translated }) => (translated ?? original).source)));
    store.setState({ entries: listEntries() });
  };

  const meetsGoals = (source: LessonSource, recording: Recording) => {
    try {
      return practice.request('lesson_verify', { source, recording }).outcome === 'passed';
    } catch {
      // The recording is malformed, or was made on another pool.
      return false;
    }
  };

  return {
    store,
    find: (id) => store.getState().entries.find((entry) => entry.id === id),
    hasBuiltIn: (id) => builtIn.some((entry) => entry.id === id),
    add: (source) => {
      for (const entry of toEntries([source], false)) setOpened([...opened.filter(({ id }) => id !== entry.id), entry]);
    },
    remove: (id) => setOpened(opened.filter((entry) => entry.id !== id)),
    grade: (progress, entries = store.getState().entries) =>
      new Map(
        entries.map(({ id, original }) => [id, gradeLesson(original.lesson, recordOf(progress, id), (recording) => meetsGoals(original.source, recording))]),
      ),
  };
}
