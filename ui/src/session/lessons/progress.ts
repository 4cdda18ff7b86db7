// The progress of the student at this browser.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import { emptyProgress, parseProgress, PROGRESS_FORMAT, withRecord, type LessonRecord, type Progress } from '../../domain/lessonProgress';
import { uuidV7 } from '../../domain/uuid';
import { readStored, writeStored } from '../browserStorage';

/** The key contains the format's version, so that an older page never overwrites what a newer one has stored. */
const STORAGE_KEY = PROGRESS_FORMAT;

export interface ProgressState {
  readonly progress: Progress;
  /** `unavailable`: the browser does not store changes. `damaged`: what it had stored was unreadable. */
  readonly storageProblem: 'unavailable' | 'damaged' | undefined;
}

export interface ProgressKeeper {
  readonly store: UseBoundStore<StoreApi<ProgressState>>;
  readonly setStudent: (change: Partial<Pick<Progress, 'name' | 'student_id'>>) => void;
  readonly updateRecord: (id: string, change: Partial<LessonRecord>) => void;
  /** Replaces all progress, by default with that of a new student. */
  readonly replace: (progress?: Progress) => void;
  /** Follows the page's other tabs until the returned function is called. */
  readonly connect: () => () => void;
}

export function createProgressKeeper(): ProgressKeeper {
  const createEmpty = () => emptyProgress(uuidV7(), new Date());
  const save = (progress: Progress): ProgressState => ({
    progress,
    storageProblem: writeStored(STORAGE_KEY, JSON.stringify(progress)) ? undefined : 'unavailable',
  });
  const load = (): ProgressState => {
    const stored = readStored(STORAGE_KEY);
    // Saving at once reveals a browser that stores nothing before the student has anything to lose.
    if (stored === null) return save(createEmpty());
    const { progress } = parseProgress(stored);
    return progress ? { progress, storageProblem: undefined } : { progress: createEmpty(), storageProblem: 'damaged' };
  };
  const store = create<ProgressState>(load);
  const change = (progress: Progress) => store.setState(save({ ...progress, saved_at: new Date().toISOString() }));

  // Students open the file twice. Without this, each tab would overwrite the lessons completed in the other.
  const followOtherTabs = ({ key, newValue }: StorageEvent) => {
    const progress = key === STORAGE_KEY && newValue !== null ? parseProgress(newValue).progress : undefined;
    if (progress) store.setState({ progress });
  };

  return {
    store,
    setStudent: (student) => change({ ...store.getState().progress, ...student }),
    updateRecord: (id, record) => change(withRecord(store.getState().progress, id, record)),
    replace: (progress = createEmpty()) => store.setState(save(progress)),
    connect: () => {
      window.addEventListener('storage', followOtherTabs);
      return () => window.removeEventListener('storage', followOtherTabs);
    },
  };
}
