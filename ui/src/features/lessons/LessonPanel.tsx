import { useEffect, useRef } from 'react';

import { questionsOf, validPredictions } from '../../domain/lessonGrades';
import { recordOf } from '../../domain/lessonProgress';
import { useI18n } from '../../i18n/useI18n';
import { IconButton } from '../../primitives/Button';
import { useSession } from '../../session';
import { useLessons } from '../../session/lessons';
import { editionFor } from '../../session/lessons/catalogue';
import { LESSON_PHASES, type ActiveLesson } from '../../session/lessons/player';
import { ExplainStep } from './ExplainStep';
import styles from './LessonPanel.module.css';
import { PredictStep } from './PredictStep';
import { TryStep } from './TryStep';
import { useRootAttribute } from './useRootAttribute';

/** The lesson being played. It stays beside every page of the pool, since some goals need more than the map. */
export function LessonPanel() {
  const active = useLessons().player.store((state) => state.active);
  const isOnLessonsPage = useSession().view(({ route }) => route.page === 'lessons');
  return active && !isOnLessonsPage ? <OpenLesson key={active.entry.id} active={active} /> : null;
}

function OpenLesson({ active }: { active: ActiveLesson }) {
  const { view } = useSession();
  const { catalogue, player, progress } = useLessons();
  const i18n = useI18n();
  const { entry, phase } = active;
  const { lesson } = editionFor(entry, i18n.locale);
  const entries = catalogue.store((state) => state.entries);
  const record = recordOf(
    progress.store((state) => state.progress),
    entry.id,
  );
  const predictions = validPredictions(lesson, record);
  const question = questionsOf(lesson)[predictions.length];
  useRootAttribute('data-lesson');

  // Each step replaces the control that led to it, so keyboard and screen reader users continue from its start.
  const step = useRef<HTMLDivElement>(null);
  useEffect(() => {
    // Wait a frame: a dialog whose action met the goals returns the focus as it closes.
    const frame = requestAnimationFrame(() => step.current?.querySelector<HTMLElement>('h3')?.focus({ preventScroll: true }));
    return () => cancelAnimationFrame(frame);
  }, [phase, predictions.length]);

  const close = () => {
    player.close();
    view.getState().navigate({ page: 'lessons' });
  };
  return (
    <aside className={styles.panel} aria-label={i18n.t('lessons.panel')}>
      <header>
        <div>
          <small>{i18n.t('lessons.position', { number: entries.indexOf(entry) + 1, total: entries.length })}</small>
          <h2 lang={lesson.language}>{lesson.title}</h2>
        </div>
        <IconButton icon="close" label={i18n.t('lessons.close')} onClick={close} />
        <ol className={styles.phases} aria-label={i18n.t('lessons.phases')}>
          {LESSON_PHASES.map((name) => (
            <li key={name} aria-current={name === phase ? 'step' : undefined}>
              {i18n.t(`lessons.phase.${name}`)}
            </li>
          ))}
        </ol>
      </header>
      <div key={`${phase} ${predictions.length}`} ref={step} className={styles.step}>
        {phase === 'predict' && question && <PredictStep lesson={lesson} question={question} position={predictions.length} />}
        {phase === 'try' && <TryStep lesson={lesson} active={active} predictions={predictions} />}
        {phase === 'explain' && (
          <ExplainStep lesson={lesson} evaluation={active.evaluation} predictions={predictions} next={entries[entries.indexOf(entry) + 1]} onClose={close} />
        )}
      </div>
    </aside>
  );
}
