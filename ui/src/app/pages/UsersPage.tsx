import { formatError } from '../../domain/errors';
import type { ClassTab } from '../../domain/route';
import { listAccounts, listClasses, type SchoolClass } from '../../domain/users';
import { ClassActions } from '../../features/classes/ClassActions';
import { ClassesCard } from '../../features/classes/ClassesCard';
import { ScreenWall } from '../../features/classes/ScreenWall';
import { ClassLabTab } from '../../features/labs/ClassLabTab';
import { UsersCard } from '../../features/users/UsersCard';
import { UserTable } from '../../features/users/UserTable';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState, Page } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { Tabs } from '../../primitives/Tabs';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';
import { useUsers } from '../../session/useUsers';
import { onDemand } from '../onDemand';

// The terminal and the VNC client are large.
const ConsoleThumbnail = onDemand(async () => (await import('../../features/console/ConsoleThumbnail')).ConsoleThumbnail);

/** The pool's classes and users, or the class named `className` while it exists. */
export function UsersPage({ className, tab }: { className: string | undefined; tab: ClassTab }) {
  const { openDialog } = useSession().view.getState();
  const i18n = useI18n();
  const { data, error } = useUsers();
  const accounts = listAccounts(data?.users ?? [], useSampledPool(), i18n.locale);
  const classes = listClasses(accounts);
  const problem = error && formatError(error, i18n);
  const selected = classes.find(({ name }) => name === className);
  if (selected) return <ClassPage schoolClass={selected} tab={tab} problem={problem} />;
  const disabledReason = data ? undefined : (problem ?? i18n.t('users.loading'));
  const actions = (
    <>
      <Button icon="plus" disabledReason={disabledReason} onClick={() => openDialog({ kind: 'edit_user' })}>
        {i18n.t('users.add.open')}
      </Button>
      <Button kind="primary" icon="users" disabledReason={disabledReason} onClick={() => openDialog({ kind: 'enroll_students' })}>
        {i18n.t('classes.new.open')}
      </Button>
    </>
  );
  return (
    <Page title={i18n.t('nav.users')} summary={i18n.t('users.line')} actions={actions}>
      {problem !== undefined && <Notice tone="no">{problem}</Notice>}
      {classes.length > 0 && <ClassesCard classes={classes} />}
      {accounts.length > 0 && <UsersCard accounts={accounts} />}
      {accounts.length === 0 && !error && (
        <Card>
          <EmptyState icon="users" title={i18n.t(data ? 'users.none' : 'users.loading')}>
            {data && i18n.t('users.none.line')}
          </EmptyState>
        </Card>
      )}
    </Page>
  );
}

function ClassPage({ schoolClass, tab, problem }: { schoolClass: SchoolClass; tab: ClassTab; problem: string | undefined }) {
  const { navigate } = useSession().view.getState();
  const i18n = useI18n();
  const { name, members } = schoolClass;
  const tabs = [
    { id: 'students', label: i18n.t('classes.students') },
    { id: 'lab', label: i18n.t('labs.tab') },
    { id: 'screens', label: i18n.t('classes.screens') },
  ] as const;
  return (
    <Page title={name} summary={i18n.t('classes.size', { count: members.length })} actions={<ClassActions schoolClass={schoolClass} />}>
      {problem !== undefined && <Notice tone="no">{problem}</Notice>}
      <Tabs label={name} tabs={tabs} selected={tab} onSelect={(next) => navigate({ page: 'users', id: name, tab: next }, { replace: true })}>
        {tab === 'lab' && <ClassLabTab className={name} />}
        {tab === 'screens' && <ScreenWall members={members} renderThumbnail={({ host, instance }) => <ConsoleThumbnail host={host} instance={instance} />} />}
        {tab === 'students' && (
          <Card>
            <UserTable isClass label={i18n.t('classes.students')} accounts={members} empty={null} />
          </Card>
        )}
      </Tabs>
    </Page>
  );
}
