// The students' files that a teacher has opened. They are kept in memory only, because school computers are shared.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import { mergeSubmissions, type SkippedFile, type StudentResult, type Submission } from '../../domain/classResults';
import type { LessonCatalogue } from './catalogue';
import { readProgressFile } from './files';

export interface GradebookState {
  readonly results: readonly StudentResult[];
  readonly unused: readonly SkippedFile[];
  /** Number of files that have yet to be read and replayed. */
  readonly pending: number;
}

export interface Gradebook {
  readonly store: UseBoundStore<StoreApi<GradebookState>>;
  readonly add: (files: readonly File[]) => Promise<void>;
  readonly clear: () => void;
}

export function createGradebook(catalogue: LessonCatalogue): Gradebook {
  const store = create<GradebookState>(() => ({ results: [], unused: [], pending: 0 }));
  let submissions: Submission[] = [];
  let unreadable: SkippedFile[] = [];
  const publish = () => {
    const { results, skipped } = mergeSubmissions(submissions);
    store.setState({ results, unused: [...unreadable, ...skipped] });
  };
  catalogue.store.subscribe(() => {
    submissions = submissions.map((submission) => ({ ...submission, grades: catalogue.grade(submission.progress) }));
    publish();
  });
  return {
    store,
    add: async (files) => {
      store.setState(({ pending }) => ({ pending: pending + files.length }));
      // One at a time, so that the page is painted between replays.
      for (const file of files) {
        const { progress, problem } = await readProgressFile(file);
        if (progress) submissions.push({ file: file.name, progress, grades: catalogue.grade(progress) });
        else unreadable.push({ file: file.name, problem });
        store.setState(({ pending }) => ({ pending: pending - 1 }));
      }
      publish();
    },
    clear: () => {
      submissions = [];
      unreadable = [];
      publish();
    },
  };
}
