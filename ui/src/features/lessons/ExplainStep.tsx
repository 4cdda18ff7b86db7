import { useLayoutEffect, useRef, useState } from 'react';

import type { Evaluation, Lesson, LessonChoice, LessonStep } from '../../api/generated/practice';
import { questionsOf } from '../../domain/lessonGrades';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Status } from '../../primitives/Page';
import { useLessons } from '../../session/lessons';
import type { CatalogueEntry } from '../../session/lessons/catalogue';
import { GoalList } from './GoalList';
import styles from './LessonPanel.module.css';
import { InlineText, LessonText } from './LessonText';

const END_TOLERANCE_PX = 24;

interface ExplainStepProps {
  lesson: Lesson;
  evaluation: Evaluation;
  predictions: readonly number[];
  next: CatalogueEntry | undefined;
  onClose: () => void;
}

/** The explanation, the verdict on each prediction, and the result of the try. */
export function ExplainStep({ lesson, evaluation, predictions, next, onClose }: ExplainStepProps) {
  const { play, player } = useLessons();
  const i18n = useI18n();
  const isPassed = evaluation.outcome === 'passed';
  const body = useRef<HTMLDivElement>(null);
  const [hasSeenEnd, setSeenEnd] = useState(false);
  const checkEnd = () => {
    const { scrollTop = 0, clientHeight = 0, scrollHeight = 0 } = body.current ?? {};
    if (scrollTop + clientHeight >= scrollHeight - END_TOLERANCE_PX) setSeenEnd(true);
  };
  useLayoutEffect(checkEnd, []);
  return (
    <div>
      {/* It scrolls and has no control, so it must be focusable for keyboard users. */}
      {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex */}
      <div ref={body} className={styles.body} tabIndex={0} onScroll={checkEnd}>
        <h3 tabIndex={-1} data-passed={isPassed}>
          {i18n.t(isPassed ? 'lessons.passed' : 'lessons.not_passed')}
        </h3>
        {lesson.steps
          .filter(({ kind }) => kind === 'explain')
          .map(({ title, body: blocks }, index) => (
            <section key={index} lang={lesson.language}>
              <h3>{title}</h3>
              <LessonText blocks={blocks} />
            </section>
          ))}
        {questionsOf(lesson).map((question, index) => {
          const chosen = question.choices[predictions[index] ?? -1];
          return chosen && <Verdict key={index} language={lesson.language} question={question} chosen={chosen} />;
        })}
        <GoalList lesson={lesson} evaluation={evaluation} />
      </div>
      <footer>
        {!hasSeenEnd && (
          <Button
            kind="primary"
            icon="down"
            onClick={() => {
              // The button goes at the end, and must not take the focus with it.
              body.current?.focus();
              body.current?.scrollBy({ top: body.current.clientHeight * 0.85 });
            }}
          >
            {i18n.t('lessons.read_on')}
          </Button>
        )}
        <Button kind={hasSeenEnd ? 'primary' : 'plain'} icon="arrow" onClick={next ? () => play(next) : onClose}>
          {i18n.t(next ? 'lessons.next' : 'lessons.finish')}
        </Button>
        <Button icon="again" onClick={player.restart}>
          {i18n.t('lessons.try_again')}
        </Button>
      </footer>
    </div>
  );
}

function Verdict({ language, question, chosen }: { language: string; question: LessonStep; chosen: LessonChoice }) {
  const i18n = useI18n();
  const correct = question.choices.find((choice) => choice.correct);
  const renderAnswer = (label: string, { text, explanation }: LessonChoice) => (
    <div>
      <small>{label}</small>
      <div lang={language}>
        <b>
          <InlineText content={text} />
        </b>
        <LessonText blocks={explanation} />
      </div>
    </div>
  );
  return (
    <section className={styles.verdict}>
      <h4>
        <Status tone={chosen.correct ? 'ok' : 'warn'}>{i18n.t(chosen.correct ? 'lessons.verdict.right' : 'lessons.verdict.wrong')}</Status>
      </h4>
      <div className={styles.quiet} lang={language}>
        <LessonText blocks={question.body} />
      </div>
      {renderAnswer(i18n.t('lessons.verdict.chosen'), chosen)}
      {correct && !chosen.correct && renderAnswer(i18n.t('lessons.verdict.correct'), correct)}
    </section>
  );
}
