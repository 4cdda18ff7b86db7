import { DataTable, type Column } from '../../components/DataTable';
import { EndDate } from '../../components/EndDate';
import { Link } from '../../components/Link';
import { classEnd, type SchoolClass } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';

/** The pool's classes, each linked to its page. */
export function ClassesCard({ classes }: { classes: readonly SchoolClass[] }) {
  const i18n = useI18n();
  const describeRunning = ({ members }: SchoolClass) => {
    const owned = members.flatMap((member) => member.owned);
    const running = owned.filter(({ host, instance }) => host.link.state === 'connected' && instance.state === 'running');
    return i18n.t('users.usage', { part: running.length, whole: owned.length });
  };
  const columns: readonly Column<SchoolClass>[] = [
    {
      id: 'name',
      label: i18n.t('users.class'),
      cell: ({ name }) => (
        <Link kind="name" to={{ page: 'users', id: name }}>
          {name}
        </Link>
      ),
    },
    { id: 'students', label: i18n.t('classes.students'), width: 100, cell: ({ members }) => members.length },
    { id: 'running', label: i18n.t('classes.running'), width: 110, cell: describeRunning },
    { id: 'end', label: i18n.t('users.end'), width: 180, cell: (schoolClass) => <EndDate end={classEnd(schoolClass)} /> },
    {
      id: 'screens',
      label: i18n.t('classes.screens'),
      hideLabel: true,
      width: 130,
      align: 'end',
      cell: ({ name }) => <Link to={{ page: 'users', id: name, tab: 'screens' }}>{i18n.t('classes.screens.open')}</Link>,
    },
  ];
  return (
    <Card title={i18n.t('classes.title')}>
      <DataTable label={i18n.t('classes.title')} rows={classes} rowId={({ name }) => name} columns={columns} empty={null} />
    </Card>
  );
}
