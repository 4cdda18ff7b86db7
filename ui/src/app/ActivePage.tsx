import type { Route } from '../domain/route';
import { onDemand } from './onDemand';
import { PoolPage } from './pages/PoolPage';

// Only the home page is needed at startup.
const BackupsPage = onDemand(async () => (await import('./pages/BackupsPage')).BackupsPage);
const HaPage = onDemand(async () => (await import('./pages/HaPage')).HaPage);
const HostPage = onDemand(async () => (await import('./pages/HostPage')).HostPage);
const HostsPage = onDemand(async () => (await import('./pages/HostsPage')).HostsPage);
const ImagesPage = onDemand(async () => (await import('./pages/ImagesPage')).ImagesPage);
const InstancePage = onDemand(async () => (await import('./pages/InstancePage')).InstancePage);
const InstancesPage = onDemand(async () => (await import('./pages/InstancesPage')).InstancesPage);
const LessonsPage = onDemand(async () => (await import('./pages/LessonsPage')).LessonsPage);
const NetworkPage = onDemand(async () => (await import('./pages/NetworkPage')).NetworkPage);
const ServicesPage = onDemand(async () => (await import('./pages/ServicesPage')).ServicesPage);
const SettingsPage = onDemand(async () => (await import('./pages/SettingsPage')).SettingsPage);
const StoragePage = onDemand(async () => (await import('./pages/StoragePage')).StoragePage);
const TasksPage = onDemand(async () => (await import('./pages/TasksPage')).TasksPage);
const UsersPage = onDemand(async () => (await import('./pages/UsersPage')).UsersPage);

/** Renders the page that a route names. */
export function ActivePage({ route }: { route: Route }) {
  switch (route.page) {
    case 'pool':
      return <PoolPage panel={route.panel} />;
    case 'instance':
      return <InstancePage id={route.id} tab={route.tab ?? 'overview'} />;
    case 'host':
      return <HostPage id={route.id} tab={route.tab ?? 'overview'} />;
    case 'tasks':
      return <TasksPage tab={route.tab ?? 'tasks'} subject={route.subject} />;
    case 'instances':
      return <InstancesPage />;
    case 'hosts':
      return <HostsPage />;
    case 'services':
      return <ServicesPage id={route.id} />;
    case 'storage':
      return <StoragePage />;
    case 'images':
      return <ImagesPage />;
    case 'network':
      return <NetworkPage />;
    case 'backups':
      return <BackupsPage />;
    case 'ha':
      return <HaPage />;
    case 'lessons':
      return <LessonsPage tab={route.tab ?? 'course'} />;
    case 'users':
      return <UsersPage className={route.id} tab={route.tab ?? 'students'} />;
    case 'settings':
      return <SettingsPage />;
  }
}
