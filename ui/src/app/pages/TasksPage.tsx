import { TASKS_TABS, type TasksTab } from '../../domain/route';
import { EventLog } from '../../features/activity/EventLog';
import { IncidentHistory } from '../../features/attention/IncidentHistory';
import { AuditLog } from '../../features/audit/AuditLog';
import { TaskTable } from '../../features/tasks/TaskTable';
import { useI18n } from '../../i18n/useI18n';
import { Page } from '../../primitives/Page';
import { Tabs } from '../../primitives/Tabs';
import { useSession } from '../../session';

export function TasksPage({ tab, subject }: { tab: TasksTab; subject: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  return (
    <Page title={i18n.t('nav.tasks')}>
      <Tabs
        label={i18n.t('nav.tasks')}
        tabs={TASKS_TABS.map((id) => ({ id, label: i18n.t(`task.tab.${id}`) }))}
        selected={tab}
        onSelect={(next) => session.view.getState().navigate({ page: 'tasks', tab: next })}
      >
        {tab === 'tasks' && <TaskTable key={subject} initialTaskId={subject} />}
        {tab === 'events' && <EventLog />}
        {tab === 'incidents' && <IncidentHistory key={subject} initialId={subject} />}
        {tab === 'audit' && <AuditLog hostId={subject} />}
      </Tabs>
    </Page>
  );
}
