import type { BackupGapGroup } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Item } from '../../primitives/Page';
import { useSession } from '../../session';

/** Instances whose backups restore tests have not proven, and the way to the tests. */
export function BackupGapItem({ group: { gap, instances }, names }: { group: BackupGapGroup; names: string }) {
  const i18n = useI18n();
  const { navigate } = useSession().view.getState();
  const [only] = instances.length === 1 ? instances : [];
  const isSevere = gap === 'test_failed';
  const button = (
    <Button small onClick={() => navigate(only === undefined ? { page: 'backups' } : { page: 'instance', id: only, tab: 'backups' })}>
      {i18n.t('restore_tests.open')}
    </Button>
  );
  return (
    <Item icon={isSevere ? 'error' : 'warning'} tone={isSevere ? 'no' : 'warn'} title={i18n.t(`restore_tests.gap.${gap}`)} actions={button}>
      {i18n.join(i18n.t('report.gap.affects', { names }), i18n.t(`restore_tests.gap.${gap}.fix`))}
    </Item>
  );
}
