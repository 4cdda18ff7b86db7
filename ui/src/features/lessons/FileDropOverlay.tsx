import { useEffect, useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { useLessons } from '../../session/lessons';
import styles from './Lessons.module.css';

/** Accepts files anywhere in the window. The browser would otherwise leave the page to show a dropped file. */
export function FileDropOverlay() {
  const { openFiles } = useLessons();
  const i18n = useI18n();
  const [isOver, setOver] = useState(false);
  useEffect(() => {
    const onDrag = (event: DragEvent) => {
      if (!event.dataTransfer?.types.includes('Files')) return;
      event.preventDefault();
      setOver(event.type === 'dragover');
      if (event.type === 'drop') void openFiles([...event.dataTransfer.files]);
    };
    const types = ['dragover', 'dragleave', 'drop'] as const;
    for (const type of types) window.addEventListener(type, onDrag);
    return () => types.forEach((type) => window.removeEventListener(type, onDrag));
  }, [openFiles]);
  return isOver && <p className={styles.drop}>{i18n.t('lessons.drop')}</p>;
}
