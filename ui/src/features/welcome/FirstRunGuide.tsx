import { ImportVmsButton } from '../../components/ImportVmsButton';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import styles from './Welcome.module.css';

/** Getting-started steps, shown while the pool has no instances. */
export function FirstRunGuide() {
  const i18n = useI18n();
  const isEmpty = useSession().pool(({ read, pool }) => read && pool.places.size === 0);
  if (!isEmpty) return null;
  return (
    <Card padded title={i18n.t('welcome.title')}>
      <p className={styles.line}>{i18n.t('welcome.line')}</p>
      <ol className={styles.steps}>
        <li>{i18n.t('welcome.1')}</li>
        <li>{i18n.t('welcome.2')}</li>
        <li>{i18n.t('welcome.3')}</li>
      </ol>
      <p className={styles.line}>{i18n.t('welcome.keyboard')}</p>
      <p className={styles.line}>{i18n.t('import.welcome')}</p>
      <ImportVmsButton />
    </Card>
  );
}
