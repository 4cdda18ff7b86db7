import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Icon } from '../../primitives/Icon';
import styles from './Practice.module.css';

/** Marks every page as simulated, and offers the way back to the real pool if there is one. */
export function PracticeMark({ onLeave }: { onLeave: (() => void) | undefined }) {
  const i18n = useI18n();
  return (
    <>
      <strong className={styles.mark} data-tip={i18n.t('practice.mark.line')}>
        <Icon name="flask" size={14} />
        {i18n.t('practice.mark')}
      </strong>
      {onLeave && <Button onClick={onLeave}>{i18n.t('practice.leave')}</Button>}
    </>
  );
}
