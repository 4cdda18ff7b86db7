// Grades a student's record of a lesson.

import type { Lesson, LessonStep, Recording } from '../api/generated/practice';
import type { LessonRecord } from './lessonProgress';

/** `unverified`: the record has a solution, but its replay does not meet this lesson's goals. */
export type LessonStatus = 'not_started' | 'started' | 'completed' | 'unverified';

export interface LessonGrade {
  readonly status: LessonStatus;
  readonly predictionsAnswered: number;
  readonly predictionsCorrect: number;
  readonly failedTries: number;
}

export function questionsOf({ steps }: Lesson): LessonStep[] {
  return steps.filter(({ kind }) => kind === 'predict');
}

/** The record's answers up to the first that the lesson does not offer, which happens after a lesson is edited. */
export function validPredictions(lesson: Lesson, { predictions }: LessonRecord): readonly number[] {
  const questions = questionsOf(lesson);
  const firstInvalid = predictions.findIndex((choice, index) => questions[index]?.choices[choice] === undefined);
  return firstInvalid < 0 ? predictions : predictions.slice(0, firstInvalid);
}

/** `meetsGoals` replays a recording on the lesson's pool. */
export function gradeLesson(lesson: Lesson, record: LessonRecord, meetsGoals: (recording: Recording) => boolean): LessonGrade {
  const questions = questionsOf(lesson);
  const predictions = validPredictions(lesson, record);
  const isStarted = predictions.length > 0 || record.attempt !== null;
  return {
    status: record.solution ? (meetsGoals(record.solution) ? 'completed' : 'unverified') : isStarted ? 'started' : 'not_started',
    predictionsAnswered: predictions.length,
    predictionsCorrect: predictions.filter((choice, index) => questions[index]?.choices[choice]?.correct).length,
    failedTries: record.failed_tries,
  };
}

/** Adds up the grades of several lessons. */
export function totalGrades(grades: Iterable<LessonGrade>) {
  const total = { completed: 0, predictionsAnswered: 0, predictionsCorrect: 0, failedTries: 0 };
  for (const grade of grades) {
    total.completed += Number(grade.status === 'completed');
    total.predictionsAnswered += grade.predictionsAnswered;
    total.predictionsCorrect += grade.predictionsCorrect;
    total.failedTries += grade.failedTries;
  }
  return total;
}
