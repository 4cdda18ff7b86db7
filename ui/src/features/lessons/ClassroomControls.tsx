import { useState } from 'react';

import { LANGUAGES } from '../../i18n';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useLessons } from '../../session/lessons';
import styles from './Lessons.module.css';
import './modes.css';
import { useFoldedDetails } from './useFoldedDetails';
import { useRootAttribute } from './useRootAttribute';

/** The language and projector switches, which a class needs without a detour through the settings. */
export function ClassroomControls() {
  const { settings, toasts } = useSession();
  const i18n = useI18n();
  const [isProjecting, setProjecting] = useState(false);
  useRootAttribute('data-projector', isProjecting);
  const hasLesson = useLessons().player.store(({ active }) => active !== undefined);
  useFoldedDetails(isProjecting || hasLesson);
  const other = LANGUAGES.find(({ tag }) => tag !== i18n.locale) ?? LANGUAGES[0];
  return (
    <>
      <Button
        kind={isProjecting ? 'primary' : 'quiet'}
        icon="screen"
        title={i18n.t('lessons.projector.help')}
        aria-pressed={isProjecting}
        onClick={() => setProjecting(!isProjecting)}
      >
        <span className={styles.wideOnly}>{i18n.t('lessons.projector')}</span>
      </Button>
      <Button
        kind="quiet"
        lang={other.tag}
        onClick={() => void settings.update({ language: other.tag }).catch((thrown: unknown) => showCommandError(toasts, thrown))}
      >
        {other.name}
      </Button>
    </>
  );
}
