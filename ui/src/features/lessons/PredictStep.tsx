import { useId, useState } from 'react';

import type { Lesson, LessonStep } from '../../api/generated/practice';
import { questionsOf } from '../../domain/lessonGrades';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useLessons } from '../../session/lessons';
import styles from './LessonPanel.module.css';
import { InlineText, LessonText } from './LessonText';

/** One prediction. The student learns whether it was right only after the try. */
export function PredictStep({ lesson, question, position }: { lesson: Lesson; question: LessonStep; position: number }) {
  const { player } = useLessons();
  const i18n = useI18n();
  const id = useId();
  const [choice, setChoice] = useState<number>();
  const total = questionsOf(lesson).length;
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        if (choice !== undefined) player.predict(choice);
      }}
    >
      <div className={styles.body} lang={lesson.language}>
        <h3 tabIndex={-1}>
          {question.title} {total > 1 && <small lang={i18n.locale}>{i18n.t('lessons.predict.position', { number: position + 1, total })}</small>}
        </h3>
        {position === 0 && <LessonText blocks={lesson.introduction} />}
        <div id={id} className={styles.question}>
          <LessonText blocks={question.body} />
        </div>
        <div role="radiogroup" aria-labelledby={id} className={styles.choices}>
          {question.choices.map(({ text }, index) => (
            <label key={index}>
              <input type="radio" name={id} checked={choice === index} onChange={() => setChoice(index)} />
              <span>
                <InlineText content={text} />
              </span>
            </label>
          ))}
        </div>
        <p className={styles.quiet} lang={i18n.locale}>
          {i18n.t('lessons.predict.help')}
        </p>
      </div>
      <footer>
        <Button kind="primary" type="submit" disabledReason={choice === undefined ? i18n.t('lessons.predict.unanswered') : undefined}>
          {i18n.t('lessons.predict.submit')}
        </Button>
      </footer>
    </form>
  );
}
