// Generated from Rust: src-tauri/crates/millpond-backend/src/contract, host-runner/crates/shared/api and host-runner/crates/shared/planner. Do not edit.
// To regenerate: make generate

/**
 * Body of `POST /api/account`. The response has the new recovery codes, if there are any.
 */
export type AccountChange = { "kind": "add_passkey", name: string, ceremony: string, credential: unknown, } | { "kind": "remove_passkey", id: string, } | { "kind": "set_password", password: string, totp_secret: string, code: string, } | { "kind": "set_authenticator", totp_secret: string, code: string, } | { "kind": "remove_password" } | { "kind": "end_session", id: string, };

/**
 * Response of `GET /api/account`.
 */
export type AccountOverview = { passkeys: Array<PasskeySummary>, 
/**
 * The number of unused recovery codes, or `null` if the user has no password.
 */
recovery_codes: number | null, current_session: WebSession, other_sessions: Array<WebSession>, };

/**
 * What to request from an ACME certificate authority.
 */
export type AcmeOrder = { 
/**
 * 1 to 20 DNS names. The authority must reach port 80 of any host under each.
 */
domains: Array<string>, 
/**
 * URL of the authority's directory. Defaults to that of Let's Encrypt.
 */
directory: string | null, 
/**
 * A root certificate to trust for that URL, in PEM format.
 */
directory_ca: string | null, };

/**
 * An entry in the activity log.
 */
export type ActivityEntry = { 
/**
 * Increases with every entry.
 */
id: number, 
/**
 * Time of the event, by the desktop's clock.
 */
at: Timestamp, kind: ActivityKind, 
/**
 * Name of the host at the time.
 */
machine: string | null, 
/**
 * Name of the instance or service at the time.
 */
instance: string | null, 
/**
 * Lets the UI link to the instance while it exists.
 */
instance_id: string | null, 
/**
 * Duration, if relevant (boot time).
 */
took_ms: number | null, 
/**
 * For a scaled service: the old and new member counts, and the reason.
 */
change?: ScalingEvent, 
/**
 * For a rollback or a restore: where the data came from.
 */
restoration?: Restoration, 
/**
 * Set for failed instances, connections and commands.
 */
error: ApiError | null, 
/**
 * Identifies the request in the agent's log.
 */
request_id: string | null, };

/**
 * Type of an activity log entry.
 */
export type ActivityKind = "machine_added" | "machine_removed" | "machine_connected" | "machine_unreachable" | "machine_restarts" | "machine_asleep" | "machine_booted" | "instance_created" | "instance_started" | "instance_ready" | "instance_stopped" | "instance_failed" | "instance_reset" | "instance_deleted" | "instance_rolled_back" | "instance_restored" | "instance_left" | "member_left" | "service_scaled" | "instance_moved" | "instance_recovered" | "snapshot_taken" | "command_refused";

/**
 * A page of the activity log.
 */
export type ActivityPage = { 
/**
 * Newest first.
 */
entries: Array<ActivityEntry>, 
/**
 * Whether older entries exist.
 */
more: boolean, };

/**
 * Outcome of an attempt to add a host.
 */
export type AddHostOutcome = { "outcome": "added", machine: PoolHost, } | { "outcome": "confirm_host_key", question: UnknownHostKey, } | { "outcome": "password_needed", 
/**
 * The login that needs a password, as `user@host:port`. It may belong to a jump host.
 */
login: string, 
/**
 * Whether a password was provided and rejected.
 */
refused: boolean, 
/**
 * Keys that could not be tried, each with the reason and the remedy.
 */
left: Array<string>, } | { "outcome": "questions_asked", questions: LoginChallenge, } | { "outcome": "install_needed", question: InstallProposal, } | { "outcome": "passphrase_needed", path: string, 
/**
 * Whether a passphrase was provided and is wrong.
 */
refused: boolean, };

/**
 * A request to add a host, with the credentials that earlier attempts asked for.
 */
export type AddHostRequest = { address: HostAddress, 
/**
 * Display name; defaults to the host's own name.
 */
name: string | null, answers: LoginCredentials, };

/**
 * An instance in an incident.
 */
export type AffectedInstance = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Progress of its recovery.
 */
state: AffectedState, 
/**
 * The host that has the instance, or that is to start it.
 */
host: NamedHost, 
/**
 * Seconds of writes that the failover lost. `null` before a failover, and after a restore from backup.
 */
lost_s: number | null, 
/**
 * Time of the last backup from before the failure, if it has newer data than the instance continued with.
 */
newer_backup_at?: Timestamp, 
/**
 * Why the start failed.
 */
error: string | null, 
/**
 * Whether its replication and HA work again, as far as it has any.
 */
is_protected: boolean, };

/**
 * Progress of an instance in an incident.
 */
export type AffectedState = "waiting" | "starting" | "failed_over" | "resumed" | "replica_lost" | "not_protected" | "replica_stale" | "replica_unreachable" | "failover_suspended" | "start_failed" | "lost" | "gone" | "unknown";

/**
 * An affinity or anti-affinity rule.
 */
export type Affinity = { 
/**
 * Affinity or anti-affinity.
 */
kind: AffinityKind, 
/**
 * What the rule refers to.
 */
target: AffinityTarget, 
/**
 * If true, a host that violates the rule is rejected; otherwise it only scores lower.
 */
hard: boolean, };

/**
 * Affinity or anti-affinity.
 */
export type AffinityKind = "together" | "apart";

/**
 * What an affinity or anti-affinity rule refers to.
 */
export type AffinityTarget = { "of": "instance", 
/**
 * Instance ID.
 */
id: string, } | { "of": "group", 
/**
 * Group name.
 */
name: string, } | { "of": "tag", 
/**
 * Tag name.
 */
name: string, } | { "of": "site", 
/**
 * Site name.
 */
name: string, } | { "of": "unknown" };

/**
 * What happens to an instance once it is imported.
 */
export type AfterImport = "stay_stopped" | "test_boot" | "start";

/**
 * Body of every error response. Each error code documents the keys of its details.
 */
export type ApiError = { 
/**
 * Stable error code for programs.
 */
code: ErrorCode, 
/**
 * English message that names the cause and, if there is one, the remedy.
 */
message: string, 
/**
 * Structured details, by key.
 */
details: { [key in string]: DetailValue }, };

/**
 * Tells which members of an instance a program knows. Every release that adds one raises the number.
 */
export type ApiRevision = number;

/**
 * A command from the UI.
 *
 * A host argument is the host's id in this desktop's pool, unless stated otherwise. A command on an instance
 * names the host that has the instance. A command on a service or stack can name any host that knows the
 * service or stack.
 */
export type AppCommand = { "name": "window_open", "args": Record<symbol, never> } | { "name": "pool_get", "args": Record<symbol, never> } | { "name": "templates_list", "args": Record<symbol, never> } | { "name": "template_save", "args": { title: string, request: InstanceRequest, } } | { "name": "template_remove", "args": { id: string, } } | { "name": "template_export", "args": { id: string, with_scripts: boolean, } } | { "name": "template_file_get", "args": { id: string, with_scripts: boolean, } } | { "name": "template_file_parse", "args": { name: string, base64: string, } } | { "name": "template_read", "args": { 
/**
 * Path on this computer.
 */
path: string, } } | { "name": "placement_preview", "args": { request: InstanceRequest, 
/**
 * Whether the instance already exists and would be migrated, in which case its image is transferred
 * with it.
 */
moves?: boolean, } } | { "name": "placement_reserve", "args": { request: InstanceRequest, } } | { "name": "instance_create", "args": { 
/**
 * UUIDv7, generated by the UI.
 */
id: string, 
/**
 * If absent, the best host is chosen.
 */
machine: string | null, request: InstanceRequest, } } | { "name": "batch_preview", "args": { batch: InstanceBatch, } } | { "name": "batch_create", "args": { batch: InstanceBatch, } } | { "name": "instance_act", "args": { machine: string, instance: string, action: InstanceAction, } } | { "name": "instances_act", "args": { batch: string, action: InstanceAction, instances: Array<string>, } } | { "name": "instances_replicate", "args": { batch: string, targets: Array<ReplicationTarget>, } } | { "name": "rehearsal_preview", "args": { host: string, instances: Array<string>, as_of: Timestamp | null, } } | { "name": "rehearsal_start", "args": { batch: string, host: string, instances: Array<string>, as_of: Timestamp | null, lifetime_s: number, } } | { "name": "rehearsal_extend", "args": { rehearsal: string, lifetime_s: number, } } | { "name": "labs_reset", "args": { batch: string, host: string, users: Array<string>, } } | { "name": "batch_progress", "args": { batch: string, } } | { "name": "batch_cancel", "args": { batch: string, } } | { "name": "image_save", "args": { host: string, instance: string, image: string, title: string, replace: boolean, snapshot: string | null, 
/**
 * Whether a running guest's keys and machine ID are left out.
 */
without_identity: boolean, } } | { "name": "instance_snapshot", "args": { machine: string, instance: string, action: SnapshotAction, } } | { "name": "group_firewalls_list", "args": Record<symbol, never> } | { "name": "group_firewall_set", "args": { group: string, request: SetFirewall, } } | { "name": "host_storage", "args": { machine: string, action: StorageAction, } } | { "name": "host_backups", "args": { machine: string, action: BackupAction, } } | { "name": "backups_find", "args": { machine: string, 
/**
 * Where to search, if not in the host's own backup target.
 */
place: BackupLocation, } } | { "name": "host_add", "args": { request: AddHostRequest, } } | { "name": "host_add_from_package", "args": { request: AddHostRequest, package: string, } } | { "name": "host_onboard", "args": { host: string, request: OnboardHost, } } | { "name": "stick_save", "args": { host: string, } } | { "name": "host_remove", "args": { machine: string, } } | { "name": "host_drain_set", "args": { machine: string, draining: boolean, } } | { "name": "maintenance_enter", "args": { host: string, 
/**
 * A recently generated drain plan for the host that strands no instance.
 */
plan: string, } } | { "name": "maintenance_exit", "args": { host: string, } } | { "name": "host_reconnect", "args": { machine: string, 
/**
 * Credentials that the user has just provided.
 */
answers: LoginCredentials, 
/**
 * Id of the agent to accept in place of the known one, if the connection was refused because the
 * agent changed.
 */
accepted_agent?: string, } } | { "name": "login_answer", "args": { questions: string, 
/**
 * One answer per prompt.
 */
answers: Array<string>, } } | { "name": "agent_install", "args": { answer: InstallConfirmation, } } | { "name": "agent_install_cancel", "args": { question: string, } } | { "name": "agent_upgrade", "args": { machine: string, } } | { "name": "agent_upgrade_with_login", "args": { host: string, login: AddHostRequest, 
/**
 * An upload to the web console. If absent, the host gets the agent of the host that serves the console.
 */
package: string | null, } } | { "name": "agent_uninstall", "args": { request: UninstallRequest, } } | { "name": "host_suggest", "args": Record<symbol, never> } | { "name": "host_power_set", "args": { machine: string, action: PowerAction, } } | { "name": "pool_members_list", "args": { machine: string, } } | { "name": "quorum_recover", "args": { machine: string, failed: Array<string>, } } | { "name": "unlisted_host_remove", "args": { machine: string, agent: string, } } | { "name": "host_wake", "args": { machine: string, } } | { "name": "cluster_network_join", "args": { machines: Array<string>, } } | { "name": "service_set", "args": { 
/**
 * Host that receives the request.
 */
machine: string, 
/**
 * Id of the service, generated by the caller.
 */
service: string, spec: ServiceSpec, } } | { "name": "service_scale", "args": { machine: string, service: string, scale: ServiceScale, } } | { "name": "service_schedule_set", "args": { machine: string, service: string, 
/**
 * Replaces the existing schedule.
 */
hours: Array<ScalingSchedule>, } } | { "name": "service_budget_set", "args": { machine: string, service: string, 
/**
 * `null` if no host incurs a cost.
 */
rent: ServiceBudget | null, } } | { "name": "service_check_path", "args": { host: string, service: string, } } | { "name": "service_check_path_set", "args": { host: string, service: string, path: string | null, } } | { "name": "service_public_set", "args": { machine: string, service: string, public: boolean, } } | { "name": "service_roll_out", "args": { machine: string, service: string, member: MemberUpdate, } } | { "name": "service_roll_back", "args": { machine: string, service: string, } } | { "name": "compose_built_in", "args": Record<symbol, never> } | { "name": "compose_catalog", "args": Record<symbol, never> } | { "name": "compose_read", "args": { path: string, } } | { "name": "compose_review", "args": { project: AppProject, } } | { "name": "compose_app_launch", "args": { id: string, host: string | null, launch: AppLaunch, } } | { "name": "compose_app_create", "args": { id: string, host: string | null, name: string, project: AppProject, size: AppSize, } } | { "name": "compose_app_definition", "args": { host: string, id: string, } } | { "name": "compose_app_apply", "args": { host: string, id: string, definition: AppDefinition, } } | { "name": "compose_app_deploy", "args": { host: string, id: string, project: AppProject, } } | { "name": "stack_templates", "args": Record<symbol, never> } | { "name": "stack_plan", "args": { 
/**
 * Host that receives the request. Members are placed on it and on its cluster network peers.
 */
machine: string, template: StackTemplate, } } | { "name": "stack_start", "args": { 
/**
 * Host that receives the request. Members are placed on it and on its cluster network peers.
 */
machine: string, template: StackTemplate, } } | { "name": "stack_kubeconfig", "args": { machine: string, stack: string, 
/**
 * Address at which the user's computer reaches the pool's load balancer.
 */
server: string, } } | { "name": "stack_secrets", "args": { machine: string, stack: string, } } | { "name": "ingress_enable", "args": { machine: string, } } | { "name": "ingress_ports_set", "args": { 
/**
 * Agent id of the gateway.
 */
door: string, 
/**
 * Replaces the existing ports.
 */
ports: Array<IngressPort>, } } | { "name": "ingress_disable", "args": { 
/**
 * Agent id of the gateway.
 */
door: string, } } | { "name": "ha_enable", "args": Record<symbol, never> } | { "name": "ha_disable", "args": Record<symbol, never> } | { "name": "automation_set", "args": { change: SetPoolAutomation, } } | { "name": "tokens_list", "args": Record<symbol, never> } | { "name": "token_create", "args": { token: CreateToken, } } | { "name": "token_revoke", "args": { id: string, } } | { "name": "users_list", "args": Record<symbol, never> } | { "name": "users_save", "args": { request: SetUsers, } } | { "name": "user_secret_issue", "args": { id: string, } } | { "name": "users_remove", "args": { batch: string, users: Array<string>, delete_instances: boolean, } } | { "name": "roster_decode", "args": { base64: string, language: string, } } | { "name": "class_preview", "args": { class: ClassSettings, roster: string, } } | { "name": "class_enroll", "args": { batch: string, class: ClassSettings, students: Array<Student>, } } | { "name": "qr_encode", "args": { texts: Array<string>, } } | { "name": "instance_migrate", "args": { machine: string, instance: string, action: MigrationAction, } } | { "name": "instance_migrate_to_storages", "args": { machine: string, instance: string, action: MigrationAction, storages: Array<string | null>, } } | { "name": "replica_promote", "args": { instance: string, } } | { "name": "plan_apply", "args": { plan: string, } } | { "name": "migrations_apply", "args": { 
/**
 * Migrations grouped into steps. Each step starts when the previous one has finished.
 */
steps: Array<Array<ManualMigration>>, } } | { "name": "plan_control", "args": { machine: string, plan: string, action: PlanAction, } } | { "name": "cluster_network_leave", "args": { machine: string, } } | { "name": "host_log", "args": { machine: string, 
/**
 * Returns only lines with a higher number; 0 returns all lines.
 */
after: number, } } | { "name": "notifications_test", "args": Record<symbol, never> } | { "name": "tasks_list", "args": Record<symbol, never> } | { "name": "incidents_list", "args": { 
/**
 * Whether to leave out the resolved ones.
 */
open: boolean, } } | { "name": "instance_history_get", "args": { machine: string, instance: string, } } | { "name": "task_control", "args": { machine: string, task: string, action: TaskAction, } } | { "name": "backup_session_open", "args": { session: BackupSessionRef, request: OpenBackup, } } | { "name": "backup_session_get", "args": { session: BackupSessionRef, } } | { "name": "backup_session_close", "args": { session: BackupSessionRef, } } | { "name": "backup_session_list", "args": { session: BackupSessionRef, query: BackupListingQuery, } } | { "name": "backup_download_start", "args": { session: BackupSessionRef, request: StartBackupDownload, } } | { "name": "backup_download_step", "args": { session: BackupSessionRef, download: BackupDownload, } } | { "name": "backup_download_discard", "args": { session: BackupSessionRef, download: BackupDownload, } } | { "name": "backup_session_restore", "args": { session: BackupSessionRef, request: RestoreBackupFile, } } | { "name": "export_start", "args": { host: string, target: ExportTarget, request: StartExport, } } | { "name": "export_step", "args": { host: string, target: ExportTarget, } } | { "name": "export_discard", "args": { host: string, target: ExportTarget, } } | { "name": "export_prepare", "args": { host: string, id: string, export: string, request: StartExport, } } | { "name": "import_scan", "args": { host: string, source: ImportSource, } } | { "name": "import_key_get", "args": { host: string, } } | { "name": "import_files_list", "args": { path: string, } } | { "name": "import_upload", "args": { host: string, folder: string, files: Array<string>, } } | { "name": "import_upload_discard", "args": { host: string, upload: string, } } | { "name": "import_place", "args": { request: ImportPlacementRequest, } } | { "name": "import_start", "args": { host: string, id: string, request: StartImport, } } | { "name": "imports_start", "args": { imports: Array<PlacedImport>, } } | { "name": "import_request_get", "args": { id: string, } } | { "name": "host_audit", "args": { machine: string, 
/**
 * The `earlier` cursor of the next newer page; absent for the newest page.
 */
before: string | null, } } | { "name": "host_audit_copy", "args": { host: string, of: string, before: string | null, } } | { "name": "host_site_set", "args": { machine: string, 
/**
 * For example `office` or `cellar`.
 */
site: string, } } | { "name": "user_key_authorize", "args": { 
/**
 * A host that the user is logged in to.
 */
machine: string, } } | { "name": "port_tunnel_open", "args": { instance: string, guest: number, } } | { "name": "file_upload", "args": { instance: string, 
/**
 * Path on this computer.
 */
path: string, } } | { "name": "file_upload_cancel", "args": { id: string, } } | { "name": "recycle_bin_list", "args": Record<symbol, never> } | { "name": "instance_update", "args": { machine: string, instance: string, change: InstanceUpdate, } } | { "name": "hardware_set", "args": { machine: string, instance: string, config: HardwareConfig, } } | { "name": "image_upload", "args": { machine: string, 
/**
 * Name of the image on the host.
 */
image: string, path: string, 
/**
 * Whether to replace the pool's image of this name.
 */
replace?: boolean, } } | { "name": "image_download_cancel", "args": { machine: string, image: string, } } | { "name": "image_delete_everywhere", "args": { host: string, image: string, } } | { "name": "registry_save", "args": { host: string, name: string, registry: Registry | null, } } | { "name": "proxy_save", "args": { host: string, proxy: ProxySettings | null, } } | { "name": "container_log", "args": { host: string, id: string, after: number, } } | { "name": "default_login_get", "args": Record<symbol, never> } | { "name": "instances_restore", "args": { batch: string, targets: Array<RestoreTarget>, } } | { "name": "instances_purge", "args": { batch: string, targets: Array<PurgeTarget>, } } | { "name": "activity_list", "args": { 
/**
 * Returns only entries older than the entry with this id.
 */
before: number | null, 
/**
 * Page size, 1..=200.
 */
limit: number, } } | { "name": "plan_generate", "args": { ask: PlanRequest, } } | { "name": "plan_check", "args": { plan: string, } } | { "name": "recovery_check", "args": Record<symbol, never> } | { "name": "recovery_report", "args": Record<symbol, never> } | { "name": "checklist_get", "args": Record<symbol, never> } | { "name": "checklist_dismiss", "args": { is_dismissed: boolean, } } | { "name": "recovery_key_confirm", "args": Record<symbol, never> } | { "name": "pools_list", "args": Record<symbol, never> } | { "name": "pools_place", "args": { request: InstanceRequest, is_move: boolean, } } | { "name": "pool_create", "args": { name: string, } } | { "name": "pool_rename", "args": { pool: string, name: string, } } | { "name": "pool_forget", "args": { pool: string, } } | { "name": "pool_move_start", "args": { machine: string, instance: string, target: PoolMoveTarget, } } | { "name": "inventory_save", "args": Record<symbol, never> } | { "name": "inventory_file_get", "args": Record<symbol, never> } | { "name": "settings_set", "args": { settings: Settings, } } | { "name": "release_check", "args": { 
/**
 * URL of the app's git repository.
 */
source: string, } } | { "name": "metrics_listeners_list", "args": Record<symbol, never> } | { "name": "metrics_listeners_set", "args": { 
/**
 * `None` disables the listeners.
 */
address: string | null, 
/**
 * Whether to admit clients on the Internet. `None` keeps each host's setting.
 */
public: boolean | null, } } | { "name": "metrics_charts", "args": { machine: string, 
/**
 * `None` selects the host itself.
 */
instance: string | null, range: MetricsRange, style: ChartStyle, } };

/**
 * Result type of each command, keyed by the command's name. Used only to generate TypeScript.
 */
export type AppCommandResults = { window_open: InitialState, pool_get: PoolSnapshot, templates_list: Array<Template>, template_save: Template, template_remove: null, template_export: SavedFile, template_file_get: TextFile, template_file_parse: Template, template_read: Template, placement_preview: PlacementPreview, placement_reserve: Array<ReserveViolation>, instance_create: Instance, batch_preview: BatchPreview, batch_create: BatchOutcome, instance_act: Instance | null, instances_act: Array<BatchStepStatus>, instances_replicate: Array<BatchStepStatus>, rehearsal_preview: Array<RehearsalPreviewCopy>, rehearsal_start: Array<BatchStepStatus>, rehearsal_extend: null, labs_reset: Array<BatchStepStatus>, batch_progress: Array<BatchStepStatus> | null, batch_cancel: null, image_save: null, instance_snapshot: Instance, group_firewalls_list: Array<GroupFirewall>, group_firewall_set: SavedGroupFirewall, host_storage: string | null, host_backups: BackupActionResult, backups_find: Array<BackupInfo>, host_add: AddHostOutcome, host_add_from_package: AddHostOutcome, host_onboard: Task, stick_save: string, host_remove: null, host_drain_set: PoolHost, maintenance_enter: null, maintenance_exit: null, host_reconnect: LoginChallenge | null, login_answer: AddHostOutcome | null, agent_install: AddHostOutcome | null, agent_install_cancel: boolean, agent_upgrade: AddHostOutcome | null, agent_upgrade_with_login: AddHostOutcome | null, agent_uninstall: UninstallOutcome, host_suggest: Array<HostSuggestion>, host_power_set: null, pool_members_list: Array<PoolMember>, quorum_recover: Task, unlisted_host_remove: null, host_wake: null, cluster_network_join: Array<HostOutcome>, service_set: null, service_scale: null, service_schedule_set: null, service_budget_set: null, service_check_path: string | null, service_check_path_set: null, service_public_set: null, service_roll_out: null, service_roll_back: null, compose_built_in: Array<NamedProject>, compose_catalog: Array<CatalogApp>, compose_read: NamedProject, compose_review: ComposeReview, compose_app_launch: Instance, compose_app_create: Instance, compose_app_definition: AppDefinition, compose_app_apply: Instance, compose_app_deploy: Instance, stack_templates: Array<StackTemplate>, stack_plan: StackPlan, stack_start: StackPlan, stack_kubeconfig: string, stack_secrets: Array<Role>, ingress_enable: null, ingress_ports_set: null, ingress_disable: null, ha_enable: null, ha_disable: null, automation_set: null, tokens_list: Array<PoolToken>, token_create: CreatedToken, token_revoke: null, users_list: UserDirectory, users_save: Array<SavedUser>, user_secret_issue: SavedUser, users_remove: Array<BatchStepStatus>, roster_decode: RosterFile, class_preview: ClassPreview, class_enroll: Array<Enrollment>, qr_encode: Array<QrSymbol>, instance_migrate: Instance, instance_migrate_to_storages: Instance, replica_promote: null, plan_apply: string, migrations_apply: string, plan_control: null, cluster_network_leave: null, host_log: Array<LogLine>, notifications_test: Array<HostOutcome>, tasks_list: TaskList, incidents_list: Array<Incident>, instance_history_get: InstanceHistory, task_control: null, backup_session_open: BackupSession, backup_session_get: BackupSession, backup_session_close: null, backup_session_list: BackupListing, backup_download_start: BackupDownload, backup_download_step: BackupSaveProgress, backup_download_discard: null, backup_session_restore: FileRestore, export_start: null, export_step: ExportProgress, export_discard: null, export_prepare: InstanceExport, import_scan: Array<SourceVm>, import_key_get: ImportKey, import_files_list: LocalVmFiles, import_upload: ImportUpload, import_upload_discard: null, import_place: Array<PlacementPreview>, import_start: Task, imports_start: Array<ImportOutcome>, import_request_get: StartImport | null, host_audit: AuditPage, host_audit_copy: AuditPage, host_site_set: null, user_key_authorize: null, port_tunnel_open: PortTunnel, file_upload: FileUpload, file_upload_cancel: boolean, recycle_bin_list: Array<RecycleBinItem>, instance_update: Instance, hardware_set: Instance, image_upload: null, image_download_cancel: null, image_delete_everywhere: null, registry_save: null, proxy_save: null, container_log: ContainerLog, default_login_get: DefaultLogin, instances_restore: Array<BatchStepStatus>, instances_purge: Array<BatchStepStatus>, activity_list: ActivityPage, plan_generate: GeneratedPlan, plan_check: PlanValidity, recovery_check: HostFailureReport, recovery_report: Array<HostRecovery>, checklist_get: Array<ChecklistItem>, checklist_dismiss: null, recovery_key_confirm: null, pools_list: Array<PoolSummary>, pools_place: Array<PoolPlacement>, pool_create: string, pool_rename: null, pool_forget: null, pool_move_start: Task, inventory_save: SavedFile, inventory_file_get: TextFile, settings_set: Settings, release_check: ReleaseInfo, metrics_listeners_list: MetricsListeners, metrics_listeners_set: Array<HostOutcome>, metrics_charts: Array<MetricsChart>, };

/**
 * A container of an app, as the guest reports it.
 */
export type AppContainer = { 
/**
 * Container name.
 */
name: string, 
/**
 * Name of its service in the Compose file.
 */
service: string, 
/**
 * The image's name.
 */
image: string, 
/**
 * Docker's state, such as `running`, `restarting` or `exited`.
 */
state: string, 
/**
 * `starting`, `healthy` or `unhealthy`. Absent without a health check.
 */
health: string | null, 
/**
 * Exit status of its last run.
 */
exit_code: number, 
/**
 * How often Docker has restarted it.
 */
restarts: number, 
/**
 * The instance's TCP ports that it publishes.
 */
ports: Array<number>, };

/**
 * A project and its resources. Body of `PUT /v1/instances/{id}/app/definition`.
 */
export type AppDefinition = { 
/**
 * The Compose file, its files and its variables.
 */
project: AppProject, 
/**
 * Defaults to none.
 */
resources: AppResources, };

/**
 * Something that has been wrong with a running app for at least half a minute.
 */
export type AppFault = { 
/**
 * What is wrong.
 */
kind: AppFaultKind, 
/**
 * The Compose service, or the share.
 */
subject: string, };

/**
 * The kind of an [`AppFault`].
 */
export type AppFaultKind = "share_unavailable" | "docker_down" | "stopped" | "restarting" | "unhealthy" | "unknown";

/**
 * A new app.
 */
export type AppLaunch = { 
/**
 * Empty for an automatic one.
 */
name: string, definition: AppDefinition, size: AppSize, placement: AppPlacement, 
/**
 * Whether to publish its web port under its name in the pool's domain.
 */
is_published: boolean, };

/**
 * Where a new app's disks and network interfaces are.
 */
export type AppPlacement = { 
/**
 * The storage of its disks. By default, the host chooses.
 */
storage: string | null, 
/**
 * Whether it also gets an address of its own on the LAN.
 */
has_lan_address: boolean, };

/**
 * A Compose file with the files that it refers to. Body of `PUT /v1/instances/{id}/app/project`.
 */
export type AppProject = { 
/**
 * The text of each file, by its relative path. A file that starts with `#!` is executable.
 */
files: { [key in string]: string }, 
/**
 * Values of the Compose file's variables, which take precedence over `.env`.
 */
secrets: { [key in string]: string }, };

/**
 * What stands behind the paths and devices that a Compose file names.
 */
export type AppResources = { 
/**
 * What is mounted at each absolute path of the guest. All other paths are on the instance's disks.
 */
paths: { [key in string]: PathLocation }, 
/**
 * The host's device for each path below `/dev`. The instance's hardware must request it too.
 */
devices: { [key in string]: DeviceRequest }, };

/**
 * How an app is updated. Body of `PUT /v1/instances/{id}/app/settings`.
 */
export type AppSettings = { 
/**
 * When to update the app automatically. Defaults to never.
 */
schedule: Schedule | null, 
/**
 * Time for the containers to become healthy, from 30 to 3,600 seconds. Defaults to 600.
 */
health_timeout_s: number, };

/**
 * The resources of a new app.
 */
export type AppSize = { vcpus: number, memory_mib: Mib, 
/**
 * Size of the disk for images, volumes and bind mounts.
 */
data_mib: Mib, };

/**
 * The state of an instance's app.
 */
export type AppStatus = { 
/**
 * How the app is updated.
 */
settings: AppSettings, 
/**
 * When the next scheduled update is due.
 */
next_update_at: Timestamp | null, 
/**
 * Whether a deployment is in progress. Its task has the steps.
 */
is_deploying: boolean, 
/**
 * The last deployment that has ended.
 */
last_deployment: DeploymentReport | null, 
/**
 * What is wrong with the running app. Empty while it is being deployed.
 */
faults: Array<AppFault>, };

/**
 * A CPU architecture.
 */
export type Architecture = "x86_64" | "aarch64" | "unknown";

/**
 * Body of `POST /v1/labs/{name}/assign` and `…/capacity`.
 */
export type AssignLab = { 
/**
 * The class whose owners get the lab.
 */
class: string, 
/**
 * How many instances each student may add, at most 10.
 */
extra_instances: number, 
/**
 * How many networks each student may add, at most 10.
 */
extra_networks: number, };

/**
 * Body of `POST /v1/ceph-storages`. `monitors`, `user` and `key` take precedence over what `config` and
 * `keyring` contain.
 */
export type AttachCeph = { 
/**
 * Name of the storage pool. Defaults to the name of the RBD pool.
 */
name?: string, 
/**
 * Monitor addresses, in any notation that Ceph's `mon_host` accepts.
 */
monitors: Array<string>, 
/**
 * Name of an existing RBD pool.
 */
pool: string, 
/**
 * The cephx user, with or without `client.`. Optional if `keyring` has only one client.
 */
user?: string, 
/**
 * The user's key, as `ceph auth get-key` prints it.
 */
key?: string, 
/**
 * Contents of a `ceph.conf`. Only the monitors and the cluster ID are used.
 */
config?: string, 
/**
 * Contents of a keyring.
 */
keyring?: string, };

/**
 * Body of `POST /v1/disk-storages/attach`.
 */
export type AttachDiskStorage = { 
/**
 * The `id` of a disk whose `usage` is `former_storage`.
 */
disk: string, };

/**
 * An operation recorded in the audit log.
 */
export type AuditAction = "instance_set" | "instance_start" | "instance_stop" | "instance_restart" | "instance_reset" | "instance_delete" | "console_open" | "screen_open" | "guest_session_open" | "app_deploy" | "app_read" | "app_update" | "app_configure" | "console_login" | "firewall_set" | "firewall_merge" | "snapshot_take" | "snapshot_delete" | "snapshot_revert" | "snapshot_clone" | "rehearsal_copy" | "rehearsal_extend" | "snapshot_schedule_set" | "snapshot_schedule_disable" | "copy_keep" | "copy_end" | "instance_move" | "move_cancel" | "pool_move_start" | "pool_move_abandon" | "pool_arrival_open" | "pool_arrival_abort" | "copy_start" | "copy_remove" | "backups_keep" | "backups_end" | "backups_run" | "backups_key" | "backups_find" | "backups_restore" | "backup_browse" | "backup_download" | "backup_file_restore" | "backups_check" | "backups_remove_damaged" | "instance_give_up" | "backup_expiry_set" | "restore_point_pin" | "restore_point_delete" | "backup_job_set" | "backup_job_delete" | "backup_job_run" | "backup_jobs_merge" | "backup_target_set" | "backup_target_delete" | "backup_target_lock" | "backup_target_test" | "backup_targets_exchange" | "offsite_copy_set" | "restore_test_start" | "restore_test_schedule" | "plan_begin" | "plan_steer" | "plan_end" | "batch_start" | "deleted_restore" | "deleted_remove" | "image_fetch" | "image_cancel" | "image_remove" | "image_share" | "image_unshare" | "registry_change" | "registry_remove" | "storage_add" | "storage_remove" | "storage_key_replace" | "proxy_change" | "lan_network_set" | "lan_network_remove" | "interface_change" | "host_onboard" | "disk_erase" | "storage_evacuate" | "host_change" | "door_open" | "door_close" | "host_power" | "rolling_update_start" | "host_update" | "ups_set" | "web_console_set" | "web_console_disable" | "identity_admit" | "sign_in" | "sign_out" | "credentials_set" | "certificate_set" | "certificate_remove" | "power_schedule_set" | "pool_wake" | "pool_shutdown" | "lab_save" | "lab_delete" | "lab_assign" | "lab_withdraw" | "lab_action" | "domain_set" | "domain_remove" | "name_publish" | "name_unpublish" | "ups_disable" | "host_link" | "host_unlink" | "pool_join" | "member_add" | "member_remove" | "host_replace" | "quorum_recover" | "self_test_start" | "failover_drill" | "witness_invite" | "witness_remove" | "notifications_set" | "notifications_test" | "notifications_read" | "metrics_listener_enable" | "metrics_listener_disable" | "failover_begin" | "failover_end" | "upkeep_set" | "token_create" | "token_revoke" | "users_set" | "user_remove" | "user_secret" | "users_merge" | "service_set" | "service_scale" | "service_end" | "stack_set" | "stack_end" | "export_start" | "export_delete" | "task_delete" | "task_retry" | "import_scan" | "import_start" | "unknown";

/**
 * An entry in a host's audit log.
 */
export type AuditEntry = { 
/**
 * Time of the request, by the host's clock.
 */
at: Timestamp, 
/**
 * The caller's user name on the host at that time.
 */
login: string, 
/**
 * The requested operation.
 */
action: AuditAction, 
/**
 * Name of the affected instance, service, stack, token, image or storage pool.
 */
subject: string | null, 
/**
 * Whether the request succeeded or was accepted for processing.
 */
accepted: boolean, 
/**
 * ID of the request in the agent's log.
 */
request_id: string, };

/**
 * A page of a host's audit log.
 */
export type AuditPage = { 
/**
 * Entries, newest first.
 */
entries: Array<AuditEntry>, 
/**
 * Cursor for the page of older entries. Absent on the last page.
 */
earlier?: string, };

/**
 * Start order of an instance that was running when its host rebooted or lost power.
 */
export type Autostart = { 
/**
 * Start priority, 0 to 100. Higher priorities start first.
 */
priority: number, 
/**
 * Seconds that lower-priority instances wait after this one starts, 0 to 3600.
 */
delay_s: number, };

/**
 * The pool that a restore has found.
 */
export type BackedUpPool = { 
/**
 * Pool name.
 */
name: string, 
/**
 * When its settings were last saved.
 */
saved_at: Timestamp, 
/**
 * Whether this host belongs to it after the restore.
 */
is_joined: boolean, };

/**
 * An operation on a host's backups, or on the pool's backup jobs by way of that host.
 */
export type BackupAction = { "kind": "look" } | { "kind": "new_key" } | { "kind": "run" } | { "kind": "back_up_instance", instance: string, target: BackupDestination, } | { "kind": "retry" } | { "kind": "save_job", id: string, spec: BackupJobSpec, } | { "kind": "delete_job", id: string, } | { "kind": "run_job", id: string, } | { "kind": "list_runs", id: string, } | { "kind": "save_target", id: string, target: SetRemoteTarget, } | { "kind": "delete_target", id: string, } | { "kind": "set_target_lock", id: string, days?: number, } | { "kind": "test_target", id: string, target: SetRemoteTarget, } | { "kind": "get_target_key", id: string, } | { "kind": "set_offsite_copy", job: string, copy?: OffsiteCopy, } | { "kind": "test_restore", instance: string, } | { "kind": "list_restore_tests", instance: string, } | { "kind": "schedule_restore_tests", job: string, schedule?: Schedule, } | { "kind": "list_restore_points" } | { "kind": "pin_restore_point", backup: string, is_pinned: boolean, } | { "kind": "delete_restore_point", backup: string, } | { "kind": "set_expiry", expiry: BackupExpiry, } | { "kind": "check" } | { "kind": "remove_damaged" } | { "kind": "restore", order: RestoreOptions, } | { "kind": "again" } | { "kind": "restore_pool", request: PoolRestoreRequest, };

/**
 * Result of a [`BackupAction`]: the host's backup status, or the outcome of setting a new recovery key.
 */
export type BackupActionResult = { 
/**
 * Status reported by the agent; absent if a new key is returned.
 */
backups?: BackupStatus, 
/**
 * By instance ID, what the recovery report makes of that status. Only if the status was asked for.
 */
obstacles?: { [key in string]: BackupObstacle }, 
/**
 * Private part of a new recovery key. It is shown only once.
 */
new_key?: string, 
/**
 * The runs that were listed, newest first.
 */
runs?: Array<BackupRun>, 
/**
 * The restore points that were listed. Absent if the agent cannot list those of the pool.
 */
restore_points?: RestorePointList, 
/**
 * The result of a connection test.
 */
target_test?: RemoteTargetTest, 
/**
 * The public key of an SFTP target.
 */
target_key?: RemoteTargetKey, 
/**
 * The restore tests that were listed, newest first.
 */
restore_tests?: Array<RestoreTest>, 
/**
 * Set when an entire pool is being restored.
 */
restored?: RestoredPool, 
/**
 * Set if a host may not have accepted the new key.
 */
problem?: ApiError, 
/**
 * Outcome on each of the other hosts that the action was applied to.
 */
others?: Array<HostOutcome>, };

/**
 * The main settings of a single host's backup job. Body of `PUT /v1/backups`.
 */
export type BackupConfig = { 
/**
 * Target directory on the host, where another disk or a network share is mounted. Empty if the target is
 * another host.
 */
folder: string, 
/**
 * ID of the target host, which must be a peer on the cluster network.
 */
machine?: string, 
/**
 * Interval between backups, in hours: 1 to 168.
 */
every_hours: number, 
/**
 * Number of latest backups that are retained. Absent means 0.
 */
last?: number, 
/**
 * Number of hours for which the last backup is retained. Absent means 0.
 */
hourly?: number, 
/**
 * Number of days for which the last backup is retained.
 */
daily: number, 
/**
 * Number of weeks for which the last backup is retained.
 */
weekly: number, 
/**
 * Number of months for which the last backup is retained.
 */
monthly: number, 
/**
 * Public recovery key of the pool (`age1…`). The matching private key decrypts the backups without this
 * host.
 */
recovery_key: string, 
/**
 * Instances to back up. Absent means all current and future instances.
 */
only?: BackupSelection, };

/**
 * Where backups are written: a directory, a remote target, or a host.
 */
export type BackupDestination = { 
/**
 * Directory on each host, where another disk or a network share is mounted, or `target:ID` for a remote
 * target. Empty if the target is a host.
 */
folder: string, 
/**
 * ID of the host that stores the backups. Its own instances are not backed up there.
 */
machine?: string, };

/**
 * The download of a file, or of a directory as a tar archive.
 */
export type BackupDownload = { 
/**
 * Download ID.
 */
id: string, 
/**
 * Suggested file name.
 */
name: string, 
/**
 * Size, in bytes. `null` for an archive, which is written while it is read.
 */
size_bytes: number | null, };

/**
 * An entry of a directory in a backup.
 */
export type BackupEntry = { 
/**
 * Name for display, in which U+FFFD stands for what cannot be shown.
 */
name: string, 
/**
 * Absolute path within the volume. `%`, control characters and bytes that are not UTF-8 are written as `%XX`.
 */
path: string, 
/**
 * Type of the entry.
 */
kind: BackupEntryKind, 
/**
 * Size of a regular file, in bytes.
 */
size_bytes: number | null, 
/**
 * Time of the last change of the content.
 */
modified_at: Timestamp | null, 
/**
 * Target of a symbolic link, for display.
 */
link_target: string | null, };

/**
 * Type of a directory entry.
 */
export type BackupEntryKind = "directory" | "file" | "symlink" | "special" | "unknown";

/**
 * When the backups expire that no job's retention covers. Body of `PUT /v1/backups/expiry`.
 */
export type BackupExpiry = { 
/**
 * Number of days for which a manual backup is kept: 1 to 36,500.
 */
manual_days: number, 
/**
 * Number of days for which the backups of a deleted instance or job are kept: 1 to 36,500.
 */
deleted_days: number, };

/**
 * Why a backup cannot be relied on. Only a failure counts for an instance that would come back in another way.
 */
export type BackupGap = "test_failed" | "test_overdue" | "test_inconclusive" | "untested";

/**
 * A backup of one instance.
 */
export type BackupInfo = { 
/**
 * Backup ID.
 */
backup: string, 
/**
 * ID of the host whose repository has the backup.
 */
machine: string, 
/**
 * Name of that host at the time of the backup.
 */
machine_name: string, 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name at the time of the backup.
 */
name: string, 
/**
 * Point in time that the backup captures.
 */
taken_at: Timestamp, };

/**
 * A backup job of the pool.
 */
export type BackupJob = { 
/**
 * Job ID.
 */
id: string, 
/**
 * The job's settings.
 */
spec: BackupJobSpec, 
/**
 * Public recovery key of the pool.
 */
recovery_key: string, 
/**
 * Time of the last change.
 */
changed_at: Timestamp, 
/**
 * When the job was created, resumed or rescheduled. Earlier start times are not caught up.
 */
scheduled_since: Timestamp, 
/**
 * Time of the last request for a manual run.
 */
requested_at?: Timestamp, };

/**
 * What a backup job backs up, when, where to, and for how long.
 */
export type BackupJobSpec = { 
/**
 * Display name: 1 to 64 characters.
 */
name: string, 
/**
 * When the job runs.
 */
schedule: Schedule, 
/**
 * ID of the only host that runs the job. Absent means that the job follows its instances to every host.
 *
 * A host has at most one such job. The job is created on that host, and this member cannot be changed.
 */
host?: string, 
/**
 * Instances to back up. Absent means all current and future instances.
 */
selection?: BackupSelection, 
/**
 * How long the backups of scheduled runs are retained.
 */
retention: BackupRetention, 
/**
 * Where the backups are written.
 */
target: BackupDestination, 
/**
 * A paused job runs only on request, and prunes nothing.
 */
is_paused: boolean, };

/**
 * A backup job as one host sees it.
 */
export type BackupJobStatus = { 
/**
 * The job.
 */
job: BackupJob, 
/**
 * The next start time. Absent while the job is paused.
 */
next_run_at?: Timestamp, 
/**
 * This host's part of the latest run.
 */
last_run?: BackupRun, 
/**
 * The job's restore tests. Absent if it has none.
 */
restore_tests?: JobRestoreTests, 
/**
 * The job's off-site copy, if it has one.
 */
offsite?: OffsiteCopyStatus, 
/**
 * Why this host cannot use the job's target.
 */
problem?: ApiError, };

/**
 * A page of a directory in a backup.
 */
export type BackupListing = { 
/**
 * Entries, ordered by name.
 */
entries: Array<BackupEntry>, 
/**
 * Number of entries in the directory.
 */
total: number, 
/**
 * Offset of the next page. `null` on the last page.
 */
next: number | null, };

/**
 * Query parameters of `GET /v1/backup-sessions/{id}/entries`.
 */
export type BackupListingQuery = { 
/**
 * Name of the volume.
 */
volume: string, 
/**
 * Absolute path of the directory within the volume.
 */
path: string, 
/**
 * Number of entries to skip: the `next` of the previous page.
 */
offset: number, };

/**
 * Location of a backup repository. Body of `POST /v1/backups/find`. Without `folder` and `machine`, it
 * refers to the backups that this host can open without the recovery key.
 */
export type BackupLocation = { 
/**
 * Directory that contains the backups of one or more hosts, or `target:ID` for a remote target.
 * `target:ID@TIME`, with a time in RFC 3339 format, is the state in which a locked target was then.
 */
folder?: string, 
/**
 * ID of a host that stores backups for others: this host or a peer on the cluster network.
 */
machine?: string, 
/**
 * Private recovery key of the pool, to decrypt the backups.
 */
key?: string, };

/**
 * Why an instance gets no backups that would outlive its host.
 */
export type BackupObstacle = "not_scheduled" | "same_disk" | "target_unusable" | "target_down" | "never_succeeded";

/**
 * Progress of a running backup or restore.
 */
export type BackupProgress = { 
/**
 * Instance name.
 */
name: string, 
/**
 * True for a restore, false for a backup.
 */
is_restore: boolean, 
/**
 * Progress from 0 to 100, if known.
 */
percent?: number, };

/**
 * What restore tests have shown about an instance's backups.
 */
export type BackupProof = { 
/**
 * When a test last passed.
 */
proven_at: Timestamp | null, 
/**
 * How long that test took to restore and boot. Only if the instance would be restored, and its last test has not
 * failed.
 */
back_after_s: number | null, gap: BackupGap | null, };

/**
 * Retention policy. A backup is retained if any of the counts includes it.
 */
export type BackupRetention = { 
/**
 * Number of latest backups. Absent means 0.
 */
last?: number, 
/**
 * Number of hours for which the last backup is retained. Absent means 0.
 */
hourly?: number, 
/**
 * Number of days for which the last backup is retained.
 */
daily: number, 
/**
 * Number of weeks for which the last backup is retained.
 */
weekly: number, 
/**
 * Number of months for which the last backup is retained.
 */
monthly: number, };

/**
 * One host's part of a run. The parts of one run have the same `job`, `scheduled_at` and `is_manual`.
 */
export type BackupRun = { 
/**
 * Job ID.
 */
job: string, 
/**
 * The start time in the schedule, or the time of the request.
 */
scheduled_at: Timestamp, 
/**
 * Whether a user requested the run.
 */
is_manual: boolean, 
/**
 * The result for each instance.
 */
results: Array<BackupRunResult>, };

/**
 * The result of a run for one instance.
 */
export type BackupRunResult = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * When the last attempt ended. Absent while the first one is queued or running.
 */
finished_at?: Timestamp, 
/**
 * Data that the backup added to the repository, before compression.
 */
added_mib: Mib, 
/**
 * Why the last attempt failed.
 */
problem?: ApiError, 
/**
 * Why the run had failed for the instance, if a retry has succeeded since.
 */
earlier_problem?: ApiError, 
/**
 * Whether the instance was created, selected or moved to this host only after the run had started.
 */
is_added_later?: boolean, };

/**
 * How far a download has come on its way to a local folder.
 */
export type BackupSaveProgress = { 
/**
 * Number of bytes received.
 */
received_bytes: number, 
/**
 * Path of the local file. `null` until it is complete.
 */
path: string | null, };

/**
 * The instances to back up: those listed, plus all current and future members of the listed groups.
 */
export type BackupSelection = { 
/**
 * Instance IDs.
 */
instances: Array<string>, 
/**
 * Group names.
 */
groups: Array<string>, };

/**
 * A backup that a host has opened for browsing.
 */
export type BackupSession = { 
/**
 * The task that opens the backup.
 */
task: Task, 
/**
 * The volumes on the backup's disks. Empty until the task has succeeded.
 */
volumes: Array<BackupVolume>, };

/**
 * A backup that is open for browsing.
 */
export type BackupSessionRef = { 
/**
 * The host that reads the backup.
 */
host: string, 
/**
 * Session ID, chosen by the UI.
 */
id: string, };

/**
 * Backup status of a host.
 */
export type BackupStatus = { 
/**
 * The main settings of the job that runs only on this host, which `jobs` lists too. Absent if it has none.
 */
keep?: BackupConfig, 
/**
 * The pool's backup jobs.
 */
jobs?: Array<BackupJobStatus>, 
/**
 * The pool's remote targets.
 */
remote_targets?: Array<RemoteTarget>, 
/**
 * The locks of the remote targets.
 */
target_locks?: Array<TargetLockStatus>, 
/**
 * The host's repositories, one at each target that it backs up to.
 */
repositories?: Array<RepositoryStatus>, 
/**
 * The target of the first of `repositories`. Absent if the host has none.
 */
target?: BackupDestination, 
/**
 * Status of each instance that has a disk.
 */
instances: Array<InstanceBackup>, 
/**
 * The running backup or restore, if any.
 */
work?: BackupProgress, 
/**
 * Error of the last failed restore.
 */
problem?: ApiError, 
/**
 * All failed restores.
 */
failed?: Array<FailedRestore>, 
/**
 * Error that prevents pruning old backups in one of `repositories`.
 */
untidy?: ApiError, 
/**
 * Whether one of `repositories` shares a disk with the host's instances.
 */
is_on_own_disk?: boolean, 
/**
 * IDs of the instances whose newest backup is on a target that the host no longer uses.
 */
on_earlier_target?: Array<string>, 
/**
 * Whether the pool's latest recovery key does not yet open the newest backup of some instance.
 */
needs_earlier_key?: boolean, 
/**
 * The integrity checks of all `repositories`, combined; absent if there is none.
 */
check?: RepositoryCheck, 
/**
 * Why the host cannot read its backup settings, with the remedy. No backups are made meanwhile.
 */
settings_problem?: ApiError, };

/**
 * A partition, a logical volume or an unpartitioned disk in a backup.
 */
export type BackupVolume = { 
/**
 * Name, such as `sda1` for the first partition of the first disk, or `vg0/root` for a logical volume.
 */
name: string, 
/**
 * Type of the content as `blkid` names it, such as `ext4` or `crypto_LUKS`. Empty if unknown.
 */
file_system: string, 
/**
 * File system label. May be empty.
 */
label: string, 
/**
 * Size, in bytes.
 */
size_bytes: number, 
/**
 * Why the volume cannot be browsed. `null` if it can.
 */
obstacle: VolumeObstacle | null, };

/**
 * Why a batch could not be placed.
 */
export type BatchFailure = { "failure": "contradiction", 
/**
 * The conflicting rules.
 */
contradiction: RuleConflict, } | { "failure": "no_place", 
/**
 * Number of instances in the batch.
 */
asked: number, 
/**
 * The instances that do not fit once the others are placed.
 */
unplaced: Array<UnplacedInstance>, 
/**
 * True if the search was exhaustive; false if it stopped at its limit and may have missed a
 * solution.
 */
proven: boolean, };

/**
 * Outcome of creating a batch. If one instance fails, the others are deleted again where possible.
 */
export type BatchOutcome = { "outcome": "created", 
/**
 * In the order of the batch's ids.
 */
instances: Array<Instance>, } | { "outcome": "refused", failure: BatchFailure, } | { "outcome": "undone", 
/**
 * Name of the host that rejected the instance.
 */
machine: string, error: ApiError, 
/**
 * Names of the instances that could not be deleted.
 */
left: Array<string>, };

/**
 * Placement that a batch would get.
 */
export type BatchPreview = { "outcome": "places", 
/**
 * Host of each instance, in the order of the batch's ids.
 */
machines: Array<string>, } | { "outcome": "refused", failure: BatchFailure, } | { "outcome": "port_repeated", port: number, };

/**
 * The outcome of a step of a batch.
 */
export type BatchStepStatus = { 
/**
 * `pending` until the step has `succeeded` or `failed`. A step that was skipped or undone is `cancelled`.
 */
state: TaskState, 
/**
 * Why the step has failed, or why one that has succeeded could not be undone.
 */
error: ApiError | null, };

/**
 * How a bond uses its NICs.
 */
export type BondMode = "active_backup" | "lacp";

/**
 * An entry of the boot order.
 */
export type BootDevice = { 
/**
 * Kind of device.
 */
kind: BootDeviceKind, 
/**
 * Position among the devices of that kind, counting from 0.
 */
index: number, };

/**
 * Kind of a bootable device.
 */
export type BootDeviceKind = "disk" | "cd" | "nic" | "unknown";

/**
 * Boot progress of a running guest, inferred from its serial console or reported by the guest. A guest that
 * prints, reports and serves nothing stays at `powered_on_at`.
 */
export type BootProgress = "powered_on" | "booting" | "ready" | "unknown";

/**
 * An inclusive range of valid values.
 */
export type Bounds = { 
/**
 * Smallest valid value.
 */
min: number, 
/**
 * Largest valid value.
 */
max: number, };

/**
 * The result of checking one host capability.
 */
export type Capability = { 
/**
 * The capability that was checked.
 */
name: CapabilityName, 
/**
 * Result of the check.
 */
state: CapabilityState, 
/**
 * Human-readable description of the result.
 */
finding: string, 
/**
 * How to fix the problem. Absent if no action is needed.
 */
remedy: string | null, };

/**
 * A host capability that `millpondctl doctor` checks.
 */
export type CapabilityName = "qemu" | "hardware_virtualization" | "microvm" | "state_folder" | "runtime_folder" | "tiny_linux" | "network" | "limits" | "ssh" | "group" | "guest_user" | "linger" | "other_agent" | "unknown";

/**
 * Result of a `millpondctl doctor` check.
 */
export type CapabilityState = "ok" | "limited" | "missing" | "unknown";

/**
 * Body of `POST /v1/labs/{name}/capture`.
 */
export type CaptureLab = { 
/**
 * The group whose instances become the lab. They must be stopped.
 */
group: string, 
/**
 * Display name of the lab.
 */
title: string, };

/**
 * A built-in app, with the size that suits it.
 */
export type CatalogApp = { title: string, app: NamedProject, size: AppSize, 
/**
 * What a host needs room for.
 */
spec: InstanceSpec, };

/**
 * An operating system image that a host downloads on demand.
 */
export type CatalogueImage = { 
/**
 * Image name for use in a spec, such as `debian-13`.
 */
name: string, 
/**
 * Display name, such as `Debian 13`.
 */
title: string, 
/**
 * The distribution's documented default user.
 */
user: string, 
/**
 * Minimum memory needed to boot.
 */
memory_min_mib: Mib, 
/**
 * Recommended memory size.
 */
memory_mib: Mib, 
/**
 * Recommended disk size.
 */
disk_mib: Mib, };

/**
 * A CD drive.
 */
export type CdDrive = { 
/**
 * Name of the CD image in the drive. Absent if the drive is empty. Can be changed while the guest runs.
 */
image?: string, };

/**
 * Health of a Ceph cluster, as `ceph health` reports it.
 */
export type CephHealth = { 
/**
 * Overall status.
 */
status: CephHealthStatus, 
/**
 * Failing checks that are not muted, most severe first.
 */
checks: Array<CephHealthCheck>, };

/**
 * A failing health check of a Ceph cluster.
 */
export type CephHealthCheck = { 
/**
 * Ceph's code for the check, such as `OSD_DOWN`.
 */
code: string, 
/**
 * Ceph's summary, such as `1 osds down`.
 */
summary: string, };

/**
 * Overall status of a Ceph cluster.
 */
export type CephHealthStatus = "ok" | "warning" | "error" | "unknown";

/**
 * The Ceph cluster and pool of a storage pool.
 */
export type CephStorage = { 
/**
 * ID of the cluster.
 */
fsid: string, 
/**
 * Monitor addresses, as `HOST` or `HOST:PORT`.
 */
monitors: Array<string>, 
/**
 * Name of the RBD pool.
 */
pool: string, 
/**
 * The cephx user, without `client.`.
 */
user: string, 
/**
 * Health of the cluster. Absent while it is unreachable.
 */
health?: CephHealth, };

/**
 * A certificate of the pool.
 */
export type CertificateStatus = { 
/**
 * The service's ID, or the nil UUID for the web console.
 */
id: string, 
/**
 * The service's name, or `web-console`.
 */
name: string, 
/**
 * `null` for an uploaded certificate.
 */
acme: AcmeOrder | null, 
/**
 * When the certificate in use expires. `null` until the first one is issued.
 */
expires_at: Timestamp | null, 
/**
 * Whether it has yet to be issued for the present order.
 */
is_pending: boolean, 
/**
 * Why the last attempt to obtain it failed.
 */
problem: string | null, };

/**
 * Why browsers would not accept a certificate.
 */
export type CertificateWarning = { "kind": "expired", 
/**
 * The end date.
 */
at: Timestamp, } | { "kind": "not_yet_valid", 
/**
 * The start date.
 */
until: Timestamp, } | { "kind": "wrong_name", 
/**
 * The domain.
 */
domain: string, } | { "kind": "unknown" };

/**
 * The first half of an exchange with an authenticator or with the identity provider.
 */
export type Challenge = { 
/**
 * Names the exchange in its second half. It works once.
 */
ceremony: string, 
/**
 * The options for `navigator.credentials`, or the URL to send the browser to.
 */
request: unknown, };

/**
 * A default that an upgrade has changed. The changelog has the details of each.
 */
export type ChangedDefault = "instance_ports" | "service_ports" | "listeners" | "storage_servers" | "host_loopback" | "firewall_rules" | "private_images" | "built_in_apps" | "container_settings" | "shutdown" | "unknown";

/**
 * What an [`OverruledChange`] belongs to.
 */
export type ChangedObject = "user" | "group_firewall" | "service" | "backup_job" | "backup_target" | "offsite_copy" | "restore_tests" | "host" | "gateway" | "template" | "credentials" | "pool_setting" | "unknown";

/**
 * The subject of a chart.
 */
export type ChartKind = "cpu" | "memory" | "disk" | "network";

/**
 * Size, theme and locale of a chart, supplied by the UI. Colours have the form `#rrggbb`.
 */
export type ChartStyle = { 
/**
 * Width in CSS pixels. Scaling a chart afterwards would also scale its labels.
 */
width: number, 
/**
 * Colour of the labels.
 */
text: string, 
/**
 * Colour of the grid.
 */
grid: string, 
/**
 * Colours of the first and the second series.
 */
series: [string, string], 
/**
 * IANA name of the time axis's zone. An unknown name selects the system's zone.
 */
time_zone: string, 
/**
 * Pattern of a date label, in which `{month}` and `{day}` are replaced.
 */
date_pattern: string, 
/**
 * Short names of the months, from January.
 */
months: Array<string>, };

/**
 * What a check proves.
 */
export type CheckKind = "agent" | "link" | "mtu" | "throughput" | "image" | "qemu" | "kvm" | "microvm" | "dhcp" | "dns" | "firewall" | "uefi" | "tpm" | "storage" | "backup" | "restore" | "migration" | "failover" | "limits" | "health" | "unknown";

/**
 * The result of a check.
 */
export type CheckOutcome = "running" | "passed" | "warning" | "failed" | "skipped" | "unknown";

/**
 * One line of the checklist.
 */
export type ChecklistItem = { step: ChecklistStep, state: ChecklistState, 
/**
 * Why a step that has been taken does not protect the pool.
 */
obstacles?: Array<ChecklistObstacle>, };

export type ChecklistObstacle = { "kind": "backups", cause: BackupObstacle, instances: number, } | { "kind": "undeliverable", hosts: number, };

export type ChecklistState = "open" | "waiting" | "done";

export type ChecklistStep = "second_host" | "third_host" | "backups" | "recovery_key" | "notifications" | "self_test";

/**
 * A class, with its lab and its students' results.
 */
export type ClassLab = { 
/**
 * Class name.
 */
class: string, 
/**
 * Absent if the class has no lab.
 */
assignment: LabAssignment | null, 
/**
 * Whether a host is going through the students to create or delete their copies.
 */
is_updating: boolean, 
/**
 * The class's owners, by user name.
 */
students: Array<LabStudent>, };

/**
 * The students of a roster, and the instances that they still need.
 */
export type ClassPlan = { 
/**
 * In the order of the roster.
 */
students: Array<Student>, 
/**
 * Lines of the roster that name no new student.
 */
skipped: Array<string>, withheld: Array<WithheldSetting>, 
/**
 * Why the pool has no room for the instances. Absent if it has.
 */
refusal: BatchFailure | null, };

/**
 * What adding a roster to a class would do.
 */
export type ClassPreview = { "outcome": "read" } & ClassPlan | { "outcome": "unreadable", problem: RosterProblem, };

/**
 * What all students of a class get.
 */
export type ClassSettings = { 
/**
 * Name of the class. A class exists as long as a user belongs to it.
 */
name: string, 
/**
 * The spec that the instances are derived from.
 */
template: InstanceSpec, 
/**
 * Whether to keep the template's cloud-init user data, which every student can then read.
 */
keep_user_data: boolean, 
/**
 * When the access of new students ends.
 */
ends_at: Timestamp | null, };

/**
 * Time base of a guest's real-time clock.
 */
export type ClockBase = "utc" | "local" | "unknown";

/**
 * Settings that cloud-init applies on first boot. The guest's host name is set to the instance name.
 */
export type CloudInitSettings = { 
/**
 * User to create, who may become root: 1 to 32 characters of `a-z`, `0-9`, `_` and `-`, starting with a
 * letter.
 */
user: string, 
/**
 * The user's SSH public keys: at most 32, each an `authorized_keys` line. They can be changed later,
 * with effect from the next start. The console has a separate password.
 */
ssh_keys: Array<string>, 
/**
 * Time zone, such as `Europe/Berlin`. Defaults to that of the image.
 */
time_zone?: string | null, 
/**
 * Additional cloud-init user-data, such as a `#cloud-config` document or a script, at most 64 KiB. Any
 * users it lists are created in addition to `user`.
 */
user_data?: string, };

/**
 * Status of the cluster network on a host.
 */
export type ClusterNetworkStatus = { 
/**
 * The host's address on the cluster network.
 */
address: string, 
/**
 * WireGuard UDP port.
 */
port: number, 
/**
 * The other hosts on the cluster network.
 */
machines: Array<ClusterPeer>, 
/**
 * Why the cluster network is down. Absent if it is up.
 */
trouble?: string, };

/**
 * Another host on the cluster network.
 */
export type ClusterPeer = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Display name.
 */
name: string, 
/**
 * State of the connection to the peer.
 */
state: PeerState, 
/**
 * The links to the peer, best first. Empty unless there are several.
 */
links?: Array<PeerLink>, };

/**
 * The error returned by a failed command.
 */
export type CommandError = { error: ApiError, 
/**
 * Display name of the host concerned, if any.
 */
machine: string | null, 
/**
 * Identifies the request in the logs.
 */
request_id: string, };

/**
 * A command and its request id, which also appears in the agent's log.
 */
export type CommandRequest = { 
/**
 * Generated by the UI: 1 to 64 characters from `A-Z a-z 0-9 -`.
 */
request_id: string, command: AppCommand, };

/**
 * A directory that can be on the data disk, or somewhere else.
 */
export type ComposeMount = { 
/**
 * As the Compose file spells it.
 */
source: string, is_in_project: boolean, };

/**
 * A port that a container publishes on its instance.
 */
export type ComposePort = { number: number, is_udp: boolean, };

/**
 * Something in a project that cannot work, or that works differently in an app.
 */
export type ComposeProblem = { file: string, 
/**
 * Starts at 1.
 */
line: number, kind: ComposeProblemKind, 
/**
 * The path, port or name in question, or the parser's message.
 */
subject: string, 
/**
 * Whether the project can be deployed regardless.
 */
is_warning: boolean, };

export type ComposeProblemKind = "syntax" | "no_services" | "no_image" | "other_compose_file" | "outside_folder" | "missing_file" | "host_device" | "external" | "bad_port" | "too_many_ports" | "mounted_file_missing" | "port_not_forwarded" | "host_network" | "bad_mount" | "outside_file_missing" | "memory_path" | "external_network" | "external_volume" | "private_port" | "lan_address_port" | "ssh_port" | "unknown_key" | "ignored_key" | "undeclared";

/**
 * What deploying a project would do.
 */
export type ComposeReview = { 
/**
 * The services that start, by name.
 */
services: { [key in string]: ComposeService }, missing_variables: Array<MissingVariable>, 
/**
 * In the order of the lines.
 */
problems: Array<ComposeProblem>, 
/**
 * The files and directories that the project refers to. The empty path is the whole folder.
 */
paths: Array<string>, 
/**
 * The mounted directories that the project has no files for, by their absolute path in the guest.
 */
mounts: { [key in string]: ComposeMount }, 
/**
 * The paths of the devices that only a host can provide.
 */
devices: Array<string>, 
/**
 * The port that a published name should lead to: `x-millpond.web_port`, or else the only TCP port apart from SSH.
 */
web_port: number | null, 
/**
 * The fewest vCPUs with which Docker accepts the CPU limits of the services, or 0 if they have none.
 */
vcpus_min: number, };

export type ComposeService = { 
/**
 * Empty if the image is built.
 */
image: string, 
/**
 * Those that get a port forward that is open to the LAN.
 */
ports: Array<ComposePort>, 
/**
 * Those that get a private port forward.
 */
private_ports: Array<ComposePort>, };

/**
 * State of the desktop app's connection to a host.
 */
export type ConnectionState = { "state": "connecting" } | { "state": "connected", since: Timestamp, } | { "state": "unreachable", since: Timestamp, error: ApiError, 
/**
 * Time of the next attempt.
 */
retry_at: Timestamp, } | { "state": "refused", 
/**
 * The cause and the remedy.
 */
error: ApiError, };

/**
 * Consistency level of a snapshot.
 */
export type Consistency = "at_rest" | "frozen" | "power_cut" | "unknown";

/**
 * The way into the web console of a host that has just started a pool.
 */
export type ConsoleInvitation = { 
/**
 * The same invitation at each address of the host.
 */
links: Array<string>, 
/**
 * Fingerprint of the console's certificate, if that is self-signed.
 */
fingerprint?: string, };

/**
 * Credentials for an instance's console.
 */
export type ConsoleLogin = { 
/**
 * User name.
 */
user: string, 
/**
 * Password, generated for this instance and valid nowhere else.
 */
password: string, };

/**
 * A command that tells whether a container works.
 */
export type ContainerHealthCheck = { 
/**
 * The program and its arguments. An empty list disables the check.
 */
command: Array<string>, 
/**
 * Seconds between checks, once the container has become healthy.
 */
interval_s: number, 
/**
 * Seconds after which a check counts as failed.
 */
timeout_s: number, 
/**
 * Seconds after the start during which failures do not count.
 */
start_period_s: number, 
/**
 * Consecutive failures that make the container unhealthy.
 */
retries: number, };

/**
 * Recent output of a container.
 */
export type ContainerLog = { 
/**
 * Standard output and standard error, merged.
 */
text: string, 
/**
 * Pass this as `after` to get what follows.
 */
next: number, };

/**
 * How a container runs. Each setting overrides that of the image.
 */
export type ContainerSettings = { 
/**
 * The program and its first arguments. Setting it also discards the image's command.
 */
entrypoint?: Array<string>, 
/**
 * Arguments that follow the entrypoint.
 */
command?: Array<string>, 
/**
 * Variables, in addition to those of the image. Like the commands, they count as secrets.
 */
environment?: { [key in string]: string }, 
/**
 * `USER` or `USER:GROUP`, by name or number.
 */
user?: string, 
/**
 * Working directory.
 */
directory?: string, 
/**
 * The signal that asks the process to stop, such as `SIGQUIT`.
 */
stop_signal?: string, 
/**
 * Replaces the image's health check.
 */
health_check?: ContainerHealthCheck, 
/**
 * Defaults to `on_failure`.
 */
restart?: RestartPolicy, 
/**
 * Directories that survive a change of image, in addition to those that the image declares. Each has the index of
 * the disk on which it is created.
 */
volumes?: { [key in string]: number }, 
/**
 * Raise this number to move the instance to the version of its image that the host has now.
 */
revision?: number, };

/**
 * State of a container's process.
 */
export type ContainerState = "booting" | "starting" | "running" | "healthy" | "unhealthy" | "restarting" | "exited" | "stopped" | "unknown";

/**
 * The container of an instance, in its current or last run.
 */
export type ContainerStatus = { 
/**
 * State of the process.
 */
state: ContainerState, 
/**
 * Status of its last exit, or 128 plus the number of the signal that ended it.
 */
exit_status: number | null, 
/**
 * Number of restarts since the instance started.
 */
restarts: number, 
/**
 * Why the container could not start or was killed.
 */
problem: string | null, 
/**
 * Digest of the container image that the instance is bound to. Absent until it has been pulled.
 */
image_digest: string | null, };

/**
 * Division of the vCPUs. The number of cores per socket follows from the spec's `vcpus`.
 */
export type CpuTopology = { 
/**
 * Number of sockets.
 */
sockets: number, 
/**
 * Number of threads per core: 1 or 2.
 */
threads_per_core: number, };

/**
 * Body of `POST /v1/disk-storages`.
 */
export type CreateDiskStorage = { 
/**
 * Name of the storage pool.
 */
name: string, 
/**
 * One disk, or two for a mirror.
 */
disks: Array<DiskToErase>, 
/**
 * Whether it is to become the host's default storage. `is_default` in the response says whether it has.
 */
make_default?: boolean, };

/**
 * Body of `POST /v1/tokens`.
 */
export type CreateToken = { 
/**
 * Name that describes the token's purpose, such as `ci`.
 */
name: string, 
/**
 * Permissions to grant.
 */
rights: Array<TokenRight>, 
/**
 * Instance groups to restrict the token to. If empty, the token covers all instances and services.
 */
groups: Array<string>, 
/**
 * When the token expires. Absent if it never does.
 */
ends_at?: Timestamp, };

/**
 * A newly created API token with its secret.
 */
export type CreatedToken = { 
/**
 * The token as the pool stores it.
 */
token: PoolToken, 
/**
 * The secret that the holder authenticates with. It cannot be retrieved again.
 */
secret: string, };

/**
 * The storage pools that a host has chosen for the data that is not an instance's disk. `default` is the local disk.
 */
export type DataLocations = { 
/**
 * The storage pool of each disk of a replica, by instance ID.
 */
replicas: { [key in string]: Array<string> }, 
/**
 * The storage pool of an image's largest file, by image name.
 */
images: { [key in string]: string }, };

/**
 * The data that an instance would lose.
 */
export type DataLoss = { "kind": "nothing" } | { "kind": "kept_on_shared_storage" } | { "kind": "recent_writes", seconds: number, } | { "kind": "everything" } | { "kind": "unknown" };

/**
 * A changed default, and what it affects.
 */
export type DefaultChange = { 
/**
 * The default.
 */
default: ChangedDefault, 
/**
 * The names of the affected objects. Never empty.
 */
names: Array<string>, };

/**
 * The login that the local user gets on new instances.
 */
export type DefaultLogin = { 
/**
 * User name in the guest.
 */
user: string, 
/**
 * Public keys in `authorized_keys` format.
 */
ssh_keys: Array<string>, };

/**
 * Body of `POST /v1/instances/{id}/disk-deletion`.
 */
export type DeleteDisk = { 
/**
 * Position of the disk in the spec, from 0.
 */
disk: number, };

/**
 * A deleted instance in the recycle bin, from which it can be restored.
 */
export type DeletedInstance = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance spec at the time of deletion.
 */
spec: InstanceSpec, 
/**
 * When the instance was deleted.
 */
deleted_at: Timestamp, 
/**
 * When the instance will be removed permanently.
 */
kept_until: Timestamp, 
/**
 * Disk space used by the instance. It is not free until the instance is purged.
 */
occupied_mib: Mib, 
/**
 * Whether the instance was set to run when it was deleted. A restored instance is always stopped.
 */
wanted_running: boolean, };

/**
 * How a deployment, of a new project or of newer images, has ended.
 */
export type DeploymentReport = { 
/**
 * When it ended.
 */
at: Timestamp, 
/**
 * Whether it found no newer images, and so left the app alone.
 */
was_up_to_date: boolean, 
/**
 * Why it failed.
 */
error: ApiError | null, 
/**
 * If it was rolled back, the time of the snapshot. A safety snapshot keeps the writes from then until `at`.
 */
rolled_back_to: Timestamp | null, 
/**
 * Whether the schedule started it.
 */
was_scheduled: boolean, 
/**
 * Whether a new project was started with the images that the guest had, because the pull failed.
 */
used_local_images: boolean, };

/**
 * Value of an error detail: a string or a 32-bit unsigned integer.
 */
export type DetailValue = number | string;

/**
 * Bus of a host device.
 */
export type DeviceBus = "usb" | "pci" | "unknown";

/**
 * Why a device cannot be passed through.
 */
export type DeviceObstacle = "not_privileged" | "no_iommu" | "shared_iommu_group" | "host_disk" | "host_network" | "unknown";

/**
 * A request for one host device. It names a model, an address, or both.
 */
export type DeviceRequest = { 
/**
 * Bus of the device.
 */
bus: DeviceBus, 
/**
 * Vendor and product ID in lower-case hex, such as `10de:2204`. Without `address`, any free device of
 * this model on any host will do.
 */
model?: string, 
/**
 * USB port, such as `1-2.3`, or PCI address, such as `0000:01:00.0`. Keeps the instance on its host.
 */
address?: string, };

/**
 * Bus of a disk.
 */
export type DiskBus = "virtio" | "scsi" | "sata" | "ide" | "unknown";

/**
 * A sign of a disk's poor health.
 */
export type DiskFinding = { "kind": "failure_predicted" } | { "kind": "spare_exhausted" } | { "kind": "read_only" } | { "kind": "unreadable_sectors", 
/**
 * Their number.
 */
count: number, } | { "kind": "guest_errors" } | { "kind": "reallocated_sectors", 
/**
 * Their number.
 */
count: number, } | { "kind": "media_errors", 
/**
 * Their number over its lifetime.
 */
count: number, } | { "kind": "worn", 
/**
 * The share used, which can exceed 100.
 */
percent: number, } | { "kind": "overheated" } | { "kind": "unknown" };

/**
 * Settings of one disk.
 */
export type DiskHardware = { 
/**
 * Bus that the disk is attached to. Defaults to `virtio`, or to `sata` for a guest without VirtIO drivers.
 */
bus?: DiskBus, 
/**
 * Name of the image whose disk is the initial content. Used only when the instance is created. Defaults
 * to the spec's `image` for the first disk; other disks are blank.
 */
image?: string, 
/**
 * The number N in a SCSI disk's ID, `drive-scsiN`, from which Linux derives its links in `/dev/disk/by-id`. Defaults
 * to the disk's position.
 */
scsi_number?: number, 
/**
 * Whether the guest does not see the disk. It keeps its data and its position, and is part of snapshots, backups
 * and migrations.
 */
detached?: boolean, };

/**
 * Rate limits of a disk. An absent limit means unlimited. Bursts may use up to 100 ms worth of the limit.
 */
export type DiskLimit = { 
/**
 * Combined read and write throughput, in MiB/s.
 */
mib_per_second?: number, 
/**
 * I/O requests of any size per second (IOPS).
 */
requests_per_second?: number, };

/**
 * A disk move in progress. Its task has the steps and the progress.
 */
export type DiskMoveStatus = { 
/**
 * Zero-based position of the disk in the instance's spec.
 */
disk: number, 
/**
 * Name of the target storage pool. Absent for the host's local disk.
 */
storage?: string, };

/**
 * A point-in-time snapshot of an instance's disks.
 */
export type DiskSnapshot = { 
/**
 * Snapshot ID, chosen by the client.
 */
id: string, 
/**
 * Display name.
 */
name: string, 
/**
 * When the snapshot was taken or, while it is pending, requested.
 */
taken_at: Timestamp, 
/**
 * Consistency of the disks. Absent until the snapshot is taken.
 */
consistency?: Consistency, 
/**
 * Why the snapshot failed. A failed snapshot cannot be rolled back to.
 */
failure?: Failure, 
/**
 * Whether instance-specific data such as SSH host keys was removed, so that the snapshot can serve as a
 * base for other instances.
 */
without_identity?: boolean, 
/**
 * Disk space used by the saved guest memory. A rollback resumes the guest from it. If absent, a rollback
 * boots the instance afresh.
 */
memory_mib?: Mib, 
/**
 * Whether the saved memory is unusable because the instance's vCPUs, memory or NICs have changed since,
 * or its present host's CPU cannot continue the guest. A rollback then boots from the disks.
 */
memory_is_unfit?: boolean, 
/**
 * Indexes of the disks that were added since. The snapshot has nothing of them, so a rollback leaves them as they
 * are, and a clone gets them empty.
 */
added_disks?: Array<number>, 
/**
 * Whether the instance's snapshot schedule took the snapshot, and will eventually delete it.
 */
scheduled?: boolean, 
/**
 * Whether the agent took the snapshot to keep what a rollback or a container's recreation replaced. It is deleted
 * after 7 days.
 */
safety?: boolean, };

/**
 * A disk of an instance.
 */
export type DiskSpec = { 
/**
 * Disk size.
 */
size_mib: Mib, 
/**
 * Name of the storage pool, which only a disk move can change. In a request, `default` is the host's local
 * disk; without a name, the host chooses for a new disk. In a response, a disk without one is on the local disk.
 */
storage?: string, 
/**
 * Rate limits. Unlimited by default.
 */
limit?: DiskLimit, };

/**
 * A physical disk that is to be erased.
 */
export type DiskToErase = { 
/**
 * The disk's `id`.
 */
id: string, 
/**
 * The same `id`, as typed by the user. Required unless the disk is empty.
 */
confirmation?: string, };

/**
 * The disks that a permanent host failure would destroy.
 */
export type DisksAtStake = { 
/**
 * Number of instances with disks, across all hosts.
 */
instances: number, 
/**
 * Up to 20 hosts with the largest total disk size, largest first.
 */
machines: Array<HostDisks>, };

/**
 * Who serves a DNS zone.
 */
export type DnsProvider = "cloudflare" | "alibaba" | "dnspod" | "huawei" | "rfc2136" | "unknown";

/**
 * How the pool changes its DNS zone, and from which ACME authority it then gets its certificate.
 */
export type DnsSettings = { 
/**
 * Defaults to Cloudflare.
 */
provider: DnsProvider, 
/**
 * The ID of the access key, or the name of the TSIG key. Cloudflare has none.
 */
key_id: string, 
/**
 * The API token, the access key's secret, or the TSIG key in Base64. Responses have an empty one, and an empty one
 * in a request keeps the stored one.
 */
secret: string, 
/**
 * For RFC 2136, the primary name server as `HOST` or `HOST:PORT`.
 */
server: string, 
/**
 * For RFC 2136, the TSIG algorithm. Defaults to `hmac-sha256`.
 */
algorithm: string, 
/**
 * Seconds for a new record to reach all name servers of the zone, at most 600. Defaults to 60.
 */
propagation_s: number, 
/**
 * Whether the pool points `*.DOMAIN` at itself, unless the zone has another such record. Defaults to true.
 */
sets_address: boolean, 
/**
 * URL of the ACME authority's directory. Defaults to that of Let's Encrypt.
 */
directory: string | null, 
/**
 * A root certificate to trust for that URL, in PEM format.
 */
directory_ca: string | null, };

/**
 * The pool's domain. Body of `PUT /v1/domain`.
 */
export type DomainSettings = { 
/**
 * A DNS name such as `home.example.com`. Defaults to `millpond.internal`, which only the pool's own authority can
 * certify.
 */
name: string, 
/**
 * The provider of its DNS zone. Without one, the pool's own certificate authority signs the certificate.
 */
dns: DnsSettings | null, 
/**
 * The TCP port of HTTPS. Defaults to 443.
 */
port: number, 
/**
 * Up to 16 IPv4 networks such as `198.51.100.0/24` that count as the LAN, beside the private ranges and the
 * virtual IP's subnet. They also apply to open ports, services, the web console and the metrics listener.
 */
lan_networks: Array<string>, };

/**
 * The pool's domain and its names, as one host sees them.
 */
export type DomainStatus = { 
/**
 * Absent if the pool has no domain.
 */
settings: DomainSettings | null, 
/**
 * The address at which `*.DOMAIN` must point: the virtual IP, or else that of a host.
 */
address: string | null, 
/**
 * Whether that is the address of one of several hosts, so that the names fail with it.
 */
needs_virtual_ip: boolean, 
/**
 * Whether the pool has set that DNS record itself.
 */
has_set_address: boolean, 
/**
 * Why it could not.
 */
address_problem: string | null, 
/**
 * The wildcard certificate.
 */
certificate: CertificateStatus | null, 
/**
 * The certificate of the pool's own authority in PEM format, if that signs the wildcard certificate.
 */
authority: string | null, 
/**
 * Why this host does not serve the names.
 */
problem: string | null, 
/**
 * Sorted by name.
 */
names: Array<NameStatus>, };

/**
 * Body of `PUT /v1/downloads/{image}`. An empty object downloads the newest build of the catalogue image
 * with that name.
 */
export type DownloadImage = { 
/**
 * HTTPS URL to download. Absent for a catalogue image.
 */
address?: string, 
/**
 * ID of an instance on this host whose disk becomes the image. The instance must be stopped unless
 * `snapshot` is set. Cannot be combined with `address` or `digest`.
 */
instance?: string, 
/**
 * ID of the instance's snapshot to create the image from.
 */
snapshot?: string, 
/**
 * SHA-256 or SHA-512 of the file in hex, if known.
 */
digest?: string, 
/**
 * Display name. Defaults to the image name.
 */
title?: string, 
/**
 * Whether to replace the pool's image of this name. Absent means false.
 */
replace?: boolean, };

/**
 * Phase of an image download.
 */
export type DownloadStep = "waiting" | "finding" | "receiving" | "checking" | "importing" | "failed" | "unknown";

/**
 * A student who has a user.
 */
export type Enrollment = { 
/**
 * Has a secret only if this request created the user.
 */
saved: SavedUser, 
/**
 * Why the instance could not be created. It does not fail the command, which would lose the secret.
 */
error: ApiError | null, };

/**
 * Stable error code. The set is closed, so programs can match on it exhaustively.
 *
 * Agent, connection and desktop errors share one enum, so that the UI translates them in one place.
 */
export type ErrorCode = "malformed_request" | "body_too_large" | "invalid_name" | "out_of_range" | "no_such_endpoint" | "instance_not_found" | "snapshot_not_found" | "task_not_found" | "backup_session_not_found" | "image_not_found" | "image_corrupt" | "image_in_use" | "no_image" | "download_failed" | "name_taken" | "stale_generation" | "conflicting_spec" | "wrong_state" | "shutdown_timed_out" | "restart_required" | "insufficient_memory" | "insufficient_disk" | "too_many_vcpus" | "no_engine" | "placement_rule" | "engine_failed" | "guest_panicked" | "port_taken" | "disk_full" | "events_lost" | "timed_out" | "internal" | "unreachable" | "host_key_unknown" | "host_key_changed" | "authentication_failed" | "passphrase_needed" | "bad_local_file" | "agent_missing" | "version_mismatch" | "protocol_violation" | "machine_not_found" | "machine_known" | "another_agent" | "storage_lost" | "restore_incomplete" | "storage_unfit" | "storage_in_use" | "lan_network_missing" | "lan_network_in_use" | "address_taken" | "interface_change_failed" | "onboarding_failed" | "ceph_failed" | "mount_failed" | "disk_move_failed" | "notification_failed" | "power_failed" | "update_failed" | "replacement_failed" | "self_test_failed" | "guest_agent_failed" | "app_failed" | "container_failed" | "pull_failed" | "ups_failed" | "link_failed" | "no_network" | "copy_failed" | "backup_failed" | "import_failed" | "export_failed" | "may_run_elsewhere" | "not_allowed" | "user_not_found" | "lab_not_found" | "quota_exceeded" | "storage" | "cancelled" | "unknown";

/**
 * How an instance or a replica leaves a storage pool.
 */
export type EvacuationAction = { "kind": "move_disks", 
/**
 * The target of each disk that moves, in order. `default` is the local disk.
 */
storages: Array<string>, } | { "kind": "migrate", 
/**
 * ID of the destination host.
 */
host: string, } | { "kind": "move_replica", 
/**
 * The target of each disk that moves, in order.
 */
storages: Array<string>, } | { "kind": "move_deleted", 
/**
 * The target of each disk that moves, in order.
 */
storages: Array<string>, } | { "kind": "stranded", 
/**
 * The cause and the remedy.
 */
reason: string, } | { "kind": "unknown" };

/**
 * How the data leaves the storage pools on one physical disk.
 */
export type EvacuationPlan = { 
/**
 * The storage pools.
 */
storages: Array<string>, 
/**
 * One entry for each instance and each replica that has a disk on them, and for each deleted instance that can move.
 */
steps: Array<EvacuationStep>, 
/**
 * The data of the host's images on them, which moves last.
 */
images_mib: Mib, 
/**
 * The names of the instances in the recycle bin that have a disk on them, and for which no other storage pool has room.
 */
deleted: Array<string>, };

/**
 * What happens to one instance or replica.
 */
export type EvacuationStep = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Total size of its disks on the storage pools.
 */
size_mib: Mib, 
/**
 * The action.
 */
action: EvacuationAction, };

/**
 * A position in a host's event stream.
 *
 * Serialized as `EPOCH-SEQUENCE`, both decimal. It is the `id` of a server-sent event; pass it as
 * `Last-Event-ID` to resume after that event.
 */
export type EventCursor = string;

/**
 * A part of an instance that an export does not carry as it is.
 */
export type ExportCaveat = "uefi_variables" | "tpm_state" | "tpm_installation" | "disk_bus" | "nic_model" | "networks" | "cd_media" | "devices" | "snapshots" | "cloud_init" | "limits" | "detached_disks" | "unknown";

/**
 * A file of an export.
 */
export type ExportFile = { 
/**
 * File name, of `a-z`, `0-9`, `-` and `.`.
 */
name: string, 
/**
 * File size, in bytes.
 */
size_bytes: number, };

/**
 * Format of an export.
 */
export type ExportFormat = "ova" | "libvirt" | "unknown";

/**
 * How far an export has come on its way to a local folder.
 */
export type ExportProgress = { 
/**
 * The current stage.
 */
stage: ExportStage, 
/**
 * Progress of the stage, from 0 to 100.
 */
percent: number, 
/**
 * Names of the files. Empty while the host writes them.
 */
files: Array<string>, 
/**
 * What the files do not carry, or what needs a manual step.
 */
caveats: Array<ExportCaveat>, };

/**
 * A stage of saving an export.
 */
export type ExportStage = "converting" | "downloading" | "saved";

/**
 * An export, and the folder on this computer that it is saved to.
 */
export type ExportTarget = { instance: string, 
/**
 * Chosen by the UI.
 */
export: string, folder: string, };

/**
 * What has become of a failed host.
 */
export type FailedHostState = "down" | "returned" | "removed" | "unknown";

/**
 * A failed restore. It can be retried for one day.
 */
export type FailedRestore = { 
/**
 * Instance name. Empty if unknown.
 */
name: string, 
/**
 * Cause of the failure.
 */
problem: ApiError, };

/**
 * The failover that restarted an instance on this host.
 */
export type FailoverRecord = { 
/**
 * ID of the failed host.
 */
from: string, 
/**
 * When the instance was started on this host.
 */
at: Timestamp, 
/**
 * Point in time of the replica that the instance started from. Later writes are not included.
 */
copied_at: Timestamp, 
/**
 * Seconds of writes lost, from `copied_at` until the failed host was last known to be alive. 0 if all
 * disks are on shared storage.
 */
lost_s?: number, 
/**
 * Whether the instance has been reinstalled since the failover, and so has new disks.
 */
is_reset?: boolean, 
/**
 * Whether the host was up, and the storage of one of the instance's disks had failed.
 */
has_storage_failed?: boolean, };

/**
 * An error that affects an instance.
 */
export type Failure = { 
/**
 * Stable error code for programs.
 */
code: ErrorCode, 
/**
 * Message that names the cause and the remedy.
 */
message: string, 
/**
 * Tail of the hypervisor's log, at most 4 KiB. May be empty.
 */
log: string, 
/**
 * When the error occurred.
 */
at: Timestamp, };

/**
 * What an instance without a usable replica has instead.
 */
export type Fallback = "shared_storage" | "backups" | "past_backups" | "earlier_target" | "own_disk" | "unknown" | "nothing";

/**
 * The restore of a file or a directory that a host has accepted.
 */
export type FileRestore = { 
/**
 * The task that carries it out.
 */
task: Task, 
/**
 * The path that the result will have in the guest.
 */
destination: string, };

/**
 * State of a file upload to a user's home directory in an instance.
 */
export type FileUpload = { id: string, instance: string, 
/**
 * File name.
 */
name: string, percent: number, 
/**
 * Absent while the upload is in progress.
 */
end: UploadOutcome | null, };

/**
 * Identifies a filter by the condition it checks.
 */
export type FilterName = "state" | "pin" | "hardware" | "engine" | "image" | "sites" | "tags" | "threads" | "vcpus" | "memory" | "cpu" | "disks" | "name" | "together" | "apart" | "neighbours" | "recovery" | "features" | "devices";

/**
 * The firewall rules and default policies of an instance or a group.
 */
export type Firewall = { 
/**
 * What happens to an inbound connection that no rule matches. Defaults to `accept`.
 */
inbound_policy: FirewallAction, 
/**
 * What happens to an outbound connection that no rule matches. Defaults to `accept`.
 */
outbound_policy: FirewallAction, 
/**
 * The rules, at most 64. The first one that matches decides.
 */
rules: Array<FirewallRule>, 
/**
 * The directions whose policy the instance's owner has set, and may therefore change. The agent maintains it.
 */
owner_policies?: Array<FirewallDirection>, };

/**
 * What the firewall does with a connection.
 */
export type FirewallAction = "accept" | "drop" | "reject" | "unknown";

/**
 * The direction of a connection, as seen from the instance.
 */
export type FirewallDirection = "in" | "out" | "unknown";

/**
 * How often rules matched, since the instance started on this host. A connection counts once if it is accepted,
 * and once per attempt otherwise.
 */
export type FirewallHits = { 
/**
 * For each of the group's rules, in order.
 */
group_rules: number[], 
/**
 * For each of the instance's rules, in order.
 */
rules: number[], 
/**
 * For inbound connections that no rule matched.
 */
inbound_policy: number, 
/**
 * For outbound connections that no rule matched.
 */
outbound_policy: number, };

/**
 * A kind of network interface that rules apply to. Interfaces on isolated networks are never filtered.
 */
export type FirewallInterface = "pool" | "lan" | "unknown";

/**
 * A protocol that a rule can match.
 */
export type FirewallProtocol = "tcp" | "udp" | "icmp" | "unknown";

/**
 * One firewall rule. It matches a connection that meets all of its conditions.
 */
export type FirewallRule = { 
/**
 * Whether the rule applies to connections to the instance or from it.
 */
direction: FirewallDirection, 
/**
 * What happens to a connection that matches.
 */
action: FirewallAction, 
/**
 * Protocol. Defaults to any.
 */
protocol?: FirewallProtocol, 
/**
 * Destination ports and port ranges, such as `22,8000-8100`. Requires the protocol `tcp` or `udp`. For a
 * port forward, this is the guest port. Defaults to all.
 */
ports?: string, 
/**
 * The peer's IPv4 or IPv6 address or network, such as `192.168.1.0/24`. The peer is the source of an
 * inbound connection and the destination of an outbound one. Defaults to any.
 */
cidr?: string, 
/**
 * The peer's group, as an alternative to `cidr`. Matches the pool addresses of that group's instances.
 */
group?: string, 
/**
 * Restricts the rule to one kind of network interface. Defaults to both.
 */
interface?: FirewallInterface, 
/**
 * Free-form comment: one line of at most 100 characters.
 */
comment?: string, 
/**
 * Whether the rule is in effect. Defaults to `true`.
 */
enabled: boolean, 
/**
 * Whether the instance's owner has set the rule, and may therefore change it. The agent maintains it, and keeps
 * such rules after all others.
 */
by_owner?: boolean, };

/**
 * Whether an instance's rules are in effect.
 */
export type FirewallState = "inactive" | "stopped" | "enforced" | "not_enforced" | "unknown";

/**
 * Response of `GET` and `PUT /v1/instances/{id}/firewall`.
 */
export type FirewallStatus = { 
/**
 * The instance's own rules and policies.
 */
firewall: Firewall, 
/**
 * Those of its group, as its host knows them. Absent if the group has none.
 */
group?: GroupFirewall, 
/**
 * Whether they are in effect.
 */
state: FirewallState, 
/**
 * The cause and the remedy, in the state `not_enforced`.
 */
problem?: string, 
/**
 * Hit counters. Present only in the state `enforced`.
 */
hits?: FirewallHits, };

/**
 * Firmware that boots the guest.
 */
export type Firmware = "bios" | "uefi" | "secure_boot" | "unknown";

/**
 * Progress of an instance's first boot, as reported by cloud-init.
 */
export type FirstBootProgress = { 
/**
 * Whether cloud-init has finished, including packages and scripts. Login may be possible much earlier.
 */
has_ended: boolean, 
/**
 * Errors reported by cloud-init. The guest may be usable regardless; the console has details.
 */
errors: Array<string>, };

/**
 * The IPv4 settings of a NIC on a LAN.
 */
export type FixedAddress = { 
/**
 * The address. No host, virtual IP or other NIC on the same network may have it.
 */
address: string, 
/**
 * Length of the subnet's prefix, 8 to 30.
 */
prefix_len: number, 
/**
 * The default gateway, in the same subnet. Only one NIC of an instance can have one.
 */
gateway?: string, 
/**
 * Up to three DNS servers, in order of preference.
 */
dns?: Array<string>, };

/**
 * A plan as the UI displays it.
 */
export type GeneratedPlan = { 
/**
 * Identifies the plan in later commands. Only the most recent few plans are retained.
 */
id: string, 
/**
 * The plan and its planning time.
 */
report: PlanReport, 
/**
 * Hypothetical hosts that the request added to the pool. A drain's excluded instances are on one that has
 * the drained host's name.
 */
added: Array<HypotheticalHost>, };

/**
 * The rules of a group, which apply to all of its instances ahead of their own.
 */
export type GroupFirewall = { 
/**
 * Name of the group.
 */
group: string, 
/**
 * The rules and policies. They are the defaults if the group's rules were removed.
 */
firewall: Firewall, 
/**
 * When they last changed.
 */
changed_at: Timestamp, };

/**
 * Family of a guest's operating system.
 */
export type GuestOs = "linux" | "windows" | "other" | "unknown";

/**
 * Why HA could not restart an instance now.
 */
export type HaObstacle = "not_enabled" | "no_quorum" | "replica_cannot_start" | "replica_host_down" | "quorum_at_risk" | "unknown";

/**
 * State of HA on a host.
 */
export type HaState = "preparing" | "ready" | "cut_off" | "unknown";

/**
 * HA status of the pool, as seen by one host.
 */
export type HaStatus = { 
/**
 * State of HA on this host.
 */
state: HaState, 
/**
 * IDs of the hosts that run the cluster store (etcd), and of the witness container if it does.
 */
machines: Array<string>, 
/**
 * IDs of those among them whose etcd this host can reach, and which currently vote. Absent until checked.
 */
voting?: Array<string>, 
/**
 * ID of the cluster leader. Absent while there is none.
 */
decides?: string, 
/**
 * IDs of the pool's unreachable hosts.
 */
silent?: Array<string>, 
/**
 * Why HA is not working. Absent if it works.
 */
trouble?: string, 
/**
 * Why this host cannot start the instances that failed over to it, by instance ID.
 */
start_failures?: { [key in string]: string }, };

/**
 * Virtual hardware of an instance. Every field is optional: by default the image and the host decide. An
 * instance that sets any field runs on QEMU.
 */
export type Hardware = { 
/**
 * Firmware. Defaults to the one that the image needs, or BIOS.
 */
firmware?: Firmware, 
/**
 * QEMU machine type: `q35` (the default), `i440fx`, or one version such as `pc-q35-7.2` or
 * `pc-i440fx-8.1`. On ARM hosts, `virt` or a version such as `virt-7.2`. Setting it restricts the instance to the
 * hosts of that architecture.
 */
machine_type?: string, 
/**
 * Whether the guest has an emulated TPM 2.0.
 */
tpm?: boolean, 
/**
 * QEMU CPU model, such as `x86-64-v3`, `EPYC-Rome` or `host`. Defaults to the best model that all hosts
 * of the pool support when the instance first starts.
 */
cpu_model?: string, 
/**
 * Raise this number to update the virtual hardware: at its next start, the guest gets the default CPU model and the
 * tuning that a new instance would get. Its machine type and PCI addresses stay.
 */
revision?: number, 
/**
 * How the vCPUs are divided into sockets, cores and threads.
 */
cpu_topology?: CpuTopology, 
/**
 * Lets vCPUs be added, and memory be added and removed, while the guest runs.
 */
hotplug?: Hotplug, 
/**
 * The memory that a host reserves, at least 128 MiB. It lends the rest of `memory_mib` while it can spare it. By
 * default, all memory is guaranteed. Hot-plugged memory is guaranteed in addition.
 */
guaranteed_memory_mib?: Mib, 
/**
 * Whether a host with page sharing may merge the guest's pages. Defaults to `true` unless the instance is in a group.
 */
share_pages?: boolean, 
/**
 * Guest operating system, which sets the defaults for the clock, the disk bus and the NIC model.
 */
os?: GuestOs, 
/**
 * Time base of the real-time clock. Defaults to local time if `os` is `windows`, and otherwise to UTC.
 */
clock?: ClockBase, 
/**
 * System UUID that the guest reads from SMBIOS. Defaults to the instance ID.
 */
smbios_uuid?: string, 
/**
 * Devices to boot from, in order. Defaults to the disks followed by the CD drives.
 */
boot_order?: Array<BootDevice>, 
/**
 * Controller of the disks on the SCSI bus. Defaults to `virtio`.
 */
scsi_controller?: ScsiController, 
/**
 * Settings of the spec's `disks`, in the same order. Disks without an entry get the defaults.
 */
disks?: Array<DiskHardware>, 
/**
 * CD drives. If absent, an instance whose image is a CD has one drive with that CD.
 */
cd_drives?: Array<CdDrive>, 
/**
 * Settings of the spec's `networks`, in the same order. NICs without an entry get the defaults.
 */
nics?: Array<NicHardware>, 
/**
 * USB and PCI devices of the host that are passed through to the guest.
 */
devices?: Array<DeviceRequest>, 
/**
 * Folders of the host that the guest can mount with virtiofs.
 */
shared_folders?: Array<SharedFolderMount>, 
/**
 * Answers for an unattended Windows installation, which the guest finds as `autounattend.xml`.
 */
windows_setup?: WindowsSetup, };

/**
 * The result of one test of a PC's hardware.
 */
export type HardwareCheck = { 
/**
 * What was tested.
 */
kind: HardwareCheckKind, 
/**
 * How it went.
 */
outcome: HardwareOutcome, 
/**
 * What was seen, with a remedy if there is one, in English.
 */
detail: string, };

/**
 * A test of a PC's hardware.
 */
export type HardwareCheckKind = "guest" | "network" | "watchdog" | "disk" | "wake_on_lan" | "unknown";

/**
 * The parts of a spec that the guest sees as hardware. Body of `PUT /v1/instances/{id}/hardware`.
 */
export type HardwareConfig = { 
/**
 * Number of vCPUs.
 */
vcpus: number, 
/**
 * Guest memory.
 */
memory_mib: Mib, 
/**
 * Network interfaces.
 */
networks: Array<NetworkSpec>, 
/**
 * The hardware section.
 */
hardware: Hardware, };

/**
 * How a test of a PC's hardware went.
 */
export type HardwareOutcome = "passed" | "warning" | "failed" | "unknown";

/**
 * How a PC's hardware has fared. It has no serial numbers, names or addresses.
 */
export type HardwareReport = { 
/**
 * Millpond's version.
 */
version: string, 
/**
 * The kernel's release.
 */
kernel: string, 
/**
 * The PC's vendor and model.
 */
model: string, 
/**
 * The firmware's version, and how it has booted.
 */
firmware: string, 
/**
 * The CPU's model.
 */
cpu: string, 
/**
 * Its memory.
 */
memory_mib: Mib, 
/**
 * The results.
 */
checks: Array<HardwareCheck>, };

/**
 * The virtual hardware that a host can provide.
 */
export type HardwareSupport = { 
/**
 * Firmware that is installed.
 */
firmware: Array<Firmware>, 
/**
 * Whether `swtpm` is installed.
 */
tpm: boolean, 
/**
 * CPU models that guests can use on this host.
 */
cpu_models: Array<string>, 
/**
 * Features that this host can add to the default CPU model, such as `+md-clear`.
 */
cpu_features?: Array<string>, 
/**
 * Devices that can be passed through, and those that cannot, with the reason.
 */
devices: Array<HostDevice>, 
/**
 * Folders that guests may mount.
 */
shared_folders: Array<SharedFolder>, 
/**
 * The NICs, bonds and bridges that can lead to a LAN network.
 */
lan_interfaces?: Array<string>, 
/**
 * The pool's LAN networks whose interface the host has.
 */
lan_networks?: Array<HostLanNetwork>, };

/**
 * Availability of hardware virtualization.
 *
 * Access to `/dev/kvm` is not enough: guests are emulated unless the CPU has the `vmx` or `svm` flag.
 */
export type HardwareVirtualization = { 
/**
 * Whether guests can use hardware virtualization.
 */
available: boolean, 
/**
 * What was detected, or what is missing and how to fix it.
 */
reason: string, };

/**
 * Health of a host.
 */
export type Health = { 
/**
 * Current problems, most urgent first.
 */
problems: Array<Problem>, 
/**
 * Status of problem notifications.
 */
notifications: Notifications, };

/**
 * How the desktop app connects to a host.
 */
export type HostAddress = { "kind": "local" } | { "kind": "ssh", 
/**
 * A host name, an IP address, or an alias from `~/.ssh/config`.
 */
host: string, 
/**
 * The user to log in as.
 */
user: string | null, 
/**
 * TCP port, 1..=65535.
 */
port: number | null, 
/**
 * Path of a private key file.
 */
identity_file: string | null, } | { "kind": "member", id: string, };

/**
 * State of a host that a plan depends on, recorded at planning time.
 */
export type HostDependency = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Digest of the host's state, resources and capabilities, excluding disk capacity.
 */
offer: string, 
/**
 * Digest of the host's instances and their requirements.
 */
held: string, };

/**
 * A USB or PCI device of a host.
 */
export type HostDevice = { 
/**
 * Bus of the device.
 */
bus: DeviceBus, 
/**
 * USB port or PCI address.
 */
address: string, 
/**
 * Vendor and product ID in lower-case hex.
 */
model: string, 
/**
 * Vendor and product name, as far as they are known.
 */
name: string, 
/**
 * Whether the device is a display controller.
 */
is_gpu: boolean, 
/**
 * IOMMU group of a PCI device.
 */
iommu_group: number | null, 
/**
 * Addresses of the device's other functions, which are passed through with it.
 */
functions: Array<string>, 
/**
 * Why the device cannot be passed through. `null` if it can.
 */
obstacle: DeviceObstacle | null, 
/**
 * ID of the instance that the device is assigned to.
 */
used_by: string | null, };

/**
 * The disks stored on one host.
 */
export type HostDisks = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Instances with disks on the host, running or not, largest first.
 */
instances: Array<InstanceDisks>, };

/**
 * The impact of any single host failing.
 */
export type HostFailureReport = { 
/**
 * Whether the remaining hosts could run the failed host's instances.
 */
recovery: RecoveryStatus, 
/**
 * The disks that a permanent host failure would destroy.
 */
disks_at_stake: DisksAtStake, };

/**
 * Something that a host provides to any number of instances, or not at all.
 */
export type HostFeature = { "kind": "hardware_settings" } | { "kind": "firewall" } | { "kind": "udp_forwards" } | { "kind": "containers" } | { "kind": "elasticity" } | { "kind": "uefi" } | { "kind": "secure_boot" } | { "kind": "tpm" } | { "kind": "cpu_model", 
/**
 * Name of the model.
 */
name: string, } | { "kind": "shared_folder", 
/**
 * Name of the folder.
 */
name: string, } | { "kind": "lan_network", 
/**
 * Name of the network.
 */
name: string, } | { "kind": "architecture", 
/**
 * The architecture.
 */
name: Architecture, } | { "kind": "api_revision", 
/**
 * The revision. A host lists each one that it knows.
 */
revision: number, } | { "kind": "storage_choice" };

/**
 * A firewall program of the host, to which the agent can add rules.
 */
export type HostFirewall = "ufw" | "firewalld" | "unknown";

/**
 * Properties of a host. Changes are published within seconds as a `host_changed` event.
 */
export type HostInfo = { 
/**
 * Stable host ID, generated when the agent first starts.
 */
id: string, 
/**
 * Host name.
 */
hostname: string, 
/**
 * Operating system, such as `Debian GNU/Linux 12 (bookworm)`.
 */
os: string, 
/**
 * Kernel release, such as `6.1.0-28-amd64`.
 */
kernel: string, 
/**
 * CPU architecture, such as `x86_64`.
 */
arch: string, 
/**
 * CPU brand string. Empty if the CPU has none.
 */
cpu_model: string, 
/**
 * Number of hardware threads.
 */
threads: number, 
/**
 * Memory usable by guests and other processes. Excludes reserved huge pages and is capped by the limit
 * of the agent's container, if any.
 */
memory_total_mib: Mib, 
/**
 * Memory allocatable to instances: the total minus the host's reserve.
 */
memory_offered_mib: Mib, 
/**
 * The limit that was set on `memory_offered_mib`, if any.
 */
memory_limit_mib?: Mib, 
/**
 * Hypervisor overhead charged to the allocatable memory for each instance. 0 if the host's reserve is
 * large enough to cover it.
 */
instance_overhead_mib: Mib, 
/**
 * Availability of hardware virtualization.
 */
hardware_virtualization: HardwareVirtualization, 
/**
 * Hypervisors available on this host.
 */
engines: Array<HypervisorKind>, 
/**
 * How instances are connected to the network.
 */
network: NetworkMode, 
/**
 * The firewall that blocks pool networking, if `POST /v1/host/allow-guest-traffic` can change that.
 */
blocking_firewall?: HostFirewall, 
/**
 * Whether the agent runs as root.
 */
privileged: boolean, 
/**
 * Whether the host is a laptop or similar device, which may be taken away.
 */
portable?: boolean, 
/**
 * Whether the host is draining, and so accepts no new instances. Absent if the agent does not support
 * draining.
 */
draining?: boolean | null, 
/**
 * The host's pool membership.
 */
pool?: PoolMembership, 
/**
 * Status of the cluster network. Absent if the host has not joined it.
 */
links?: ClusterNetworkStatus, 
/**
 * HA status. Absent if HA is disabled.
 */
failover?: HaStatus, 
/**
 * The pool's services, as seen by this host.
 */
services?: Array<ServiceState>, 
/**
 * Ingress gateway status. Absent if the host is not a gateway.
 */
door?: IngressStatus, 
/**
 * Status of the pool's virtual IP on this host. Absent if the pool has none, or the host is on another
 * network.
 */
pool_address?: VirtualIpStatus, 
/**
 * Health of the host. Absent shortly after startup.
 */
health?: Health, 
/**
 * The host's own IP addresses on its networks.
 */
addresses?: Array<string>, 
/**
 * MAC addresses for Wake-on-LAN. Empty if the host cannot be woken.
 */
wakes_on?: Array<string>, 
/**
 * The virtual hardware that the host can provide. Absent if the agent does not support a spec's
 * `hardware` section.
 */
hardware?: HardwareSupport, 
/**
 * Whether the agent supports a spec's `firewall` and `udp_ports`, and the rules of groups. Enforcing rules
 * also requires pool networking.
 */
supports_firewall?: boolean, 
/**
 * Whether the host can pull and run container images.
 */
supports_containers?: boolean, 
/**
 * Whether the host is a witness: a member of the pool that runs no instances.
 */
witness?: boolean, 
/**
 * Page sharing and thin provisioning. Absent if the agent supports neither these nor elastic instances.
 */
overcommit?: Overcommit, 
/**
 * Results of all `millpondctl doctor` checks.
 */
capabilities: Array<Capability>, 
/**
 * Agent version, such as `0.1.0`.
 */
agent_version: string, 
/**
 * API version; see [`API_VERSION`](super::API_VERSION).
 */
api_version: string, 
/**
 * Which members of an instance the agent knows. Absent if the agent is no longer supported.
 */
api_revision?: ApiRevision, };

/**
 * How a PC is to be installed.
 */
export type HostInstallation = { 
/**
 * The host's name.
 */
name: string, 
/**
 * One disk, or two for a mirror. They are erased.
 */
disks: Array<DiskToErase>, 
/**
 * How it is attached to the LAN.
 */
network: InstalledNetwork, 
/**
 * Public keys for the login `admin`, each as a line of `authorized_keys`.
 */
ssh_keys: Array<string>, 
/**
 * Password of that login, of 8 to 256 characters. Required unless it has a key.
 */
password?: string, };

/**
 * A named LAN network on one host.
 */
export type HostLanNetwork = { 
/**
 * Name of the network.
 */
name: string, 
/**
 * The host's NIC, bond or bridge that leads to it.
 */
interface: string, 
/**
 * Its VLAN ID on that interface.
 */
vlan?: number, };

/**
 * A wired NIC, bond or bridge of a host.
 */
export type HostLink = { 
/**
 * The kernel's name for it.
 */
name: string, 
/**
 * What it is.
 */
kind: HostLinkKind, 
/**
 * The bond or bridge that it is a port of.
 */
port_of: string | null, 
/**
 * Whether it is up and connected.
 */
has_carrier: boolean, 
/**
 * Its IPv4 addresses, such as `192.168.1.10/24`.
 */
addresses: Array<string>, };

/**
 * What a host's interface is.
 */
export type HostLinkKind = "nic" | "bond" | "bridge" | "unknown";

/**
 * One host's metrics listener, or why its status is unknown.
 */
export type HostMetricsListener = { host: string, listener: MetricsListenerStatus | null, error: ApiError | null, };

/**
 * Outcome on one host of an operation applied to several hosts.
 */
export type HostOutcome = { machine: string, 
/**
 * Absent on success.
 */
error: ApiError | null, };

/**
 * What the pool knows of one host's power.
 */
export type HostPowerStatus = { 
/**
 * Host ID.
 */
host: string, 
/**
 * The host's name.
 */
name: string, 
/**
 * Whether it has been heard from in the last minute.
 */
is_up: boolean, 
/**
 * Whether the other hosts can send it a Wake-on-LAN packet.
 */
has_wake_on_lan: boolean, 
/**
 * Why the host cannot set the alarm of its hardware clock, with which it would wake by itself.
 */
alarm_problem: string | null, 
/**
 * Why it has stayed on at the last shutdown time.
 */
shutdown_problem: ApiError | null, 
/**
 * Whether it has yet to confirm the last change of the schedule. Until then, it follows the earlier one.
 */
is_schedule_pending: boolean, 
/**
 * Whether it stays on despite the schedule, because hosts that do not follow it need its vote for HA.
 */
is_needed_for_quorum: boolean, };

/**
 * Results of a read-only probe of a host that has no reachable agent.
 */
export type HostProbe = { 
/**
 * Operating system, such as `Debian GNU/Linux 12 (bookworm)`.
 */
os: string, 
/**
 * Number of hardware threads.
 */
threads: number, memory_mib: Mib, 
/**
 * Free space on the file system that would hold instance disks.
 */
disk_free_mib: Mib, 
/**
 * Without hardware virtualization, guests are emulated and slow.
 */
hardware_virtualization: boolean, 
/**
 * Seconds by which the host's clock is ahead of this computer's; negative if it is behind.
 */
clock_ahead_s: number, 
/**
 * IP addresses with their interfaces, such as `eth0 192.0.2.7/24`.
 */
addresses: Array<string>, 
/**
 * Millpond does not touch the guests, networks or disks of these runtimes.
 */
neighbours: Array<OtherRuntime>, 
/**
 * Memory used by the running guests of other runtimes. It is not allocatable to instances.
 */
others_memory_mib: Mib, 
/**
 * Version of an agent that is installed but not running, or not accessible to this login.
 */
agent: string | null, };

/**
 * The predicted effect of one host's failure.
 */
export type HostRecovery = { host: string, 
/**
 * One entry for each of the host's instances, except orphaned ones and those being deleted.
 */
instances: Array<InstanceRecovery>, 
/**
 * HA-protected instances on other hosts that would be fenced, because the failure would break quorum.
 */
fenced: Array<string>, 
/**
 * The backups that the surviving instances would lack: because the host stores them, or because an instance would
 * fail over to the host that does.
 */
backup_losses?: Array<ProtectionLoss>, 
/**
 * Whether no other host could send a notification, and no heartbeat would be missed.
 */
goes_unnoticed?: boolean, 
/**
 * Why the recovery key might not open the backups of its instances.
 */
key_gap?: KeyGap, };

/**
 * What one host has done about a request to shut down.
 */
export type HostShutdown = { 
/**
 * Host ID.
 */
host: string, 
/**
 * The host's name.
 */
name: string, 
/**
 * Why the host stays on, or `null` if it is shutting down.
 */
error: ApiError | null, };

/**
 * The complete state of a host at one point in time, with the cursor from which to follow its events.
 */
export type HostSnapshot = { 
/**
 * Host properties.
 */
host: HostInfo, 
/**
 * Resource usage.
 */
usage: HostUsage, 
/**
 * Images on the host.
 */
images: Array<Image>, 
/**
 * Images that the host can download on demand.
 */
catalogue: Array<CatalogueImage>, 
/**
 * Names of the images that the host can build on demand.
 */
makes?: Array<string>, 
/**
 * Images that the host copies from another when an instance needs them, because it lacks them or has a replaced
 * version.
 */
peer_images?: Array<PeerImage>, 
/**
 * Image downloads.
 */
downloads: Array<ImageDownload>, 
/**
 * Running and recently finished plan executions on this host.
 */
plans?: Array<PlanExecution>, 
/**
 * Instances on the host.
 */
instances: Array<Instance>, 
/**
 * Cursor after which to read events.
 */
cursor: EventCursor, };

/**
 * A host that the user could add.
 */
export type HostSuggestion = { 
/**
 * Destination, as it would be passed to `ssh`.
 */
host: string, name: string, source: SuggestionSource, };

/**
 * Wake-on-LAN state of a host that a plan has suspended.
 */
export type HostSuspension = { 
/**
 * When the host was suspended.
 */
since: Timestamp, 
/**
 * MAC addresses for Wake-on-LAN.
 */
wakes_on: Array<string>, 
/**
 * Whether a wake-up was requested. Hosts on the same network send magic packets until the host wakes.
 */
called: boolean, };

/**
 * What a rolling update would do to one host.
 */
export type HostUpdatePreview = { 
/**
 * Host ID.
 */
host: string, 
/**
 * Host name.
 */
name: string, 
/**
 * The steps. Empty if there is nothing to do, or the host cannot be updated.
 */
steps: Array<UpdateStep>, 
/**
 * The current agent version. `null` if the host does not respond.
 */
agent_version: string | null, 
/**
 * The agent version that the update installs. `null` if it installs none.
 */
new_agent_version: string | null, 
/**
 * Why the host keeps its agent although another host has a newer one. This does not prevent the update.
 */
agent_obstacle: ApiError | null, 
/**
 * Names of the instances that are live-migrated away and back.
 */
live_migrated: Array<string>, 
/**
 * Names of the instances that pause or restart while they are migrated.
 */
interrupted: Array<string>, 
/**
 * Names of the running instances that cannot be migrated.
 */
stranded: Array<string>, };

/**
 * The progress of one host in a rolling update.
 */
export type HostUpdateProgress = { 
/**
 * Host ID.
 */
host: string, 
/**
 * Host name.
 */
name: string, 
/**
 * `pending`, `running`, `succeeded`, `failed` or `cancelled`.
 */
state: TaskState, 
/**
 * All steps for this host.
 */
steps: Array<UpdateStep>, 
/**
 * The step that is running or has failed. `null` before the first step and after the last.
 */
step: UpdateStep | null, };

/**
 * Resource usage of a host, sampled every two seconds.
 */
export type HostUsage = { 
/**
 * Time of the sample, by the host's clock.
 */
sampled_at: Timestamp, 
/**
 * CPU utilization across all threads, from 0 to 100.
 */
cpu_percent: number, 
/**
 * Memory used by all processes on the host.
 */
memory_used_mib: Mib, 
/**
 * Memory allocated to running and starting instances.
 */
memory_promised_mib: Mib, 
/**
 * Memory that can be allocated to one more instance, after deducting the hypervisor overhead of all
 * instances including that one.
 */
memory_free_mib: Mib, 
/**
 * Memory that page sharing saves. Absent if that is off.
 */
memory_shared_mib?: Mib, 
/**
 * Size of the file system that holds the instances' disks.
 */
disk_total_mib: Mib, 
/**
 * Disk space allocated to instances.
 */
disk_promised_mib: Mib, 
/**
 * Disk space that can still be allocated.
 */
disk_free_mib: Mib, 
/**
 * Actual free space on that file system, which snapshots and images also consume.
 */
disk_available_mib?: Mib, 
/**
 * Additional storage pools. The `disk_*` fields cover only the default storage pool.
 */
storages?: Array<Storage>, 
/**
 * Host uptime, in seconds.
 */
uptime_s: number, };

/**
 * The range within which an instance can be resized while it runs.
 */
export type Hotplug = { 
/**
 * Highest number of vCPUs, at most 240.
 */
vcpus_max: number, 
/**
 * The memory that the guest boots with. It needs a virtio-mem driver to see the rest.
 */
memory_min_mib: Mib, 
/**
 * Largest memory size, at most 256 GiB. This and `memory_mib` exceed `memory_min_mib` by multiples of 128 MiB.
 */
memory_max_mib: Mib, };

/**
 * The hypervisor selected for an instance.
 */
export type HypervisorChoice = { 
/**
 * The hypervisor.
 */
kind: HypervisorKind, 
/**
 * True with hardware virtualization, false if the CPU is emulated.
 */
accelerated: boolean, 
/**
 * Human-readable reason for the selection.
 */
reason: string, };

/**
 * The hypervisor that runs a guest.
 */
export type HypervisorKind = "qemu" | "microvm" | "unknown";

/**
 * The hypervisor requested for an instance.
 */
export type HypervisorRequest = "auto" | "qemu" | "microvm" | "unknown";

/**
 * A host that exists only in a plan.
 */
export type HypotheticalHost = { 
/**
 * Id of the host within the plan.
 */
id: string, 
/**
 * Display name.
 */
name: string, };

/**
 * A read-only, content-addressed image on a host.
 */
export type Image = { 
/**
 * Image name for use in a spec, such as `tiny-linux`.
 */
name: string, 
/**
 * Display name, such as `Tiny Linux`.
 */
title: string, 
/**
 * One-line description.
 */
summary: string, 
/**
 * SHA-256 of the manifest, in lower-case hex. Equal digests identify the same image on any host.
 */
digest: string, 
/**
 * Total size of the image's files.
 */
size_mib: Mib, 
/**
 * Minimum memory needed to boot.
 */
memory_min_mib: Mib, 
/**
 * Minimum disk size of an instance, which is the size of the image's disk. 0 if the image needs no disk.
 */
disk_min_mib: Mib, 
/**
 * Whether the image includes a kernel for direct boot, which microVMs require. Otherwise it boots
 * through the disk's boot loader, on QEMU only.
 */
has_kernel: boolean, 
/**
 * Whether the image is an installation CD. Its instances get a blank disk and a graphical screen. Absent
 * means false.
 */
is_installer?: boolean, 
/**
 * Whether the image is a CD that does not boot, such as a driver CD. It can be put in a CD drive, but no
 * instance can be created from it. Absent means false.
 */
is_data_cd?: boolean, 
/**
 * Whether an image with a kernel runs the scripts and checks of a lab, as Tiny Linux does since release 0.4.0.
 * Absent means false.
 */
has_lab_agent?: boolean, 
/**
 * For a container image: its digest in the registry, or that of its configuration if it came from an archive.
 */
container_digest?: string, 
/**
 * Whether the image is usable.
 */
state: ImageState, 
/**
 * Why the image is unusable, and how to fix it. Absent if it is usable.
 */
problem: string | null, 
/**
 * Download source. Absent for catalogue images and for images that other hosts cannot download.
 */
origin?: ImageOrigin, 
/**
 * When the image was built or imported.
 */
created_at: Timestamp, };

/**
 * Status of an image download.
 */
export type ImageDownload = { 
/**
 * Image name.
 */
image: string, 
/**
 * Display name.
 */
title: string, 
/**
 * Current phase.
 */
step: DownloadStep, 
/**
 * Progress of the current phase from 0 to 100, if known.
 */
percent: number | null, 
/**
 * Amount received so far.
 */
received_mib: Mib, 
/**
 * Total size, if known.
 */
total_mib: Mib | null, 
/**
 * Transfer rate in KiB/s. Present only while receiving.
 */
kib_per_second: number | null, 
/**
 * Estimated time remaining at the current rate, in seconds.
 */
seconds_left: number | null, 
/**
 * Why the download failed, or why it is waiting for an automatic retry.
 */
problem: ApiError | null, };

/**
 * Body of `POST /v1/downloads/{image}/upload`.
 */
export type ImageFromUpload = { 
/**
 * ID of an upload below `/v1/imports/uploads`.
 */
upload: string, 
/**
 * Name of a complete file of that upload.
 */
file: string, 
/**
 * Whether to replace the pool's image of this name. Absent means false.
 */
replace?: boolean, };

/**
 * The public URL and checksum of an image file.
 */
export type ImageOrigin = { 
/**
 * HTTPS URL.
 */
address: string, 
/**
 * SHA-256 or SHA-512 of the file, in hex.
 */
digest: string, };

/**
 * Whether an image on a host is usable.
 */
export type ImageState = "ready" | "corrupt" | "unknown";

/**
 * The outcome of an import for one part of a VM.
 */
export type ImportEffect = "kept" | "changed" | "dropped" | "blocked" | "unknown";

/**
 * The key with which a host logs in to import sources. Response of `GET /v1/imports/key`.
 */
export type ImportKey = { 
/**
 * The public key, as a line for `authorized_keys`.
 */
public_key: string, };

/**
 * What an import does with one part of a VM.
 */
export type ImportNote = { 
/**
 * The outcome for that part.
 */
effect: ImportEffect, 
/**
 * Which part.
 */
topic: ImportTopic, 
/**
 * The part's name on the source, such as `scsi1` or `hostpci0`. May be empty.
 */
subject: string, 
/**
 * The reason, and what the user can do about it.
 */
message: string, };

/**
 * Whether an import has started.
 */
export type ImportOutcome = { "outcome": "started", task: Task, } | { "outcome": "failed", error: ApiError, };

/**
 * A request to evaluate hosts for VMs that are not imported yet.
 */
export type ImportPlacementRequest = { 
/**
 * Imports in progress, whose resources count as allocated.
 */
running: Array<PlannedImport>, vms: Array<PlannedImport>, 
/**
 * The hosts that can read the source.
 */
hosts: Array<string>, 
/**
 * Whether each VM's resources count as allocated for the VMs after it.
 */
is_cumulative: boolean, };

/**
 * Where the VMs to import are. Body of `POST /v1/imports/scan`.
 */
export type ImportSource = { 
/**
 * Kind of source.
 */
kind: ImportSourceKind, 
/**
 * The server that has the VMs or files. If absent, they are on the importing host itself.
 */
server?: SourceServer, 
/**
 * For `files`: the absolute path of a file, or of a folder with such files.
 */
path?: string, 
/**
 * For `upload`: the ID under which the files were uploaded.
 */
upload?: string, };

/**
 * Kind of an import source.
 */
export type ImportSourceKind = "proxmox" | "libvirt" | "esxi" | "files" | "upload" | "unknown";

/**
 * The part of a VM that a note is about.
 */
export type ImportTopic = "definition" | "power_state" | "name" | "cpu" | "memory" | "firmware" | "uefi_variables" | "tpm" | "disk" | "cd" | "network" | "snapshots" | "device" | "setting" | "unknown";

/**
 * State of an upload of VM files to a host.
 */
export type ImportUpload = { 
/**
 * The `upload` of an [`ImportSource`](api::ImportSource).
 */
id: string, sent_mib: Mib, total_mib: Mib, is_complete: boolean, };

/**
 * The failure of one host in a pool with HA. Every host stores a copy.
 */
export type Incident = { 
/**
 * Incident ID.
 */
id: string, 
/**
 * Position among the pool's incidents, from 1. It orders them even if a clock was wrong.
 */
number: number, 
/**
 * Incremented on every change. Of two copies, the higher revision is newer.
 */
revision: number, 
/**
 * The host that failed.
 */
host: NamedHost, 
/**
 * What has become of that host.
 */
host_state: FailedHostState, 
/**
 * Time of the host's last heartbeat.
 */
failed_at: Timestamp, 
/**
 * When nothing was left to do. `null` while the incident is open.
 */
resolved_at: Timestamp | null, 
/**
 * Seconds until HA restarts the waiting instances. `null` if none is waiting.
 */
failover_in_s: number | null, 
/**
 * The instances that were on the host or had their replica there, except stateless members of services without HA.
 */
instances: Array<AffectedInstance>, 
/**
 * What is left to do to be protected again, most urgent first.
 */
remaining: Array<RemainingStep>, 
/**
 * What happened, oldest first.
 */
timeline: Array<IncidentEvent>, 
/**
 * The notifications that have been sent.
 */
notification: IncidentNotification, };

/**
 * An entry in an incident's timeline.
 */
export type IncidentEvent = { 
/**
 * When it was observed, by the clock of the host that recorded it.
 */
at: Timestamp, 
/**
 * What happened.
 */
kind: IncidentEventKind, 
/**
 * The instance as it was then, for an event of an instance.
 */
instance: AffectedInstance | null, };

/**
 * What happened in an incident.
 */
export type IncidentEventKind = "host_failed" | "detected" | "instance_changed" | "instance_protected" | "notified" | "host_returned" | "host_removed" | "resolved" | "unknown";

/**
 * The notifications that have been sent for an incident.
 */
export type IncidentNotification = "pending" | "sent" | "done" | "unknown";

/**
 * Reachability of a host from an ingress gateway.
 */
export type IngressBackendStatus = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * State of the connection to the host.
 */
state: PeerState, };

/**
 * A host with a public address that forwards ports to the pool's instances and services. It is not a pool
 * member: the pool's hosts accept only traffic for those ports from it.
 */
export type IngressGateway = { 
/**
 * Host ID of the gateway, as in [`HostInfo`](super::HostInfo).
 */
machine: string, 
/**
 * Incremented on every change to this entry.
 */
generation: number, 
/**
 * Whether the gateway is disabled.
 */
closed: boolean, 
/**
 * Gateway number, 2 to 254. Gateway 2 of the pool 10.77.0.0/16 has the address 10.77.0.2 on the cluster
 * network.
 */
number: number, 
/**
 * Display name.
 */
name: string, 
/**
 * WireGuard public key, Base64-encoded.
 */
key: string, 
/**
 * WireGuard UDP port.
 */
port: number, 
/**
 * Host names or IP addresses at which the gateway is reachable.
 */
hosts: Array<string>, 
/**
 * Forwarded ports.
 */
ports: Array<IngressPort>, };

/**
 * A TCP port that an ingress gateway forwards.
 */
export type IngressPort = { 
/**
 * Listening port on the gateway.
 */
port: number, 
/**
 * ID of the target instance or service.
 */
leads_to: string, 
/**
 * Target port: a guest port for an instance, or the service's own port.
 */
guest: number, };

/**
 * Status of a port on an ingress gateway.
 */
export type IngressPortStatus = { 
/**
 * Listening port on the gateway.
 */
port: number, 
/**
 * Whether the port has a healthy backend.
 */
answers: boolean, 
/**
 * Whether another program on the gateway already uses the port.
 */
taken?: boolean, };

/**
 * Status of a host that acts as an ingress gateway.
 */
export type IngressStatus = { 
/**
 * WireGuard public key, Base64-encoded.
 */
key: string, 
/**
 * WireGuard UDP port.
 */
port: number, 
/**
 * Status of each forwarded port.
 */
ports: Array<IngressPortStatus>, 
/**
 * Status of each backend host.
 */
machines: Array<IngressBackendStatus>, 
/**
 * Why the gateway is not forwarding traffic. Absent if it works.
 */
trouble?: string, };

/**
 * Everything that the UI needs for its first render.
 */
export type InitialState = { 
/**
 * The defaults if the stored settings cannot be read.
 */
settings: Settings, templates: Array<Template>, picture: PoolSnapshot, 
/**
 * Version of the app and of its bundled agent.
 */
version: string, };

/**
 * The user's confirmation of one of the plans in an [`InstallProposal`].
 */
export type InstallConfirmation = { question: string, 
/**
 * Zero-based index into the proposal's plans.
 */
plan: number, 
/**
 * The login password, if `sudo` requires one.
 */
password: string | null, 
/**
 * Whether the host becomes a witness, which runs no instances.
 */
witness?: boolean, };

/**
 * How the agent is installed.
 */
export type InstallMethod = "package" | "folder" | "home" | "start";

/**
 * The changes that an installation would make to a host.
 */
export type InstallPlan = { way: InstallMethod, rights: InstallPrivileges, 
/**
 * Version of the agent.
 */
version: string, 
/**
 * Files and directories that will be created or replaced.
 */
places: Array<string>, 
/**
 * Distribution packages that are needed to run guests and are not installed yet.
 */
packages: Array<string>, 
/**
 * Those of them that a witness needs too.
 */
witness_packages: Array<string>, 
/**
 * Whether the agent will start at boot.
 */
starts_with_machine: boolean, };

/**
 * Privileges that the installation runs with.
 */
export type InstallPrivileges = "root" | "sudo" | "sudo_password" | "own";

/**
 * A proposal to install the agent on a host. Confirmed with `AgentInstall`.
 */
export type InstallProposal = { 
/**
 * Identifies the proposal in its confirmation and in progress events.
 */
id: string, 
/**
 * The SSH login, as `user@host:port`.
 */
login: string, look: HostProbe, 
/**
 * Possible installations, best first. The second plan, if present, needs no elevated privileges.
 */
plans: Array<InstallPlan>, 
/**
 * Error message from `sudo`, if it rejected the previous password.
 */
refused: string | null, };

/**
 * Progress of an agent installation.
 */
export type InstallStatus = { 
/**
 * Id of the confirmed [`InstallProposal`].
 */
id: string, step: InstallStep, 
/**
 * Progress of the current step, if known.
 */
percent: number | null, };

/**
 * Current step of an agent installation.
 */
export type InstallStep = "sending" | "packages" | "agent" | "start" | "check";

/**
 * How an installed host's bridge, `br0`, is attached to the LAN.
 */
export type InstalledNetwork = { 
/**
 * One NIC, or up to eight for a bond. By default, the NIC on which the PC has been reached.
 */
nics: Array<string>, 
/**
 * How a bond uses its NICs.
 */
bond_mode: BondMode, 
/**
 * The host's own VLAN, 1 to 4094. By default, its frames are untagged.
 */
vlan?: number, 
/**
 * By default, the host asks DHCP.
 */
fixed_address?: FixedAddress, };

/**
 * An instance (VM), as reported by its host.
 */
export type Instance = { 
/**
 * Instance ID, chosen by the client that created the instance.
 */
id: string, 
/**
 * Generation of the spec.
 */
generation: number, 
/**
 * Desired configuration.
 */
spec: InstanceSpec, 
/**
 * Whether the instance should be running.
 */
wanted_running: boolean, 
/**
 * Lifecycle state.
 */
state: RunState, 
/**
 * Boot progress. Absent if the instance is not running.
 */
progress: BootProgress | null, 
/**
 * The error that affects the instance. Present in state `failed`, in `paused` if the disk is full, in
 * `running` if the network is missing, in `starting` while waiting for capacity, and in `stopping` if
 * the guest cannot be asked to shut down. `shutdown_timed_out` appears in `stopping`, and in `running` if a
 * restart waits for the guest.
 */
failure: Failure | null, 
/**
 * The selected hypervisor. Absent before the first start.
 */
engine: HypervisorChoice | null, 
/**
 * Active TCP port forwards. Empty if the instance is not running.
 */
ports: Array<PortForward>, 
/**
 * Active UDP port forwards. They have no port on the virtual IP.
 */
udp_ports?: Array<PortForward>, 
/**
 * IPv4 address on the pool network, assigned from the first start until deletion. Absent if the host
 * assigns no addresses.
 */
address?: string, 
/**
 * IPv6 address on the pool network, assigned like `address`. Also absent if the host or another packet
 * filter on it blocks IPv6.
 */
ipv6?: string, 
/**
 * IPv4 address on the host's LAN, once it has been observed. Absent without a LAN NIC.
 */
lan_address?: string, 
/**
 * Resource usage. Absent if the instance is not running.
 */
usage: InstanceUsage | null, 
/**
 * Progress of copying the image's disk, from 0 to 100. Present only in state `creating`, and only if the
 * image has a disk.
 */
copied_percent: number | null, 
/**
 * The `digest` of the version of its image that it is bound to. Absent until the image has arrived, and from
 * older agents.
 */
image_digest?: string, 
/**
 * When the instance was created.
 */
created_at: Timestamp, 
/**
 * When the guest was last powered on. Absent if the instance is not running.
 */
started_at: Timestamp | null, 
/**
 * Milliseconds from the last power-on until the guest showed a login prompt or reported readiness.
 * Absent until then.
 */
boot_ms: number | null, 
/**
 * Whether the guest has a graphical screen, available at `GET /v1/instances/{id}/screen`. Absent if it
 * has only a serial console.
 */
has_screen?: boolean, 
/**
 * Whether disks can be hot-plugged. If absent, the guest sees a new disk after its next start.
 */
takes_disks?: boolean, 
/**
 * Why the hypervisor cannot migrate the present guest live. Absent if it can, and from older agents.
 */
migration_blocker?: MigrationBlocker, 
/**
 * The guest's latest status message: one line of at most 200 characters. Absent if the guest has sent
 * none or is not running.
 */
guest_status: string | null, 
/**
 * Progress of cloud-init on first boot. Absent if the instance has no cloud-init settings or the guest
 * has not reported a result.
 */
first_boot?: FirstBootProgress, 
/**
 * Milliseconds after which the last shutdown timed out and the power was cut. If its host was shutting down, this
 * remains while the instance runs again.
 */
power_cut_after_ms?: number, 
/**
 * Ownership epoch, which increases whenever the instance changes hosts. If two hosts have the instance,
 * the higher epoch wins.
 */
moves?: number, 
/**
 * Replication status. Absent if replication is disabled.
 */
copy?: InstanceReplication, 
/**
 * Migration status. Absent if the instance is not migrating.
 */
moving?: InstanceMigration, 
/**
 * The failover that restarted the instance on this host. Cleared on the next start.
 */
recovered?: FailoverRecord, 
/**
 * Its last rollback or restore, if that was on this host.
 */
restored?: Restoration, 
/**
 * Present while its data is still being restored from a backup. The instance can run, but depends on the backup's
 * target. Snapshots, clones, exports, backups, replication, migrations and disk moves wait for the end.
 */
restoring?: RestoreStatus, 
/**
 * Present if it is a copy in a rehearsal. Deleting it then bypasses the recycle bin.
 */
rehearsal?: RehearsalCopy, 
/**
 * Port forwards whose requested host ports were in use on this host during a failover. The host chose
 * other ports and removed the fixed ones from the spec. Cleared on the next start.
 */
ports_given_up?: Array<PortForwardSpec>, 
/**
 * Marks an orphaned instance: the name of the instance that owned these disks before it was restarted on
 * another host.
 */
left_of?: string, 
/**
 * ID of the replacement, if this instance is being deleted by a reinstall.
 */
reset_to?: string, 
/**
 * ID of the instance that this one replaced, if a reinstall created it on this host.
 */
reset_of?: string, 
/**
 * The CPU architecture, which is that of the host where the instance was created. Absent for x86-64.
 */
architecture?: Architecture, 
/**
 * Snapshots, oldest first.
 */
snapshots?: Array<DiskSnapshot>, 
/**
 * The snapshot schedule, if the instance has one.
 */
snapshot_schedule?: SnapshotScheduleStatus, 
/**
 * The state of its Compose project, if the instance is an app.
 */
app?: AppStatus, 
/**
 * The state of its container, if it runs a container image.
 */
container?: ContainerStatus, 
/**
 * The hardware that the instance gets at its next start. Absent if no change is pending.
 */
pending_hardware?: HardwareConfig, 
/**
 * The disk that is being moved to another storage pool, if any.
 */
disk_move?: DiskMoveStatus, 
/**
 * MAC address of each NIC, in order. Older agents omit it.
 */
macs?: Array<string>, 
/**
 * The QEMU machine type that the guest was last started with.
 */
machine_type?: string, 
/**
 * The QEMU CPU model that the guest was last started with.
 */
cpu_model?: string, 
/**
 * The features that were added to that model, such as `+md-clear`.
 */
cpu_features?: Array<string>, 
/**
 * Whether the guest has a default CPU model without added features, which raising `hardware.revision` can improve.
 */
has_outdated_cpu?: boolean, 
/**
 * The VM generation ID of the running guest, if it has one. It changes when the instance's data goes back in time,
 * and a copy has its own.
 */
vm_generation_id?: string, };

/**
 * A lifecycle operation on an instance.
 */
export type InstanceAction = "start" | "stop" | "force_stop" | "restart" | "delete" | "reset";

/**
 * Backup status of an instance.
 */
export type InstanceBackup = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Point in time of the last successful backup. Absent if there is none.
 */
taken_at?: Timestamp, 
/**
 * Data that the last successful backup added to the repository, before compression.
 */
added_mib: Mib, 
/**
 * Total size of the last successful backup, which is the space needed to restore it.
 */
size_mib: Mib, 
/**
 * Whether a backup is overdue, including the first one.
 */
is_late: boolean, 
/**
 * Whether the instance is excluded from backups.
 */
is_left_out: boolean, 
/**
 * Error of the last attempt. The backup is retried.
 */
problem?: ApiError, 
/**
 * The state of its restore tests.
 */
restore_test?: RestoreTestStatus, };

/**
 * A request for several identical instances.
 */
export type InstanceBatch = { 
/**
 * Between 1 and 100 distinct UUIDv7 ids, generated by the UI.
 */
ids: Array<string>, 
/**
 * Distinct names, in the order of `ids`. If empty, the instances are numbered.
 */
names: Array<string>, 
/**
 * A short note per instance, such as its owner, in the same order. The list or any entry may be empty.
 */
notes: Array<string>, 
/**
 * The request for each instance. If `names` is empty, its name is used as the name prefix.
 */
request: InstanceRequest, 
/**
 * Whether every instance must be placed on a different host.
 */
apart: boolean, };

/**
 * State of an instance that a plan migrates, recorded at planning time.
 */
export type InstanceDependency = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The instance's host at planning time; absent if it had none.
 */
machine: string | null, 
/**
 * Digest of the instance's requirements.
 */
needs: string, };

/**
 * Total disk size of one instance.
 */
export type InstanceDisks = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Combined size of the instance's disks.
 */
size_mib: Mib, };

/**
 * A change in an instance's state or host.
 */
export type InstanceEvent = { 
/**
 * The instance's ownership epoch at the time. With `sequence`, it identifies and orders the events.
 */
epoch: number, 
/**
 * Position among the events of that epoch.
 */
sequence: number, 
/**
 * When it happened, by the clock of `host`.
 */
at: Timestamp, 
/**
 * What happened.
 */
kind: InstanceEventKind, 
/**
 * The host that had the instance afterwards.
 */
host: NamedHost, 
/**
 * Why the instance failed.
 */
error: string | null, 
/**
 * Where the data came from, for a rollback or a restore.
 */
restoration?: Restoration, };

/**
 * What happened to an instance.
 */
export type InstanceEventKind = "created" | "started" | "stopped" | "failed" | "arrived" | "failed_over" | "rolled_back" | "restored" | "deleted" | "unknown";

/**
 * An export on a host.
 */
export type InstanceExport = { 
/**
 * The task that writes the files.
 */
task: Task, 
/**
 * The files. Empty until the task has succeeded.
 */
files: Array<ExportFile>, 
/**
 * What the files do not carry, or what needs a manual step.
 */
caveats: Array<ExportCaveat>, };

/**
 * The events and finished tasks of an instance on all hosts that have run it.
 */
export type InstanceHistory = { 
/**
 * The last 200 events, newest first.
 */
events: Array<InstanceEvent>, 
/**
 * The last 100 finished tasks, newest first.
 */
tasks: Array<InstanceTask>, };

/**
 * Status of an instance's migration.
 */
export type InstanceMigration = { 
/**
 * ID of the destination host.
 */
machine: string, 
/**
 * Current phase.
 */
step: MigrationPhase, 
/**
 * Progress from 0 to 100. Present only during a transfer.
 */
percent?: number, 
/**
 * Why the migration failed or is waiting.
 */
problem?: ApiError, 
/**
 * Whether the destination is in another pool.
 */
leaves_pool?: boolean, };

/**
 * What protects an instance.
 */
export type InstanceProtection = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Whether only its backups are left.
 */
is_deleted: boolean, 
/**
 * What it has.
 */
safeguards: Array<Safeguard>, 
/**
 * Number of its restore points.
 */
restore_points: number, 
/**
 * Time of the newest one.
 */
last_backup_at: Timestamp | null, };

/**
 * What would happen to an instance if its host failed and did not return.
 */
export type InstanceRecovery = { instance: string, outcome: RecoveryOutcome, 
/**
 * After a failover, the storage of each disk. Absent if that host has only its local disk.
 */
storages?: Array<string>, data_loss: DataLoss, 
/**
 * The first thing that stands in the way of a full, automatic recovery.
 */
gap: RecoveryGap | null, 
/**
 * The smallest change that closes `gap`. Absent if the gap closes by itself, or no change would help.
 */
fix: RecoveryFix | null, 
/**
 * Absent if no backup would outlive the host.
 */
backup?: BackupProof, 
/**
 * Absent if it gets backups that outlive its host, needs none, or its host did not report them.
 */
backup_obstacle?: BackupObstacle, 
/**
 * The newest backup that would survive if a host were compromised instead. Absent if an intruder could delete all.
 */
locked_backup?: LockedBackup, 
/**
 * Absent if it has a replica on a host that is up, or has no data of its own.
 */
fallback?: Fallback, 
/**
 * What it would lose if one of its storages failed instead of the host.
 */
storage_losses?: Array<StorageLoss>, };

/**
 * Replication status of an instance, as reported by the host that owns it.
 */
export type InstanceReplication = { 
/**
 * ID of the host that stores the replica.
 */
machine: string, 
/**
 * Replication interval, in minutes. 0 means synchronous.
 */
every_minutes: number, 
/**
 * The storage pools that the user has chosen on that host, by disk.
 */
storages?: Array<string | null>, 
/**
 * State of a synchronous replica. Absent with an interval, and while the instance is not running.
 */
sync?: SyncState, 
/**
 * Whether HA is requested: the replica's host should start the instance if this host fails.
 */
failover?: boolean, 
/**
 * Whether HA protection is in effect, which requires that the cluster store has recorded it.
 */
is_guarded?: boolean, 
/**
 * Point in time of the replica's data, or of a synchronous replica's last checkpoint. Absent until the
 * first replica is complete.
 */
taken_at?: Timestamp, 
/**
 * Progress of the running transfer, from 0 to 100. Absent between transfers.
 */
percent?: number, 
/**
 * Error of the last attempt. The transfer is retried.
 */
problem?: ApiError, 
/**
 * The replica on the former host, which is kept until `host` has a complete one.
 */
previous?: ReplicaLocation, };

/**
 * A request for a new instance, from a dropped template or the creation form.
 */
export type InstanceRequest = { 
/**
 * Prefix for a generated name: `tiny` yields the next free one of `tiny-1`, `tiny-2`, …
 */
name_prefix: string, 
/**
 * If the name in the spec is empty, the app generates one.
 */
spec: InstanceSpec, };

/**
 * Desired configuration of an instance.
 */
export type InstanceSpec = { 
/**
 * Instance name, unique on the host. An RFC 1123 host name label: 1 to 63 characters of `a-z`, `0-9` and
 * `-`, starting and ending with a letter or digit.
 */
name: string, 
/**
 * Image name, or a container image with its tag or digest, such as `nginx:1.27`. With a `hardware` section it may
 * be empty: the instance then boots from its own disks or CD drives. Only a container image can be changed.
 */
image: string, 
/**
 * Number of vCPUs, at most the host's thread count. Defaults to 1.
 */
vcpus: number, 
/**
 * Guest memory. Defaults to 128 MiB.
 */
memory_mib: Mib, 
/**
 * Disks.
 */
disks: Array<DiskSpec>, 
/**
 * Network interfaces. Defaults to one.
 */
networks: Array<NetworkSpec>, 
/**
 * Hypervisor to use.
 */
engine: HypervisorRequest, 
/**
 * TCP port forwards. Each guest port may appear only once.
 */
ports: Array<PortForwardSpec>, 
/**
 * Placement constraints and preferences. Defaults to none.
 */
placement?: Placement, 
/**
 * Start order after a host reboot. By default the instance starts together with the others.
 */
autostart?: Autostart, 
/**
 * Settings that cloud-init applies on first boot, if the image includes it. Only the SSH keys can be
 * changed later.
 */
first_boot?: CloudInitSettings, 
/**
 * Free-form note, such as the owner's name: one line of at most 100 Unicode characters.
 */
note?: string, 
/**
 * Virtual hardware.
 */
hardware?: Hardware, 
/**
 * UDP port forwards. Each guest port may appear only once.
 */
udp_ports?: Array<PortForwardSpec>, 
/**
 * Firewall rules.
 */
firewall?: Firewall, 
/**
 * Labels to filter by: at most 16, each 1 to 40 characters in any script, without spaces or commas.
 */
tags?: Array<string>, 
/**
 * Plain text of at most 4,000 characters, on any number of lines.
 */
description?: string, 
/**
 * Settings for a container image.
 */
container?: ContainerSettings, };

/**
 * A finished task and the host that ran it.
 */
export type InstanceTask = { 
/**
 * The host, which may have left the pool since.
 */
host: NamedHost, 
/**
 * The task.
 */
task: Task, };

/**
 * A partial update of an instance. Absent fields are unchanged.
 */
export type InstanceUpdate = { 
/**
 * The guest sees a new name at its next start.
 */
name?: string, vcpus?: number, memory_mib?: Mib, 
/**
 * Disk sizes. Disks can be grown or added, but not shrunk.
 */
disks_mib?: Array<Mib>, 
/**
 * Storage pool for added disks. If absent, the host chooses.
 */
storage?: string, engine?: HypervisorRequest, 
/**
 * Public keys authorized for SSH login. Requires an image with cloud-init.
 */
ssh_keys?: Array<string>, 
/**
 * TCP port forwards.
 */
ports?: Array<PortForwardSpec>, 
/**
 * UDP port forwards.
 */
udp_ports?: Array<PortForwardSpec>, 
/**
 * Network interfaces.
 */
networks?: Array<NetworkSpec>, 
/**
 * Position in the start order after the host reboots.
 */
autostart?: Autostart, 
/**
 * A short note; an empty string clears it.
 */
note?: string, 
/**
 * A longer text; an empty string clears it.
 */
description?: string, tags?: Array<string>, 
/**
 * Another container image, or the same for the version that the host has now.
 */
image?: string, container?: ContainerSettings, 
/**
 * Name of the instance's group; an empty string clears it.
 */
group?: string, };

/**
 * Resource usage of a running instance, sampled every two seconds.
 */
export type InstanceUsage = { 
/**
 * CPU usage of the hypervisor process; 100 is one full thread.
 */
cpu_percent: number, 
/**
 * Resident memory of the hypervisor process.
 */
memory_mib: Mib, 
/**
 * Memory in use without caches, if the guest's balloon driver reports it.
 */
guest_memory_mib?: Mib, 
/**
 * Present if the spec has `guaranteed_memory_mib`.
 */
loan?: MemoryLoan, };

/**
 * Body of `POST /v1/host/interface-changes`.
 */
export type InterfaceChange = { "action": "create_bond", 
/**
 * Name of the new bond.
 */
name: string, 
/**
 * Two to eight NICs, of which at most one has addresses.
 */
ports: Array<string>, 
/**
 * How it uses them.
 */
mode: BondMode, } | { "action": "create_bridge", 
/**
 * Name of the new bridge.
 */
name: string, 
/**
 * A NIC or bond.
 */
port: string, } | { "action": "remove", 
/**
 * Name of the bond or bridge.
 */
name: string, } | { "action": "set_address", 
/**
 * Name of the interface.
 */
name: string, 
/**
 * A static IPv4 address, such as `10.10.10.1/30`, or `null` for none.
 */
address: string | null, };

/**
 * Body of `POST /v1/failover/witness`.
 */
export type InviteWitness = { 
/**
 * Name or IP address of the computer that will run the container, with a port unless that is 7777.
 */
address: string, };

/**
 * The restore tests of a backup job, as one host sees them.
 */
export type JobRestoreTests = { 
/**
 * When the job's instances are tested.
 */
schedule: Schedule, 
/**
 * The next start time. Absent while the job is paused.
 */
next_run_at?: Timestamp, };

/**
 * Why the recovery key might not open a backup.
 */
export type KeyGap = "unconfirmed" | "earlier_key";

/**
 * A lab, without its scripts.
 */
export type Lab = { 
/**
 * Lab name.
 */
name: string, 
/**
 * Display name.
 */
title: LabText, 
/**
 * What students are to do.
 */
instructions: LabText, 
/**
 * ID of the built-in lesson on the lab's concept.
 */
lesson: string | null, 
/**
 * Whether the lab ships with the agent.
 */
is_built_in: boolean, 
/**
 * The instances of each copy.
 */
nodes: Array<LabNode>, 
/**
 * The checks, in the order in which they run.
 */
checks: Array<LabCheck>, };

/**
 * What a student does with their copy. Consoles and power use the routes of instances.
 */
export type LabAction = { "kind": "check" } | { "kind": "reset" } | { "kind": "complete" } | { "kind": "set_cable", 
/**
 * The instance's name within the lab.
 */
node: string, 
/**
 * Position of the interface, from 0.
 */
interface: number, 
/**
 * Whether to plug it in.
 */
is_connected: boolean, } | { "kind": "add_interface", 
/**
 * The instance's name within the lab.
 */
node: string, 
/**
 * The network to attach it to.
 */
network: string, } | { "kind": "add_instance", 
/**
 * Its name within the lab.
 */
node: string, 
/**
 * The lab's node whose image and size it gets.
 */
like: string, 
/**
 * The network to attach it to.
 */
network: string, } | { "kind": "add_network", 
/**
 * Its name.
 */
network: string, } | { "kind": "remove_network", 
/**
 * Its name.
 */
network: string, };

/**
 * Work on a student's copy. No other action is accepted until it ends.
 */
export type LabActivity = "building" | "checking" | "unknown";

/**
 * The lab that a class has been given.
 */
export type LabAssignment = { 
/**
 * Lab name.
 */
lab: string, 
/**
 * How many instances each student may add.
 */
extra_instances: number, 
/**
 * How many networks each student may add.
 */
extra_networks: number, };

/**
 * Whether the hosts that are on have room for a class's copies of a lab.
 */
export type LabCapacity = { 
/**
 * Number of students who lack a complete copy.
 */
copies_needed: number, 
/**
 * How many of those copies fit.
 */
copies_that_fit: number, 
/**
 * Number of hosts that they would run on.
 */
hosts: number, 
/**
 * Whether there is also room for every instance that the students may add.
 */
has_room_for_extras: boolean, 
/**
 * Why the first copy that does not fit is refused.
 */
refusal: ApiError | null, 
/**
 * Names of the hosts that are on but cannot run labs: they lack pool networking.
 */
unfit_hosts: Array<string>, 
/**
 * Number of instances of an earlier lab, which would move to the recycle bin.
 */
replaced_instances: number, 
/**
 * The students who would get no copy for now. The other figures leave them out.
 */
skipped_students: Array<SkippedStudent>, };

/**
 * A test of a student's work.
 */
export type LabCheck = { 
/**
 * Identifies the check within its lab.
 */
name: string, 
/**
 * What is true when it passes.
 */
title: LabText, 
/**
 * Shown when it fails. May be empty.
 */
hint: LabText, };

/**
 * Whether a check has passed.
 */
export type LabCheckOutcome = "passed" | "failed" | "timed_out" | "not_running" | "not_responding" | "unknown";

/**
 * The outcome of one check.
 */
export type LabCheckResult = { 
/**
 * Name of the check.
 */
name: string, 
/**
 * The node that it runs in.
 */
node: string, 
/**
 * The outcome.
 */
outcome: LabCheckOutcome, 
/**
 * The end of what a failed check has printed. It comes from the student's guest.
 */
output: string, };

/**
 * How much of a lab a student has.
 */
export type LabCopyState = "missing" | "incomplete" | "complete" | "host_off" | "unknown";

/**
 * The TOML file of a lab.
 */
export type LabFile = { 
/**
 * The file's text, of at most 96 KiB.
 */
text: string, };

/**
 * An instance of a student's copy.
 */
export type LabInstance = { 
/**
 * Name within the lab.
 */
node: string, 
/**
 * Instance ID. Absent if the instance does not exist.
 */
id: string | null, 
/**
 * Its state.
 */
state: LabInstanceState, 
/**
 * Whether the student has added it.
 */
is_added: boolean, 
/**
 * Whether an interface has been added that the guest gets when it next starts.
 */
needs_restart: boolean, 
/**
 * Its network interfaces, including such ones.
 */
interfaces: Array<LabInterface>, };

/**
 * The state of an instance in a lab.
 */
export type LabInstanceState = "missing" | "host_off" | "starting" | "running" | "stopped" | "failed" | "unknown";

/**
 * A network interface in a lab.
 */
export type LabInterface = { 
/**
 * Name of its isolated network. Absent for the pool network, which leads to the Internet.
 */
network: string | null, 
/**
 * The address that the lab gives it, such as `10.0.1.1/24`.
 */
address: string | null, 
/**
 * Whether its cable is plugged in.
 */
is_connected: boolean, };

/**
 * An instance as a lab defines it.
 */
export type LabNode = { 
/**
 * Name within the lab. A student's instance is named `USER-NODE`.
 */
name: string, 
/**
 * Image name.
 */
image: string, 
/**
 * Number of vCPUs.
 */
vcpus: number, 
/**
 * Guest memory.
 */
memory_mib: Mib, 
/**
 * Disk size.
 */
disk_mib: Mib, 
/**
 * Network interfaces, in the guest's order.
 */
interfaces: Array<LabInterface>, };

/**
 * The outcome of one run of a lab's checks.
 */
export type LabResult = { 
/**
 * Lab name.
 */
lab: string, 
/**
 * When the run ended.
 */
checked_at: Timestamp, 
/**
 * When all checks first passed in one run. Later runs and resets keep it.
 */
completed_at: Timestamp | null, 
/**
 * One entry per check.
 */
checks: Array<LabCheckResult>, };

/**
 * A student as the teacher sees them.
 */
export type LabStudent = { 
/**
 * User ID.
 */
user: string, 
/**
 * User name.
 */
user_name: string, 
/**
 * The student's own name.
 */
display_name: string, 
/**
 * The lab of which the student has a copy, or part of one.
 */
lab: string | null, 
/**
 * The state of their copy of the class's lab.
 */
state: LabCopyState, 
/**
 * Names of the hosts that have its instances.
 */
hosts: Array<string>, 
/**
 * What is being done with it.
 */
activity: LabActivity | null, 
/**
 * Why the last attempt to create, check or delete it failed.
 */
problem: ApiError | null, 
/**
 * The latest result of each lab that the student has checked.
 */
results: Array<LabResult>, };

/**
 * Text for students.
 */
export type LabText = { 
/**
 * The text as it was written.
 */
text: string, 
/**
 * Translations, by language tag such as `zh-CN`.
 */
translations: { [key in string]: string }, };

/**
 * The local network that a NIC is on, such as an office or home LAN.
 */
export type LanNetwork = { 
/**
 * Name of one of the pool's LAN networks. Defaults to the LAN of the host's default route.
 */
network?: string, 
/**
 * VLAN ID, 1 to 4094. Defaults to the host's own network. A named network has its own.
 */
vlan?: number, 
/**
 * The address that the host gives the guest by DHCP. By default, the LAN's own DHCP server assigns one.
 */
fixed_address?: FixedAddress, };

/**
 * Where the hosts find a named LAN network.
 */
export type LanNetworkSettings = { 
/**
 * VLAN ID, 1 to 4094. By default, frames are untagged.
 */
vlan?: number, 
/**
 * The NIC, bond or bridge on every host that is not in `hosts`, including those that join later.
 */
interface?: string, 
/**
 * The NIC, bond or bridge of single hosts, by host ID.
 */
hosts?: { [key in string]: string }, };

/**
 * An LDAP directory, such as Active Directory, with whose accounts users sign in.
 */
export type LdapSettings = { 
/**
 * One to four servers, in the order in which they are tried: `ldaps://HOST[:PORT]`, or `ldap://HOST[:PORT]` for
 * STARTTLS. The scheme defaults to `ldaps`.
 */
servers: Array<string>, 
/**
 * The service account, which only needs to read: its DN, or in Active Directory also `NAME@DOMAIN`.
 */
user: string, 
/**
 * The service account's password. Responses omit it. If it is empty in a request, the stored one stays, unless
 * the request adds a server, or changes the account or the CA certificate.
 */
password: string, 
/**
 * A certificate authority to trust besides those of the host, in PEM format.
 */
ca_certificate?: string, 
/**
 * The role for each group, at most 64. A user gets the highest of theirs, and cannot sign in without any. A request
 * may have a group's name, which is stored as its DN.
 */
roles: { [key in string]: UserRole }, 
/**
 * The quota that a user gets at their first sign-in.
 */
quota: Quota, };

/**
 * An instance, a host or the pool as a whole that a plan leaves unchanged, with the reason.
 */
export type LeftOut = { 
/**
 * Instance ID; absent if the entry concerns a host or the entire pool.
 */
instance: string | null, 
/**
 * Instance name.
 */
name: string | null, 
/**
 * Why the plan leaves it unchanged.
 */
reason: LeftOutReason, };

/**
 * Why a plan leaves an instance, a host or the pool unchanged.
 */
export type LeftOutReason = { "reason": "fixed" } | { "reason": "pinned" } | { "reason": "stopped" } | { "reason": "cooldown", 
/**
 * Remaining cooldown, in seconds.
 */
remaining_s: number, } | { "reason": "gain_too_small", 
/**
 * The best gain found; negative if every migration would raise the imbalance.
 */
gain: number, 
/**
 * The gain that a migration must exceed.
 */
needed: number, } | { "reason": "moves_spent", 
/**
 * The migration budget.
 */
moves_max: number, } | { "reason": "no_place", 
/**
 * The host with the smallest shortfall; absent if there is no other host.
 */
nearest: string | null, 
/**
 * Why that host cannot take the instance.
 */
refusals: Array<Refusal>, } | { "reason": "stays_awake", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
machine_name: string, 
/**
 * Why the host stays awake.
 */
why: StaysAwakeReason, } | { "reason": "too_busy", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
machine_name: string, } | { "reason": "balanced_enough", 
/**
 * The pool's imbalance.
 */
imbalance: number, 
/**
 * The imbalance above which balancing would continue.
 */
threshold: number, };

/**
 * Load of a host or pool as a fraction of allocatable capacity: 0 is idle and 1 is full. CPU load can exceed
 * 1 when overcommitted.
 */
export type Load = { 
/**
 * Predicted CPU demand over allocatable threads.
 */
cpu: number, 
/**
 * Allocated over allocatable memory.
 */
memory: number, 
/**
 * Allocated over allocatable disk space; 0 if the host has none.
 */
disk: number, };

/**
 * A VM definition, archive or disk on this computer.
 */
export type LocalVmFile = { name: string, size_mib: Mib, 
/**
 * Whether the user chose this file, or a chosen file refers to it.
 */
is_needed: boolean, };

/**
 * The files on this computer that may belong to a VM.
 */
export type LocalVmFiles = { 
/**
 * The folder that contains the files.
 */
folder: string, 
/**
 * Sorted by name.
 */
files: Array<LocalVmFile>, };

/**
 * A locked state of one host's backups on a target, together with the pool's settings.
 */
export type LockPoint = { 
/**
 * ID of the host whose repository it is.
 */
host: string, 
/**
 * When it was recorded.
 */
taken_at: Timestamp, 
/**
 * When its lock ends.
 */
locked_until: Timestamp, 
/**
 * Whether the storage confirms `taken_at`. If not, someone may have written it later.
 */
is_date_confirmed: boolean, };

/**
 * Response of `GET /v1/backup-targets/{id}/lock-points`.
 */
export type LockPointList = { 
/**
 * Oldest first.
 */
points: Array<LockPoint>, };

/**
 * A backup that no host and no access key can delete.
 */
export type LockedBackup = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * When the backup was made.
 */
taken_at: Timestamp, 
/**
 * When its lock ends, unless the pool renews it.
 */
locked_until: Timestamp, };

/**
 * Severity of a line in the agent's log.
 */
export type LogLevel = "error" | "warn" | "info" | "debug";

/**
 * A line of the agent's log.
 */
export type LogLine = { 
/**
 * Sequence number, incremented for each line since the agent started.
 */
number: number, 
/**
 * When the line was logged.
 */
at: Timestamp, 
/**
 * Severity.
 */
level: LogLevel, 
/**
 * The message, with its context as `name=value` pairs.
 */
text: string, };

/**
 * A keyboard-interactive challenge from an SSH server, such as a request for a one-time code. The login
 * waits two minutes for the answers.
 */
export type LoginChallenge = { 
/**
 * Identifies the challenge when it is answered.
 */
id: string, 
/**
 * The login being authenticated, as `user@host:port`.
 */
login: string, 
/**
 * Text from the server to show before the prompts; often empty.
 */
instructions: string, 
/**
 * At least one prompt, worded by the server.
 */
prompts: Array<LoginPrompt>, };

/**
 * Host key confirmations and secrets that the user has provided for a connection so far.
 *
 * Secrets are held in memory for the session and are never persisted.
 */
export type LoginCredentials = { 
/**
 * Host key fingerprints (`SHA256:…`) that the user has verified and accepted. With jump hosts there can
 * be several.
 */
accepted_fingerprints: Array<string>, 
/**
 * Passwords keyed by login (`user@host:port`), and passphrases keyed by key file.
 */
secrets: { [key in string]: string }, };

/**
 * One prompt of a [`LoginChallenge`].
 */
export type LoginPrompt = { text: string, 
/**
 * Whether the input may be displayed as it is typed.
 */
echo: boolean, };

/**
 * A lost instance, and what it can be recovered from.
 */
export type LostInstance = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The host that had it last.
 */
host: NamedHost, 
/**
 * Its newest restore point.
 */
last_backup: RestorePoint | null, 
/**
 * Its newest replica on a host that responds.
 */
replica: SurvivingReplica | null, };

/**
 * How the connection to a mail server is encrypted.
 */
export type MailEncryption = "starttls" | "tls" | "none" | "unknown";

/**
 * How to obtain an OAuth 2 access token for a mail server.
 */
export type MailOauth2 = { 
/**
 * The provider's token endpoint.
 */
token_url: string, 
/**
 * The application's client ID.
 */
client_id: string, 
/**
 * The application's client secret.
 */
client_secret: string, 
/**
 * The scope to request, if any.
 */
scope: string, 
/**
 * A refresh token that does not rotate. Absent selects the client credentials grant.
 */
refresh_token?: string, };

/**
 * The SMTP server through which all hosts send email.
 *
 * Responses have empty secrets. In a request, an empty secret keeps the stored one, provided that it would go to the
 * same server.
 */
export type MailServer = { 
/**
 * DNS name or IP address.
 */
host: string, 
/**
 * TCP port.
 */
port: number, 
/**
 * How the connection is encrypted.
 */
encryption: MailEncryption, 
/**
 * The sender's email address.
 */
sender: string, 
/**
 * The account to authenticate as. Empty if the server needs no authentication.
 */
username: string, 
/**
 * The account's password, unless `oauth2` is present.
 */
password: string, 
/**
 * Authenticates with an access token instead of a password.
 */
oauth2?: MailOauth2, 
/**
 * A certificate authority to trust besides those of the host, in PEM format.
 */
ca_certificate?: string, };

/**
 * A migration chosen by the user.
 */
export type ManualMigration = { instance: string, 
/**
 * Destination host.
 */
to: string, 
/**
 * Whether the guest may restart if it cannot migrate while it runs.
 */
allow_restart?: boolean, };

/**
 * New configuration for a service's members. Their other settings are unchanged.
 */
export type MemberUpdate = { image: string, vcpus: number, memory_mib: Mib, 
/**
 * Whether a member's container volumes may be deleted with it. Unchanged if absent.
 */
disposable_volumes?: boolean, };

/**
 * The state of a running guest that has a guarantee below its memory size.
 */
export type MemoryLoan = { 
/**
 * The memory that the guest may use now, including its guarantee.
 */
granted_mib: Mib, 
/**
 * The memory that it uses, with room to grow.
 */
wanted_mib: Mib, 
/**
 * Whether it has needed more than the host could lend for two minutes.
 */
is_short: boolean, 
/**
 * Whether its balloon has not responded for three minutes. Admission then counts its whole memory.
 */
lacks_balloon: boolean, };

/**
 * A recorded quantity. Directions are from the point of view of the instance or host.
 */
export type Metric = "cpu" | "memory" | "disk_read" | "disk_write" | "network_in" | "network_out" | "unknown";

/**
 * A metric over the whole period of a history.
 */
export type MetricSummary = { 
/**
 * The quantity, which determines the unit of the values.
 */
metric: Metric, 
/**
 * The latest value, or `null` if nothing was measured in the last minute.
 */
current: number | null, 
/**
 * Average over the time that was measured.
 */
average: number, 
/**
 * Highest sample.
 */
maximum: number, };

/**
 * A chart and the figures that are its text alternative.
 */
export type MetricsChart = { kind: ChartKind, 
/**
 * An SVG document with a transparent background.
 */
svg: string, 
/**
 * The plotted series, in the order of their colours.
 */
series: Array<MetricSummary>, };

/**
 * Status of a host's metrics listener, which serves only `GET /metrics` and requires a read-only API token.
 */
export type MetricsListenerStatus = { 
/**
 * The host's name in the pool.
 */
host_name: string, 
/**
 * IP address and TCP port to listen on. Absent if the listener is disabled.
 */
address?: string, 
/**
 * Whether it admits clients on the Internet, and not only the LAN.
 */
public?: boolean, 
/**
 * The `HOST:PORT` for Prometheus to scrape. Absent if the listener is disabled.
 */
target?: string, 
/**
 * Why the host is not listening although the listener is enabled. It keeps trying.
 */
problem?: string, };

/**
 * The metrics listeners of the pool.
 */
export type MetricsListeners = { 
/**
 * Every host, including unreachable ones.
 */
hosts: Array<HostMetricsListener>, 
/**
 * The `scrape_configs` section for the enabled listeners. `None` if there is none.
 */
scrape_config: string | null, };

/**
 * Period of a metrics history, which ends now.
 */
export type MetricsRange = "hour" | "day" | "week" | "month";

/**
 * A size in MiB (2^20 bytes).
 *
 * Serialized as a plain JSON number; a `u32` covers 4 PiB and is exact in every JSON parser.
 */
export type Mib = number;

/**
 * A migration or replication operation on an instance.
 */
export type MigrationAction = { "kind": "move", 
/**
 * Destination host.
 */
to: string, 
/**
 * Whether the guest may restart if it cannot migrate while it runs.
 */
allow_restart?: boolean, } | { "kind": "stay" } | { "kind": "copy", 
/**
 * Host that stores the replica.
 */
to: string, 
/**
 * Replication interval, in minutes.
 */
every_minutes: number, 
/**
 * Whether the replica is started automatically if the instance's host fails.
 */
failover?: boolean, } | { "kind": "end_copy" };

/**
 * What keeps a hypervisor from migrating its guest live.
 */
export type MigrationBlocker = "hotplugged_disk" | "clipboard" | "device" | "unknown";

/**
 * Phase of a migration.
 */
export type MigrationPhase = "copying" | "carrying" | "stopping" | "handing_over" | "failed" | "unknown";

/**
 * Why a plan migrates an instance.
 */
export type MigrationReason = "even" | "overload" | "emptied" | "room" | "rule" | "memory" | "unknown";

/**
 * One half of a mirror.
 */
export type MirrorMember = { 
/**
 * Name of the mirror's storage pool.
 */
storage: string, 
/**
 * State of this half.
 */
state: MirrorMemberState, 
/**
 * Whether the mirror has fewer than two complete halves.
 */
is_degraded: boolean, 
/**
 * Progress of a rebuild or of the first synchronization, from 0 to 100.
 */
sync_percent?: number, };

/**
 * State of one half of a mirror.
 */
export type MirrorMemberState = "in_sync" | "rebuilding" | "failed" | "unknown";

/**
 * A variable that the project uses, and that has no value. A blank password counts too.
 */
export type MissingVariable = { name: string, 
/**
 * Whether its name suggests that a random value will do.
 */
is_password: boolean, 
/**
 * Whether Compose refuses to go on without it. Otherwise it stands for an empty text.
 */
is_required: boolean, };

/**
 * How an instance may be migrated.
 */
export type Mobility = "live" | "cold" | "fixed" | "unknown";

/**
 * Body of `POST /v1/share-storages`.
 */
export type MountShare = { 
/**
 * Name of the storage pool. Defaults to the last component of `share`. A storage pool that another host
 * already uses keeps its name.
 */
name?: string, 
/**
 * Protocol of the share.
 */
protocol: ShareProtocol, 
/**
 * Host name or IP address of the file server.
 */
server: string, 
/**
 * The NFS export, such as `/srv/vms`, or the SMB share, such as `vms`.
 */
share: string, 
/**
 * Protocol version: `3`, `4`, `4.0`, `4.1` or `4.2` for NFS; `2.1`, `3`, `3.0` or `3.1.1` for SMB.
 * Negotiated by default.
 */
version?: string, 
/**
 * SMB user, optionally as `DOMAIN\user`. Without one, the share is mounted as a guest.
 */
user?: string, 
/**
 * Password of the SMB user.
 */
password?: string, };

/**
 * Migration of one instance to another host.
 */
export type Move = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Source host; absent if the instance had none.
 */
from: string | null, 
/**
 * Destination host.
 */
to: string, 
/**
 * The storage pool of each disk on the destination. Absent if that host has only one.
 */
storages?: Array<string>, 
/**
 * Live or offline (cold) migration. A recovery is always cold.
 */
how: Mobility, 
/**
 * The reason for the migration.
 */
reason: MoveReason, 
/**
 * Estimated duration in seconds: the instance's memory divided by the slower host's bandwidth.
 */
duration_s: number, };

/**
 * Body of `POST /v1/instances/{id}/disk-move`.
 */
export type MoveDisk = { 
/**
 * Zero-based position of the disk in the instance's spec.
 */
disk: number, 
/**
 * Name of the target storage pool. Defaults to the host's local disk.
 */
storage?: string, 
/**
 * Whether the instance's snapshots may be deleted if they cannot be moved, which is the case for a move to
 * or from Ceph. Other moves keep them regardless.
 */
delete_snapshots?: boolean, };

/**
 * The reason for a migration.
 */
export type MoveReason = { "reason": "drain" } | { "reason": "recover" } | { "reason": "balance", 
/**
 * Reduction in [`Imbalance::value`](crate::state::Imbalance::value); always positive.
 */
gain: number, } | { "reason": "exchange", 
/**
 * The other instances in the exchange.
 */
with: Array<string>, 
/**
 * Combined reduction in imbalance.
 */
gain: number, } | { "reason": "overload", 
/**
 * The source host's CPU load before the migration.
 */
load: number, } | { "reason": "empty_for_sleep" } | { "reason": "makes_room", 
/**
 * The instance that needs the capacity.
 */
instance: string, } | { "reason": "placed" } | { "reason": "breaks_rule", 
/**
 * The violated rule.
 */
rule: Refusal, };

/**
 * A published name.
 */
export type NameStatus = { 
/**
 * The part before the domain.
 */
name: string, 
/**
 * Such as `https://photos.home.example.com`.
 */
url: string, 
/**
 * Who gets the requests.
 */
target: NameTarget, 
/**
 * Whether clients outside the LAN get an answer too.
 */
is_public: boolean, 
/**
 * Whether the target accepts this host's connections.
 */
answers: boolean, };

/**
 * The receiver of a name's requests.
 */
export type NameTarget = { "kind": "instance", 
/**
 * Instance ID.
 */
id: string, 
/**
 * TCP port in the guest.
 */
port: number, 
/**
 * Whether that port speaks HTTPS itself. Its certificate is not checked. Defaults to false.
 */
uses_tls: boolean, } | { "kind": "service", 
/**
 * Service ID.
 */
id: string, } | { "kind": "web_console" } | { "kind": "unknown" };

/**
 * A host with the name that it had at the time, which outlives its membership.
 */
export type NamedHost = { 
/**
 * Host ID.
 */
id: string, 
/**
 * Display name.
 */
name: string, };

/**
 * A LAN network of the pool. The hosts that have it list it in their `hardware.lan_networks`.
 */
export type NamedLanNetwork = { 
/**
 * 1 to 32 characters of `a-z`, `0-9` and `-`.
 */
name: string, 
/**
 * Its VLAN and interfaces.
 */
settings: LanNetworkSettings, };

/**
 * A kind of object whose names are unique in the pool.
 */
export type NamedObject = "instance" | "user" | "service" | "backup_job" | "backup_target" | "unknown";

/**
 * A project, and a name for its instance.
 */
export type NamedProject = { name: string, project: AppProject, };

/**
 * Rate limits of a NIC, applied separately to each direction. An absent limit means unlimited. Bursts may
 * use up to 100 ms worth of the limit.
 */
export type NetworkLimit = { 
/**
 * Bandwidth in each direction, in Mbit/s (1,000,000 bits per second).
 */
mbit_per_second?: number, 
/**
 * Frames of any size per second, in each direction.
 */
frames_per_second?: number, };

/**
 * How instances on a host are connected to the network.
 */
export type NetworkMode = "user" | "pool" | "unknown";

/**
 * A network interface (NIC) of an instance.
 */
export type NetworkSpec = { 
/**
 * Rate limits. Unlimited by default. Only microVMs enforce them, so they are rejected with QEMU and on
 * hosts that cannot run microVMs.
 */
limit?: NetworkLimit, 
/**
 * Attaches the NIC to a LAN of the host. A NIC without it is on the isolated
 * network that `hardware.nics` names, or else on the pool network, which only the first NIC can be.
 */
lan?: LanNetwork, };

/**
 * Settings of one NIC.
 */
export type NicHardware = { 
/**
 * Model. Defaults to `virtio`, or to `e1000e` for a guest without VirtIO drivers.
 */
model?: NicModel, 
/**
 * Unicast MAC address, such as `bc:24:11:a3:da:b1`. Defaults to a generated one.
 */
mac?: string, 
/**
 * VLANs whose tagged frames a LAN NIC may send and receive.
 */
trunk?: Array<number>, 
/**
 * Name of the isolated network that the NIC is attached to: a switch that spans the pool's hosts and has
 * no router or DHCP server. Cannot be combined with `lan`.
 */
isolated_network?: string, 
/**
 * Whether the cable is unplugged. Can be changed while the guest runs.
 */
disconnected?: boolean, 
/**
 * PCI address. Linux derives the interface's name from it, so an imported NIC keeps its original one.
 */
pci_address?: NicPciAddress, };

/**
 * Model of a NIC.
 */
export type NicModel = "virtio" | "e1000e" | "e1000" | "vmxnet3" | "rtl8139" | "unknown";

/**
 * Position of a NIC on the guest's PCI buses.
 */
export type NicPciAddress = { 
/**
 * Bus number, 0 to 16. 0 is the root bus.
 */
bus: number, 
/**
 * Slot on the bus: 0 to 31, or 3 to 30 on the root bus.
 */
slot: number, 
/**
 * Number of the physical slot, from which Linux derives a name such as `ens192`. If present, `bus` and `slot`
 * are ignored. Needs the `q35` machine type.
 */
physical_slot?: number, };

/**
 * No host can accept the instance.
 */
export type NoValidHost = { 
/**
 * Number of hosts in the pool.
 */
machines: number, 
/**
 * Rejections per filter. Each host counts only towards the first filter that it failed.
 */
refused_by: Array<RefusalCount>, 
/**
 * The host that came closest to fitting; `null` if the pool has no hosts.
 */
nearest: string | null, 
/**
 * Name of the closest host.
 */
nearest_name: string | null, 
/**
 * Why the closest host was rejected.
 */
refusals: Array<Refusal>, };

/**
 * The pool's notification settings, without their secrets.
 */
export type NotificationSettings = { 
/**
 * The targets, the default one first.
 */
targets: Array<PoolNotificationTarget>, 
/**
 * Absent if each host sends email through its own `sendmail`.
 */
mail_server?: MailServer, 
/**
 * The abbreviated URL that the pool requests every minute, if any.
 */
heartbeat_url?: string, };

/**
 * How urgent a notification is.
 */
export type NotificationSeverity = "info" | "warning" | "critical" | "unknown";

/**
 * Status of a host's problem notifications, which the agent sends even if the UI is closed.
 */
export type Notifications = { 
/**
 * The pool's default target, abbreviated because anyone with a webhook's full URL can post to it. Absent if
 * it has none.
 */
target?: string, 
/**
 * Grows with every change of the default target.
 */
generation: number, 
/**
 * Why the last notification was not delivered. Absent if it was.
 */
failure?: string, 
/**
 * Whether the host has the means to reach a target, and did not fail at its last attempt. Absent without targets.
 */
can_deliver?: boolean, 
/**
 * Whether a monitor outside the pool expects the pool's heartbeat.
 */
has_heartbeat?: boolean, };

/**
 * A second target to which a job's backups are copied. Body of `PUT /v1/backup-jobs/{id}/offsite-copy`.
 */
export type OffsiteCopy = { 
/**
 * Where the backups are copied to. It differs from the job's target.
 */
target: BackupDestination, 
/**
 * How long the copies of scheduled backups are retained.
 */
retention: BackupRetention, 
/**
 * Upload limit of each host, in Mbit/s. Absent means unlimited.
 */
upload_mbit_per_s?: number, };

/**
 * The off-site copy of a job as one host sees it.
 */
export type OffsiteCopyStatus = { 
/**
 * The copy's settings.
 */
copy: OffsiteCopy, 
/**
 * When this host last finished copying. Absent if it has not yet.
 */
copied_at?: Timestamp, 
/**
 * Since when backups have been waiting to be copied. Absent if none is.
 */
pending_since?: Timestamp, 
/**
 * Whether backups have been waiting for more than a day.
 */
is_late: boolean, 
/**
 * Why the last attempt failed. It is retried.
 */
problem?: ApiError, };

/**
 * An OpenID Connect provider. Its redirect URI is the console's URL under its domain, with the path `/`.
 */
export type OidcSettings = { 
/**
 * The issuer's URL, exactly as the provider states it.
 */
issuer: string, 
/**
 * The ID under which the console is registered with the provider.
 */
client_id: string, 
/**
 * Responses omit it. If it is empty in a request, the stored one stays as long as the issuer does.
 */
client_secret: string, 
/**
 * The claim that lists a user's groups. Defaults to `groups`.
 */
groups_claim: string | null, 
/**
 * The role for each group. A user gets the highest of theirs, and cannot sign in without any.
 */
roles: { [key in string]: UserRole }, 
/**
 * The quota that a user gets at their first sign-in.
 */
quota: Quota, };

/**
 * Body of `POST /v1/onboarding`.
 */
export type OnboardHost = { 
/**
 * The PC.
 */
access: WaitingHostAccess, 
/**
 * Required if its stage is `ready`. Without it, an installation that is under way or done is continued.
 */
installation?: HostInstallation, };

/**
 * Body of `PUT /v1/backup-sessions/{id}`.
 */
export type OpenBackup = { 
/**
 * Backup ID.
 */
backup: string, 
/**
 * ID of the host that made the backup.
 */
machine: string, 
/**
 * Location of the backup.
 */
place: BackupLocation, };

/**
 * Other virtualization or container software found on a host.
 */
export type OtherRuntime = "proxmox" | "libvirt" | "incus" | "lxd" | "xen" | "virtualbox" | "docker";

/**
 * A host's settings for overcommitment. Body of `PUT /v1/overcommit`.
 */
export type Overcommit = { 
/**
 * Whether the kernel merges identical pages of guests (KSM).
 */
page_sharing: boolean, 
/**
 * The thin-provisioned storage pools by name. The host's local disk is `default`.
 */
thin: { [key in string]: ThinProvisioning }, };

/**
 * A confirmed change that is not in effect, because the same setting was changed or deleted elsewhere at that time.
 */
export type OverruledChange = { 
/**
 * The kind of what was changed.
 */
object: ChangedObject, 
/**
 * Its name.
 */
name: string, 
/**
 * The setting as the API names it, such as `quota.vcpus`. Empty for the settings that change only together.
 */
field: string, 
/**
 * ID of the host or the desktop app through which the change was made.
 */
host: string, 
/**
 * When the change was made.
 */
changed_at: Timestamp, };

export type PasskeySummary = { id: string, name: string, created_at: Timestamp, };

/**
 * A place for an app's files that its snapshots, replicas and backups do not include.
 */
export type PathLocation = { "kind": "nfs", 
/**
 * Host name or address.
 */
server: string, 
/**
 * The export, or a directory in it.
 */
path: string, 
/**
 * Further options of `mount`, separated by commas.
 */
options: string, } | { "kind": "smb", 
/**
 * Host name or address.
 */
server: string, 
/**
 * The share's name, optionally followed by `/` and a directory in it.
 */
path: string, 
/**
 * `NAME` or `DOMAIN\NAME`. Empty for guest access.
 */
user: string, 
/**
 * The user's password.
 */
password: string, 
/**
 * Further options of `mount`, separated by commas.
 */
options: string, } | { "kind": "shared_folder", 
/**
 * The folder's name.
 */
name: string, 
/**
 * A directory in it. Empty for the whole folder.
 */
path: string, };

/**
 * The public keys and endpoints that peers need to connect to a host on the cluster network.
 */
export type PeerConfig = { 
/**
 * WireGuard public key, Base64-encoded.
 */
key: string, 
/**
 * SHA-256 fingerprint of the agent's certificate, in hex.
 */
certificate: string, 
/**
 * WireGuard UDP port. Inside the cluster network, the agent listens on the TCP port with the same
 * number.
 */
port: number, 
/**
 * Host names or IP addresses at which the host is reachable, in addition to its own addresses.
 */
hosts: Array<string>, 
/**
 * The host's etcd certificate, as Base64-encoded DER. Older agents omit it.
 */
store_certificate?: string, };

/**
 * An image on another host.
 */
export type PeerImage = { 
/**
 * The image.
 */
image: Image, 
/**
 * How much a copy transfers. Empty regions of a disk do not count.
 */
copy_mib: Mib, };

/**
 * A subnet in which a host and its peer both have a wired interface.
 */
export type PeerLink = { 
/**
 * This host's interface, such as `eno1`.
 */
interface: string, 
/**
 * The peer's address in the subnet.
 */
address: string, 
/**
 * The speed of the slower end, in Mbit/s. Absent if unknown.
 */
mbit_per_s?: number, 
/**
 * Whether the peer answers pings on the link. `connecting` until it first does.
 */
state: PeerState, 
/**
 * Whether the link carries the traffic between the two hosts.
 */
is_active: boolean, };

/**
 * Reachability of a peer on the cluster network.
 */
export type PeerState = "up" | "connecting" | "silent" | "unknown";

/**
 * An instance of a failed host that can continue from a replica.
 */
export type PendingFailover = { 
/**
 * Name of the instance.
 */
name: string, 
/**
 * Point in time of the replica's data.
 */
taken_at: Timestamp, 
/**
 * Time of the instance's last backup, if that has newer data than the replica.
 */
newer_backup_at?: Timestamp, };

/**
 * A disk that is attached to a host.
 */
export type PhysicalDisk = { 
/**
 * Identifies the disk in requests: its serial number, or its device name if it has no unique one.
 */
id: string, 
/**
 * Device name, such as `sdb`. It can change at every boot.
 */
device: string, 
/**
 * Model name.
 */
model?: string, 
/**
 * Serial number.
 */
serial?: string, 
/**
 * Size.
 */
size_mib: Mib, 
/**
 * How it is attached, such as `sata`, `nvme` or `usb`.
 */
transport?: string, 
/**
 * What it is used for.
 */
usage: PhysicalDiskUse, 
/**
 * The signatures on it and its partitions, such as `gpt`, `ntfs` or `LVM2_member`.
 */
signatures: Array<string>, 
/**
 * Where its file systems are mounted.
 */
mount_points: Array<string>, 
/**
 * The storage pools that have data on it. `default` is the local disk.
 */
storages: Array<string>, 
/**
 * Its state in the mirror that the agent manages.
 */
mirror?: MirrorMember, 
/**
 * Health.
 */
health: PhysicalDiskHealth, };

/**
 * What a disk reports about itself through SMART or its NVMe health log.
 */
export type PhysicalDiskHealth = { 
/**
 * Overall state.
 */
state: PhysicalDiskState, 
/**
 * The reasons for a state other than `healthy`.
 */
findings: Array<DiskFinding>, 
/**
 * Whether the disk was asleep at the last check. It is not woken, so the other members are older.
 */
is_asleep?: boolean, 
/**
 * Temperature, in °C.
 */
temperature_c?: number, 
/**
 * Hours of operation.
 */
power_on_hours?: number, 
/**
 * Why the state is `unknown`.
 */
problem?: string, };

/**
 * Overall health of a physical disk.
 */
export type PhysicalDiskState = "healthy" | "warning" | "failing" | "unknown";

/**
 * What a physical disk is used for.
 */
export type PhysicalDiskUse = "empty" | "has_data" | "former_storage" | "storage" | "system" | "other" | "unknown";

/**
 * The import of a VM, and the host that is to get it.
 */
export type PlacedImport = { host: string, 
/**
 * ID of the future instance.
 */
id: string, request: StartImport, };

/**
 * An instance and its host.
 */
export type PlacedInstance = { 
/**
 * Id of the host in this desktop's pool.
 */
machine: string, 
/**
 * Last known state of the instance.
 */
instance: Instance, };

/**
 * A task and the host that runs it.
 */
export type PlacedTask = { machine: string, task: Task, };

/**
 * Placement constraints and preferences of an instance. They are stored with the instance, so that every
 * client makes the same decisions. They apply when a host is chosen and have no effect on the host itself.
 */
export type Placement = { 
/**
 * The instance's group, a label with the same syntax as a name. Affinity rules can refer to groups.
 */
group: string | null, 
/**
 * Affinity and anti-affinity rules, at most [`AFFINITIES`](Self::AFFINITIES).
 */
affinities: Array<Affinity>, 
/**
 * Priority when capacity is short. Higher priorities are placed first.
 */
priority: number, 
/**
 * How the instance may be migrated.
 */
mobility: Mobility, 
/**
 * Preferred host, by [`HostInfo::id`](super::HostInfo::id). Only breaks ties between otherwise equal
 * hosts.
 */
hint: string | null, 
/**
 * Required host, by [`HostInfo::id`](super::HostInfo::id). All other hosts are refused, and no plan
 * migrates the instance.
 */
pin: string | null, 
/**
 * ID of the service that the instance is a member of. The service may replace the instance at any time
 * unless `keeps_data` is set.
 */
service?: string, 
/**
 * The service revision that the instance was created from. Absent for the first revision.
 */
revision?: number, 
/**
 * Whether the instance is a stateful member. It can be restored after deletion, and is never removed
 * because its service is unknown.
 */
keeps_data?: boolean, };

/**
 * Placement results for every host, and the best feasible host.
 */
export type PlacementPreview = { 
/**
 * One result per host, in inventory order.
 */
verdicts: Array<PlacementResult>, 
/**
 * The feasible host with the highest score, the first in case of a tie; `null` if there is none.
 */
best: string | null, };

/**
 * The result of filtering and scoring one host.
 */
export type PlacementResult = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Every reason for rejecting the host; empty if the instance fits.
 */
refusals: Array<Refusal>, 
/**
 * Score in 0..=1; 0 if the instance does not fit.
 */
score: number, 
/**
 * Breakdown of the score; empty if the instance does not fit.
 */
terms: Array<ScoreTerm>, 
/**
 * The storage pool that each disk would get. Absent if the host has only one, or the instance does not fit.
 */
storages?: Array<string>, };

/**
 * An operation on a plan execution.
 */
export type PlanAction = "pause" | "resume" | "end" | "undo";

/**
 * The pool state that a plan depends on.
 */
export type PlanDependencies = { 
/**
 * Migration sources and destinations, hosts that are woken or suspended, and the host being drained or
 * recovered.
 */
machines: Array<HostDependency>, 
/**
 * Instances that the plan migrates.
 */
instances: Array<InstanceDependency>, };

/**
 * A running or finished plan execution on this host.
 */
export type PlanExecution = { 
/**
 * Plan ID, chosen by the client that submitted the plan.
 */
id: string, 
/**
 * One word for the plan's purpose, such as `drain`.
 */
purpose: string, 
/**
 * When the execution started.
 */
begun_at: Timestamp, 
/**
 * State of the execution.
 */
progress: PlanExecutionState, 
/**
 * Steps in execution order.
 */
steps: Array<PlanStep>, 
/**
 * IDs of the hosts to suspend after the last step.
 */
sleep: Array<string>, 
/**
 * Whether the pool started the plan automatically rather than on request.
 */
by_itself?: boolean, };

/**
 * State of a plan execution.
 */
export type PlanExecutionState = "running" | "paused" | "done" | "stopped" | "unknown";

/**
 * A plan together with its computation time.
 */
export type PlanReport = { 
/**
 * Computation time, in milliseconds.
 */
took_ms: number, 
/**
 * Version of the pool snapshot that the plan was computed from.
 */
version: number, 
/**
 * Digest of the state that the plan depends on. The plan remains valid for any later snapshot in which
 * that state is unchanged.
 */
fingerprint: string, 
/**
 * The same state in detail, so that [`Plan::still_valid`] can report what has changed.
 */
depends_on: PlanDependencies, 
/**
 * Hosts to wake before the first step and to suspend after the last.
 */
power: Array<PowerChange>, 
/**
 * The migrations, in steps. Each step starts after the previous one has finished.
 */
steps: Array<Step>, 
/**
 * What the plan leaves unchanged, and why.
 */
left_out: Array<LeftOut>, 
/**
 * Instances that cannot be placed. A drain that would strand an instance has no migrations.
 */
stranded: Array<StrandedInstance>, 
/**
 * Disks on the hosts assumed to have failed. Their data is gone unless those hosts return.
 */
disks_lost: Array<HostDisks>, 
/**
 * Pool metrics before the plan.
 */
before: PoolState, 
/**
 * Pool metrics after the plan.
 */
after: PoolState, 
/**
 * How the plan was computed.
 */
found_by: SolverUsed, } & ({ "kind": "drain", 
/**
 * The host to drain.
 */
machine: string, } | { "kind": "balance" } | { "kind": "consolidate" } | { "kind": "recover", 
/**
 * The failed host.
 */
machine: string, } | { "kind": "what_if" });

/**
 * The kind of plan that the user requests.
 */
export type PlanRequest = { "ask": "drain", 
/**
 * The host's ID.
 */
machine: string, 
/**
 * Whether the remaining hosts' CPUs may be overcommitted.
 */
overcommit_cpu?: boolean, 
/**
 * Instances that stay on the host.
 */
excluded?: Array<string>, } | { "ask": "failure", 
/**
 * The host's ID.
 */
machine: string, } | { "ask": "balance", } | { "ask": "consolidate", } | { "ask": "what_if", 
/**
 * At most 16 edits, applied in order.
 */
edits: Array<PoolEdit>, };

/**
 * A step of a plan: migrations that may run concurrently.
 */
export type PlanStep = { 
/**
 * The migrations.
 */
moves: Array<PlannedMigration>, };

/**
 * Whether a plan is still valid.
 */
export type PlanValidity = { "standing": "holds" } | { "standing": "changed", 
/**
 * The first such change.
 */
change: StalePlanError, } | { "standing": "forgotten" };

/**
 * A VM to place.
 */
export type PlannedImport = { 
/**
 * ID of the future instance.
 */
id: string, spec: InstanceSpec, 
/**
 * If absent, the best host is assumed.
 */
host: string | null, };

/**
 * A member that a stack deployment would create.
 */
export type PlannedMember = { 
/**
 * Role name.
 */
role: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Memory size.
 */
memory_mib: Mib, 
/**
 * ID of the host on which the member would currently be placed.
 */
machine: string, };

/**
 * A migration within a plan.
 */
export type PlannedMigration = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * ID of the source host.
 */
from: string, 
/**
 * ID of the destination host.
 */
to: string, 
/**
 * State of the migration.
 */
state: PlannedMigrationState, 
/**
 * Why the migration failed or is waiting.
 */
problem?: ApiError, 
/**
 * The planner's reason for the migration, as of planning time.
 */
why?: MigrationReason, 
/**
 * Whether the guest may restart if it cannot migrate while it runs.
 */
allow_restart?: boolean, };

/**
 * State of a migration within a plan.
 */
export type PlannedMigrationState = "waiting" | "moving" | "done" | "failed" | "unknown";

/**
 * One instance in the plan of a restore.
 */
export type PlannedRestore = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * The last name that it had.
 */
name: string, 
/**
 * The name that it gets instead, because another instance has that one.
 */
new_name: string | null, 
/**
 * What is known about it.
 */
standing: RestoreStanding, 
/**
 * Its newest backup. Without one, it cannot be restored.
 */
backup: BackupInfo | null, 
/**
 * Whether it is to be restored: now, or after a restore of only the settings.
 */
is_selected: boolean, 
/**
 * The host that restores it.
 */
host: RestoreHost | null, 
/**
 * Why it may not start on that host, or why it has no host.
 */
problem: ApiError | null, };

/**
 * A built-in placement policy.
 */
export type PolicyName = "spread" | "pack" | "save_power";

/**
 * Automatic rebalancing, power saving and virtual IP of a pool. The agents apply these settings even if the
 * UI is closed.
 */
export type PoolAutomation = { 
/**
 * Incremented on every change.
 */
generation: number, 
/**
 * Whether running instances are migrated automatically to balance the load.
 */
balance: boolean, 
/**
 * Whether unneeded hosts are suspended, and woken on demand.
 */
save_power: boolean, 
/**
 * Virtual IP, which one of the available hosts holds at any time. Services and open port forwards are
 * reachable at this address.
 */
address?: string, 
/**
 * Whether HA fails over after 10 seconds instead of 22. A stall of 5 seconds then stops a host's protected instances.
 */
fast_failover?: boolean, };

/**
 * A kind of settings that the pool's backup holds. A restore applies them in this order.
 */
export type PoolBackupPart = "tombstones" | "pool" | "users" | "records" | "group_firewalls" | "instances" | "storages" | "overcommit" | "registries" | "notifications" | "services" | "backup_targets" | "backup_catalog" | "backup_jobs" | "host_backup_jobs" | "restore_test_schedules" | "templates" | "unknown";

/**
 * A change to the pool. Body of `POST /v1/protection/preview`; an empty one previews the pool as it is.
 */
export type PoolChange = { 
/**
 * The new host of each instance that migrates or fails over, by instance ID.
 */
destinations?: { [key in string]: string }, 
/**
 * ID of a host that leaves the pool.
 */
removed_host?: string, 
/**
 * ID of the host that takes over its replicas and backups.
 */
successor?: string, 
/**
 * The new targets of backup jobs, by job ID.
 */
job_targets?: { [key in string]: BackupDestination }, 
/**
 * ID of a host that is switched off afterwards, and stays in the pool.
 */
offline_host?: string, 
/**
 * Whether a drain first moves that host's replicas to the other hosts.
 */
moves_replicas?: boolean, };

/**
 * The difference between two versions of the pool view. Hosts keep their order and new ones are appended;
 * instances are ordered by `created_at`, then `id`.
 *
 * A client at version `to` or later ignores the delta. Otherwise, a client that is not at version `from`
 * must fetch a new snapshot.
 */
export type PoolDelta = { 
/**
 * Version that the delta applies to.
 */
from: number, 
/**
 * Version that results from applying it.
 */
to: number, 
/**
 * Full state of each new or changed host.
 */
machines: Array<PoolHost>, removed_machines: Array<string>, 
/**
 * Full state of each new or changed instance.
 */
instances: Array<PlacedInstance>, removed_instances: Array<string>, };

/**
 * A hypothetical change to the pool in a what-if plan.
 */
export type PoolEdit = { "edit": "remove_machine", 
/**
 * The host's ID.
 */
machine: string, } | { "edit": "add_machines_like", 
/**
 * The host's ID.
 */
machine: string, 
/**
 * 1..=16.
 */
count: number, } | { "edit": "scale_load", 
/**
 * Percentage of the current usage, 1..=1,000.
 */
percent: number, };

/**
 * A host as the UI displays it.
 */
export type PoolHost = { 
/**
 * Id of the host in this desktop's pool. It differs from the agent's own id.
 */
id: string, 
/**
 * Display name.
 */
name: string, address: HostAddress, link: ConnectionState, 
/**
 * Absent until the first connection.
 */
host: HostInfo | null, 
/**
 * Latest usage sample; absent until the first connection.
 */
usage: HostUsage | null, images: Array<Image>, 
/**
 * Names of the images that the host obtains on demand when an instance needs them.
 */
fetches: Array<string>, 
/**
 * The images that the host copies from another when an instance needs them.
 */
peer_images?: Array<PeerImage>, 
/**
 * Image downloads that are in progress or have failed.
 */
downloads: Array<ImageDownload>, 
/**
 * Plans that the host is executing for the pool, or executed most recently.
 */
plans: Array<PlanExecution>, 
/**
 * Images that this computer is downloading or uploading on the host's behalf.
 */
relays: Array<ImageDownload>, 
/**
 * Whether the host is closed to new instances; existing ones stay.
 */
draining: boolean, 
/**
 * Whether the host was deliberately powered off or suspended and has not responded since.
 */
asleep: boolean, 
/**
 * Whether the host is unreachable because of a requested restart that is not yet overdue.
 */
restarts: boolean, 
/**
 * Instances that are running on this host although the view places them on another.
 */
doubles: Array<Instance>, 
/**
 * Round-trip time of a request to the agent, if measured.
 */
delay_ms: number | null, 
/**
 * Seconds by which the host's clock is ahead of this computer's; negative if it is behind, and 0 if the
 * clocks agree to within about a minute.
 */
clock_ahead_s: number, };

/**
 * One version of an image, and the hosts that list it.
 */
export type PoolImage = { 
/**
 * The image.
 */
image: Image, 
/**
 * The architecture of its hosts. Each has its own image of a name.
 */
architecture: Architecture, 
/**
 * IDs of the hosts, including those that are down.
 */
hosts: Array<string>, 
/**
 * Whether a host that lacks the image gets this version.
 */
is_current: boolean, 
/**
 * Whether a host could download or build it again. Other images are kept on two hosts.
 */
is_reproducible: boolean, 
/**
 * Whether owners, and tokens that are restricted to groups, may use it. Absent from an agent up to release 0.4.0.
 */
is_shared?: boolean, };

/**
 * A host's entry in the cluster configuration.
 */
export type PoolMember = { 
/**
 * Host ID, as in [`HostInfo`](super::HostInfo).
 */
machine: string, 
/**
 * Incremented on every change to this entry.
 */
generation: number, 
/**
 * Whether the host has left the pool.
 */
left: boolean, 
/**
 * Host number, 1 to 254, unique within the pool.
 */
number: number, 
/**
 * The host's display name when it joined.
 */
name: string, 
/**
 * The host's location, such as `office` or `cellar`. Absent if not set.
 */
site?: string, 
/**
 * SSH destination used by the desktop app that added the host. Absent for that app's own computer.
 */
address?: string, 
/**
 * When the host joined. If two hosts claim the same number, the one that joined later is renumbered.
 */
joined_at: Timestamp, 
/**
 * IP addresses that the host reports for itself. The pool's instances cannot reach them.
 */
addresses: Array<string>, 
/**
 * Keys and endpoints for the cluster network. Absent if the host has not joined it.
 */
link?: PeerConfig, 
/**
 * Present while the host is suspended by a plan.
 */
asleep?: HostSuspension, 
/**
 * When another host took this one's place.
 */
replaced_at?: Timestamp, };

/**
 * Summary of the pool that a host belongs to.
 */
export type PoolMembership = { 
/**
 * Pool ID.
 */
id: string, 
/**
 * Pool name.
 */
name: string, 
/**
 * Fingerprint of the host's cluster configuration. Hosts with equal revisions have identical
 * configurations.
 */
revision: string, 
/**
 * The host's number in the pool.
 */
number: number, 
/**
 * The host's location.
 */
site?: string, 
/**
 * The pool's enabled ingress gateways.
 */
doors?: Array<IngressGateway>, 
/**
 * The pool's automation settings. Absent if they were never set.
 */
upkeep?: PoolAutomation, 
/**
 * IDs of the hosts that plans have suspended.
 */
asleep?: Array<string>, 
/**
 * ID of the pool's witness container, once it has joined.
 */
witness_container?: string, };

/**
 * The destination of a move to another pool.
 */
export type PoolMoveTarget = { pool: string, host: string, 
/**
 * Name or IP address under which the instance's host reaches the destination. `null` for the one that this
 * computer uses.
 */
address: string | null, };

/**
 * One of the pool's notification targets.
 */
export type PoolNotificationTarget = { 
/**
 * Target ID. The nil UUID stands for the default target of `PUT /v1/notifications`.
 */
id: string, 
/**
 * An email address, or the abbreviated URL of a webhook.
 */
address: string, 
/**
 * It gets no notifications that are less severe.
 */
min_severity: NotificationSeverity, };

/**
 * Where another pool could run an instance.
 */
export type PoolPlacement = { pool: string, name: string | null, preview: PlacementPreview, 
/**
 * The hosts of `preview`.
 */
hosts: Array<PoolPlacementHost>, };

/**
 * A host of another pool.
 */
export type PoolPlacementHost = { id: string, name: string, 
/**
 * False for this computer, to which no instance can move from another pool.
 */
has_ssh: boolean, };

/**
 * The pool's power schedule, and how each host can be woken.
 */
export type PoolPowerStatus = { 
/**
 * The schedule, without the hosts that have left the pool.
 */
schedule: PowerSchedule, 
/**
 * The next time at which the schedule wakes its hosts.
 */
next_wake_at: Timestamp | null, 
/**
 * The next time at which it shuts them down.
 */
next_shutdown_at: Timestamp | null, 
/**
 * All hosts of the pool, ordered by name.
 */
hosts: Array<HostPowerStatus>, };

/**
 * What the restore of a pool does.
 */
export type PoolRestorePlan = { 
/**
 * The pool whose settings are beside the backups, if there are any.
 */
pool: BackedUpPool | null, 
/**
 * The requested scope, or the default.
 */
scope: PoolRestoreScope, 
/**
 * The settings that are restored.
 */
settings: Array<PoolBackupPart>, 
/**
 * Every instance that has a backup or that the pool had, by name.
 */
instances: Array<PlannedRestore>, 
/**
 * What to know before the restore.
 */
warnings: Array<PoolRestoreWarning>, };

/**
 * Body of `POST /v1/pool-restores` and of its preview.
 */
export type PoolRestoreRequest = { 
/**
 * Location of the backups, and the recovery key.
 */
place: BackupLocation, 
/**
 * Defaults to `everything`, or to `instances` if this host's pool stays and already has instances.
 */
scope?: PoolRestoreScope, 
/**
 * IDs of instances to restore although the plan leaves them out.
 */
include: Array<string>, 
/**
 * IDs of instances to leave out.
 */
exclude: Array<string>, 
/**
 * ID of the host for all instances. By default, they are spread over the hosts that can run them.
 */
host?: string, };

/**
 * What the restore of a pool brings back.
 */
export type PoolRestoreScope = "everything" | "settings" | "instances";

/**
 * Something that a restore cannot do, or does differently than the pool did.
 */
export type PoolRestoreWarning = { 
/**
 * What it is about.
 */
kind: PoolRestoreWarningKind, 
/**
 * The hosts, jobs or instances that it concerns.
 */
names: Array<string>, };

/**
 * The kinds of [`PoolRestoreWarning`].
 */
export type PoolRestoreWarningKind = "missing_repositories" | "unreadable_settings" | "older_format" | "deletions_unknown" | "new_addresses" | "unusable_hosts" | "needs_unknown" | "target_moved" | "target_missing" | "no_backup_job" | "former_hosts" | "names_taken" | "date_unconfirmed" | "other_recovery_key" | "lock_points_skipped" | "unknown";

/**
 * The complete pool view at one version.
 */
export type PoolSnapshot = { 
/**
 * Incremented with every delta, and reset when the app restarts.
 */
version: number, 
/**
 * In the order in which they were added, this computer first.
 */
machines: Array<PoolHost>, 
/**
 * Instances of all hosts, oldest first.
 */
instances: Array<PlacedInstance>, };

/**
 * Summary metrics of a pool at one point in time.
 */
export type PoolState = { 
/**
 * Mean load of the ready hosts.
 */
mean_load: Load, 
/**
 * Highest CPU load of any awake host.
 */
highest_cpu_load: number, 
/**
 * The pool's [`Imbalance::value`](crate::state::Imbalance::value).
 */
imbalance: number, 
/**
 * Whether every single host failure is recoverable.
 */
recovery: RecoveryStatus, 
/**
 * The disks that a host failure would destroy.
 */
disks_at_stake: DisksAtStake, 
/**
 * Power draw of all awake hosts at their predicted load, in watts.
 */
power_w: number, 
/**
 * Number of awake hosts.
 */
machines_awake: number, 
/**
 * Number of instances assigned to a host.
 */
instances_placed: number, };

/**
 * A pool and its capacity. The amounts cover its connected hosts.
 */
export type PoolSummary = { 
/**
 * Id of the pool in this app. Nil for the first pool, which has this computer and cannot be forgotten.
 */
id: string, 
/**
 * `null` for the first pool until it is renamed.
 */
name: string | null, hosts: number, connected_hosts: number, instances: number, threads: number, memory_allocated_mib: Mib, memory_free_mib: Mib, disk_allocated_mib: Mib, disk_free_mib: Mib, };

/**
 * An API token for a program, or for a user who may not administer the hosts. The pool does not store its
 * secret.
 */
export type PoolToken = { 
/**
 * Token ID.
 */
id: string, 
/**
 * Incremented on every change.
 */
generation: number, 
/**
 * Name that describes the token's purpose.
 */
name: string, 
/**
 * SHA-256 of the secret, in hex.
 */
digest: string, 
/**
 * Granted permissions.
 */
rights: Array<TokenRight>, 
/**
 * Instance groups that the token is restricted to. Empty means unrestricted.
 */
groups?: Array<string>, 
/**
 * When the token was created.
 */
created_at: Timestamp, 
/**
 * When the token expires. Absent if it never does.
 */
ends_at?: Timestamp, 
/**
 * Whether the token has been revoked.
 */
revoked: boolean, };

/**
 * An active port forward from the host to the guest.
 */
export type PortForward = { 
/**
 * Guest port.
 */
guest: number, 
/**
 * Host port.
 */
host: number, 
/**
 * Whether the port listens on all of the host's addresses rather than only on 127.0.0.1.
 */
open?: boolean, 
/**
 * Port on the pool's virtual IP that reaches the instance on any host. Absent unless `open` is set and
 * the pool has a virtual IP.
 */
pool?: number, };

/**
 * A requested port forward from the host to the guest.
 */
export type PortForwardSpec = { 
/**
 * Guest port. Must not be 0.
 */
guest: number, 
/**
 * Host port. Must not be 0. If absent, the host chooses a free port.
 */
host: number | null, 
/**
 * Whether the LAN can reach the port, at all of the host's addresses. Otherwise it is only on 127.0.0.1.
 */
open?: boolean, 
/**
 * Whether clients on the Internet are admitted too. Requires `open`.
 */
public?: boolean, };

/**
 * The address at which this computer can reach a guest port.
 */
export type PortTunnel = { 
/**
 * Host and port, such as `127.0.0.1:20080`.
 */
address: string, };

/**
 * An operation on an instance in the portal.
 */
export type PortalAction = { "kind": "start" } | { "kind": "stop" } | { "kind": "force_stop" } | { "kind": "restart" } | { "kind": "reinstall" } | { "kind": "resize", size: PortalSize, } | { "kind": "take_snapshot", name: string, } | { "kind": "roll_back", snapshot: string, } | { "kind": "delete_snapshot", snapshot: string, };

/**
 * An image that an owner can create instances from.
 */
export type PortalImage = { name: string, title: string, 
/**
 * The suggested size.
 */
size: PortalSize, 
/**
 * Whether its instances get the user's login by cloud-init.
 */
has_cloud_init: boolean, };

/**
 * Body of `POST /api/portal/instances/{id}`, which creates an instance.
 */
export type PortalInstance = { name: string, image: string, size: PortalSize, ssh_keys: Array<string>, };

/**
 * Everything that the portal shows.
 */
export type PortalOverview = { user: User, usage: QuotaUsage, 
/**
 * The instances that the user may see, oldest first.
 */
instances: Array<PlacedInstance>, 
/**
 * Whether a host is unreachable, so that instances may be missing.
 */
is_partial: boolean, };

export type PortalSize = { vcpus: number, memory_mib: Mib, 
/**
 * Of the first disk; 0 for none.
 */
disk_mib: Mib, };

/**
 * A power action on a host.
 */
export type PowerAction = "off" | "restart" | "sleep";

/**
 * A change to a host's power state.
 */
export type PowerChange = { "change": "wake", 
/**
 * Host ID.
 */
machine: string, } | { "change": "sleep", 
/**
 * Host ID.
 */
machine: string, };

/**
 * When some of the pool's hosts are woken and shut down. Body of `PUT /v1/pool/power`.
 */
export type PowerSchedule = { 
/**
 * IDs of the hosts that follow the schedule. A host that joins the pool later does not.
 */
hosts: Array<string>, 
/**
 * When they are woken, or `null` for never.
 */
wake: Schedule | null, 
/**
 * When they shut down, or `null` for never. A host that is started later stays on until the next time.
 */
shutdown: Schedule | null, };

/**
 * What has become of an instance. Of two simultaneous changes the greater wins, so a tie never deletes.
 */
export type Presence = "deleted" | "lost" | "existing" | "unknown";

/**
 * The public key that an SFTP server presented.
 */
export type PresentedHostKey = { 
/**
 * The key, in the form that `host_key` takes.
 */
key: string, 
/**
 * Its fingerprint, as `ssh-keygen -l` prints it.
 */
fingerprint: string, };

/**
 * A problem on a host that needs an administrator's attention.
 */
export type Problem = { "kind": "lacks", 
/**
 * The missing capability. Its entry in the host's `capabilities` has the remedy.
 */
capability: CapabilityName, } | { "kind": "disk_almost_full", 
/**
 * A directory that identifies the file system, such as `/`.
 */
folder: string, 
/**
 * Free space, in whole GiB.
 */
free_gib: number, } | { "kind": "disk_filling", 
/**
 * A directory that identifies the file system, such as `/`.
 */
folder: string, 
/**
 * Free space, in whole GiB.
 */
free_gib: number, 
/**
 * The day on which it will be full at the current growth rate.
 */
full_on: Timestamp, } | { "kind": "array_degraded", 
/**
 * Name of the array, such as `md0`.
 */
array: string, 
/**
 * Lower bound on the number of missing disks.
 */
missing: number, 
/**
 * Whether a replacement disk is being rebuilt.
 */
rebuilding: boolean, } | { "kind": "disk_failing", 
/**
 * The disk's `id` in `GET /v1/physical-disks`.
 */
disk: string, 
/**
 * Its device name and model.
 */
label: string, 
/**
 * The signs of failure.
 */
findings: Array<DiskFinding>, 
/**
 * The storage pools on it. `default` is the local disk.
 */
storages: Array<string>, 
/**
 * The names of the instances that have a disk on it.
 */
instances: Array<string>, 
/**
 * Those among them whose data no reachable replica, backup or other half of a mirror holds.
 */
unprotected: Array<string>, } | { "kind": "instance_io_errors", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The storage pools of the affected disks. `default` is the local disk.
 */
storages: Array<string>, } | { "kind": "storage_failover", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The name of the former host.
 */
host: string, } | { "kind": "memory_overcommitted", 
/**
 * The memory that other programs use, in whole GiB.
 */
others_gib: number, } | { "kind": "images_not_copied", 
/**
 * The names of the images.
 */
images: Array<string>, } | { "kind": "watchdog_unavailable", 
/**
 * The cause and the remedy.
 */
reason: string, } | { "kind": "filesystem_damaged", 
/**
 * The file system's device, such as `sda1`.
 */
device: string, } | { "kind": "interface_hung", 
/**
 * Name of the interface, such as `eno1`.
 */
interface: string, } | { "kind": "cluster_link_down", 
/**
 * This host's interface on the link, such as `eno1`.
 */
interface: string, 
/**
 * Names of the hosts that no longer answer on it.
 */
hosts: Array<string>, } | { "kind": "storage_lost", 
/**
 * Name of the storage pool.
 */
storage: string, } | { "kind": "ceph_unhealthy", 
/**
 * Name of the storage pool.
 */
storage: string, 
/**
 * Whether the status is `HEALTH_ERR`.
 */
is_error: boolean, 
/**
 * Ceph's summaries of the failing checks.
 */
checks: Array<string>, } | { "kind": "memory_pressure", 
/**
 * Percentage of the last five minutes spent stalled, rounded to a multiple of ten.
 */
stalled_percent: number, } | { "kind": "memory_shortage", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "clock_unset" } | { "kind": "clock_skew", 
/**
 * The difference, rounded to ten seconds.
 */
seconds: number, 
/**
 * Whether this host's clock is the later one.
 */
is_ahead: boolean, } | { "kind": "clock_jumped", 
/**
 * The size of the jump, rounded to ten seconds.
 */
seconds: number, } | { "kind": "restart_pending" } | { "kind": "ups_on_battery", 
/**
 * Name of the UPS.
 */
ups: string, } | { "kind": "certificate_not_renewed", 
/**
 * Name of the service, or `web-console`.
 */
name: string, } | { "kind": "ups_unreachable", 
/**
 * Name of the UPS.
 */
ups: string, } | { "kind": "ups_shutdown", 
/**
 * Name of the UPS.
 */
ups: string, } | { "kind": "instance_failed", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "restore_stalled", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "rehearsal_expiring", 
/**
 * Rehearsal ID.
 */
id: string, 
/**
 * Rehearsal name.
 */
name: string, 
/**
 * When the first copy is discarded.
 */
expires_at: Timestamp, } | { "kind": "shutdown_overdue", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "power_cut", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "app_failing", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * What is wrong.
 */
faults: Array<AppFault>, } | { "kind": "app_update_failed", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Whether the app was rolled back to its state before the update.
 */
was_rolled_back: boolean, } | { "kind": "names_unavailable", 
/**
 * The cause.
 */
reason: string, } | { "kind": "duplicate_address", 
/**
 * The IPv4 address.
 */
address: string, 
/**
 * The names of the instances. The first keeps the address; the others get a new one when they start.
 */
instances: Array<string>, } | { "kind": "backups_late", 
/**
 * The backup target.
 */
folder: string, 
/**
 * Number of instances without a recent backup.
 */
instances: number, } | { "kind": "instances_not_backed_up", 
/**
 * Names of the instances.
 */
instances: Array<string>, } | { "kind": "instances_lost", 
/**
 * Names of the instances.
 */
instances: Array<string>, } | { "kind": "backups_stay", 
/**
 * The backup target.
 */
folder: string, } | { "kind": "backups_need_earlier_key", 
/**
 * The backup target, and the host whose repository it is.
 */
folder: string, } | { "kind": "backups_damaged", 
/**
 * The directory or host that holds the repository.
 */
folder: string, 
/**
 * Number of backups known to be unrestorable.
 */
backups: number, } | { "kind": "offsite_copy_failing", 
/**
 * Name of the job.
 */
job: string, 
/**
 * The off-site target.
 */
target: string, } | { "kind": "offsite_copy_late", 
/**
 * Name of the job.
 */
job: string, 
/**
 * The off-site target.
 */
target: string, } | { "kind": "backup_lock_failing", 
/**
 * Name of the target.
 */
target: string, 
/**
 * Whether someone has deleted or overwritten files there.
 */
is_tampered: boolean, } | { "kind": "backup_settings_unreadable", 
/**
 * The path of the settings file.
 */
file: string, } | { "kind": "restore_test_failed", 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, } | { "kind": "restore_tests_overdue", 
/**
 * The names of the instances.
 */
instances: Array<string>, } | { "kind": "state_file_damaged", 
/**
 * The path of the renamed file. Removing the file clears the problem.
 */
file: string, } | { "kind": "ledger_damaged", 
/**
 * Number of unreadable instances.
 */
instances: number, } | { "kind": "revocation_unconfirmed", 
/**
 * The names of the hosts.
 */
hosts: Array<string>, 
/**
 * Why they have not confirmed.
 */
cause: UnconfirmedCause, } | { "kind": "changes_overruled", 
/**
 * The changes, oldest first.
 */
changes: Array<OverruledChange>, } | { "kind": "duplicate_names", 
/**
 * The kind of the objects.
 */
object: NamedObject, 
/**
 * The names, in alphabetical order.
 */
names: Array<string>, } | { "kind": "defaults_changed", 
/**
 * The changes that affect something on this host.
 */
changes: Array<DefaultChange>, } | { "kind": "agent_errors", 
/**
 * Number of errors.
 */
errors: number, } | { "kind": "machine_silent", 
/**
 * Name of the peer.
 */
machine: string, } | { "kind": "replication_failing", 
/**
 * The name of the replicas' host.
 */
host: string, 
/**
 * The names of the instances.
 */
instances: Array<string>, 
/**
 * The error of one of the instances.
 */
reason: string, } | { "kind": "replication_late", 
/**
 * The name of the replicas' host.
 */
host: string, 
/**
 * The names of the instances.
 */
instances: Array<string>, } | { "kind": "ha_unavailable", 
/**
 * Why HA could not restart them.
 */
cause: HaObstacle, 
/**
 * The names of the instances.
 */
instances: Array<string>, } | { "kind": "witness_unavailable", 
/**
 * The cause.
 */
reason: string, } | { "kind": "ha_voters_missing", 
/**
 * The number of voting hosts.
 */
voters: number, } | { "kind": "ha_voter_failing", 
/**
 * The cause.
 */
reason: string, } | { "kind": "unknown" };

/**
 * Promotes a replica to an instance. Body of `POST /v1/copies/{id}/start`.
 */
export type PromoteReplicaOptions = { 
/**
 * Set to false to promote the replica without starting the instance.
 */
start: boolean, 
/**
 * ID of the source host of a migration, which is asked to confirm the handover. Absent in a failover.
 */
given_by?: string, 
/**
 * Set to true to promote the replica even though the owner is up or another host has a newer replica. A
 * reachable owner shuts the instance down first and keeps its disks as a stopped instance.
 */
force?: boolean, };

/**
 * Something that a change takes from an instance.
 */
export type ProtectionLoss = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * What it loses. Of its restore points, it may lose only some.
 */
safeguard: Safeguard, 
/**
 * Number of restore points that it loses.
 */
restore_points: number, 
/**
 * Time of the newest backup that remains.
 */
last_backup_at: Timestamp | null, };

/**
 * Response of `POST /v1/protection/preview`.
 */
export type ProtectionPreview = { 
/**
 * The protection of each instance after the change, except those without data of their own.
 */
instances: Array<InstanceProtection>, 
/**
 * What the change takes away, the gravest first.
 */
losses: Array<ProtectionLoss>, 
/**
 * What the instances on other hosts also lack for as long as the `offline_host` is off.
 */
during_outage?: Array<ProtectionLoss>, 
/**
 * The images that only the removed host has, and that cannot be downloaded again. They block its removal.
 */
last_images?: Array<string>, };

/**
 * The HTTP proxy through which the pool's hosts and apps download images.
 */
export type ProxySettings = { 
/**
 * Such as `http://proxy.example:3128`, without a login.
 */
url: string, 
/**
 * User to log in as.
 */
user: string | null, 
/**
 * The user's password. Responses omit it.
 */
password?: string, 
/**
 * Domains, addresses and networks to reach directly, besides private addresses.
 */
exceptions: Array<string>, };

/**
 * What a name leads to. Body of `PUT /v1/domain/names/{name}`.
 */
export type PublishedName = { 
/**
 * Who gets the requests.
 */
target: NameTarget, 
/**
 * Whether clients outside the LAN get an answer too, as through an ingress gateway. Defaults to false.
 */
is_public: boolean, };

/**
 * An instance to remove from a host's recycle bin for good.
 */
export type PurgeTarget = { host: string, instance: string, 
/**
 * What the task calls it.
 */
name: string, };

/**
 * A QR code without its quiet zone.
 */
export type QrSymbol = { 
/**
 * Width and height, in modules.
 */
size: number, 
/**
 * SVG path data that fills the dark modules, one unit each.
 */
path: string, };

/**
 * Limits on the total of a user's instances, running or not. An absent limit means unlimited.
 */
export type Quota = { 
/**
 * Number of instances.
 */
instances?: number, 
/**
 * Number of vCPUs.
 */
vcpus?: number, 
/**
 * Guest memory.
 */
memory_mib?: Mib, 
/**
 * Size of the disks.
 */
disk_mib?: Mib, 
/**
 * Number of snapshots, not counting those of a schedule.
 */
snapshots?: number, };

/**
 * The total of a user's instances, as it counts towards the [`Quota`].
 */
export type QuotaUsage = { 
/**
 * Number of instances.
 */
instances: number, 
/**
 * Number of vCPUs.
 */
vcpus: number, 
/**
 * Guest memory.
 */
memory_mib: Mib, 
/**
 * Size of the disks.
 */
disk_mib: Mib, 
/**
 * Number of snapshots.
 */
snapshots: number, };

/**
 * A change that closes a gap.
 */
export type RecoveryFix = { "kind": "replicate", host: string, } | { "kind": "protect" } | { "kind": "replicate_synchronously" } | { "kind": "repair_replication" } | { "kind": "enable_ha" } | { "kind": "start_host", host: string, } | { "kind": "free_memory", host: string, memory_mib: Mib, } | { "kind": "add_hosts", count: number, } | { "kind": "enable_backups" };

/**
 * Why an instance would not recover fully and automatically.
 */
export type RecoveryGap = { "kind": "no_replica" } | { "kind": "replica_incomplete" } | { "kind": "replication_failing" } | { "kind": "replica_host_down" } | { "kind": "replica_cannot_start", host: string, refusal: Refusal | null, } | { "kind": "no_host_for_member" } | { "kind": "stateful_member" } | { "kind": "ha_disabled" } | { "kind": "no_quorum" } | { "kind": "not_protected" } | { "kind": "protection_pending" } | { "kind": "replica_resynchronizing" } | { "kind": "replica_stale" } | { "kind": "interval_replication" };

/**
 * How an instance would come back.
 *
 * `back_after_s` counts from the failure until the guest is ready. It includes the instance's last boot
 * time, if that is known.
 */
export type RecoveryOutcome = { "kind": "failover", host: string, back_after_s: number, } | { "kind": "replaced", back_after_s: number, } | { "kind": "manual_failover", host: string, } | { "kind": "restore" } | { "kind": "recreate" } | { "kind": "stopped" } | { "kind": "down" };

/**
 * N+1 status: whether the remaining hosts could absorb the failure of any single host.
 */
export type RecoveryStatus = { "verdict": "recoverable" } | { "verdict": "not_judged" } | { "verdict": "stranding", 
/**
 * ID of the host whose failure is unrecoverable.
 */
failure: string, 
/**
 * Host name.
 */
name: string, 
/**
 * The instances that its failure would strand.
 */
stranded: Array<StrandedInstance>, 
/**
 * Total number of hosts whose failure is unrecoverable.
 */
failures: number, 
/**
 * The other such hosts, up to 20.
 */
also: Array<UnrecoverableHost>, };

/**
 * A deleted instance and the host whose recycle bin contains it.
 */
export type RecycleBinItem = { machine: string, deleted: DeletedInstance, };

/**
 * Why a host cannot accept an instance.
 */
export type Refusal = { "reason": "unreachable" } | { "reason": "draining" } | { "reason": "asleep" } | { "reason": "network_blocked", 
/**
 * The cause and the remedy, in English.
 */
cause: string, } | { "reason": "pinned_elsewhere", 
/**
 * Name of the pinned host, or its ID if it is not in this pool.
 */
machine: string, } | { "reason": "wrong_hardware", 
/**
 * Required hardware class.
 */
wanted: string, 
/**
 * The host's hardware class, if known.
 */
has: string | null, } | { "reason": "insufficient_memory", 
/**
 * Required memory, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated memory, in MiB.
 */
free_mib: Mib, } | { "reason": "insufficient_disk", 
/**
 * Required disk space, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated disk space, in MiB.
 */
free_mib: Mib, } | { "reason": "storage_full", 
/**
 * Name of the storage pool.
 */
storage: string, 
/**
 * Space required in the storage pool, in MiB.
 */
needed_mib: Mib, 
/**
 * Unallocated space in the storage pool, in MiB.
 */
free_mib: Mib, } | { "reason": "storage_missing", 
/**
 * Name of the storage pool.
 */
storage: string, } | { "reason": "too_many_vcpus", 
/**
 * Required vCPUs.
 */
needed: number, 
/**
 * The host's hardware threads.
 */
threads: number, } | { "reason": "too_many_vcpus_promised", 
/**
 * Required vCPUs.
 */
needed: number, 
/**
 * Unallocated vCPUs.
 */
left: number, 
/**
 * Total allocatable vCPUs.
 */
limit: number, } | { "reason": "too_busy", 
/**
 * Predicted CPU utilization with the instance, in percent, including the safety margin.
 */
expected_percent: number, 
/**
 * Utilization limit, in percent.
 */
limit_percent: number, } | { "reason": "image_missing", 
/**
 * Name of the image.
 */
image: string, } | { "reason": "image_corrupt", 
/**
 * Name of the image.
 */
image: string, } | { "reason": "no_engine", 
/**
 * Required hypervisor, if the instance specifies one.
 */
needed: HypervisorKind | null, } | { "reason": "tag_missing", 
/**
 * The missing tag.
 */
tag: string, } | { "reason": "tag_forbidden", 
/**
 * The excluded tag.
 */
tag: string, } | { "reason": "site_wrong", 
/**
 * Required site.
 */
wanted: string, 
/**
 * The host's site, if known.
 */
has: string | null, } | { "reason": "site_forbidden", 
/**
 * The excluded site.
 */
site: string, } | { "reason": "name_taken", 
/**
 * The conflicting name.
 */
name: string, } | { "reason": "not_together", 
/**
 * Name of the instance or group to share a host with.
 */
with: string, } | { "reason": "not_apart", 
/**
 * Name of the conflicting instance.
 */
from: string, } | { "reason": "breaks_recovery", 
/**
 * Name of the host whose failure would be unrecoverable.
 */
failure: string, 
/**
 * Number of instances that could not be restarted.
 */
stranded: number, } | { "reason": "feature_missing", 
/**
 * The missing feature.
 */
feature: HostFeature, } | { "reason": "insufficient_devices", 
/**
 * Model or address of the device.
 */
device: string, 
/**
 * Number of such devices that the instance requires.
 */
needed: number, 
/**
 * Number of such devices that no running instance uses.
 */
free: number, 
/**
 * Number of such devices that the host can pass through.
 */
total: number, };

/**
 * The number of hosts that one filter rejected.
 */
export type RefusalCount = { 
/**
 * Filter name.
 */
filter: FilterName, 
/**
 * Number of hosts for which this was the first filter to fail.
 */
machines: number, };

/**
 * Someone whose user was removed, and who has since tried to sign in through the identity provider or the directory.
 */
export type RefusedIdentity = { 
/**
 * ID of the removed user.
 */
id: string, 
/**
 * The user name that follows from their account there.
 */
name: string, 
/**
 * The full name in that account.
 */
display_name: string, 
/**
 * Time of the last attempt.
 */
refused_at: Timestamp, };

/**
 * An entry of the instance register. Of two entries for one instance the greater wins, in the order of the fields.
 */
export type RegisteredInstance = { 
/**
 * Instance ID.
 */
id: string, 
/**
 * The highest ownership epoch that an instance with this ID has had.
 */
epoch: number, 
/**
 * Orders the changes within an epoch.
 */
revision: number, 
/**
 * What has become of the instance.
 */
presence: Presence, 
/**
 * ID of the host that has it, or had it last.
 */
host: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Its placement group.
 */
group: string | null, 
/**
 * Whether it is a stateless member of a service, or belongs to a self-test. Such an instance is never lost.
 */
is_disposable: boolean, 
/**
 * Distinguishes the instance from another one that was created with the same ID.
 */
created_at: Timestamp, 
/**
 * When it was deleted, if it was and the time is known.
 */
deleted_at: Timestamp | null, 
/**
 * Its named LAN networks and fixed addresses, which stay in use while its host does not respond.
 */
lans?: Array<LanNetwork>, };

/**
 * How a host reaches a container registry.
 */
export type Registry = { 
/**
 * Host name and optional port, as in image names: `docker.io` or `registry.example.com:5000`.
 */
name: string, 
/**
 * User to log in as.
 */
user: string | null, 
/**
 * The user's password or access token. Responses omit it.
 */
password?: string, 
/**
 * A private CA to trust for this registry, in PEM format.
 */
ca_certificate: string | null, 
/**
 * Whether to use HTTP without TLS.
 */
plain_http: boolean, 
/**
 * Registries to try first, each with its own settings.
 */
mirrors: Array<string>, };

/**
 * An instance's part in a rehearsal.
 */
export type RehearsalCopy = { 
/**
 * Rehearsal ID. The rehearsal's name is the instance's group.
 */
rehearsal: string, 
/**
 * ID of the original.
 */
original: string, 
/**
 * The original's name, by which the other copies find this one.
 */
original_name: string, 
/**
 * The time of the snapshot or backup that it started from.
 */
data_at: Timestamp, 
/**
 * The original's pool address, which the copy has in the sealed network.
 */
address?: string, 
/**
 * The same for its LAN address, if that is known.
 */
lan_address?: string, 
/**
 * When it is discarded, unless the rehearsal is extended.
 */
expires_at: Timestamp, 
/**
 * Whether its host has warned of that.
 */
is_expiring: boolean, };

/**
 * A copy that a rehearsal would have.
 */
export type RehearsalPreviewCopy = { 
/**
 * ID of its original.
 */
original: string, 
/**
 * Its instance name.
 */
name: string, 
/**
 * The time of its restore point, or `null` for the present state.
 */
data_at: Timestamp | null, };

/**
 * Result of checking for new releases of the app.
 */
export type ReleaseInfo = { 
/**
 * Latest version; absent if there is no release yet.
 */
newest: string | null, 
/**
 * URL of the project's web page.
 */
page: string, };

/**
 * Something that is left to do in an incident.
 */
export type RemainingStep = { 
/**
 * What to do.
 */
kind: RemainingStepKind, 
/**
 * Names of the instances, backup jobs or host concerned.
 */
names: Array<string>, };

/**
 * What is left to do in an incident.
 */
export type RemainingStepKind = "recover_instances" | "restore_host" | "restore_voters" | "restore_replicas" | "move_backups" | "unknown";

/**
 * A remote backup target of the pool. A job or a backup location names it with the `folder` `target:ID`.
 */
export type RemoteTarget = { 
/**
 * Target ID.
 */
id: string, 
/**
 * The target's settings.
 */
spec: RemoteTargetSpec, 
/**
 * Time of the last change. Of two versions of a target, the later one wins.
 */
changed_at: Timestamp, };

/**
 * Why a connection test failed.
 */
export type RemoteTargetFailure = { 
/**
 * The kind of failure.
 */
fault: RemoteTargetFault, 
/**
 * What the server or the connection reported.
 */
cause: string, 
/**
 * What to do about it.
 */
remedy: string, 
/**
 * The key to confirm, if the host key is unconfirmed or has changed.
 */
host_key?: PresentedHostKey, };

/**
 * Why a remote target cannot be used.
 */
export type RemoteTargetFault = "unreachable" | "certificate" | "credentials" | "clock_skew" | "wrong_region" | "bucket_missing" | "folder_missing" | "access_denied" | "read_only" | "host_key_unconfirmed" | "host_key_changed" | "unknown";

/**
 * The key with which the pool's hosts log in to an SFTP target.
 */
export type RemoteTargetKey = { 
/**
 * The public key, as a line for `authorized_keys`.
 */
public_key: string, };

/**
 * The settings of a remote target, without its secret. Exactly one of `s3` and `sftp` is present.
 */
export type RemoteTargetSpec = { 
/**
 * Display name: 1 to 64 characters.
 */
name: string, 
/**
 * The bucket of an S3 target.
 */
s3?: S3Bucket, 
/**
 * The folder of an SFTP target.
 */
sftp?: SftpFolder, };

/**
 * Response of `POST /v1/backup-targets/{id}/test`.
 */
export type RemoteTargetTest = { 
/**
 * Absent if the host could list, write, read and delete.
 */
failure?: RemoteTargetFailure, };

/**
 * Body of `PUT /v1/storages/{name}/key`.
 */
export type ReplaceCephKey = { 
/**
 * The new key of the storage pool's cephx user, or a keyring that contains it.
 */
key: string, };

/**
 * Body of `PUT /v1/host-replacement` and of its preview.
 */
export type ReplaceHost = { 
/**
 * ID of the host to replace. It may have been removed from the pool already.
 */
host: string, 
/**
 * Confirms that the host, if it is unreachable, is powered off for good.
 */
force: boolean, };

/**
 * Body of `POST /v1/storages/{name}/mirror-disks`.
 */
export type ReplaceMirrorDisk = { 
/**
 * The new disk.
 */
disk: DiskToErase, 
/**
 * The `id` of the half that it replaces. Required unless the mirror is degraded.
 */
replaces?: string, };

/**
 * What replacing a host would do.
 */
export type ReplacementPreview = { 
/**
 * Whether the host responds. Only then can its instances migrate, and its stored backups be copied.
 */
is_reachable: boolean, 
/**
 * Names of the instances that migrate off the host.
 */
migrations: Array<string>, 
/**
 * The instances that continue from their replicas.
 */
failovers: Array<PendingFailover>, 
/**
 * Names of the instances whose replica is on the host.
 */
replicas: Array<string>, 
/**
 * Names of the backup jobs whose target is the host.
 */
backup_jobs: Array<string>, 
/**
 * Whether the new host becomes a voting host in its place.
 */
moves_vote: boolean, 
/**
 * What the replacement takes from the instances' protection, the gravest first.
 */
losses?: Array<ProtectionLoss>, 
/**
 * Why the replacement cannot start.
 */
obstacle: ApiError | null, };

/**
 * Host and age of a complete replica.
 */
export type ReplicaLocation = { 
/**
 * ID of the host that stores the replica.
 */
machine: string, 
/**
 * Point in time of the replica's data.
 */
taken_at: Timestamp, };

/**
 * An instance, and the replication that it is to get.
 */
export type ReplicationTarget = { instance: string, 
/**
 * Host that stores the replica.
 */
to: string, every_minutes: number, 
/**
 * Whether the replica is started automatically if the instance's host fails.
 */
failover: boolean, };

/**
 * The state of a backup repository's integrity checks.
 */
export type RepositoryCheck = { 
/**
 * When the last check finished; absent before the first.
 */
checked_at?: Timestamp, 
/**
 * Whether a check or a repair is queued or running.
 */
is_running: boolean, 
/**
 * Why the last check or repair could not finish. It is retried.
 */
problem?: ApiError, 
/**
 * The damage that was found. It stays until a later check finds none.
 */
damage?: RepositoryDamage, };

/**
 * Damage that a check found in a backup repository.
 */
export type RepositoryDamage = { 
/**
 * When it was found.
 */
found_at: Timestamp, 
/**
 * What restic reported.
 */
reason: string, 
/**
 * Whether the damaged files are out of the repository, so that new backups are complete.
 */
is_repaired: boolean, 
/**
 * The backups that cannot be restored. `POST /v1/backups/find` omits them.
 */
damaged_backups: Array<BackupInfo>, };

/**
 * A host's repository at one target.
 */
export type RepositoryStatus = { 
/**
 * Where it is.
 */
target: BackupDestination, 
/**
 * Whether it shares a disk with the host's instances, so that one disk failure would lose both.
 */
is_on_own_disk: boolean, 
/**
 * The state of its integrity checks.
 */
check: RepositoryCheck, 
/**
 * Error that prevents pruning its old backups.
 */
prune_problem?: ApiError, 
/**
 * Point in time of the last backup at this target of each of the host's instances, by instance ID.
 */
last_backups: { [key in string]: Timestamp }, };

/**
 * A placement that fits, but would leave the pool unable to recover from a host failure that it tolerates
 * now.
 */
export type ReserveViolation = { 
/**
 * Host that would receive the new instance.
 */
machine: string, 
/**
 * Host whose failure could no longer be tolerated.
 */
failure: string, 
/**
 * Number of instances that could not be placed after that failure.
 */
stranded: number, };

/**
 * When a container's process is started again after it has exited. Otherwise the instance stops.
 */
export type RestartPolicy = "always" | "on_failure" | "never" | "unknown";

/**
 * A rollback or a restore, which gave an instance the data of an earlier time.
 */
export type Restoration = { 
/**
 * When it happened.
 */
at: Timestamp, 
/**
 * Where the data came from.
 */
source: RestorationSource, 
/**
 * The snapshot's name or the backup's ID.
 */
name: string | null, 
/**
 * When the snapshot or the backup was taken, or the instance was deleted.
 */
data_at: Timestamp, };

/**
 * What an instance was rolled back to or restored from.
 */
export type RestorationSource = "snapshot" | "backup" | "recycle_bin" | "unknown";

/**
 * Body of `POST /v1/backup-sessions/{id}/restores`.
 */
export type RestoreBackupFile = { 
/**
 * Name of the volume.
 */
volume: string, 
/**
 * Absolute path of a regular file, a symbolic link or a directory within the volume.
 */
path: string, 
/**
 * Absolute path of the guest's directory that receives it. By default, the one in which it was.
 */
folder: string | null, 
/**
 * Whether it replaces what has its name. A replaced directory is kept as `NAME.replaced-TIME`. Otherwise, if its
 * name is taken, it gets one with the time of the backup.
 */
replace: boolean, };

/**
 * The host that is chosen for a restore.
 */
export type RestoreHost = { 
/**
 * Host ID.
 */
id: string, 
/**
 * Host name.
 */
name: string, };

/**
 * Body of `POST /v1/backups/restore`: a [`RestoreBackup`] with a choice of storage pools.
 */
export type RestoreOptions = { 
/**
 * Backup ID.
 */
backup: string, 
/**
 * ID of the host that made the backup.
 */
machine: string, 
/**
 * ID of the instance that was backed up.
 */
instance: string, 
/**
 * Location of the backup.
 */
place: BackupLocation, 
/**
 * Restores to a new instance with this name, which starts with its NICs disconnected. If absent, the backup
 * replaces the instance, and the original is kept under another name.
 */
new_name?: string, 
/**
 * Storage pool for all of the instance's disks; `default` is the host's own disk. If absent, the host
 * prefers the disks' original storage pool.
 */
storage?: string, 
/**
 * The storage pool for each disk, in order, in place of `storage`. `null` leaves a disk to that.
 */
storages?: Array<string | null>, };

/**
 * A backup, with its place in the order of backups and its retention.
 */
export type RestorePoint = { 
/**
 * ID of the host on which the instance was at the time.
 */
taken_by: string, 
/**
 * Where the repository is.
 */
target: BackupDestination, 
/**
 * The instance's ownership epoch at the time. Absent if an older agent made the backup.
 */
epoch?: number, 
/**
 * Orders the backups of one epoch, whatever the clocks showed.
 */
sequence: number, 
/**
 * Whether any host but `machine` needs the recovery key to restore it.
 */
needs_key: boolean, 
/**
 * Whether the pool's latest recovery key does not open it yet, because no host has reached its repository since.
 */
needs_earlier_key?: boolean, 
/**
 * What decides how long it is kept.
 */
retention: RetentionReason, 
/**
 * When it expires. Absent unless it expires by age.
 */
expires_at?: Timestamp, 
/**
 * Backup ID.
 */
backup: string, 
/**
 * ID of the host whose repository has the backup.
 */
machine: string, 
/**
 * Name of that host at the time of the backup.
 */
machine_name: string, 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name at the time of the backup.
 */
name: string, 
/**
 * Point in time that the backup captures.
 */
taken_at: Timestamp, };

/**
 * Response of `GET /v1/restore-points`.
 */
export type RestorePointList = { 
/**
 * The restore points of all instances, including deleted ones, newest first.
 */
points: Array<RestorePoint>, 
/**
 * The pool's expiry rule.
 */
expiry: BackupExpiry, 
/**
 * IDs of the hosts that share this list, so that they need not be asked as well.
 */
hosts: Array<string>, };

/**
 * What is known about an instance, which decides whether a restore selects it by default.
 */
export type RestoreStanding = "existing" | "lost" | "unrecorded" | "superseded" | "deleted" | "other_pool" | "present" | "unknown";

/**
 * The restore of an instance that already exists, and may run, while its data arrives.
 */
export type RestoreStatus = { 
/**
 * The name of the backup's target. Empty for a moment after the agent has started.
 */
target: string, 
/**
 * The ID of that target, if it is S3-compatible storage or an SFTP server.
 */
remote_target?: string, 
/**
 * Progress from 0 to 100. Absent until the backup is open.
 */
percent?: number, 
/**
 * Why no data arrives. The agent keeps trying, and pauses the guest while that needs some.
 */
problem?: ApiError, };

/**
 * An instance to restore from a host's recycle bin.
 */
export type RestoreTarget = { host: string, instance: string, 
/**
 * The name that it gets, which need not be its former one.
 */
name: string, start: boolean, };

/**
 * The result of a restore test.
 */
export type RestoreTest = { 
/**
 * When the test started.
 */
started_at: Timestamp, 
/**
 * What the test has shown.
 */
outcome: RestoreTestOutcome, 
/**
 * Point in time of the tested backup. Absent if the repository could not be listed.
 */
backup_taken_at?: Timestamp, 
/**
 * Time that it took to restore the backup, in milliseconds. Absent if that failed.
 */
restore_ms?: number, 
/**
 * Time from power-on until the guest was ready, in milliseconds. Absent unless the test passed.
 */
boot_ms?: number, 
/**
 * Why the test failed.
 */
problem?: ApiError, 
/**
 * The end of the guest's console output, unless the test passed. `GET /v1/backups` omits it.
 */
console_tail?: string, };

/**
 * What a restore test has shown.
 */
export type RestoreTestOutcome = "passed" | "inconclusive" | "boot_failed" | "restore_failed" | "unknown";

/**
 * The state of an instance's restore tests on its host.
 */
export type RestoreTestStatus = { 
/**
 * The latest result.
 */
last?: RestoreTest, 
/**
 * The latest test that passed.
 */
last_passed?: RestoreTest, 
/**
 * Whether a backup job tests the instance on a schedule.
 */
is_scheduled: boolean, 
/**
 * Whether a test is queued or running.
 */
is_running: boolean, 
/**
 * Whether the instance has missed two scheduled tests in a row.
 */
is_overdue: boolean, 
/**
 * Why the host has skipped the last attempt, such as a lack of memory. It tries again later.
 */
postponed?: ApiError, };

/**
 * Summary of restoring a lost pool from its backups.
 */
export type RestoredPool = { 
/**
 * Name of the restored pool; absent if the host stays in its current pool.
 */
name?: string, 
/**
 * Number of instances being restored.
 */
instances: number, 
/**
 * Number of templates added back to the template list.
 */
templates: number, 
/**
 * Why some settings or instances were not restored.
 */
problems?: Array<ApiError>, };

/**
 * What decides how long a restore point is kept.
 */
export type RetentionReason = "pinned" | "newest" | "tested" | "retained" | "paused" | "replaced" | "manual" | "deleted_job" | "deleted_instance" | "lost_instance" | "diverged" | "unconfirmed" | "unmanaged" | "unknown";

/**
 * A service's role in a stack.
 */
export type Role = { 
/**
 * Stack name. It is also the group of all members, so they can reach each other and other instances
 * cannot reach them.
 */
stack: string, 
/**
 * Role name.
 */
name: string, 
/**
 * Roles that this role depends on.
 */
after: Array<string>, 
/**
 * Generated alphanumeric passwords, by name.
 */
secrets: { [key in string]: string }, 
/**
 * SHA-256 of the role's template, used to detect changes.
 */
template_digest: string, };

/**
 * Status of a service's role in a stack, without its secrets.
 */
export type RoleState = { 
/**
 * Stack name.
 */
stack: string, 
/**
 * Role name.
 */
name: string, 
/**
 * Roles that this role depends on.
 */
after: Array<string>, 
/**
 * Dependencies that the first member is still waiting for.
 */
waits_for: Array<string>, 
/**
 * Whether the role has generated passwords.
 */
has_secrets: boolean, 
/**
 * Whether the role is a Kubernetes control plane, for which a kubeconfig can be made from its secrets.
 */
has_kubeconfig?: boolean, };

/**
 * A role in a stack template. It is deployed as the service `STACK-ROLE`.
 */
export type RoleTemplate = { 
/**
 * Role name, with the same syntax as an instance name.
 */
name: string, 
/**
 * Number of members.
 */
members: number, 
/**
 * A larger number of members to create, as far as capacity allows when the stack is created.
 */
members_if_room?: number, 
/**
 * Roles that this role depends on. All their members must be healthy before its first member starts, and
 * its members receive information about them.
 */
after?: Array<string>, 
/**
 * Image of the members. It must include cloud-init.
 */
image: string, 
/**
 * Number of vCPUs per member.
 */
vcpus: number, 
/**
 * Memory per member.
 */
memory_mib: Mib, 
/**
 * Disk size per member.
 */
disk_mib: Mib, 
/**
 * Whether the members are stateful, as in a service spec.
 */
keeps_data?: boolean, 
/**
 * TCP port on which every host serves the role. If it is taken, the next free port is used. Absent if
 * the role is internal to the stack.
 */
port?: number, 
/**
 * Whether `port` admits clients on the Internet, and not only the LAN. If absent, the service keeps its setting.
 */
public?: boolean, 
/**
 * TCP port on which the members listen.
 */
member_port: number, 
/**
 * Path for HTTP health checks, as in a service spec.
 */
check_path?: string, 
/**
 * Port for HTTP health checks, as in a service spec.
 */
check_port?: number, 
/**
 * Path that identifies the primary, as in a service spec.
 */
primary_path?: string, 
/**
 * Names of passwords to generate when the stack is created. They are passed to the members of this role
 * and, unless the name starts with `unshared-`, of the roles that depend on it.
 */
secrets?: Array<string>, 
/**
 * Script that `/bin/sh` runs as root on each member's first boot. Its parameters are in environment
 * variables that start with `MILLPOND_`.
 */
script: string, };

/**
 * A running or finished rolling update, as reported by the host that coordinates it.
 */
export type RollingUpdate = { 
/**
 * Update ID, chosen by the client that started it.
 */
id: string, 
/**
 * The task through which the update is cancelled, retried or dismissed. `null` once it has expired.
 */
task: string | null, 
/**
 * The request.
 */
options: RollingUpdateOptions, 
/**
 * `running`, `succeeded`, `failed` or `cancelled`.
 */
state: TaskState, 
/**
 * Whether the update was cancelled and is returning its current host to service.
 */
is_cancelling: boolean, 
/**
 * When the update started.
 */
started_at: Timestamp, 
/**
 * The hosts, in update order.
 */
hosts: Array<HostUpdateProgress>, 
/**
 * Why the update failed, or why it is waiting.
 */
error: ApiError | null, };

/**
 * What a rolling update does. Body of `PUT /v1/rolling-updates/{id}` and `POST /v1/rolling-updates/preview`.
 */
export type RollingUpdateOptions = { 
/**
 * IDs of the hosts to update. Empty selects all hosts of the pool.
 */
hosts: Array<string>, 
/**
 * Whether to upgrade the distribution's packages, from each host's own repositories. Default false.
 */
packages: boolean, 
/**
 * Whether to reboot each host. Default true.
 */
reboot: boolean, 
/**
 * Whether instances that cannot be migrated may be shut down for the reboot, and those that cannot migrate
 * while they run may restart. Default false.
 */
allow_downtime: boolean, };

/**
 * The contents of a roster file.
 */
export type RosterFile = { "outcome": "text", text: string, 
/**
 * The legacy encoding that the file was assumed to have, such as `GBK`. Absent for Unicode.
 */
guessed_encoding: string | null, } | { "outcome": "not_text" } | { "outcome": "unmarked_utf16" };

/**
 * Why a roster cannot be used.
 */
export type RosterProblem = { "kind": "no_names" } | { "kind": "ambiguous_columns" } | { "kind": "name_too_long", 
/**
 * The first characters of the name.
 */
start: string, } | { "kind": "too_many_students", max: number, };

/**
 * Placement rules that no pool could satisfy. Instances are identified by name.
 */
export type RuleConflict = { "contradiction": "together_and_apart", 
/**
 * The instance with the anti-affinity rule.
 */
one: string, 
/**
 * The target of that rule.
 */
other: string, } | { "contradiction": "tied_to_two", 
/**
 * The first instance.
 */
one: string, 
/**
 * The second instance.
 */
other: string, };

/**
 * Lifecycle state of an instance.
 *
 * ```text
 * creating → stopped ⇄ starting → running ⇄ paused
 *               ↑                    ↓
 *               └──── stopping ←─────┘        anything → failed, anything → deleting
 * ```
 */
export type RunState = "creating" | "stopped" | "starting" | "running" | "paused" | "stopping" | "failed" | "deleting" | "unreachable" | "unknown";

/**
 * A bucket on S3-compatible storage.
 */
export type S3Bucket = { 
/**
 * URL of the service without the bucket, such as `https://s3.eu-central-1.amazonaws.com`.
 */
endpoint: string, 
/**
 * Name of the bucket, which must exist.
 */
bucket: string, 
/**
 * Folder in the bucket. Empty for its top level.
 */
prefix: string, 
/**
 * Region for signing requests. Empty means `us-east-1`.
 */
region: string, 
/**
 * ID of the access key.
 */
access_key_id: string, 
/**
 * Whether the bucket is addressed as a subdomain of the endpoint instead of in the path.
 */
is_dns_style: boolean, 
/**
 * CA certificates in PEM format, which are trusted instead of the host's.
 */
ca_certificate?: string, };

/**
 * Something that an instance can lose, the gravest first.
 */
export type Safeguard = "host" | "restore_points" | "scheduled_backups" | "offsite_copy" | "replica" | "unknown";

/**
 * A file that the app wrote for the user.
 */
export type SavedFile = { path: string, };

/**
 * Response of `PUT /v1/firewall-groups/{group}`.
 */
export type SavedGroupFirewall = { 
/**
 * The stored version.
 */
saved: GroupFirewall, 
/**
 * Names of the pool's hosts that have not confirmed it: they are unreachable, or outside the cluster
 * network.
 */
unconfirmed_hosts: Array<string>, };

/**
 * An SSH server that VMs were listed on. It has no member for a password, so none can be stored.
 */
export type SavedImportServer = { kind: ImportSourceKind, address: string, port: number, user: string, 
/**
 * Fingerprint of the host key that the user confirmed.
 */
fingerprint: string, };

/**
 * A user who was just saved or given a new secret.
 */
export type SavedUser = { 
/**
 * The user.
 */
user: User, 
/**
 * The new personal secret, which cannot be retrieved again. Absent if the secret is unchanged, and for a
 * user of the LDAP directory.
 */
secret?: string, };

/**
 * A change in the desired size of a service.
 */
export type ScalingEvent = { 
/**
 * When the size changed.
 */
at: Timestamp, 
/**
 * Desired number of members before the change.
 */
from: number, 
/**
 * Desired number of members after the change.
 */
to: number, 
/**
 * Reason for the change.
 */
why: ScalingReason, 
/**
 * CPU utilization of the members at that time, in percent.
 */
cpu_percent?: number, 
/**
 * Total requests per second at that time.
 */
requests_per_s?: number, };

/**
 * Why a service was scaled.
 */
export type ScalingReason = "set" | "busy" | "idle" | "hours" | "foreseen" | "woken" | "asleep" | "unknown";

/**
 * A weekly period during which a service has a higher minimum size.
 */
export type ScalingSchedule = { 
/**
 * Days of the week, from 1 (Monday) to 7 (Sunday). Empty means every day.
 */
days: Array<number>, 
/**
 * Start time, such as `08:00`.
 */
from: string, 
/**
 * End time. A time before `from` refers to the next day.
 */
until: string, 
/**
 * Time zone, such as `Europe/Berlin`. Defaults to that of the host that manages the service.
 */
time_zone?: string, 
/**
 * Minimum number of members during this period.
 */
members_min: number, };

/**
 * When a recurring job runs, in the wall-clock time of a time zone.
 *
 * When daylight saving time skips an occurrence, it is delayed by the length of the gap. When the clocks go
 * back, an occurrence in the repeated hour happens only the first time.
 */
export type Schedule = { 
/**
 * Start time, such as `02:00`.
 */
start: string, 
/**
 * IANA time zone, such as `Europe/Berlin`.
 */
time_zone: string, 
/**
 * Days of the week, from 1 (Monday) to 7 (Sunday). Empty means every day. Must be empty if the interval
 * is longer than a day.
 */
days: Array<number>, 
/**
 * Interval in hours: 1 to 168. Up to 24, the job runs at the start time and then at this interval until
 * the next start time. Longer intervals are counted from the start time on Monday, 1 January 2024.
 */
every_hours: number, };

/**
 * One term of a host's score.
 */
export type ScoreTerm = { 
/**
 * Term name.
 */
name: TermName, 
/**
 * Value from 0 (worst) to 1 (best).
 */
value: number, 
/**
 * Normalized weight; all weights sum to 1.
 */
weight: number, };

/**
 * Model of a SCSI controller.
 */
export type ScsiController = "virtio" | "pvscsi" | "lsi" | "megasas" | "unknown";

/**
 * The progress or result of a self-test. It contains no secrets.
 */
export type SelfTest = { 
/**
 * ID of its task, on the same host.
 */
task: string, 
/**
 * The state of its task: `failed` if a check has failed.
 */
state: TaskState, 
/**
 * When it started.
 */
started_at: Timestamp, 
/**
 * The hosts of the pool.
 */
hosts: Array<SelfTestHost>, 
/**
 * The checks that have started. A check is omitted if one that it depends on has not passed.
 */
checks: Array<SelfTestCheck>, 
/**
 * Whether some host may still have the test's instances. The agent keeps trying to delete them.
 */
needs_cleanup: boolean, };

/**
 * One check on one host.
 */
export type SelfTestCheck = { 
/**
 * Host ID.
 */
host: string, 
/**
 * What is checked.
 */
kind: CheckKind, 
/**
 * The name of the storage or of the other host, if the check has one.
 */
subject: string | null, 
/**
 * The result.
 */
outcome: CheckOutcome, 
/**
 * How long it took.
 */
duration_ms: number, 
/**
 * The measurement: microseconds for `link` and `storage`, bytes for `mtu`, and Mbit/s for `throughput`.
 */
value: number | null, 
/**
 * What went wrong, in English.
 */
problem: string | null, 
/**
 * Why it was skipped.
 */
skip_reason: SkipReason | null, };

/**
 * A host in a self-test.
 */
export type SelfTestHost = { 
/**
 * Host ID.
 */
id: string, 
/**
 * Its name in the pool.
 */
name: string, 
/**
 * Its operating system, kernel, CPU and agent version; `null` if it did not respond.
 */
system: string | null, };

/**
 * Cloud bursting budget of a service. Each new member is placed where it costs least, and no member is
 * created that would exceed the budget.
 *
 * Amounts are per month, in hundredths of any one currency.
 */
export type ServiceBudget = { 
/**
 * Price of one member at each site with rented hosts, by site name. Other sites are free.
 */
prices: { [key in string]: number }, 
/**
 * Maximum total cost of all members. With 0, no members run at the priced sites.
 */
cost_max: number, };

/**
 * An instance that is a member of a service.
 */
export type ServiceMember = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * ID of the member's host.
 */
machine: string, 
/**
 * Whether the member is healthy. Healthy members get traffic unless they are on standby.
 */
answers: boolean, 
/**
 * Whether the member is the primary. Absent unless the service is active/standby.
 */
is_primary?: boolean, 
/**
 * Requests per minute that this host sends to the member.
 */
requests_per_min?: number, 
/**
 * Average time to the start of the member's recent HTTP responses, in milliseconds.
 */
response_ms?: number, 
/**
 * Monthly cost of the member at its site, according to the service's `rent`.
 */
cost?: number, 
/**
 * Whether the member belongs to an earlier revision. If so, it will be replaced unless it is stateful.
 */
outdated?: boolean, };

/**
 * Size limits and autoscaling targets of a service. Body of `PATCH /v1/services/{id}`.
 */
export type ServiceScale = { 
/**
 * Minimum number of members. 0 enables scale to zero: an idle service has no members, and the next
 * request waits until one has started.
 */
members_min: number, 
/**
 * Maximum number of members; equal to `members_min` for a fixed size. A service that scales to zero and
 * has no autoscaling target runs this many members while it is active.
 */
members_max: number, 
/**
 * Target CPU utilization of the members, in percent. The service scales out above the target, and scales
 * in if the remaining members would stay below it. If absent, CPU load does not raise the size above the
 * minimum.
 */
cpu_percent?: number, 
/**
 * Target requests per second per member, or connections for a service that does not use HTTP. The
 * service scales to the number of members needed. If `cpu_percent` is also set, the larger number wins.
 */
requests_per_s?: number, 
/**
 * Seconds without a request after which the service scales to zero, if `members_min` is 0. Defaults to
 * 300.
 */
sleeps_after_s?: number, };

/**
 * A group of identical instances behind a load balancer. A connection to the service's port on any host
 * reaches one of the members. Stateless members may be replaced at any time.
 */
export type ServiceSpec = { 
/**
 * Service name, with the same syntax as an instance name. The members of `web` are named `web-1`,
 * `web-2` and so on.
 */
name: string, 
/**
 * TCP port on which every host serves the service. Absent if only other instances use it.
 */
port?: number, 
/**
 * Whether `port` admits clients on the Internet, and not only the LAN.
 */
public?: boolean, 
/**
 * TCP port on which the members listen.
 */
member_port: number, 
/**
 * Path for HTTP health checks, such as `/`. Members that fail the check get no traffic. If absent, a
 * member is healthy when it accepts TCP connections.
 */
check_path?: string, 
/**
 * Port for HTTP health checks, if the service itself does not use HTTP.
 */
check_port?: number, 
/**
 * Path that identifies the primary of an active/standby service, checked in addition to `check_path`.
 * The member that passes gets all traffic.
 */
primary_path?: string, 
/**
 * Whether the members are stateful. If so, their number is fixed, they keep their names, and a member is
 * replaced only after a user deletes it.
 */
keeps_data?: boolean, 
/**
 * Whether a stateless member's container volumes may be deleted with it. Without this, a stateless service
 * cannot have volumes.
 */
disposable_volumes?: boolean, 
/**
 * The service's role in a stack.
 */
role?: Role, 
/**
 * Whether a client stays with the same member while that member is healthy, for applications that keep
 * sessions in memory.
 */
sticky?: boolean, 
/**
 * Certificate, certificate chain and private key in PEM format. If set, the load balancer terminates
 * TLS. Traffic to the members never uses TLS. It becomes the service's certificate under `/v1/certificates`; one
 * that was uploaded or ordered there is not shown here.
 */
certificate?: string, 
/**
 * How members and traffic are distributed across sites.
 */
sites?: SitePolicy, 
/**
 * Prices and budget for members on rented hosts. Absent if no host has a cost.
 */
rent?: ServiceBudget, 
/**
 * Size limits and autoscaling targets.
 */
scale: ServiceScale, 
/**
 * Schedules that raise the minimum size.
 */
hours?: Array<ScalingSchedule>, 
/**
 * Spec of each member. The name and group are taken from the service. Its affinities take precedence
 * over spreading members across hosts; soft affinities apply while there is capacity.
 */
member: InstanceSpec, };

/**
 * Status of a service, as seen by one host.
 */
export type ServiceState = { 
/**
 * Service ID.
 */
id: string, 
/**
 * Service name.
 */
name: string, 
/**
 * TCP port on which every host serves the service, if any.
 */
port?: number, 
/**
 * Whether the port admits clients on the Internet, and not only the LAN.
 */
public?: boolean, 
/**
 * Whether the members are stateful.
 */
keeps_data?: boolean, 
/**
 * The service's role in a stack.
 */
role?: RoleState, 
/**
 * Whether the service uses HTTP.
 */
is_http: boolean, 
/**
 * Whether the service uses TLS.
 */
has_certificate?: boolean, 
/**
 * Size limits and autoscaling targets.
 */
scale: ServiceScale, 
/**
 * Schedules that raise the minimum size.
 */
hours?: Array<ScalingSchedule>, 
/**
 * Prices and budget for members on rented hosts.
 */
rent?: ServiceBudget, 
/**
 * Current members.
 */
members: Array<ServiceMember>, 
/**
 * Number of requests on this host that are waiting for a member to start.
 */
waiting?: number, 
/**
 * Scaling history, newest first. Reported only by the host that manages the service.
 */
changes?: Array<ScalingEvent>, 
/**
 * Whether there is a previous revision to roll back to.
 */
has_before?: boolean, 
/**
 * Why the service was rolled back automatically.
 */
went_back?: ApiError, 
/**
 * The error that currently affects the service, if any.
 */
problem?: ApiError, };

/**
 * Response of `POST /api/login`.
 */
export type SessionGrant = { 
/**
 * The bearer token of the new session.
 */
token: string, scope: SessionScope, };

/**
 * Who has signed in, how, and from where. Body of `POST /v1/users/{id}/sessions`.
 */
export type SessionOrigin = { 
/**
 * The method.
 */
method: SignInMethod, 
/**
 * The client's IP address.
 */
address: string, 
/**
 * The browser's `User-Agent`.
 */
user_agent: string, };

/**
 * The routes that a session can reach.
 */
export type SessionScope = "console" | "portal";

/**
 * Where a certificate comes from: either `acme` or `pem`.
 */
export type SetCertificate = { 
/**
 * Obtains and renews it by ACME, which accepts the authority's terms of service.
 */
acme?: AcmeOrder, 
/**
 * A certificate, its chain and its key.
 */
pem?: string, 
/**
 * Stores `pem` even if browsers would not accept it, because of its dates or its names.
 */
force?: boolean, };

/**
 * Body of `PUT /v1/default-storage`.
 */
export type SetDefaultStorage = { 
/**
 * Name of a folder or an NFS share, or `default` for the local disk.
 */
storage: string, };

/**
 * Body of `PUT /v1/instances/{id}/firewall` and `PUT /v1/firewall-groups/{group}`.
 */
export type SetFirewall = { 
/**
 * The new rules and policies. `{}` removes them all.
 */
firewall: Firewall, 
/**
 * The rules and policies that the change is based on. If present, the request fails with
 * `conflicting_spec` if someone else has changed them since.
 */
replaces?: Firewall, };

/**
 * Body of `PUT /v1/notifications/heartbeat`.
 */
export type SetHeartbeatUrl = { 
/**
 * The URL that the pool requests every minute.
 */
url: string, };

/**
 * Body of `PUT /v1/lan-networks/{name}`.
 */
export type SetLanNetwork = { 
/**
 * The VLAN and the interfaces.
 */
settings: LanNetworkSettings, 
/**
 * Whether to change the VLAN, or the interface of a host that has the network, although instances are on it. A
 * running one follows at its next start or migration.
 */
force?: boolean, };

/**
 * Body of `PUT /v1/memory-limit`.
 */
export type SetMemoryLimit = { 
/**
 * The most memory that the host allocates to instances. `null` removes the limit.
 */
limit_mib?: Mib, };

/**
 * Body of `PUT /v1/upkeep`. Absent fields are left unchanged.
 */
export type SetPoolAutomation = { 
/**
 * Whether running instances are migrated automatically to balance the load.
 */
balance?: boolean, 
/**
 * Whether unneeded hosts are suspended, and woken on demand.
 */
save_power?: boolean, 
/**
 * Whether HA fails over after 10 seconds instead of 22.
 */
fast_failover?: boolean, 
/**
 * Virtual IPv4 address of the pool. An empty string removes it.
 */
address?: string, };

/**
 * Body of `PUT /v1/notifications/targets/{id}`.
 */
export type SetPoolNotificationTarget = { 
/**
 * An email address or a webhook URL. Absent keeps the target's address.
 */
address?: string, 
/**
 * It gets no notifications that are less severe.
 */
min_severity: NotificationSeverity, };

/**
 * Body of `PUT /v1/backup-targets/{id}` and of `POST /v1/backup-targets/{id}/test`.
 */
export type SetRemoteTarget = { 
/**
 * The target's settings.
 */
spec: RemoteTargetSpec, 
/**
 * The secret access key of an S3 target. If absent, the stored one is kept.
 */
secret_access_key?: string, };

/**
 * Body of `PUT /v1/ups`.
 */
export type SetUps = { 
/**
 * The UPS.
 */
settings: UpsSettings, 
/**
 * The user's password. If absent, the stored one is kept, provided that the server, port and user are unchanged.
 */
password: string | null, };

/**
 * Body of `POST /v1/users`.
 */
export type SetUsers = { 
/**
 * The users to save, each with a different name.
 */
users: Array<UserSpec>, 
/**
 * Whether to change the settings of users whose names exist. By default, such a name is an error.
 */
update_existing: boolean, };

/**
 * The user's preferences for the app.
 */
export type Settings = { theme: ThemeChoice, 
/**
 * Language tag (`en`, `zh-CN`). If absent, follows the system.
 */
language: string | null, 
/**
 * Placement policy for choosing hosts.
 */
placement: PolicyName, view: ViewMode, 
/**
 * Console font size in CSS pixels, 8..=32. If absent, the largest size that fits 80 columns.
 */
console_text_px: number | null, 
/**
 * Whether consoles expose their output to screen readers.
 */
screen_reader: boolean, 
/**
 * Whether the template list is collapsed.
 */
shelf_folded: boolean, 
/**
 * Whether the details panel is collapsed. An item that the user selects is still shown.
 */
panel_folded: boolean, 
/**
 * Zoom level of the UI, 67..=300. If absent, 100.
 */
zoom_percent: number | null, 
/**
 * Whether `ssh` on this computer can reach instances by name. The app maintains a file of aliases next
 * to `~/.ssh/config` for this.
 */
ssh_names: boolean, 
/**
 * URL of the git repository to check for new releases. If absent, no check is made.
 */
source: string | null, 
/**
 * SSH servers that VMs were listed on, most recent first.
 */
import_servers?: Array<SavedImportServer>, };

/**
 * A folder on an SFTP server.
 */
export type SftpFolder = { 
/**
 * Host name or IP address.
 */
host: string, 
/**
 * SSH port.
 */
port: number, 
/**
 * User name.
 */
user: string, 
/**
 * An existing folder: absolute, or relative to the user's home.
 */
path: string, 
/**
 * The server's public key, such as `ssh-ed25519 AAAA…`. A test without it reports the key to confirm.
 */
host_key?: string, };

/**
 * Protocol of a network share.
 */
export type ShareProtocol = "nfs" | "smb";

/**
 * A folder that the host's administrator has made available to guests.
 */
export type SharedFolder = { 
/**
 * Name, with the same syntax as an instance name.
 */
name: string, 
/**
 * Absolute path on the host.
 */
path: string, };

/**
 * A shared folder that is attached to a guest.
 */
export type SharedFolderMount = { 
/**
 * Name of the host's shared folder, which is also the virtiofs tag in the guest.
 */
name: string, 
/**
 * Whether the guest may only read.
 */
read_only?: boolean, };

/**
 * Body of `POST /v1/pool/power/shutdown`.
 */
export type ShutDownHosts = { 
/**
 * IDs of the hosts. Those that do not answer are left out of the response.
 */
hosts: Array<string>, };

/**
 * How a user has proved who they are.
 */
export type SignInMethod = "access_key" | "passkey" | "password" | "oidc" | "ldap" | "unknown";

/**
 * Response of `GET /api/sign-in`, which only the web console has.
 */
export type SignInOptions = { 
/**
 * The only origin at which passkeys and the identity provider work. `null` if the console has no domain.
 */
origin: string | null, has_identity_provider: boolean, has_ldap: boolean, };

/**
 * Response of the web console's `POST /api/login`.
 */
export type SignInOutcome = SessionGrant | { totp: TotpSetup, } | { grant: SessionGrant, recovery_codes: Array<string>, };

/**
 * Body of the web console's `POST /api/login`.
 */
export type SignInProof = { key: string, } | { name: string, password: string, code: string, } | { account: string, password: string, code: string, totp_secret?: string, } | { ceremony: string, credential: unknown, } | { ceremony: string, code: string, state: string, };

/**
 * How a service distributes members and traffic across sites.
 */
export type SitePolicy = { 
/**
 * Whether each new member is placed at the site with the fewest members, capacity permitting.
 */
spread: boolean, 
/**
 * Whether a host sends traffic to other sites only while its own site has no healthy member.
 */
nearest_first: boolean, };

/**
 * A better size for an instance, judging by its last 30 days.
 */
export type SizingAdvice = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Recommended number of vCPUs.
 */
vcpus: number, 
/**
 * Recommended memory size.
 */
memory_mib: Mib, 
/**
 * Number of days for which the instance was measured.
 */
days: number, 
/**
 * The CPU usage that 95% of its four-hour periods stayed below; 100 is one vCPU.
 */
cpu_peak_percent: number, 
/**
 * The most memory that the guest used, without caches. Absent if it does not report that.
 */
memory_peak_mib: Mib | null, };

/**
 * Why a check does not apply.
 */
export type SkipReason = "suspended" | "maintenance" | "off_network" | "agent_too_old" | "witness" | "no_microvm" | "no_pool_network" | "no_backup_job" | "unknown";

/**
 * A student whose copy cannot be created or replaced, such as while its host is off.
 */
export type SkippedStudent = { 
/**
 * User name.
 */
user_name: string, 
/**
 * Why not.
 */
cause: ApiError, };

/**
 * An operation on an instance's disk snapshots.
 */
export type SnapshotAction = { "kind": "take", name: string, 
/**
 * Leaves the instance's identity, such as its keys, out of the snapshot, so that it can serve as an
 * image for other instances. The running instance keeps its identity.
 */
without_identity?: boolean, 
/**
 * Also saves the guest's memory, if the instance is running.
 */
memory?: boolean, } | { "kind": "revert", snapshot: string, 
/**
 * Whether to discard the present state, which a safety snapshot keeps otherwise.
 */
discard?: boolean, } | { "kind": "clone", 
/**
 * If absent, the host takes one of the present state, and deletes it afterwards.
 */
snapshot: string | null, 
/**
 * Name of the new instance.
 */
name: string, 
/**
 * Whether to start it.
 */
start?: boolean, } | { "kind": "delete", snapshot: string, };

/**
 * Schedule and retention of an instance's automatic snapshots. Body of `PUT
 * /v1/instances/{id}/snapshot-schedule`.
 */
export type SnapshotPolicy = { 
/**
 * When to take a snapshot.
 */
schedule: Schedule, 
/**
 * Number of scheduled snapshots to keep: 1 to 10. Manual snapshots are neither counted nor deleted.
 */
keep: number, };

/**
 * An instance's snapshot schedule and its state.
 */
export type SnapshotScheduleStatus = { 
/**
 * The requested schedule and retention.
 */
policy: SnapshotPolicy, 
/**
 * When the next run, or the retry of a failed one, is due. In the past while the run is waiting.
 */
next_run_at: Timestamp, 
/**
 * Why the last run failed.
 */
error?: ApiError, };

/**
 * The algorithm that computes a plan.
 */
export type Solver = "heuristic" | "optimal";

/**
 * How a plan was computed.
 */
export type SolverUsed = { 
/**
 * The algorithm used.
 */
solver: Solver, 
/**
 * Whether the solver proved that no better plan exists under the same rules.
 */
proven_optimal: boolean, 
/**
 * Whether the time limit ended the search, in which case the plan is the best one found by then.
 */
stopped_by_limit: boolean, };

/**
 * An SSH server that the importing host reads from.
 */
export type SourceServer = { 
/**
 * Host name or IP address.
 */
address: string, 
/**
 * SSH port. Defaults to 22.
 */
port?: number, 
/**
 * User name.
 */
user: string, 
/**
 * Password, which the host keeps only in memory. If absent, the host logs in with its import key.
 */
password?: string, 
/**
 * SHA-256 fingerprint of the server's host key. If it is absent or differs, the host sends no credentials,
 * and the error has the server's fingerprint in `details.fingerprint`.
 */
fingerprint?: string, };

/**
 * A VM on an import source.
 */
export type SourceVm = { 
/**
 * Identifies the VM within its source.
 */
id: string, 
/**
 * The VM's name on the source.
 */
name: string, 
/**
 * Format of the VM's definition.
 */
format: VmFormat, 
/**
 * The proposed spec of the instance. `null` if the definition cannot be read.
 */
spec: InstanceSpec | null, 
/**
 * Amount of data to copy, if known.
 */
data_mib: Mib | null, 
/**
 * What changes, what is left behind, and what prevents the import. Everything else carries over.
 */
notes: Array<ImportNote>, };

/**
 * Host-independent ranges of the numbers in an instance spec. The UI's form and the OpenAPI document are
 * derived from them.
 */
export type SpecBounds = { 
/**
 * Number of vCPUs.
 */
vcpus: Bounds, 
/**
 * Guest memory, in MiB.
 */
memory_mib: Bounds, 
/**
 * Number of disks.
 */
disks: Bounds, 
/**
 * Disk size, in MiB.
 */
disk_mib: Bounds, 
/**
 * Disk throughput limit, in MiB/s.
 */
disk_mib_per_second: Bounds, 
/**
 * Disk IOPS limit.
 */
disk_requests_per_second: Bounds, 
/**
 * Number of NICs.
 */
networks: Bounds, 
/**
 * NIC bandwidth limit, in Mbit/s.
 */
network_mbit_per_second: Bounds, 
/**
 * NIC packet rate limit, in frames per second.
 */
network_frames_per_second: Bounds, 
/**
 * Number of port forwards.
 */
ports: Bounds, 
/**
 * Start priority after a host reboot.
 */
autostart_priority: Bounds, 
/**
 * Delay before lower-priority instances start, in seconds.
 */
autostart_delay_s: Bounds, };

/**
 * Dry-run result of a [`SetStack`] request.
 */
export type StackPlan = { 
/**
 * Stack name.
 */
name: string, 
/**
 * Whether the stack already matches the template.
 */
is_unchanged: boolean, 
/**
 * Members of the new roles, in start order.
 */
members: Array<PlannedMember>, 
/**
 * Existing roles that would be deleted because the template lacks them.
 */
ends: Array<string>, };

/**
 * Template of a stack: related services, each with a role, such as a database and the nodes that elect its
 * primary.
 */
export type StackTemplate = { 
/**
 * Format version. Currently 1.
 */
version: number, 
/**
 * Default stack name.
 */
name: string, 
/**
 * Display name.
 */
title?: string, 
/**
 * Roles, each listed after its dependencies.
 */
roles: Array<RoleTemplate>, };

/**
 * The first change found that invalidates a plan.
 */
export type StalePlanError = { "changed": "machine_gone", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "machine_offer", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "machine_holds", 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, } | { "changed": "instance_gone", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, } | { "changed": "instance_elsewhere", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Name of the instance's current host; absent if it has none.
 */
is: string | null, } | { "changed": "instance_needs", 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, };

/**
 * Body of `POST /v1/backup-sessions/{id}/downloads`.
 */
export type StartBackupDownload = { 
/**
 * Name of the volume.
 */
volume: string, 
/**
 * Absolute path of a regular file or a directory within the volume.
 */
path: string, };

/**
 * Body of `PUT /v1/instances/{id}/exports/{export}`.
 */
export type StartExport = { 
/**
 * Format of the files.
 */
format: ExportFormat, 
/**
 * The snapshot whose disks are exported. If absent, the instance must be stopped.
 */
snapshot?: string, 
/**
 * The absolute path of the directory in which libvirt will find the files. Defaults to
 * `/var/lib/libvirt/images`.
 */
libvirt_dir?: string, 
/**
 * Whether the files are downloaded at once. The host then writes no qcow2 files, but reads the instance's disks
 * during the download, and ends the export after an hour without one. Absent means false.
 */
direct?: boolean, };

/**
 * Body of `PUT /v1/imports/{id}`, where `id` becomes the instance's ID. Repeating the request resumes an
 * interrupted import.
 */
export type StartImport = { 
/**
 * Where the VM is.
 */
source: ImportSource, 
/**
 * The VM's [`id`](SourceVm::id).
 */
vm: string, 
/**
 * Spec of the instance. Defaults to the proposed one. It must have all of the VM's disks.
 */
spec?: InstanceSpec, 
/**
 * What to do once the disks are copied.
 */
then: AfterImport, };

/**
 * Body of `POST /v1/self-test`.
 */
export type StartSelfTest = { 
/**
 * A host without HA-protected instances, whose failure the test also simulates.
 */
drill_host: string | null, };

/**
 * Why a host is not suspended.
 */
export type StaysAwakeReason = { "because": "recovery" } | { "because": "awake_min", 
/**
 * Minimum number of awake hosts.
 */
machines: number, } | { "because": "saves_too_little", 
/**
 * Power that would be saved, in watts.
 */
saved_w: number, 
/**
 * Required saving, in watts.
 */
needed_w: number, };

/**
 * Migrations that can run concurrently or in any order without overloading a host.
 */
export type Step = { 
/**
 * The step's migrations.
 */
moves: Array<Move>, };

/**
 * The image of the stick from which a host was installed.
 */
export type StickImage = { 
/**
 * Version of the agent that it installs.
 */
version: string, 
/**
 * File size, in bytes.
 */
size_bytes: number, };

/**
 * An additional storage pool for instance disks, such as a second disk or a network share that several hosts
 * mount.
 */
export type Storage = { 
/**
 * Storage pool ID, stored in its directory or derived from its Ceph pool. Hosts that report the same ID share the storage pool.
 */
id: string, 
/**
 * Name, identical on all hosts that share the storage pool: 1 to 63 characters of `a-z`, `0-9` and `-`.
 */
name: string, 
/**
 * Directory on this host. For Ceph, the label `rbd:POOL`.
 */
path: string, 
/**
 * Type of the storage pool. Absent for a directory.
 */
kind?: StorageKind, 
/**
 * The network share that the agent mounts, such as `nas:/vms` or `//nas/vms`.
 */
source?: string, 
/**
 * The Ceph cluster and pool.
 */
ceph?: CephStorage, 
/**
 * Whether it takes the disks that name no storage pool, in place of the local disk.
 */
is_default?: boolean, 
/**
 * Whether it is a file system of its own inside the host. Such a storage pool takes the disks that fit nowhere
 * else.
 */
is_local?: boolean, 
/**
 * Whether it takes no new data, because it is being or has been evacuated.
 */
is_evacuated?: boolean, 
/**
 * Current availability.
 */
state: StorageState, 
/**
 * Why the storage pool is unavailable. Absent if it is usable.
 */
problem?: string, 
/**
 * Last measured size. 0 before the first measurement.
 */
total_mib: Mib, 
/**
 * Space that this host has allocated to instance disks.
 */
promised_mib: Mib, 
/**
 * Space that this host can still allocate.
 */
free_mib: Mib, 
/**
 * Last measured free space.
 */
available_mib: Mib, };

/**
 * An operation on a host's storage pools.
 */
export type StorageAction = { "kind": "add", 
/**
 * Directory on the host.
 */
path: string, 
/**
 * Defaults to the name of the directory.
 */
name?: string | null, } | { "kind": "mount_share", request: MountShare, } | { "kind": "attach_ceph", request: AttachCeph, } | { "kind": "replace_ceph_key", name: string, request: ReplaceCephKey, } | { "kind": "remove", name: string, };

/**
 * Type of a storage pool.
 */
export type StorageKind = "directory" | "nfs" | "smb" | "ceph" | "unknown";

/**
 * What the failure of one storage would cost an instance that has a disk on it.
 */
export type StorageLoss = { 
/**
 * `default` is the local disk.
 */
storage: string, data_loss: DataLoss, };

/**
 * Availability of a storage pool.
 */
export type StorageState = "ready" | "lost" | "unknown";

/**
 * An instance that cannot be placed on any host.
 */
export type StrandedInstance = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * The host with the smallest shortfall, or the intended destination if the migration could not be
 * scheduled; absent if there is no other host.
 */
nearest: string | null, 
/**
 * Why that host cannot take the instance; never empty if `nearest` is present.
 */
refusals: Array<Refusal>, };

/**
 * A student on a roster.
 */
export type Student = { user_name: string, display_name: string, 
/**
 * Whether an earlier student on the roster has the same name.
 */
is_namesake: boolean, 
/**
 * Whether the class already has this user.
 */
is_member: boolean, 
/**
 * The instance to create. Absent if the student has one, or is to get none.
 */
instance: StudentInstance | null, };

/**
 * An instance that a student is to get.
 */
export type StudentInstance = { id: string, name: string, 
/**
 * Absent if the pool has no room for the class.
 */
host: string | null, };

/**
 * A student's copy of their class's lab.
 */
export type StudentLab = { 
/**
 * The lab.
 */
lab: Lab, 
/**
 * How many instances the student may add.
 */
extra_instances: number, 
/**
 * How many networks the student may add.
 */
extra_networks: number, 
/**
 * The lab's nodes, followed by the instances that the student has added.
 */
instances: Array<LabInstance>, 
/**
 * The networks that the student has added.
 */
added_networks: Array<string>, 
/**
 * What is being done with the copy.
 */
activity: LabActivity | null, 
/**
 * Why the last attempt to create or check it failed.
 */
problem: ApiError | null, 
/**
 * The latest run of the checks.
 */
result: LabResult | null, };

/**
 * Where a suggested host was found.
 */
export type SuggestionSource = "pool" | "ssh_config";

/**
 * The replica of a lost instance.
 */
export type SurvivingReplica = { 
/**
 * The host that stores it.
 */
host: NamedHost, 
/**
 * Point in time of its data.
 */
taken_at: Timestamp, };

/**
 * State of a running instance's synchronous replica.
 */
export type SyncState = "in_sync" | "resynchronizing" | "stale" | "unknown";

/**
 * The lock of a target as one host sees it.
 */
export type TargetLockStatus = { 
/**
 * Target ID.
 */
target: string, 
/**
 * The length of the lock.
 */
days: number, 
/**
 * When the storage last refused to delete this host's probe. Absent if it has not, or has since allowed it.
 */
proven_at?: Timestamp, 
/**
 * The newest backup of each instance that this host has locked.
 */
backups: Array<LockedBackup>, 
/**
 * Why the last attempt to lock or to probe failed. It is retried.
 */
problem?: ApiError, };

/**
 * A running or finished operation on a host.
 */
export type Task = { 
/**
 * Task ID.
 */
id: string, 
/**
 * The operation.
 */
kind: TaskKind, 
/**
 * The object of the operation.
 */
target: TaskTarget, 
/**
 * The user or token that requested the operation, as in the audit log. `null` if the agent started it.
 */
started_by: string | null, 
/**
 * Current state.
 */
state: TaskState, 
/**
 * Progress of the current step, or of a whole plan, from 0 to 100. `null` if unknown or not running.
 */
percent: number | null, 
/**
 * Steps in execution order.
 */
steps: Array<TaskStep>, 
/**
 * Why the task failed, or why a running task is waiting.
 */
error: ApiError | null, 
/**
 * When the first attempt started.
 */
started_at: Timestamp, 
/**
 * When the task last changed. Increases with every change.
 */
updated_at: Timestamp, 
/**
 * When the task ended. `null` while it is running.
 */
finished_at: Timestamp | null, 
/**
 * Whether the task was dismissed, or replaced by a later attempt.
 */
dismissed: boolean, 
/**
 * Whether the task can be cancelled now.
 */
can_cancel: boolean, 
/**
 * Whether the task can be retried now.
 */
can_retry: boolean, };

/**
 * An action on a task.
 */
export type TaskAction = "cancel" | "retry" | "dismiss";

/**
 * The operation that a task performs.
 */
export type TaskKind = "image_download" | "image_upload" | "image_save" | "disk_copy" | "disk_move" | "replication" | "migration" | "pool_move" | "pool_arrival" | "backup" | "restore" | "backup_browse" | "file_restore" | "offsite_copy" | "restore_test" | "snapshot" | "plan" | "rolling_update" | "host_replacement" | "quorum_recovery" | "vm_import" | "vm_export" | "self_test" | "app_deployment" | "image_copy" | "storage_evacuation" | "instance_edit" | "interface_change" | "host_onboarding" | "batch" | "unknown";

/**
 * The merged tasks of the connected hosts.
 */
export type TaskList = { 
/**
 * Newest first.
 */
tasks: Array<PlacedTask>, 
/**
 * The hosts that were asked, each with its error if its tasks are missing from the list.
 */
machines: Array<HostOutcome>, };

/**
 * State of a task or of one of its steps.
 */
export type TaskState = "pending" | "running" | "succeeded" | "failed" | "cancelled" | "interrupted" | "unknown";

/**
 * A step of a task.
 */
export type TaskStep = { 
/**
 * The work that the step does.
 */
kind: TaskStepKind, 
/**
 * Name of the instance, host, user or image, for a step of a plan, a rolling update or a batch. For a file
 * restore, the path in the guest.
 */
subject: string | null, 
/**
 * State of the step.
 */
state: TaskState, };

/**
 * The work that one step does.
 */
export type TaskStepKind = "wait" | "locate" | "receive" | "verify" | "import" | "start_appliance" | "copy_files" | "place_files" | "snapshot" | "copy_disks" | "switch_disk" | "remove_copy" | "copy_memory" | "boot" | "update_host" | "shut_down" | "hand_over" | "migrate" | "evacuate" | "move_vote" | "move_replicas" | "move_backups" | "verify_protection" | "remove_host" | "clean_up" | "prepare_docker" | "copy_project" | "pull_images" | "start_containers" | "check_health" | "apply_edit" | "erase_disks" | "copy_system" | "configure_system" | "restart_host" | "join_pool" | "change" | "unknown";

/**
 * The object of a task.
 */
export type TaskTarget = { 
/**
 * Name of the instance or image, or the purpose of the plan or batch.
 */
name: string, 
/**
 * Instance ID, if the target is an instance.
 */
instance: string | null, 
/**
 * ID of the host that receives a migration or a replica.
 */
destination: string | null, };

/**
 * An instance template, which the user can drag onto a host.
 */
export type Template = { 
/**
 * Stable id, such as `tiny-linux`. The UI uses it to look up a translated title and description.
 */
id: string, 
/**
 * Title of a custom template.
 */
title?: string, 
/**
 * Prefix for instance names: `tiny` yields `tiny-1`, `tiny-2`, …
 */
name_prefix: string, 
/**
 * Spec for new instances, without a name. If `first_boot` has no user, the local user's login and SSH
 * keys are used.
 */
spec: InstanceSpec, 
/**
 * Catalogue entry of the image, if it has one. The entry provides its own title.
 */
catalogue: CatalogueImage | null, 
/**
 * Where hosts can download the image if they lack it. Set only for templates read from a file.
 */
image_origin?: ImageOrigin, };

/**
 * Identifies a scoring term. Higher values are better.
 */
export type TermName = "cpu_left" | "memory_left" | "disk_left" | "evenness" | "packed" | "headroom" | "awake" | "empties" | "hint" | "affinity" | "stay" | "stationary";

/**
 * A file for a browser to save.
 */
export type TextFile = { name: string, text: string, };

/**
 * Colour theme of the UI.
 */
export type ThemeChoice = "system" | "light" | "dark";

/**
 * Lets the disks in a storage pool be larger in total than its space.
 */
export type ThinProvisioning = { 
/**
 * Limit on the total size of the disks, in percent of the space for them: 100 to 2,000.
 */
ratio_percent: number, 
/**
 * With less actual free space than this, no more is overcommitted.
 */
reserve_mib: Mib, };

/**
 * A point in time, serialized as RFC 3339 in UTC, such as `2026-01-31T08:05:00Z`.
 */
export type Timestamp = string;

/**
 * A permission of an API token. No permission implies another.
 */
export type TokenRight = "look" | "switch" | "change" | "unknown";

/**
 * A new secret for an authenticator app.
 */
export type TotpSetup = { 
/**
 * In Base32.
 */
secret: string, qr: QrSymbol, };

/**
 * An event pushed to the UI.
 */
export type UiEvent = { "kind": "read_again" } | { "kind": "shared_records" } | { "kind": "pool", change: PoolDelta, } | { "kind": "activity", entry: ActivityEntry, } | { "kind": "task", placed: PlacedTask, } | { "kind": "file_dropped", 
/**
 * Path on this computer.
 */
path: string, 
/**
 * Drop position, in CSS pixels from the left edge of the page.
 */
x: number, 
/**
 * Drop position, in CSS pixels from the top edge of the page.
 */
y: number, } | { "kind": "installing", installing: InstallStatus, } | { "kind": "file_sending", sending: FileUpload, };

/**
 * Why a host has not confirmed a revocation.
 */
export type UnconfirmedCause = "unreachable" | "not_saved" | "older_agent" | "not_on_cluster_network" | "unknown";

/**
 * Outcome of uninstalling an agent.
 */
export type UninstallOutcome = { "outcome": "left" } | { "outcome": "password_needed", 
/**
 * Error message from `sudo`, if a password was provided and rejected.
 */
refused: string | null, };

/**
 * A request to uninstall a host's agent and remove the host from the pool.
 */
export type UninstallRequest = { machine: string, 
/**
 * Leaves the host's instances untouched; running ones keep running. If false, the request fails for a
 * host that has instances.
 */
leave_instances: boolean, 
/**
 * Also deletes disks and images.
 */
delete_disks: boolean, 
/**
 * The login password, if `sudo` requires one.
 */
password: string | null, };

/**
 * An SSH host key that the user has not accepted yet.
 */
export type UnknownHostKey = { 
/**
 * Host and port that presented the key.
 */
address: string, 
/**
 * For example `ssh-ed25519`.
 */
key_type: string, 
/**
 * `SHA256:` and the unpadded base64 of the digest, as `ssh-keygen -lf` prints it.
 */
fingerprint: string, };

/**
 * An instance that does not fit once the rest of its batch is placed.
 */
export type UnplacedInstance = { 
/**
 * Instance ID.
 */
instance: string, 
/**
 * Instance name.
 */
name: string, 
/**
 * Why no host accepts the instance.
 */
why: NoValidHost, };

/**
 * An additional host whose failure would be unrecoverable.
 */
export type UnrecoverableHost = { 
/**
 * Host ID.
 */
machine: string, 
/**
 * Host name.
 */
name: string, 
/**
 * Number of instances that its failure would strand.
 */
stranded: number, };

/**
 * What a rolling update would do now.
 */
export type UpdatePreview = { 
/**
 * The hosts, in update order.
 */
hosts: Array<HostUpdatePreview>, 
/**
 * Why the update cannot start. Empty if it can.
 */
obstacles: Array<ApiError>, };

/**
 * A step in the update of one host, in execution order.
 */
export type UpdateStep = "check" | "drain" | "packages" | "agent" | "reboot" | "rejoin" | "refill" | "verify" | "unknown";

/**
 * Outcome of a file upload.
 */
export type UploadOutcome = { "kind": "done" } | { "kind": "cancelled" } | { "kind": "failed", error: ApiError, };

/**
 * A file of an upload. `GET /v1/imports/uploads/{upload}` lists them, so that a client can resume.
 */
export type UploadedFile = { 
/**
 * File name.
 */
name: string, 
/**
 * Number of bytes received.
 */
received: number, 
/**
 * File size, in bytes.
 */
total: number, };

/**
 * Response of `POST /api/packages/{id}` to the last chunk of an agent's package.
 */
export type UploadedPackage = { id: string, version: string, 
/**
 * As Debian names it, such as `amd64`.
 */
architecture: string, };

/**
 * The UPS that powers a host.
 */
export type UpsSettings = { 
/**
 * Name of the UPS on the NUT server, as in `ups.conf`.
 */
name: string, 
/**
 * Host name or IP address of the NUT server.
 */
server: string, 
/**
 * TCP port of the NUT server. Default 3493.
 */
port: number, 
/**
 * A user from `upsd.users`. With it, the agent logs in as a secondary, so that NUT's primary waits for this
 * host before it turns the UPS off.
 */
user: string | null, 
/**
 * Also shut down if the UPS is on battery and its charge is below this percentage, 1 to 100.
 */
shutdown_below_percent: number | null, };

/**
 * The state of a host's UPS.
 */
export type UpsState = "online" | "on_battery" | "shutting_down" | "unreachable" | "unknown";

/**
 * The settings and the latest reading of a host's UPS.
 */
export type UpsStatus = { 
/**
 * `null` if the host monitors no UPS.
 */
settings: UpsSettings | null, 
/**
 * `null` before the first reading.
 */
state: UpsState | null, 
/**
 * Battery charge from 0 to 100. `null` if the UPS does not report it.
 */
charge_percent: number | null, 
/**
 * Estimated runtime on battery, in seconds. `null` if the UPS does not report it.
 */
runtime_s: number | null, 
/**
 * Why the UPS cannot be read, or why the host cannot power off.
 */
error: ApiError | null, };

/**
 * A user of the pool.
 */
export type User = { 
/**
 * User ID.
 */
id: string, 
/**
 * The user's settings.
 */
spec: UserSpec, 
/**
 * The placement group of the user's instances. It has a random suffix, so that a later user of the same
 * name does not inherit them.
 */
group: string, 
/**
 * When the user was created.
 */
created_at: Timestamp, 
/**
 * When the settings last changed.
 */
changed_at: Timestamp, };

/**
 * The pool's users, and where they sign in.
 */
export type UserDirectory = { 
/**
 * Ordered by name.
 */
users: Array<User>, 
/**
 * The origin that `millpond serve` last had on this computer, if it ever ran here.
 */
server_url: string | null, };

/**
 * What a user may do in the pool API.
 */
export type UserRole = "viewer" | "operator" | "owner" | "admin" | "unknown";

/**
 * The settings of a user.
 */
export type UserSpec = { 
/**
 * User name: 1 to 32 characters of `a-z` and `0-9`. It cannot be changed.
 */
name: string, 
/**
 * The person's name, in any script: one line of at most 100 characters. May be empty.
 */
display_name: string, 
/**
 * What the user may do.
 */
role: UserRole, 
/**
 * Limits on the user's instances. Defaults to none.
 */
quota: Quota, 
/**
 * The class or team that the user belongs to: one line of 1 to 100 characters.
 */
class?: string, 
/**
 * When access ends and an owner's instances are shut down. Absent if it never does.
 */
ends_at?: Timestamp, };

/**
 * How the UI lays out the pool.
 */
export type ViewMode = "map" | "list";

/**
 * Status of the pool's virtual IP on a host.
 */
export type VirtualIpStatus = { 
/**
 * Whether this host currently holds the virtual IP.
 */
is_here: boolean, 
/**
 * Why this host cannot hold the virtual IP. Absent if it can.
 */
trouble?: string, };

/**
 * Format of a VM definition.
 */
export type VmFormat = "proxmox" | "vma" | "libvirt" | "vmx" | "ovf" | "vhdx" | "unknown";

/**
 * Why a volume cannot be browsed.
 */
export type VolumeObstacle = "encrypted" | "swap" | "no_file_system" | "mount_failed" | "unknown";

/**
 * What a waiting PC tells anyone who asks. Nothing in it is authenticated.
 */
export type WaitingHost = { 
/**
 * Stays the same through the installation. It is not the host's later ID.
 */
id: string, 
/**
 * The name on its screen.
 */
name: string, 
/**
 * The IP address at which it has answered.
 */
address: string, 
/**
 * Version of the agent that it installs.
 */
agent_version: string, 
/**
 * Revision of that agent's API.
 */
api_revision: ApiRevision, 
/**
 * How far it is.
 */
stage: WaitingStage, 
/**
 * Number of logical CPUs.
 */
cpus: number, 
/**
 * Its memory.
 */
memory_mib: Mib, 
/**
 * The size of each disk, without the stick.
 */
disks_mib: Array<Mib>, 
/**
 * What is wrong with it.
 */
problems: Array<WaitingProblem>, };

/**
 * What a waiting PC's screen shows, and what gives control of it.
 */
export type WaitingHostAccess = { 
/**
 * Its IP address.
 */
address: string, 
/**
 * Its four words.
 */
words: string, };

/**
 * What a waiting PC tells someone who knows its words.
 */
export type WaitingHostDetails = { 
/**
 * The part that it tells anyone.
 */
host: WaitingHost, 
/**
 * Its disks, without the stick.
 */
disks: Array<PhysicalDisk>, 
/**
 * Its wired NICs.
 */
nics: Array<HostLink>, 
/**
 * Fingerprint of the Ed25519 key with which the host will answer SSH.
 */
ssh_fingerprint: string, 
/**
 * The result of the last check of its hardware.
 */
report: HardwareReport | null, 
/**
 * Why the last installation has failed.
 */
failure: ApiError | null, };

/**
 * Something that is wrong with a waiting PC.
 */
export type WaitingProblem = "virtualization_off" | "no_nic" | "no_cable" | "no_address" | "no_disk" | "unknown";

/**
 * How far a waiting PC is.
 */
export type WaitingStage = "ready" | "checking" | "erasing" | "copying" | "configuring" | "restarting" | "installed" | "unknown";

/**
 * Body of `POST /v1/pool/power/wake`.
 */
export type WakeHosts = { 
/**
 * IDs of the hosts. Those that are on already are skipped.
 */
hosts: Array<string>, };

/**
 * A reverse proxy that serves the web console over HTTPS, under the console's domain.
 */
export type WebConsoleProxy = { 
/**
 * The TCP port at which users reach the proxy.
 */
port: number, 
/**
 * The addresses from which it connects, at most 16. Only their `X-Forwarded-For` header is believed.
 */
addresses: Array<string>, };

/**
 * The settings of the web console, which all hosts share.
 */
export type WebConsoleSettings = { 
/**
 * IDs of the hosts that serve it. If empty, all hosts do, including those that join later.
 */
hosts: Array<string>, 
/**
 * TCP port.
 */
port: number, 
/**
 * Whether the port admits clients on the Internet, and not only the LAN and the reverse proxy.
 */
public?: boolean, 
/**
 * The DNS name at which users open it. Passkeys and OpenID Connect need one, and passkeys work only under it.
 */
domain: string | null, 
/**
 * Hours after which a user must sign in again, 1 to 720.
 */
session_hours: number, 
/**
 * SSH public keys for the instances that are created in it.
 */
ssh_keys: Array<string>, 
/**
 * The identity provider, if there is one.
 */
oidc: OidcSettings | null, };

/**
 * The web console as one host sees it.
 */
export type WebConsoleStatus = { 
/**
 * `null` if the console is disabled.
 */
settings: WebConsoleSettings | null, 
/**
 * Where users open it, best first: at its domain, at the virtual IP, and on each of its hosts.
 */
urls: Array<string>, 
/**
 * SHA-256 fingerprint of its certificate, if that is self-signed.
 */
fingerprint: string | null, 
/**
 * Whether this host is serving it.
 */
is_running: boolean, 
/**
 * Why this host cannot serve it.
 */
problem: string | null, 
/**
 * The reverse proxy in front of it, if any.
 */
proxy?: WebConsoleProxy, 
/**
 * The LDAP directory, if there is one.
 */
ldap?: LdapSettings, };

/**
 * A browser that is signed in to the web console. Its token works on every host.
 */
export type WebSession = { 
/**
 * Derived from the token; see [`id_of`](Self::id_of).
 */
id: string, 
/**
 * User ID.
 */
user: string, 
/**
 * User name.
 */
user_name: string, 
/**
 * How it began.
 */
origin: SessionOrigin, 
/**
 * Time of the sign-in.
 */
started_at: Timestamp, 
/**
 * When it ends at the latest.
 */
expires_at: Timestamp, };

/**
 * Answers for Windows Setup. The computer name is the instance name. The account's password is generated,
 * and available at `GET /v1/instances/{id}/console-login`.
 */
export type WindowsSetup = { 
/**
 * Name of the local administrator account to create.
 */
user: string, 
/**
 * Language of the installation medium, such as `en-US`.
 */
locale: string, 
/**
 * Edition to install, such as `Windows 11 Pro`. If absent, Setup asks.
 */
edition?: string, };

/**
 * Body of `POST /v1/labs/{name}/withdraw`.
 */
export type WithdrawLab = { 
/**
 * The class whose copies are deleted.
 */
class: string, };

/**
 * A setting of a template that students' instances do not get.
 */
export type WithheldSetting = "user_data" | "private_key" | "port_forwards" | "networks" | "shared_folders" | "devices";

/**
 * What starts a witness container. It cannot be retrieved again.
 */
export type WitnessInvitation = { 
/**
 * The Compose file. Its join code works once, within 24 hours.
 */
compose: string, };

/**
 * State of the witness container.
 */
export type WitnessState = "invited" | "expired" | "standby" | "voting" | "unavailable" | "unknown";

/**
 * The witness container, as seen by one host.
 */
export type WitnessStatus = { 
/**
 * Where the hosts reach it.
 */
address: string, 
/**
 * Its state.
 */
state: WitnessState, 
/**
 * Why it has not joined or does not work, if that is known.
 */
trouble?: string, };

export type Command = AppCommand
  | { name: "enable_witness", args: { host: string } }
  | { name: "disable_witness", args: { host: string } }
  | { name: "allow_guest_traffic", args: { host: string } }
  | { name: "dismiss_upgrade_notice", args: { host: string } }
  | { name: "dismiss_overruled_changes", args: { host: string } }
  | { name: "set_overcommit", args: { host: string, request: Overcommit } }
  | { name: "set_memory_limit", args: { host: string, request: SetMemoryLimit } }
  | { name: "list_sizing_advice", args: { host: string } }
  | { name: "get_pool_power", args: { host: string } }
  | { name: "set_power_schedule", args: { host: string, request: PowerSchedule } }
  | { name: "wake_hosts", args: { host: string, request: WakeHosts } }
  | { name: "shut_down_hosts", args: { host: string, request: ShutDownHosts } }
  | { name: "get_ups", args: { host: string } }
  | { name: "set_ups", args: { host: string, request: SetUps } }
  | { name: "disable_ups", args: { host: string } }
  | { name: "get_notification_settings", args: { host: string } }
  | { name: "set_pool_notification_target", args: { host: string, id: string, request: SetPoolNotificationTarget } }
  | { name: "remove_pool_notification_target", args: { host: string, id: string } }
  | { name: "set_mail_server", args: { host: string, request: MailServer } }
  | { name: "remove_mail_server", args: { host: string } }
  | { name: "set_heartbeat_url", args: { host: string, request: SetHeartbeatUrl } }
  | { name: "remove_heartbeat_url", args: { host: string } }
  | { name: "list_rolling_updates", args: { host: string } }
  | { name: "preview_rolling_update", args: { host: string, request: RollingUpdateOptions } }
  | { name: "start_rolling_update", args: { host: string, id: string, request: RollingUpdateOptions } }
  | { name: "get_console_login", args: { host: string, id: string } }
  | { name: "list_registered_instances", args: { host: string } }
  | { name: "list_lost_instances", args: { host: string } }
  | { name: "give_up_instance", args: { host: string, id: string } }
  | { name: "purge_deleted_instance", args: { host: string, id: string } }
  | { name: "discard_pending_hardware", args: { host: string, id: string } }
  | { name: "move_disk", args: { host: string, id: string, request: MoveDisk } }
  | { name: "delete_disk", args: { host: string, id: string, request: DeleteDisk } }
  | { name: "set_snapshot_schedule", args: { host: string, id: string, request: SnapshotPolicy } }
  | { name: "disable_snapshot_schedule", args: { host: string, id: string } }
  | { name: "get_firewall", args: { host: string, id: string } }
  | { name: "set_firewall", args: { host: string, id: string, request: SetFirewall } }
  | { name: "get_export", args: { host: string, id: string, export: string } }
  | { name: "delete_export", args: { host: string, id: string, export: string } }
  | { name: "list_uploaded_files", args: { host: string, upload: string } }
  | { name: "get_app_project", args: { host: string, id: string } }
  | { name: "update_app", args: { host: string, id: string } }
  | { name: "configure_app", args: { host: string, id: string, request: AppSettings } }
  | { name: "list_app_containers", args: { host: string, id: string } }
  | { name: "list_registries", args: { host: string } }
  | { name: "list_lan_networks", args: { host: string } }
  | { name: "set_lan_network", args: { host: string, name: string, request: SetLanNetwork } }
  | { name: "remove_lan_network", args: { host: string, name: string } }
  | { name: "list_host_interfaces", args: { host: string } }
  | { name: "change_host_interface", args: { host: string, request: InterfaceChange } }
  | { name: "get_proxy", args: { host: string } }
  | { name: "list_pool_images", args: { host: string } }
  | { name: "share_pool_image", args: { host: string, name: string } }
  | { name: "unshare_pool_image", args: { host: string, name: string } }
  | { name: "download_image", args: { host: string, image: string, request: DownloadImage } }
  | { name: "create_image_from_upload", args: { host: string, image: string, request: ImageFromUpload } }
  | { name: "remove_image", args: { host: string, name: string } }
  | { name: "list_physical_disks", args: { host: string } }
  | { name: "create_disk_storage", args: { host: string, request: CreateDiskStorage } }
  | { name: "attach_disk_storage", args: { host: string, request: AttachDiskStorage } }
  | { name: "replace_mirror_disk", args: { host: string, name: string, request: ReplaceMirrorDisk } }
  | { name: "get_data_locations", args: { host: string } }
  | { name: "preview_evacuation", args: { host: string, name: string } }
  | { name: "evacuate_storage", args: { host: string, name: string } }
  | { name: "reopen_storage", args: { host: string, name: string } }
  | { name: "set_default_storage", args: { host: string, request: SetDefaultStorage } }
  | { name: "get_witness_container", args: { host: string } }
  | { name: "invite_witness_container", args: { host: string, request: InviteWitness } }
  | { name: "remove_witness_container", args: { host: string } }
  | { name: "list_waiting_hosts", args: { host: string } }
  | { name: "get_waiting_host", args: { host: string, address: string } }
  | { name: "inspect_waiting_host", args: { host: string, request: WaitingHostAccess } }
  | { name: "check_waiting_host", args: { host: string, request: WaitingHostAccess } }
  | { name: "get_stick_image", args: { host: string } }
  | { name: "preview_host_replacement", args: { host: string, request: ReplaceHost } }
  | { name: "replace_host", args: { host: string, request: ReplaceHost } }
  | { name: "list_self_tests", args: { host: string } }
  | { name: "start_self_test", args: { host: string, request: StartSelfTest } }
  | { name: "list_labs", args: { host: string } }
  | { name: "save_lab", args: { host: string, request: LabFile } }
  | { name: "get_lab_file", args: { host: string, name: string } }
  | { name: "delete_lab", args: { host: string, name: string } }
  | { name: "capture_lab", args: { host: string, name: string, request: CaptureLab } }
  | { name: "get_lab_capacity", args: { host: string, name: string, request: AssignLab } }
  | { name: "assign_lab", args: { host: string, name: string, request: AssignLab } }
  | { name: "withdraw_lab", args: { host: string, name: string, request: WithdrawLab } }
  | { name: "list_class_labs", args: { host: string } }
  | { name: "act_on_student_lab", args: { host: string, id: string, request: LabAction } }
  | { name: "get_web_console", args: { host: string } }
  | { name: "enable_web_console", args: { host: string, request: WebConsoleSettings } }
  | { name: "disable_web_console", args: { host: string } }
  | { name: "set_web_console_proxy", args: { host: string, request: WebConsoleProxy } }
  | { name: "remove_web_console_proxy", args: { host: string } }
  | { name: "set_web_console_ldap", args: { host: string, request: LdapSettings } }
  | { name: "remove_web_console_ldap", args: { host: string } }
  | { name: "list_refused_identities", args: { host: string } }
  | { name: "admit_identity", args: { host: string, id: string } }
  | { name: "list_web_sessions", args: { host: string } }
  | { name: "end_web_session", args: { host: string, id: string, session: string } }
  | { name: "get_domain", args: { host: string } }
  | { name: "set_domain", args: { host: string, request: DomainSettings } }
  | { name: "delete_domain", args: { host: string } }
  | { name: "publish_name", args: { host: string, name: string, request: PublishedName } }
  | { name: "unpublish_name", args: { host: string, name: string } }
  | { name: "list_certificates", args: { host: string } }
  | { name: "set_certificate", args: { host: string, id: string, request: SetCertificate } }
  | { name: "preview_certificate", args: { host: string, id: string, request: SetCertificate } }
  | { name: "remove_certificate", args: { host: string, id: string } }
  | { name: "promote_replica", args: { host: string, id: string, request: PromoteReplicaOptions } }
  | { name: "delete_service", args: { host: string, id: string } }
  | { name: "delete_stack", args: { host: string, name: string } }
  | { name: "preview_pool_restore", args: { host: string, request: PoolRestoreRequest } }
  | { name: "list_lock_points", args: { host: string, id: string } }
  | { name: "preview_protection", args: { host: string, request: PoolChange } };

export type CommandResults = AppCommandResults & {
  enable_witness: HostInfo,
  disable_witness: HostInfo,
  allow_guest_traffic: HostInfo,
  dismiss_upgrade_notice: null,
  dismiss_overruled_changes: null,
  set_overcommit: HostInfo,
  set_memory_limit: HostInfo,
  list_sizing_advice: Array<SizingAdvice>,
  get_pool_power: PoolPowerStatus,
  set_power_schedule: PoolPowerStatus,
  wake_hosts: PoolPowerStatus,
  shut_down_hosts: Array<HostShutdown>,
  get_ups: UpsStatus,
  set_ups: UpsStatus,
  disable_ups: null,
  get_notification_settings: NotificationSettings,
  set_pool_notification_target: null,
  remove_pool_notification_target: null,
  set_mail_server: null,
  remove_mail_server: null,
  set_heartbeat_url: null,
  remove_heartbeat_url: null,
  list_rolling_updates: Array<RollingUpdate>,
  preview_rolling_update: UpdatePreview,
  start_rolling_update: RollingUpdate,
  get_console_login: ConsoleLogin | null,
  list_registered_instances: Array<RegisteredInstance>,
  list_lost_instances: Array<LostInstance>,
  give_up_instance: null,
  purge_deleted_instance: null,
  discard_pending_hardware: Instance,
  move_disk: Instance,
  delete_disk: Instance,
  set_snapshot_schedule: Instance,
  disable_snapshot_schedule: Instance,
  get_firewall: FirewallStatus,
  set_firewall: FirewallStatus,
  get_export: InstanceExport,
  delete_export: null,
  list_uploaded_files: Array<UploadedFile>,
  get_app_project: AppProject,
  update_app: Instance,
  configure_app: Instance,
  list_app_containers: Array<AppContainer>,
  list_registries: Array<Registry>,
  list_lan_networks: Array<NamedLanNetwork>,
  set_lan_network: null,
  remove_lan_network: null,
  list_host_interfaces: Array<HostLink>,
  change_host_interface: Task,
  get_proxy: ProxySettings | null,
  list_pool_images: Array<PoolImage>,
  share_pool_image: null,
  unshare_pool_image: null,
  download_image: ImageDownload,
  create_image_from_upload: ImageDownload,
  remove_image: null,
  list_physical_disks: Array<PhysicalDisk>,
  create_disk_storage: Storage,
  attach_disk_storage: Storage,
  replace_mirror_disk: Storage,
  get_data_locations: DataLocations,
  preview_evacuation: EvacuationPlan,
  evacuate_storage: EvacuationPlan,
  reopen_storage: null,
  set_default_storage: Array<Storage>,
  get_witness_container: WitnessStatus | null,
  invite_witness_container: WitnessInvitation,
  remove_witness_container: null,
  list_waiting_hosts: Array<WaitingHost>,
  get_waiting_host: WaitingHost,
  inspect_waiting_host: WaitingHostDetails,
  check_waiting_host: null,
  get_stick_image: StickImage | null,
  preview_host_replacement: ReplacementPreview,
  replace_host: Task,
  list_self_tests: Array<SelfTest>,
  start_self_test: SelfTest,
  list_labs: Array<Lab>,
  save_lab: Lab,
  get_lab_file: LabFile,
  delete_lab: null,
  capture_lab: Lab,
  get_lab_capacity: LabCapacity,
  assign_lab: null,
  withdraw_lab: null,
  list_class_labs: Array<ClassLab>,
  act_on_student_lab: null,
  get_web_console: WebConsoleStatus,
  enable_web_console: WebConsoleStatus,
  disable_web_console: null,
  set_web_console_proxy: null,
  remove_web_console_proxy: null,
  set_web_console_ldap: LdapSettings,
  remove_web_console_ldap: null,
  list_refused_identities: Array<RefusedIdentity>,
  admit_identity: null,
  list_web_sessions: Array<WebSession>,
  end_web_session: null,
  get_domain: DomainStatus,
  set_domain: DomainStatus,
  delete_domain: null,
  publish_name: DomainStatus,
  unpublish_name: null,
  list_certificates: Array<CertificateStatus>,
  set_certificate: null,
  preview_certificate: Array<CertificateWarning>,
  remove_certificate: null,
  promote_replica: Instance,
  delete_service: null,
  delete_stack: null,
  preview_pool_restore: PoolRestorePlan,
  list_lock_points: LockPointList,
  preview_protection: ProtectionPreview,
};

/** The ranges that every host accepts. Placement decides whether an instance fits. */
export const SPEC_BOUNDS: SpecBounds = {
  "vcpus": {
    "min": 1,
    "max": 64
  },
  "memory_mib": {
    "min": 16,
    "max": 16777216
  },
  "disks": {
    "min": 0,
    "max": 8
  },
  "disk_mib": {
    "min": 1,
    "max": 67108864
  },
  "disk_mib_per_second": {
    "min": 1,
    "max": 1048576
  },
  "disk_requests_per_second": {
    "min": 1,
    "max": 10000000
  },
  "networks": {
    "min": 1,
    "max": 8
  },
  "network_mbit_per_second": {
    "min": 1,
    "max": 1000000
  },
  "network_frames_per_second": {
    "min": 1,
    "max": 100000000
  },
  "ports": {
    "min": 0,
    "max": 128
  },
  "autostart_priority": {
    "min": 0,
    "max": 100
  },
  "autostart_delay_s": {
    "min": 0,
    "max": 3600
  }
};

/** The allowed lengths of the hardware section's lists. */
export const HARDWARE_BOUNDS = {
  "cd_drives": {
    "min": 0,
    "max": 4
  },
  "devices": {
    "min": 0,
    "max": 8
  },
  "shared_folders": {
    "min": 0,
    "max": 4
  }
};

/** Name of the CD image with the VirtIO drivers for Windows. */
export const VIRTIO_WIN_IMAGE = "virtio-win";

/** The smallest disk that the USB stick installs on, in MiB. */
export const STICK_DISK_SIZE_MIN = 8192;

/** The smallest guest that Windows 11 accepts, without a name or an installer. */
export const WINDOWS_PRESET: InstanceSpec = {
  "name": "",
  "image": "",
  "vcpus": 2,
  "memory_mib": 4096,
  "disks": [
    {
      "size_mib": 65536
    }
  ],
  "networks": [
    {}
  ],
  "engine": "auto",
  "ports": [],
  "hardware": {
    "firmware": "secure_boot",
    "tpm": true,
    "os": "windows",
    "clock": "local",
    "cd_drives": [
      {
        "image": ""
      }
    ]
  }
};
