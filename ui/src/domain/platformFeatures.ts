// The features that a platform may lack, and the pages and actions that depend on them. A real pool has all but lessons.
//
// `Platform.missingFeatures` names what a backend lacks. To hide a new control in the practice pool, give it a feature through
// `<IfSupported>`, `needs` or `session.supports`. `practiceCoverage.test.tsx` fails if a visible control sends a command that is not modelled.

import type { InstanceAction } from '../api/generated/contract';
import type { HostTab, InstanceTab, Route, Section } from './route';

export const PLATFORM_FEATURES = [
  /** Notifications, API tokens, updates and the inventory export. */
  'administration',
  'backups',
  'consoles',
  /** What needs a guest operating system: logins, restarts and reinstalls. */
  'guests',
  /** Editing an instance's name and devices. */
  'hardware',
  /** What needs a host's agent or SSH: its connection, power state, log, shell and system details. */
  'host_agents',
  /** Images, stacks and template files. */
  'images',
  'import',
  'incidents',
  /** A service's ports, request rates, schedules and rolling updates. */
  'load_balancers',
  'metrics',
  /** Pausing and cancelling migrations. */
  'migration_control',
  'networks',
  /** Replicating an instance without protecting it with HA. */
  'optional_failover',
  'recovery_report',
  'recycle_bin',
  'snapshots',
  'storage',
  'synchronous_replication',
  /** Tasks, the activity log and the audit log. */
  'tasks',
  /** Users, classes and the owners of instances. */
  'users',
] as const;

export type PlatformFeature = (typeof PLATFORM_FEATURES)[number] | 'lessons';

/** A list entry that exists only on a platform with the feature that it `needs`. */
export type Gated<Entry> = Entry & { readonly needs?: PlatformFeature | undefined };

type FeatureTable<Key extends string> = Readonly<Partial<Record<Key, PlatformFeature>>>;

export const SECTION_FEATURES: FeatureTable<Section> = {
  lessons: 'lessons',
  storage: 'storage',
  images: 'images',
  network: 'networks',
  backups: 'backups',
  users: 'users',
  tasks: 'tasks',
};

export const INSTANCE_TAB_FEATURES: FeatureTable<InstanceTab> = {
  containers: 'guests',
  console: 'consoles',
  display: 'consoles',
  metrics: 'metrics',
  hardware: 'hardware',
  network: 'networks',
  firewall: 'networks',
  snapshots: 'snapshots',
  backups: 'backups',
  tasks: 'tasks',
};

export const HOST_TAB_FEATURES: FeatureTable<HostTab> = {
  metrics: 'metrics',
  storage: 'storage',
  disks: 'storage',
  network: 'networks',
  devices: 'hardware',
  shell: 'host_agents',
  logs: 'host_agents',
  system: 'host_agents',
  tasks: 'tasks',
};

export const INSTANCE_ACTION_FEATURES: FeatureTable<InstanceAction> = { restart: 'guests', force_stop: 'guests', reset: 'guests' };

/** Returns the feature that a route's page or tab needs, if any. */
export function featureOfRoute(route: Route): PlatformFeature | undefined {
  if (route.page === 'instance') return route.tab && INSTANCE_TAB_FEATURES[route.tab];
  if (route.page === 'host') return route.tab && HOST_TAB_FEATURES[route.tab];
  return SECTION_FEATURES[route.page];
}
