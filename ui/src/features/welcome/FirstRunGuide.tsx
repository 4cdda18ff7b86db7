import { ImportVmsButton } from '../../components/ImportVmsButton';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import styles from './Welcome.module.css';

/** Getting-started steps, shown while the pool has no instances. */
export function FirstRunGuide() {
  const i18n = useI18n();
  const session = useSession();
  const isEmpty = session.pool(({ read, pool }) => read && pool.places.size === 0);
  // The steps end in a console.
  if (!isEmpty || !session.supports('consoles')) return null;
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
      <p className={styles.line}>{i18n.t('practice.welcome')}</p>
      <Button icon="flask" onClick={() => session.view.getState().showPractice(true)}>
        {i18n.t('practice.welcome.open')}
      </Button>
    </Card>
  );
}
