// View state: the current page, the open dialog and screen reader announcements.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type {
  AppSize,
  ApiError,
  BackupExpiry,
  BackupInfo,
  BackupJob,
  BackupLocation,
  Firewall,
  HostAddress,
  HostOutcome,
  HostLink,
  InstanceAction,
  InstanceRequest,
  InterfaceChange,
  LostInstance,
  NamedLanNetwork,
  NamedProject,
  OffsiteCopy,
  PhysicalDisk,
  PoolSummary,
  PowerAction,
  ProxySettings,
  Registry,
  RemoteTarget,
  RestorePoint,
  SavedUser,
  StackTemplate,
  Template,
  UpsSettings,
  User,
  WaitingHost,
} from '../api/generated/contract';
import type { FirewallSubject } from '../domain/firewall';
import type { AddablePart, HardwareTarget } from '../domain/hardware';
import type { InstanceFilter } from '../domain/instanceTable';
import type { Message } from '../domain/message';
import type { Transport } from '../domain/ports';
import { HOME, type Route } from '../domain/route';
import type { Account, SchoolClass } from '../domain/users';
import type { UnlistedHost } from '../domain/unlistedHosts';

/** The subjects of the forms that edit an instance. */
export type InstanceEditSubject = 'name' | 'compute' | 'hypervisor' | 'group' | 'access' | 'ssh_keys' | 'start_order';

/** Identifies a modal dialog and its arguments. */
export type OpenDialog =
  /**
   * Add a host. `again` is the address of a pool host to log in to anew; `upgrade` is a host to
   * upgrade.
   */
  | { readonly kind: 'add_host'; readonly again?: HostAddress; readonly upgrade?: string }
  /** Uninstall host-runner from a host. */
  | { readonly kind: 'uninstall'; readonly host: string }
  /** Remove a host from the pool. */
  | { readonly kind: 'remove_host'; readonly host: string }
  | { readonly kind: 'remove_unlisted_host'; readonly host: UnlistedHost }
  /** Replace a host; by default, one that is unreachable. */
  | { readonly kind: 'replace_host'; readonly host?: string }
  | { readonly kind: 'onboard_host'; readonly pc?: WaitingHost }
  | { readonly kind: 'recover_quorum' }
  | { readonly kind: 'self_test' }
  | { readonly kind: 'new_app'; readonly dropped?: NamedProject; readonly size?: AppSize; readonly host?: string | undefined }
  | { readonly kind: 'edit_app' | 'app_settings' | 'edit_container'; readonly id: string }
  | { readonly kind: 'leave_cluster_network'; readonly host: string }
  /** Shut down, suspend or reboot a host. */
  | { readonly kind: 'power'; readonly host: string; readonly action: PowerAction }
  /** Join hosts to the cluster network. `from` is the dialog that requires this, and is reopened afterwards. */
  | { readonly kind: 'join_cluster_network'; readonly from?: OpenDialog | undefined }
  /** Preview a host's drain and put the host in maintenance mode. */
  | { readonly kind: 'enter_maintenance'; readonly host: string }
  /** Preview and start a rolling update of hosts. */
  | { readonly kind: 'update_hosts' }
  /** Set the UPS that a host monitors. */
  | { readonly kind: 'ups'; readonly host: string; readonly settings: UpsSettings | undefined }
  | { readonly kind: 'enable_ha' }
  | { readonly kind: 'disable_ha' }
  | { readonly kind: 'witness' }
  /** Create a service from an instance or template that the user selects. */
  | { readonly kind: 'new_service' }
  | { readonly kind: 'create_service'; readonly id: string }
  /** Create a service from a template instead of an instance. */
  | { readonly kind: 'create_service_from_template'; readonly template: Template; readonly host: string }
  /** Enable the ingress gateway on a host. */
  | { readonly kind: 'enable_ingress'; readonly host: string }
  /** Expose an instance or a service through an ingress gateway. `port` is the instance port to suggest. */
  | { readonly kind: 'expose_port'; readonly id: string; readonly port?: number }
  /** Configure a service's scheduled scaling. */
  | { readonly kind: 'scheduled_scaling'; readonly id: string }
  /** Configure the cost of a service's members on rented hosts. */
  | { readonly kind: 'cloud_bursting'; readonly id: string }
  | { readonly kind: 'health_check'; readonly id: string }
  /** Set a service's member count. */
  | { readonly kind: 'scale_service'; readonly id: string }
  /** Enable TLS for a service. */
  | { readonly kind: 'certificate'; readonly id: string; readonly domain?: string | undefined }
  /** Configure the virtual IP shared by all services. */
  | { readonly kind: 'virtual_ip' }
  /** Delete a service and its members. */
  | { readonly kind: 'delete_service'; readonly id: string }
  /** Start a rolling update of a service. */
  | { readonly kind: 'rolling_update'; readonly id: string }
  /** Remove one member from a stateful service. */
  | { readonly kind: 'remove_member'; readonly id: string }
  /** Start a stack. */
  | { readonly kind: 'start_stack'; readonly template: StackTemplate }
  /** Show the passwords of, or delete, the stack that contains this service. */
  | { readonly kind: 'stack_passwords' | 'delete_stack'; readonly id: string }
  /** In the practice pool: change an instance's load or size. */
  | { readonly kind: 'practice_load' | 'practice_resize'; readonly id?: string }
  /** In the practice pool: change the traffic of a group or service. */
  | { readonly kind: 'practice_traffic'; readonly group?: string }
  | { readonly kind: 'palette' }
  /** Confirm an action on one or more instances. */
  /** `warning` is a consequence that only the caller knows. */
  | { readonly kind: 'bulk_action'; readonly action: InstanceAction; readonly ids: readonly string[]; readonly warning?: Message }
  /** The recycle bin. */
  | { readonly kind: 'recycle_bin' }
  /** Add an image. `source` is the initial URL or path, such as that of a dropped file. */
  | { readonly kind: 'add_image'; readonly source: string }
  /** Edit a container registry, or without `stored` add one. `takenNames` are those of the others. */
  | { readonly kind: 'registry'; readonly stored: Registry | undefined; readonly takenNames: readonly string[] }
  | { readonly kind: 'lan_network'; readonly stored: NamedLanNetwork | undefined; readonly takenNames: readonly string[] }
  | { readonly kind: 'host_interface'; readonly host: string; readonly links: readonly HostLink[]; readonly action: InterfaceChange['action'] }
  | { readonly kind: 'proxy'; readonly stored: ProxySettings | undefined }
  /** Save an instance's first disk as an image, from its current state or from a snapshot. */
  | { readonly kind: 'save_image'; readonly id: string; readonly snapshot: string | undefined }
  /** Save an instance as files for another hypervisor, from its current state or from a snapshot. */
  | { readonly kind: 'export'; readonly id: string; readonly snapshot: string | undefined }
  | { readonly kind: 'take_snapshot' | 'snapshot_schedule'; readonly id: string }
  /** Roll an instance back to a snapshot, or delete the snapshot. */
  | { readonly kind: 'rollback' | 'delete_snapshot'; readonly id: string; readonly snapshot: string }
  /** Clone an instance, from its current state or from a snapshot. */
  | { readonly kind: 'clone'; readonly id: string; readonly snapshot: string | undefined }
  /** Start a rehearsal. `point` preselects a restore point, which `host` has listed. */
  | { readonly kind: 'rehearse'; readonly ids: readonly string[]; readonly point?: { readonly host: string; readonly takenAt: string } }
  | { readonly kind: 'extend_rehearsal'; readonly rehearsal: string }
  /** Migrate an instance. `to` preselects the destination, such as the host that it was dropped on. */
  | { readonly kind: 'migrate'; readonly id: string; readonly to: string | undefined }
  /** Move an instance to another pool. */
  | { readonly kind: 'pool_move'; readonly id: string }
  /** Rename `pool`, or without it create a pool. */
  | { readonly kind: 'pool_name'; readonly pool?: PoolSummary }
  | { readonly kind: 'forget_pool'; readonly pool: PoolSummary }
  /** Enable replication for an instance. */
  | { readonly kind: 'replication'; readonly id: string }
  /** Enable replication for several instances. `to` preselects the target host, and `intervalMinutes` the schedule. */
  | { readonly kind: 'bulk_replication'; readonly ids: readonly string[]; readonly to?: string; readonly intervalMinutes?: number }
  /** Edit a user, or without `user` add one. */
  | { readonly kind: 'edit_user'; readonly user?: User }
  | { readonly kind: 'issue_links'; readonly users: readonly User[] }
  /** Show new personal secrets, which exist nowhere else. */
  | { readonly kind: 'access_slips'; readonly issued: readonly SavedUser[] }
  /** Remove users. With `className`, they are all the members of that class. */
  | { readonly kind: 'remove_users'; readonly accounts: readonly Account[]; readonly className?: string }
  | { readonly kind: 'change_owner'; readonly id: string; readonly users: readonly User[] }
  /** Add students to a class, or without `existing` create one. */
  | { readonly kind: 'enroll_students'; readonly existing?: SchoolClass }
  | { readonly kind: 'class_end_date'; readonly schoolClass: SchoolClass }
  /** Fail over a failed host's instances to their replicas manually. */
  | { readonly kind: 'manual_failover'; readonly host: string }
  /** Upload a file to an instance. */
  | { readonly kind: 'send_file'; readonly id: string }
  /** Back up one instance now. */
  | { readonly kind: 'back_up'; readonly id: string }
  /** Create a backup job, or edit `job`. */
  | { readonly kind: 'backup_job'; readonly job?: BackupJob }
  /** Delete a backup job by way of `host`. */
  | { readonly kind: 'delete_backup_job'; readonly job: BackupJob; readonly host: string }
  /** Browse the files in a backup by way of `host`. */
  | { readonly kind: 'backup_files'; readonly host: string; readonly backup: BackupInfo; readonly place: BackupLocation }
  /** Add an S3 or SFTP target by way of `host`, or edit `target`. */
  | { readonly kind: 'backup_target'; readonly host: string; readonly target?: RemoteTarget }
  | { readonly kind: 'delete_backup_target'; readonly host: string; readonly target: RemoteTarget }
  /** Configure the off-site copy of a backup job by way of `host`. */
  | { readonly kind: 'backup_target_lock'; readonly host: string; readonly target: RemoteTarget; readonly days: number | undefined }
  | { readonly kind: 'offsite_copy'; readonly host: string; readonly job: BackupJob; readonly copy: OffsiteCopy | undefined }
  /** Change or confirm the expiry rule on `hosts`. `unconfirmed` backups predate it. */
  | { readonly kind: 'backup_expiry'; readonly hosts: readonly string[]; readonly expiry: BackupExpiry; readonly unconfirmed: number }
  | { readonly kind: 'delete_restore_point'; readonly host: string; readonly point: RestorePoint }
  /** Count a lost instance as deleted. `host` accepts the change. */
  | { readonly kind: 'give_up_instance'; readonly host: string; readonly instance: LostInstance }
  /** Show the runs of a backup job. */
  | { readonly kind: 'backup_runs'; readonly job: string; readonly name: string }
  /** Schedule the restore tests of a backup job. */
  | { readonly kind: 'restore_test_schedule'; readonly job: BackupJob }
  /** Edit the backup settings of a single host. */
  /**
   * Restore a backup on `host`. `instance` and `point` preselect it. With `fromOtherHost`, the backup was made by a
   * host that has failed.
   */
  | { readonly kind: 'restore'; readonly host: string; readonly instance?: string; readonly point?: string; readonly fromOtherHost?: true }
  | { readonly kind: 'pool_restore'; readonly host: string; readonly place: BackupLocation }
  /** List what a restore of the pool has left out. */
  | { readonly kind: 'pool_restore_problems'; readonly problems: readonly ApiError[] }
  /** Replace the recovery key on all hosts with one that `host` generates. */
  | { readonly kind: 'replace_recovery_key'; readonly host: string }
  /** Show a new backup recovery key, and any error that may have kept a host from accepting it. */
  | {
      readonly kind: 'recovery_key';
      readonly host: string;
      readonly key: string;
      readonly problem: ApiError | undefined;
      readonly others?: readonly HostOutcome[];
    }
  /** Add storage to a host. Without `host`, the dialog asks for one. */
  | { readonly kind: 'add_storage'; readonly host?: string }
  /** Erase `disk` for a new storage, or replace it in its mirror. `spares` are the host's other disks that may be erased. */
  | { readonly kind: 'use_disk' | 'replace_mirror_disk'; readonly host: string; readonly disk: PhysicalDisk; readonly spares: readonly PhysicalDisk[] }
  /** Preview and start the evacuation of the physical disk that holds `storage`. */
  | { readonly kind: 'evacuate_disk'; readonly host: string; readonly storage: string }
  | { readonly kind: 'overcommit' | 'memory_limit'; readonly host: string }
  /** Replace the key of the cephx user `user` for the storage with this ID. */
  | { readonly kind: 'replace_ceph_key'; readonly storage: string; readonly user: string }
  /** Edit one subject of an instance's settings: by default, its name and note. */
  | { readonly kind: 'edit_instance'; readonly id: string; readonly subject?: InstanceEditSubject }
  /** Move the disk at `index` to another storage pool. */
  | { readonly kind: 'delete_disk'; readonly id: string; readonly index: number }
  | { readonly kind: 'move_disk'; readonly id: string; readonly index: number }
  /** Add a disk to an instance, or grow the disk at `index`. */
  | { readonly kind: 'instance_disk'; readonly id: string; readonly index?: number }
  | { readonly kind: 'add_hardware'; readonly id: string; readonly target: HardwareTarget & { readonly part: AddablePart } }
  | { readonly kind: 'edit_hardware'; readonly id: string; readonly target: HardwareTarget }
  | { readonly kind: 'remove_hardware'; readonly id: string; readonly target: HardwareTarget }
  /** Add a port forward, or edit the one for port `guest`. Without `id`, the form asks for the instance. */
  | { readonly kind: 'port_forward'; readonly id?: string; readonly guest?: number; readonly transport?: Transport }
  | { readonly kind: 'remove_port_forward'; readonly id: string; readonly guest: number; readonly transport?: Transport }
  /** Edit the rule at `index` of `firewall`, or add one. */
  | { readonly kind: 'firewall_rule'; readonly subject: FirewallSubject; readonly firewall: Firewall; readonly index?: number }
  | { readonly kind: 'firewall_policy'; readonly subject: FirewallSubject; readonly firewall: Firewall }
  /** Configure automatic rebalancing and power saving. */
  | { readonly kind: 'automation' }
  | { readonly kind: 'what_if' }
  /** Choose where to import VMs from. `file` is a VM file that was dropped on the window. */
  | { readonly kind: 'import_source'; readonly file?: string }
  /** Review and start the import of VMs of the open source. Without `host`, they are placed automatically. */
  | { readonly kind: 'import_review'; readonly vms: readonly string[]; readonly host: string | null }
  /** Repeat the request of the import that creates the instance `id`. */
  | { readonly kind: 'import_resume'; readonly host: string; readonly id: string; readonly name: string }
  /** Import a template from a file. */
  | { readonly kind: 'template_file' }
  | { readonly kind: 'new_instance'; readonly template: Template | undefined; readonly host?: string; readonly image?: string };

export interface ViewState {
  readonly route: Route;
  /** Whether `route` took the place of the previous route in the history. */
  readonly replacesHistoryEntry: boolean;
  readonly dialog: OpenDialog | undefined;
  readonly isTaskDrawerOpen: boolean;
  /** The filter of each instance table, by host ID or `pool`. It outlives the page, so that Back returns to the same rows. */
  readonly instanceFilters: Readonly<Record<string, InstanceFilter>>;
  /** Whether the user has asked for the practice pool, which takes this session's place in the window. */
  readonly isPracticeOpen: boolean;
  /** Set when the user opens a console explicitly, so that it takes the keyboard focus. */
  readonly consoleFocusRequested: boolean;
  /** The latest screen reader announcement. `sequence` distinguishes repeats of the same text. */
  readonly announcement: { readonly text: string; readonly sequence: number };
  /** Opens a page. With `replace`, Back skips the current page, as it should if its object no longer exists. */
  readonly navigate: (route: Route, options?: { readonly replace?: boolean }) => void;
  /** Opens an instance's console and requests focus for it. */
  readonly openConsole: (id: string) => void;
  readonly clearConsoleFocusRequest: () => void;
  readonly openDialog: (dialog: OpenDialog | undefined) => void;
  readonly filterInstances: (scope: string, filter: InstanceFilter) => void;
  readonly showTaskDrawer: (open: boolean) => void;
  readonly showPractice: (open: boolean) => void;
  readonly announce: (text: string) => void;
}

export type ViewStore = UseBoundStore<StoreApi<ViewState>>;

export function createViewStore(): ViewStore {
  return create<ViewState>((set) => ({
    route: HOME,
    replacesHistoryEntry: false,
    dialog: undefined,
    isTaskDrawerOpen: false,
    instanceFilters: {},
    isPracticeOpen: false,
    consoleFocusRequested: false,
    announcement: { text: '', sequence: 0 },
    navigate: (route, { replace = false } = {}) => set({ route, replacesHistoryEntry: replace }),
    openConsole: (id) => set({ route: { page: 'instance', id, tab: 'console' }, replacesHistoryEntry: false, consoleFocusRequested: true }),
    clearConsoleFocusRequest: () => set({ consoleFocusRequested: false }),
    openDialog: (dialog) => set({ dialog }),
    filterInstances: (scope, filter) => set(({ instanceFilters }) => ({ instanceFilters: { ...instanceFilters, [scope]: filter } })),
    showTaskDrawer: (isTaskDrawerOpen) => set({ isTaskDrawerOpen }),
    showPractice: (isPracticeOpen) => set({ isPracticeOpen }),
    announce: (text) => set(({ announcement }) => ({ announcement: { text, sequence: announcement.sequence + 1 } })),
  }));
}

/** Converts a template to the request that creates an instance from it. */
export function toInstanceRequest({ name_prefix, spec }: Template): InstanceRequest {
  return { name_prefix, spec };
}
