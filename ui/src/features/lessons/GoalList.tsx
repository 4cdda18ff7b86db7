import type { Evaluation, GoalStatus, Lesson } from '../../api/generated/practice';
import { describeTarget, formatMeasured } from '../../domain/lessonFigures';
import { useI18n } from '../../i18n/useI18n';
import { Icon, type IconName } from '../../primitives/Icon';
import styles from './LessonPanel.module.css';

const ICONS: Readonly<Record<GoalStatus, IconName>> = { met: 'check', not_met: 'dash', undecided: 'clock' };

/** Each goal's measured value against its target. */
export function GoalList({ lesson, evaluation }: { lesson: Lesson; evaluation: Evaluation }) {
  const i18n = useI18n();
  return (
    <ul className={styles.goals} aria-label={i18n.t('lessons.goals')}>
      {lesson.goals.map((goal, index) => {
        const result = evaluation.goals[index];
        return (
          result && (
            <li key={index} data-status={result.status} data-outcome={evaluation.outcome}>
              <Icon name={ICONS[result.status]} />
              <span>
                <span lang={lesson.language}>{goal.label}</span>{' '}
                <small>{i18n.t('lessons.goal.target', { target: i18n.format(describeTarget(goal, i18n.locale)) })}</small>
              </span>{' '}
              <span>
                <b>{formatMeasured(goal, result, i18n.locale)}</b> <small>{i18n.t(`lessons.goal.${result.status}`)}</small>
              </span>
            </li>
          )
        );
      })}
    </ul>
  );
}
