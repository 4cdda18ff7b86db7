// Plays a lesson on the practice pool: predict, try, explain.

import i18next from 'i18next';
import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { ActionError, Block, Evaluation, Lesson, Recording } from '../../api/generated/practice';
import { questionsOf, validPredictions } from '../../domain/lessonGrades';
import { recordOf } from '../../domain/lessonProgress';
import { LANGUAGES } from '../../i18n';
import type { PracticeController } from '../../platform';
import { editionFor, type CatalogueEntry } from './catalogue';
import type { ProgressKeeper } from './progress';

export const LESSON_PHASES = ['predict', 'try', 'explain'] as const;
export type LessonPhase = (typeof LESSON_PHASES)[number];

/** Why a try failed: the pool refused an action, a goal is out of reach, or the student's check found goals not met. */
export type Failure = { readonly kind: 'refused'; readonly error: ActionError } | { readonly kind: 'out_of_reach' | 'not_met' };

export interface RevealedHint {
  readonly index: number;
  /** By UI language. Its figures are those of the failed try, so it cannot be translated later. */
  readonly text: Readonly<Record<string, readonly Block[]>>;
}

export interface ActiveLesson {
  readonly entry: CatalogueEntry;
  readonly phase: LessonPhase;
  /** Follows the pool until the explanation is shown. */
  readonly evaluation: Evaluation;
  /** The latest failed try, until the student's next action. */
  readonly failure: Failure | undefined;
  /** Failed tries since the lesson was opened. */
  readonly failures: number;
  readonly hints: readonly RevealedHint[];
}

export interface LessonPlayer {
  readonly store: UseBoundStore<StoreApi<{ readonly active: ActiveLesson | undefined }>>;
  /** Opens a lesson where the student left it. */
  readonly open: (entry: CatalogueEntry) => void;
  /** Answers the current prediction, for good. The last answer unlocks the pool. */
  readonly predict: (choice: number) => void;
  /** Counts a failed try, because the student considers the task done and it is not. */
  readonly check: () => void;
  /** Resets the pool for another try. Predictions, hints and an earlier solution remain. */
  readonly restart: () => void;
  /** Shows the explanation without completing the lesson. */
  readonly skipToExplanation: () => void;
  /** Records the unfinished try up to the current time. */
  readonly saveAttempt: () => void;
  /** Returns to the free practice pool. */
  readonly close: () => void;
  /** Follows the pool until the returned function is called. */
  readonly connect: () => () => void;
}

type PracticeState = ReturnType<PracticeController['store']['getState']>;

/** The next time after `nowS` at which the clock stops: a pause for the student to act, or the lesson's end. */
export function nextStop({ pauses_s: pauses, end_s: end }: Lesson, nowS: number): number | undefined {
  return pauses.find((pause) => pause > nowS) ?? end ?? undefined;
}

export function createLessonPlayer(practice: PracticeController, progress: ProgressKeeper): LessonPlayer {
  const store = create<{ readonly active: ActiveLesson | undefined }>(() => ({ active: undefined }));
  const update = (change: Partial<ActiveLesson>) => store.setState(({ active }) => ({ active: active && { ...active, ...change } }));
  const recordFor = ({ id }: CatalogueEntry) => recordOf(progress.store.getState().progress, id);
  const evaluate = ({ original }: CatalogueEntry) => practice.request('lesson_evaluate', { source: original.source });

  // Set while a run is being replaced, which must not be mistaken for the student's doing.
  let isLoading = false;

  const restrict = () => {
    const { active } = store.getState();
    if (!active || isLoading) return;
    const { lesson } = active.entry.original;
    const untilS = nextStop(lesson, practice.store.getState().snapshot.now_s);
    practice.restrict({
      allowedActions: lesson.allowed_actions,
      ...(untilS !== undefined && { untilS }),
      ...(active.phase === 'predict' && { lockedReason: i18next.t('lessons.locked') }),
    });
  };

  const enter = (phase: LessonPhase) => {
    update({ phase, failure: undefined });
    restrict();
    // Without an end time, nothing is scheduled, and time only has to pass for instances to boot and migrate.
    if (phase === 'try' && store.getState().active?.entry.original.lesson.end_s === null) practice.run();
    else practice.pause();
  };

  /** Replaces the run with `recording`, or with the lesson's starting pool. */
  const load = (entry: CatalogueEntry, recording: Recording | undefined) => {
    isLoading = true;
    try {
      if (recording) practice.replay(recording);
      else practice.start(entry.original.lesson.setup);
    } finally {
      isLoading = false;
    }
    return evaluate(entry);
  };

  /** Returns undefined for a recording that is damaged or belongs to another version of the lesson. */
  const outcomeOf = ({ original }: CatalogueEntry, recording: Recording | null) => {
    try {
      return recording ? practice.request('lesson_verify', { source: original.source, recording }).outcome : undefined;
    } catch {
      return undefined;
    }
  };

  const saveAttempt = () => {
    const { active } = store.getState();
    if (active?.phase === 'try') progress.updateRecord(active.entry.id, { attempt: practice.recording() });
  };

  const abandon = () => {
    if (!store.getState().active) return;
    store.setState({ active: undefined });
    practice.startSandbox();
  };

  const revealHint = ({ entry, hints }: ActiveLesson, refusal: ActionError | null): RevealedHint[] => {
    const shown = hints.map(({ index }) => index);
    const editions = LANGUAGES.map(({ tag }) => [tag, practice.request('lesson_hint', { source: editionFor(entry, tag).source, shown, refusal })] as const);
    const index = editions[0]?.[1]?.index;
    return index === undefined ? [] : [{ index, text: Object.fromEntries(editions.map(([tag, hint]) => [tag, hint?.blocks ?? []])) }];
  };

  const fail = (failure: Failure) => {
    const { active } = store.getState();
    if (active?.phase !== 'try') return;
    const record = recordFor(active.entry);
    // Some lessons ask the student to get refused, so a refusal reveals a hint but is not held against them.
    if (!record.solution && failure.kind !== 'refused') progress.updateRecord(record.id, { failed_tries: record.failed_tries + 1 });
    update({ failure, failures: active.failures + 1, hints: [...active.hints, ...revealHint(active, failure.kind === 'refused' ? failure.error : null)] });
  };

  const followPool = (state: PracticeState, previous: PracticeState) => {
    const { active } = store.getState();
    if (!active || isLoading) return;
    if (state.lastRefusal && state.lastRefusal !== previous.lastRefusal) fail({ kind: 'refused', error: state.lastRefusal });
    if (state.snapshot === previous.snapshot) return;

    const { entry, phase } = active;
    if (phase === 'try') {
      const evaluation = evaluate(entry);
      const hasActed = state.actions !== previous.actions;
      update({ evaluation, ...(hasActed && { failure: undefined }) });
      if (evaluation.outcome === 'passed') {
        progress.updateRecord(entry.id, { attempt: null, solution: practice.recording() });
        enter('explain');
        return;
      }
      if (hasActed) saveAttempt();
      if (evaluation.outcome === 'failed' && active.evaluation.outcome !== 'failed') fail({ kind: 'out_of_reach' });
    }
    const [stop, previousStop] = [state, previous].map(({ snapshot }) => nextStop(entry.original.lesson, snapshot.now_s));
    if (stop !== previousStop) restrict();
  };

  return {
    store,
    open: (entry) => {
      saveAttempt();
      const { lesson } = entry.original;
      const record = recordFor(entry);
      const hasPredicted = validPredictions(lesson, record).length === questionsOf(lesson).length;
      const attempt = hasPredicted && outcomeOf(entry, record.attempt) !== undefined ? record.attempt : null;
      const solution = hasPredicted && outcomeOf(entry, record.solution) === 'passed' ? record.solution : null;
      const evaluation = load(entry, solution ?? attempt ?? undefined);
      const phase = !hasPredicted ? 'predict' : solution ? 'explain' : 'try';
      store.setState({ active: { entry, phase, evaluation, failure: undefined, failures: 0, hints: [] } });
      enter(phase);
    },
    predict: (choice) => {
      const { active } = store.getState();
      if (active?.phase !== 'predict') return;
      const { lesson } = active.entry.original;
      const predictions = [...validPredictions(lesson, recordFor(active.entry)), choice];
      progress.updateRecord(lesson.id, { predictions });
      if (predictions.length >= questionsOf(lesson).length) enter('try');
    },
    check: () => fail({ kind: 'not_met' }),
    restart: () => {
      const { active } = store.getState();
      if (!active || active.phase === 'predict') return;
      update({ evaluation: load(active.entry, undefined) });
      progress.updateRecord(active.entry.id, { attempt: null });
      enter('try');
    },
    skipToExplanation: () => {
      saveAttempt();
      enter('explain');
    },
    saveAttempt,
    close: () => {
      saveAttempt();
      abandon();
    },
    connect: () => {
      const unsubscribe = practice.store.subscribe(followPool);
      // Another tab has switched to another student, who must not be credited with this run.
      const stopFollowingProgress = progress.store.subscribe((state, previous) => {
        if (state.progress.origin !== previous.progress.origin) abandon();
      });
      i18next.on('languageChanged', restrict);
      window.addEventListener('pagehide', saveAttempt);
      return () => {
        unsubscribe();
        stopFollowingProgress();
        i18next.off('languageChanged', restrict);
        window.removeEventListener('pagehide', saveAttempt);
      };
    },
  };
}
