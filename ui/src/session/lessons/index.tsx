// Everything about lessons that outlives a page. It exists only in a practice pool.

import { createContext, useContext, useEffect, useState, type ReactNode } from 'react';
import { create, type StoreApi, type UseBoundStore } from 'zustand';

import { useSession, type Session } from '..';
import { progressFileName, type Progress } from '../../domain/lessonProgress';
import type { PracticeController } from '../../platform';
import { readStored, writeStored } from '../browserStorage';
import { downloadFile } from '../download';
import { requestedLesson } from '../lessonAddress';
import { usePractice } from '../usePractice';
import { BUILT_IN_LESSONS } from './builtIn';
import { createLessonCatalogue, type CatalogueEntry, type LessonCatalogue } from './catalogue';
import { createLessonChecker, type LessonChecker } from './checker';
import { readProgressFile } from './files';
import { createGradebook, type Gradebook } from './gradebook';
import { createLessonPlayer, type LessonPlayer } from './player';
import { createProgressKeeper, type ProgressKeeper } from './progress';

export type LessonDialog =
  | { readonly kind: 'save' | 'clear' }
  /** Confirms that a file replaces the progress in this browser. */
  | { readonly kind: 'restore'; readonly file: File; readonly progress: Progress };

export interface Lessons {
  readonly catalogue: LessonCatalogue;
  readonly progress: ProgressKeeper;
  readonly player: LessonPlayer;
  readonly gradebook: Gradebook;
  readonly checker: LessonChecker;
  readonly dialog: UseBoundStore<StoreApi<{ readonly open: LessonDialog | undefined }>>;
  /** Opens a lesson beside the map. */
  readonly play: (entry: CatalogueEntry) => void;
  readonly saveProgress: () => void;
  /** Restores a progress file, after a confirmation if that would discard progress. */
  readonly openProgress: (file: File) => Promise<void>;
  /** Ends the current lesson and replaces all progress, by default with that of a new student. */
  readonly replaceProgress: (progress?: Progress) => void;
  /** Opens dropped files as lessons, as one student's progress or as a class's results, and shows the outcome. */
  readonly openFiles: (files: readonly File[]) => Promise<void>;
  /** Follows the pool and the browser until the returned function is called. */
  readonly connect: () => () => void;
}

/** Holds the ID of the lesson being played, so that a reload returns to it. */
const OPEN_LESSON_KEY = 'millpond-open-lesson';
const LESSON_FILE_NAME = /\.(?:md|markdown|txt)$/i;

function createLessons(practice: PracticeController, { view, toasts }: Pick<Session, 'view' | 'toasts'>): Lessons {
  const catalogue = createLessonCatalogue(practice, BUILT_IN_LESSONS);
  const progress = createProgressKeeper();
  const player = createLessonPlayer(practice, progress);
  const gradebook = createGradebook(catalogue);
  const checker = createLessonChecker(practice, catalogue);
  const dialog = create<{ readonly open: LessonDialog | undefined }>(() => ({ open: undefined }));
  const { navigate } = view.getState();

  // A lesson that is edited or removed must not be played on in its old form.
  catalogue.store.subscribe(({ entries }) => {
    const { active } = player.store.getState();
    if (active && !entries.includes(active.entry)) player.close();
  });

  player.store.subscribe(({ active }, previous) => {
    if (active?.entry === previous.active?.entry) return;
    writeStored(OPEN_LESSON_KEY, active?.entry.id ?? '', 'sessionStorage');
    // A toast may offer to open an instance of the pool that has just been replaced.
    toasts.setState({ toasts: [] });
  });

  const replaceProgress = (replacement?: Progress) => {
    player.close();
    progress.replace(replacement);
    navigate({ page: 'lessons' });
    toasts
      .getState()
      .show({ kind: 'said', message: replacement ? { key: 'lessons.restored', values: { name: replacement.name } } : { key: 'lessons.cleared' } });
  };

  const openProgress = async (file: File) => {
    const { progress: opened, problem } = await readProgressFile(file);
    if (!opened) toasts.getState().show({ kind: 'refused', title: { key: 'lessons.restore.failed', values: { file: file.name } }, reasons: [problem] });
    else if (progress.store.getState().progress.lessons.length > 0) dialog.setState({ open: { kind: 'restore', file, progress: opened } });
    else replaceProgress(opened);
  };

  return {
    catalogue,
    progress,
    player,
    gradebook,
    checker,
    dialog,
    play: (entry) => {
      if (player.store.getState().active?.entry !== entry) player.open(entry);
      navigate({ page: 'pool' });
    },
    saveProgress: () => {
      player.saveAttempt();
      const saved = progress.store.getState().progress;
      downloadFile(toasts, progressFileName(saved), 'application/json', `${JSON.stringify(saved)}\n`);
    },
    openProgress,
    replaceProgress,
    openFiles: async (files) => {
      const { route } = view.getState();
      const isOnResults = route.page === 'lessons' && route.tab === 'results';
      const lessonFiles = files.filter(({ name }) => LESSON_FILE_NAME.test(name));
      const [first, ...others] = files.filter((file) => !lessonFiles.includes(file));
      if (lessonFiles.length > 0) {
        await checker.check(lessonFiles);
        if (!first) navigate({ page: 'lessons', tab: 'own' });
      }
      if (!first) return;
      if (files.length === 1 && !isOnResults) return openProgress(first);
      navigate({ page: 'lessons', tab: 'results' });
      // The results must account for every file of the drop, including a stray note that is no lesson.
      const notLessons = checker.store.getState().reports.flatMap((report) => (report.id === undefined ? report.files : []));
      const unread = checker.store.getState().unreadable.map(({ file }) => file);
      await gradebook.add([first, ...others, ...lessonFiles.filter(({ name }) => notLessons.includes(name) || unread.includes(name))]);
    },
    connect: () => {
      const disconnects = [player.connect(), progress.connect()];
      const interrupted = catalogue.find(readStored(OPEN_LESSON_KEY, 'sessionStorage') ?? requestedLesson() ?? '');
      if (interrupted && !player.store.getState().active) player.open(interrupted);
      return () => disconnects.forEach((disconnect) => disconnect());
    },
  };
}

const LessonsContext = createContext<Lessons | undefined>(undefined);

export function LessonsProvider({ children }: { children: ReactNode }) {
  const session = useSession();
  const practice = usePractice();
  const [lessons] = useState(() => createLessons(practice, session));
  useEffect(() => lessons.connect(), [lessons]);
  return <LessonsContext value={lessons}>{children}</LessonsContext>;
}

export function useLessons(): Lessons {
  const lessons = useContext(LessonsContext);
  if (!lessons) throw new Error('useLessons must be used within a LessonsProvider');
  return lessons;
}
