// The console's pages, and their addresses in the URL fragment.

export const INSTANCE_TABS = [
  'overview',
  'containers',
  'console',
  'display',
  'metrics',
  'hardware',
  'network',
  'firewall',
  'snapshots',
  'backups',
  'ha',
  'tasks',
] as const;
export const HOST_TABS = ['overview', 'instances', 'metrics', 'storage', 'disks', 'network', 'devices', 'shell', 'logs', 'system', 'tasks'] as const;
export const TASKS_TABS = ['tasks', 'events', 'incidents', 'audit'] as const;
export const LESSONS_TABS = ['course', 'guides', 'results', 'own'] as const;
export const CLASS_TABS = ['students', 'lab', 'screens'] as const;

export type InstanceTab = (typeof INSTANCE_TABS)[number];
export type HostTab = (typeof HOST_TABS)[number];
export type TasksTab = (typeof TASKS_TABS)[number];
export type ClassTab = (typeof CLASS_TABS)[number];
export type LessonsTab = (typeof LESSONS_TABS)[number];

/** The pages in the sidebar, in order. */
export const SECTIONS = [
  'lessons',
  'pool',
  'instances',
  'hosts',
  'services',
  'storage',
  'images',
  'network',
  'backups',
  'ha',
  'users',
  'tasks',
  'settings',
] as const;
export type Section = (typeof SECTIONS)[number];

/** What the Pool page can show beside the map. */
export type PoolPanel = 'plan' | 'simulation' | 'import';

/** A page and its arguments. Without `tab`, a page shows its first tab. */
export type Route =
  /** `panel` is shown beside the map. Its content is held in memory, so it is not part of the address. */
  | { readonly page: 'pool'; readonly panel?: PoolPanel }
  | { readonly page: 'instance'; readonly id: string; readonly tab?: InstanceTab }
  | { readonly page: 'host'; readonly id: string; readonly tab?: HostTab }
  /** `subject` is the task or incident to select, or the host whose audit log to show. It requires `tab`. */
  | { readonly page: 'tasks'; readonly tab?: TasksTab; readonly subject?: string }
  /** `id` is the service ID or stack name whose details are shown. */
  | { readonly page: 'services'; readonly id?: string }
  | { readonly page: 'lessons'; readonly tab?: LessonsTab }
  /** `id` is the name of the class to show. `tab` requires it. */
  | { readonly page: 'users'; readonly id?: string; readonly tab?: ClassTab }
  | { readonly page: Exclude<Section, 'pool' | 'tasks' | 'services' | 'lessons' | 'users'> };

export const HOME: Route = { page: 'pool' };

/** Returns the sidebar entry that a route belongs to. */
export function sectionOf({ page }: Route): Section {
  return page === 'instance' ? 'instances' : page === 'host' ? 'hosts' : page;
}

/** Returns the panel beside the map, if the route shows one. */
export function poolPanelOf(route: Route): PoolPanel | undefined {
  return route.page === 'pool' ? route.panel : undefined;
}

/** Formats a route as a URL fragment, such as `#/instances/0198…/snapshots`. */
export function formatRoute(route: Route): string {
  const segments = [
    sectionOf(route),
    'id' in route ? route.id : undefined,
    'tab' in route ? route.tab : undefined,
    'subject' in route ? route.subject : undefined,
  ];
  return `#/${segments.flatMap((segment) => (segment === undefined ? [] : [encodeURIComponent(segment)])).join('/')}`;
}

/** Parses a URL fragment. An unknown page is the home page, and an unknown tab is the page's first tab. */
export function parseRoute(fragment: string): Route {
  const [first, second, third] = fragment.replace(/^#\/?/, '').split('/').map(decodeSegment);
  const section = SECTIONS.find((candidate) => candidate === first) ?? 'pool';
  if (section === 'instances' && second) return { page: 'instance', id: second, ...findTab(INSTANCE_TABS, third) };
  if (section === 'hosts' && second) return { page: 'host', id: second, ...findTab(HOST_TABS, third) };
  if (section === 'services' && second) return { page: 'services', id: second };
  if (section === 'users' && second) return { page: 'users', id: second, ...findTab(CLASS_TABS, third) };
  if (section === 'tasks') return { page: 'tasks', ...findTab(TASKS_TABS, second), ...(third && { subject: third }) };
  if (section === 'lessons') return { page: 'lessons', ...findTab(LESSONS_TABS, second) };
  return { page: section };
}

function findTab<Tab extends string>(tabs: readonly Tab[], name: string | undefined): { tab?: Tab } {
  const tab = tabs.find((candidate) => candidate === name);
  return tab === undefined ? {} : { tab };
}

function decodeSegment(segment: string): string | undefined {
  try {
    return decodeURIComponent(segment);
  } catch {
    return undefined;
  }
}
