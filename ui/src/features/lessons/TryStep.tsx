import { useEffect, useRef } from 'react';

import type { Lesson } from '../../api/generated/practice';
import { questionsOf } from '../../domain/lessonGrades';
import { describeActionError } from '../../domain/practiceText';
import { formatClock } from '../../domain/simulatedTime';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useLessons } from '../../session/lessons';
import { nextStop, type ActiveLesson, type RevealedHint } from '../../session/lessons/player';
import { usePractice } from '../../session/usePractice';
import { GoalList } from './GoalList';
import styles from './LessonPanel.module.css';
import { InlineText, LessonText } from './LessonText';

/** After this many failed tries, a student who is stuck may read the explanation. */
const FAILURES_BEFORE_EXPLANATION = 3;

/** The task, its goals as the simulator measures them, and a hint for each failed try. */
export function TryStep({ lesson, active, predictions }: { lesson: Lesson; active: ActiveLesson; predictions: readonly number[] }) {
  const { player } = useLessons();
  const i18n = useI18n();
  const { evaluation, failures } = active;
  const task = lesson.steps.find(({ kind }) => kind === 'try');
  const isLost = evaluation.outcome === 'failed';
  const met = evaluation.goals.filter(({ status }) => status === 'met').length;
  const isSettled = evaluation.goals.every(({ status }) => status !== 'undecided');
  return (
    <div>
      <div className={styles.body}>
        <h3 tabIndex={-1} lang={lesson.language}>
          {task?.title}
        </h3>
        <div lang={lesson.language}>
          <LessonText blocks={task?.body ?? []} />
        </div>
        <GoalList lesson={lesson} evaluation={evaluation} />
        {/* The values change several times a second, so only the count is announced. */}
        <p className="visually-hidden" role="status">
          {isSettled && i18n.t('lessons.goals.summary', { met, total: lesson.goals.length })}
        </p>
        <Feedback lesson={lesson} active={active} />
        <Scenario lesson={lesson} predictions={predictions} />
        <Disclosure title={i18n.t('lessons.keyboard')}>{i18n.t('lessons.keyboard.help')}</Disclosure>
        {failures >= FAILURES_BEFORE_EXPLANATION && (
          <Button kind="quiet" title={i18n.t('lessons.skip.help')} onClick={player.skipToExplanation}>
            {i18n.t('lessons.skip')}
          </Button>
        )}
      </div>
      <footer>
        {lesson.end_s === null ? <CheckButton active={active} isSettled={isSettled} /> : <SkipAheadButton lesson={lesson} isLost={isLost} />}
        <Button kind={isLost ? 'primary' : 'plain'} icon="again" onClick={player.restart}>
          {i18n.t('lessons.restart')}
        </Button>
      </footer>
    </div>
  );
}

/** What the student read before the try, whose figures the task refers to. */
function Scenario({ lesson, predictions }: { lesson: Lesson; predictions: readonly number[] }) {
  const i18n = useI18n();
  return (
    <Disclosure title={i18n.t('lessons.scenario')} startsOpen>
      <div className={styles.scenario} lang={lesson.language}>
        <LessonText blocks={lesson.introduction} />
        {questionsOf(lesson).map(({ body, choices }, index) => (
          <div key={index}>
            <LessonText blocks={body} />
            <small lang={i18n.locale}>{i18n.t('lessons.verdict.chosen')}</small>
            <p>
              <InlineText content={choices[predictions[index] ?? -1]?.text ?? []} />
            </p>
          </div>
        ))}
      </div>
    </Disclosure>
  );
}

/** Asks for a verdict on a try that the pool has not refused. Each needs a new action, so it is no "next hint" button. */
function CheckButton({ active: { evaluation, failure }, isSettled }: { active: ActiveLesson; isSettled: boolean }) {
  const { player } = useLessons();
  const practice = usePractice();
  const i18n = useI18n();
  const isRunning = practice.store((state) => state.isRunning);
  const hasActed = practice.store(({ actions }) => actions.length > 0);
  const isLost = evaluation.outcome === 'failed';
  if (!isSettled && !isRunning && !isLost) {
    return (
      <Button kind="primary" icon="play" onClick={practice.run}>
        {i18n.t('lessons.run_clock')}
      </Button>
    );
  }
  const reason = isLost
    ? 'lessons.failure.out_of_reach'
    : !isSettled
      ? 'lessons.check.unsettled'
      : failure || !hasActed
        ? 'lessons.check.unchanged'
        : undefined;
  return (
    <Button icon="check" disabledReason={reason && i18n.t(reason)} onClick={player.check}>
      {i18n.t('lessons.check')}
    </Button>
  );
}

/** Advances a timed lesson to the next time at which the student can act, or to its end. */
function SkipAheadButton({ lesson, isLost }: { lesson: Lesson; isLost: boolean }) {
  const practice = usePractice();
  const i18n = useI18n();
  const stop = practice.store(({ snapshot }) => nextStop(lesson, snapshot.now_s) ?? 0);
  const isOver = practice.store(({ snapshot }) => snapshot.now_s >= stop);
  return (
    <Button
      kind={isLost ? 'plain' : 'primary'}
      icon="clock"
      disabledReason={isOver ? i18n.t('lessons.time_up') : undefined}
      onClick={() => practice.advanceTo(stop)}
    >
      {stop === lesson.end_s ? i18n.t('lessons.advance.end') : i18n.t('lessons.advance', { time: formatClock(stop, stop % 60 !== 0) })}
    </Button>
  );
}

function Feedback({ lesson, active }: { lesson: Lesson; active: ActiveLesson }) {
  const i18n = useI18n();
  const { failures, hints } = active;
  const region = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (failures > 0) region.current?.scrollIntoView({ block: 'nearest' });
  }, [failures]);
  const failureText = describeFailure(active, i18n);
  const renderHint = ({ index, text }: RevealedHint, position: number) => (
    <div key={index} className={styles.hint}>
      <b>{i18n.t('lessons.hint', { number: position + 1 })}</b>
      <div lang={lesson.language}>
        <LessonText blocks={text[i18n.locale] ?? []} />
      </div>
    </div>
  );
  const rendered = hints.map(renderHint);
  return (
    <>
      <div ref={region} className={styles.feedback} role="log" aria-label={i18n.t('lessons.feedback')}>
        {/* The key makes a repeated failure a new node, which is announced again. */}
        {failureText !== undefined && (
          <Notice key={`failure ${failures}`} tone="warn">
            {failureText}
          </Notice>
        )}
        {rendered.at(-1)}
      </div>
      {hints.length > 1 && <Disclosure title={i18n.t('lessons.hints.earlier')}>{rendered.slice(0, -1)}</Disclosure>}
    </>
  );
}

function describeFailure({ evaluation, failure }: ActiveLesson, i18n: I18n): string | undefined {
  if (evaluation.outcome === 'failed') return i18n.t('lessons.failure.out_of_reach');
  if (failure?.kind === 'refused') return describeActionError(failure.error, i18n);
  return failure?.kind === 'not_met' ? i18n.t('lessons.failure.not_met') : undefined;
}
