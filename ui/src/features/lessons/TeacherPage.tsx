import { useMemo, type ReactNode } from 'react';

import type { CheckReport, Lesson, ScriptLine } from '../../api/generated/practice';
import { describeTarget, formatMeasured } from '../../domain/lessonFigures';
import { questionsOf } from '../../domain/lessonGrades';
import { useI18n } from '../../i18n/useI18n';
import type { Edition } from '../../session/lessons/catalogue';
import { usePractice } from '../../session/usePractice';
import { InlineText, LessonText } from './LessonText';
import { StartingPool } from './StartingPool';
import styles from './TeacherPage.module.css';

/** Everything that a teacher needs to run one lesson, with the figures that its solution and wrong answer produce. */
export function TeacherPage({ edition: { lesson, source } }: { edition: Edition }) {
  const practice = usePractice();
  const i18n = useI18n();
  const report = useMemo(() => practice.request('lesson_check', { source }), [practice, source]);
  const textOf = (kind: 'try' | 'explain') => lesson.steps.filter((step) => step.kind === kind).flatMap(({ body }) => body);
  return (
    <article className={styles.page}>
      <header>
        <small>
          {[i18n.t('lessons.guide'), lesson.concept, lesson.minutes === null ? null : i18n.t('lessons.minutes', { minutes: lesson.minutes })]
            .filter(Boolean)
            .join(' · ')}
        </small>
        <h2>{lesson.title}</h2>
      </header>
      {lesson.misconception !== null && <Part title={i18n.t('lessons.guide.misconception')}>{lesson.misconception}</Part>}
      <Part title={i18n.t('lessons.guide.pool')}>
        <LessonText blocks={lesson.introduction} />
        <StartingPool lesson={lesson} />
      </Part>
      <Part title={i18n.t('lessons.guide.predictions')}>
        <Predictions lesson={lesson} />
      </Part>
      <Part title={i18n.t('lessons.guide.task')}>
        <LessonText blocks={textOf('try')} />
        <GoalTable lesson={lesson} report={report} />
      </Part>
      <div className={styles.scripts}>
        <Script title={i18n.t('lessons.guide.solution')} lines={lesson.solution} />
        <Script title={i18n.t('lessons.guide.wrong')} lines={lesson.wrong} />
      </div>
      {lesson.hints.length > 0 && (
        <Part title={i18n.t('lessons.guide.hints')}>
          <small>{i18n.t('lessons.guide.hints.help')}</small>
          <LessonText blocks={[{ kind: 'list', ordered: true, items: lesson.hints }]} />
        </Part>
      )}
      {textOf('explain').length > 0 && (
        <Part title={i18n.t('lessons.guide.explanation')}>
          <LessonText blocks={textOf('explain')} />
        </Part>
      )}
      {lesson.teacher_notes.length > 0 && (
        <Part title={i18n.t('lessons.guide.notes')}>
          <LessonText blocks={lesson.teacher_notes} />
        </Part>
      )}
    </article>
  );
}

function Part({ title, children }: { title: string; children: ReactNode }) {
  return (
    <section>
      <h3>{title}</h3>
      {children}
    </section>
  );
}

function Predictions({ lesson }: { lesson: Lesson }) {
  const i18n = useI18n();
  return questionsOf(lesson).map(({ body, choices }, position) => (
    <div key={position} className={styles.question}>
      <LessonText blocks={body} />
      <ol>
        {choices.map(({ text, correct, explanation }, index) => (
          <li key={index} data-correct={correct}>
            <span>
              <InlineText content={text} /> {correct && i18n.t('lessons.guide.correct')}
            </span>
            <LessonText blocks={explanation} />
          </li>
        ))}
      </ol>
    </div>
  ));
}

const REPLAYS = ['idle', 'solution', 'wrong'] as const;

function GoalTable({ lesson, report }: { lesson: Lesson; report: CheckReport }) {
  const i18n = useI18n();
  return (
    <table>
      <thead>
        <tr>
          {(['goal', 'target', ...REPLAYS] as const).map((column) => (
            <th key={column} scope="col">
              {i18n.t(`lessons.guide.${column}`)}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {lesson.goals.map((goal, index) => (
          <tr key={index}>
            <td>{goal.label}</td>
            <td>{i18n.format(describeTarget(goal, i18n.locale))}</td>
            {REPLAYS.map((replay) => {
              const result = report[replay]?.evaluation.goals[index];
              return <td key={replay}>{result && `${result.status === 'met' ? '✓' : '✗'} ${formatMeasured(goal, result, i18n.locale)}`}</td>;
            })}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Script({ title, lines }: { title: string; lines: readonly ScriptLine[] }) {
  if (lines.length === 0) return null;
  return (
    <Part title={title}>
      <LessonText blocks={[{ kind: 'list', ordered: true, items: lines.map(({ text }) => [{ kind: 'paragraph', content: [{ kind: 'code', text }] }]) }]} />
    </Part>
  );
}
