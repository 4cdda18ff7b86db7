// The section of the manual for each page of the console and for each kind of problem. The tables are exhaustive, so a
// new page or problem does not compile without its entry, and `manual.test.ts` checks that each section exists.

import type { Problem } from '../api/generated/contract';
import type { HostTab, InstanceTab, LessonsTab, PoolPanel, Route, Section, TasksTab } from './route';

/** A page of `host-runner/docs` as HTML, and optionally the anchor of one of its headings. */
export type ManualAddress = `${string}.html` | `${string}.html#${string}`;

/** A problem that an agent reports, or one that the console detects. */
export type ProblemKind =
  | Problem['kind']
  | 'backups_failed'
  | 'clock_differs'
  | 'cluster_network_down'
  | 'duplicate_instance'
  | 'failback_pending'
  | 'failover_capacity'
  | 'host_refused'
  | 'host_unreachable'
  | 'hosts_not_added'
  | 'incident'
  | 'no_quorum'
  | 'notification_failed'
  | 'protection_lost'
  | 'quorum_at_risk'
  | 'replica_out_of_sync'
  | 'service_degraded';

type AddressTable<Key extends string> = Readonly<Record<Key, ManualAddress>>;

export const MANUAL_CONTENTS: ManualAddress = 'index.html';
export const MANUAL_PASSWORD_RESET: ManualAddress = 'console.html#reset-a-forgotten-password';

const BY_PAGE: AddressTable<Exclude<Section, 'tasks' | 'lessons'> | 'class' | 'lab'> = {
  pool: 'console.html#pages',
  instances: 'instances.html',
  hosts: 'hosts.html',
  services: 'services.html',
  storage: 'storage.html',
  images: 'images.html',
  network: 'networking.html',
  backups: 'backups.html',
  ha: 'high-availability.html',
  users: 'users.html',
  class: 'teaching.html#teach',
  lab: 'teaching.html#labs',
  settings: 'console.html#settings',
};

const BY_POOL_PANEL: AddressTable<PoolPanel> = {
  plan: 'planning.html#plan-in-the-console',
  simulation: 'planning.html#simulate-migrations',
  import: 'images.html#import-vms',
};

const BY_INSTANCE_TAB: AddressTable<InstanceTab> = {
  overview: 'instances.html',
  containers: 'apps.html#use-an-app',
  console: 'instances.html#log-in-to-an-instance',
  display: 'instances.html#log-in-to-an-instance',
  metrics: 'monitoring.html#view-the-metrics-history',
  hardware: 'hardware.html',
  network: 'networking.html#forward-a-port',
  firewall: 'networking.html#set-firewall-rules',
  snapshots: 'storage.html#take-a-snapshot',
  backups: 'restore.html#restore-an-instance',
  ha: 'high-availability.html#enable-replication',
  tasks: 'monitoring.html#an-instances-history',
};

const BY_HOST_TAB: AddressTable<HostTab> = {
  overview: 'hosts.html',
  instances: 'instances.html',
  metrics: 'monitoring.html#view-the-metrics-history',
  storage: 'storage.html#add-storage',
  disks: 'storage.html#use-a-disk',
  network: 'networking.html#join-hosts-to-the-cluster-network',
  devices: 'hardware.html#pass-a-device-through',
  shell: 'hosts.html#prepare-a-host-for-maintenance',
  logs: 'troubleshooting.html#collect-logs-and-other-information',
  system: 'hosts.html#requirements',
  tasks: 'monitoring.html#follow-tasks',
};

const BY_TASKS_TAB: AddressTable<TasksTab> = {
  tasks: 'monitoring.html#follow-tasks',
  events: 'monitoring.html#follow-tasks',
  incidents: 'high-availability.html#follow-an-incident',
  audit: 'hosts.html#view-the-audit-log',
};

const BY_LESSONS_TAB: AddressTable<LessonsTab> = {
  course: 'teaching.html#what-a-student-does',
  guides: 'teaching.html#prepare-and-present',
  results: 'teaching.html#collect-results',
  own: 'teaching.html#use-your-own-lesson',
};

/** A problem without a section of its own leads to its table under "Health problems". */
export const MANUAL_BY_PROBLEM: AddressTable<ProblemKind> = {
  lacks: 'troubleshooting.html#health-problems',
  disk_almost_full: 'storage.html#see-what-uses-the-space',
  disk_filling: 'storage.html#see-what-uses-the-space',
  array_degraded: 'troubleshooting.html#health-problems',
  disk_failing: 'storage.html#evacuate-a-disk',
  storage_failover: 'high-availability.html#when-a-disk-dies',
  instance_io_errors: 'storage.html#check-a-disks-health',
  interface_hung: 'troubleshooting.html#health-problems',
  cluster_link_down: 'networking.html#add-a-second-link',
  filesystem_damaged: 'troubleshooting.html#health-problems',
  storage_lost: 'storage.html#unavailable-storage',
  ceph_unhealthy: 'storage.html#check-health-and-capacity',
  memory_pressure: 'troubleshooting.html#health-problems',
  images_not_copied: 'troubleshooting.html#health-problems',
  memory_overcommitted: 'hosts.html#memory-of-other-programs',
  memory_shortage: 'instances.html#guarantee-part-of-the-memory',
  clock_unset: 'limits.html#wrong-clocks',
  clock_skew: 'limits.html#wrong-clocks',
  clock_jumped: 'limits.html#wrong-clocks',
  clock_differs: 'limits.html#wrong-clocks',
  ups_on_battery: 'updates.html#shut-down-on-a-low-ups-battery',
  ups_unreachable: 'updates.html#shut-down-on-a-low-ups-battery',
  ups_shutdown: 'updates.html#shut-down-on-a-low-ups-battery',
  certificate_not_renewed: 'console.html#certificates',
  restart_pending: 'updates.html#reboot-a-host-for-updates',
  notification_failed: 'monitoring.html#troubleshoot-a-delivery',

  host_refused: 'troubleshooting.html#hosts',
  host_unreachable: 'troubleshooting.html#the-app-cannot-connect-to-a-host',
  hosts_not_added: 'hosts.html#add-a-host',
  cluster_network_down: 'troubleshooting.html#a-cluster-peer-is-unreachable',

  instance_failed: 'troubleshooting.html#instances',
  restore_stalled: 'restore.html#while-the-data-arrives',
  rehearsal_expiring: 'restore.html#rehearse-a-change',
  shutdown_overdue: 'instances.html#if-a-guest-does-not-shut-down',
  power_cut: 'updates.html#change-the-shutdown-timeout',
  names_unavailable: 'networking.html#when-a-name-does-not-answer',
  app_failing: 'apps.html#when-an-app-stops-working',
  app_update_failed: 'apps.html#update-an-app',
  duplicate_address: 'troubleshooting.html#health-problems',
  duplicate_instance: 'troubleshooting.html#health-problems',
  service_degraded: 'troubleshooting.html#services',
  ledger_damaged: 'formats.html#instance-database',
  changes_overruled: 'hosts.html#simultaneous-changes',
  duplicate_names: 'hosts.html#simultaneous-changes',
  defaults_changed: 'CHANGELOG.html#changed-defaults',
  revocation_unconfirmed: 'users.html#revocation',
  state_file_damaged: 'formats.html#state-files',
  agent_errors: 'troubleshooting.html#collect-logs-and-other-information',

  backups_failed: 'backups.html#check-the-last-backups',
  backups_late: 'backups.html#check-the-last-backups',
  backups_stay: 'troubleshooting.html#health-problems',
  backups_need_earlier_key: 'backups.html#replace-the-recovery-key',
  backups_damaged: 'backups.html#check-and-repair-a-repository',
  backup_settings_unreadable: 'backups.html#recover-unreadable-backup-settings',
  instances_not_backed_up: 'troubleshooting.html#health-problems',
  instances_lost: 'high-availability.html#recover-or-give-up-a-lost-instance',
  backup_lock_failing: 'backups.html#when-locking-fails',
  offsite_copy_failing: 'backups.html#keep-an-off-site-copy',
  offsite_copy_late: 'backups.html#keep-an-off-site-copy',
  restore_test_failed: 'backups.html#test-that-backups-restore',
  restore_tests_overdue: 'backups.html#test-that-backups-restore',
  protection_lost: 'high-availability.html#check-what-a-change-costs',

  replication_failing: 'troubleshooting.html#replication-is-failing-or-late',
  replication_late: 'troubleshooting.html#replication-is-failing-or-late',
  replica_out_of_sync: 'high-availability.html#synchronous-replication',
  ha_unavailable: 'troubleshooting.html#health-problems',
  ha_voters_missing: 'high-availability.html#requirements',
  ha_voter_failing: 'troubleshooting.html#health-problems',
  witness_unavailable: 'high-availability.html#let-a-nas-cast-the-third-vote',
  watchdog_unavailable: 'high-availability.html#failover-and-fencing',
  machine_silent: 'high-availability.html#failover-and-fencing',
  no_quorum: 'high-availability.html#recover-from-a-loss-of-quorum',
  quorum_at_risk: 'high-availability.html#requirements',
  failover_capacity: 'high-availability.html#check-what-a-host-failure-would-do',
  failback_pending: 'high-availability.html#fail-back-after-an-outage',
  incident: 'high-availability.html#follow-an-incident',

  // The agent is newer than the console.
  unknown: 'CHANGELOG.html#upgrade-a-pool',
};

/** The sections that a card links to, because the link of its page leads elsewhere. */
export const MANUAL_BY_TOPIC = {
  storage_choice: 'storage.html#choose-where-data-goes',
  mirrors: 'storage.html#mirror-two-disks',
  disk_health: 'storage.html#check-a-disks-health',
  pool_images: 'images.html#images-in-a-pool',
  image_sources: 'images.html#registries-and-the-proxy',
} as const satisfies AddressTable<string>;

export type ManualTopic = keyof typeof MANUAL_BY_TOPIC;

/** Returns the section that describes a route's page, tab or panel. */
export function manualAddressOf(route: Route): ManualAddress {
  switch (route.page) {
    case 'pool':
      return route.panel === undefined ? BY_PAGE.pool : BY_POOL_PANEL[route.panel];
    case 'instance':
      return BY_INSTANCE_TAB[route.tab ?? 'overview'];
    case 'host':
      return BY_HOST_TAB[route.tab ?? 'overview'];
    case 'tasks':
      return BY_TASKS_TAB[route.tab ?? 'tasks'];
    case 'lessons':
      return BY_LESSONS_TAB[route.tab ?? 'course'];
    case 'users':
      if (route.tab === 'lab') return BY_PAGE.lab;
      return route.id === undefined ? BY_PAGE.users : BY_PAGE.class;
    default:
      return BY_PAGE[route.page];
  }
}

/** Lists every address that the console links to. */
export function listManualAddresses(): readonly ManualAddress[] {
  const tables = [BY_PAGE, BY_POOL_PANEL, BY_INSTANCE_TAB, BY_HOST_TAB, BY_TASKS_TAB, BY_LESSONS_TAB, MANUAL_BY_PROBLEM, MANUAL_BY_TOPIC];

  return [MANUAL_CONTENTS, MANUAL_PASSWORD_RESET, ...tables.flatMap((table) => Object.values(table))];
}

/** Returns the URL of an address, relative to the console's page. */
export function manualUrl(address: ManualAddress): string {
  return `manual/${address}`;
}
