import type { InstanceBackup } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { isFailure } from '../../domain/restoreTests';
import { useI18n } from '../../i18n/useI18n';
import { Item } from '../../primitives/Page';
import { describeTestError } from './RestoreTestResult';

export function hasRestoreTestProblem({ restore_test: tests }: InstanceBackup): boolean {
  return tests !== undefined && (tests.is_overdue || isFailure(tests.last?.outcome));
}

/** An instance whose last test failed, or whose tests are overdue. */
export function RestoreTestProblem({ record: { instance, name, restore_test: tests } }: { record: InstanceBackup }) {
  const i18n = useI18n();
  const cause = tests?.last?.problem ?? tests?.postponed;
  const hasFailed = isFailure(tests?.last?.outcome);
  const link = <Link to={{ page: 'instance', id: instance, tab: 'backups' }}>{i18n.t('restore_tests.open')}</Link>;
  return (
    <Item icon="error" tone="no" title={i18n.t(hasFailed ? 'problem.restore_test_failed' : 'restore_tests.overdue.of', { name })} trailing={link}>
      {cause ? describeTestError(cause, i18n) : i18n.t('restore_tests.overdue')}
    </Item>
  );
}
