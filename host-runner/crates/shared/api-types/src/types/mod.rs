//! Wire types. Sizes are in MiB (`u32`); times are RFC 3339 in UTC.
//!
//! Responses are forward compatible: readers ignore unknown fields, and enums have a catch-all variant.
//! Requests are parsed with [`strict`](crate::strict), which rejects unknown fields.

mod announcement_changes;
mod app;
mod app_resources;
mod audit;
mod backup;
mod backup_files;
mod backup_job;
mod backup_lock;
mod backup_target;
mod batch;
mod bounds;
mod certificate;
mod cluster_network;
mod container;
mod device;
mod disk_move;
mod disk_snapshot;
mod domain;
mod download;
mod elastic;
mod event;
mod field_versions;
mod firewall;
mod forward_compat;
mod ha;
mod hardware;
mod health;
mod history;
mod host;
mod host_interface;
mod host_replacement;
mod image;
mod incident;
mod ingress;
mod instance;
mod instance_edit;
mod instance_register;
mod lab;
mod lan;
mod lan_network;
mod log;
mod membership;
mod metrics;
mod notification;
mod ownership;
mod physical_disk;
mod placement;
mod plan;
mod pool;
mod pool_image;
mod pool_move;
mod pool_power;
mod pool_restore;
mod prometheus;
mod protection;
mod record;
mod rehearsal;
mod replication;
mod restore_point;
mod restore_test;
mod revision;
mod revocation;
pub mod schedule;
mod self_test;
mod service;
mod stack;
mod storage;
mod task;
mod timestamp;
mod token;
mod update;
mod ups;
mod user;
mod vm_export;
mod vm_import;
mod waiting_host;
mod web_console;
mod windows;
mod witness;

pub use announcement_changes::AnnouncementChanges;
pub use app::{
    APP_PROJECT_BYTES_MAX, AppContainer, AppFault, AppFaultKind, AppProject, AppSettings, AppStatus,
    DeploymentReport, is_variable_name,
};
pub use app_resources::{AppDefinition, AppResources, PathLocation};
pub use audit::{AuditAction, AuditEntry, AuditPage, AuditQuery};
pub use backup::{
    BACKUP_INTERVAL_HOURS_MAX, BACKUP_RETENTION_MAX, BackupConfig, BackupInfo, BackupLocation,
    BackupProgress, BackupStatus, DesktopTemplates, FailedRestore, HostedRepository, InstanceBackup,
    RecoveryKey, RepositoryCheck, RepositoryDamage, RepositoryStatus, RestoreAllResponse, RestoreBackup,
    RestoreOptions, RestoreRequest, RestoreStatus, StartBackup,
};
pub use backup_files::{
    BACKUP_CHUNK_BYTES, BackupChunk, BackupDownload, BackupEntry, BackupEntryKind, BackupListing,
    BackupListingQuery, BackupSaveProgress, BackupSession, BackupVolume, FileRestore, OpenBackup,
    RestoreBackupFile, StartBackupDownload, VolumeObstacle,
};
pub use backup_job::{
    BACKUP_JOB_NAME_CHARS_MAX, BACKUP_JOBS_MAX, BACKUP_SELECTION_MAX, BackupDestination, BackupJob,
    BackupJobSet, BackupJobSpec, BackupJobStatus, BackupRetention, BackupRun, BackupRunResult,
    BackupSelection, DeletedBackupJob, RecoveryKeyRotation, SetBackupJob,
};
pub use backup_lock::{
    LOCK_DAYS_MAX, LockPoint, LockPointList, LockedBackup, SetTargetLock, TARGET_LOCK_RECORDS,
    TargetLockStatus,
};
pub use backup_target::{
    DeletedRemoteTarget, OffsiteCopy, OffsiteCopyRecord, OffsiteCopyStatus, PresentedHostKey,
    REMOTE_TARGETS_MAX, RemoteTarget, RemoteTargetFailure, RemoteTargetFault, RemoteTargetKey,
    RemoteTargetList, RemoteTargetRecord, RemoteTargetSet, RemoteTargetSpec, RemoteTargetTest, S3Bucket,
    SetRemoteTarget, SftpFolder,
};
pub use batch::{
    BATCH_STEPS_MAX, Batch, BatchAction, BatchStep, BatchStepStatus, DeployApp, DrainPlan, ObjectOnHost,
    StartBatch, TemporarySnapshot,
};
pub use bounds::{Bounds, SPEC_BOUNDS, STOP_DEADLINE_MS, SpecBounds};
pub use certificate::{
    AcmeOrder, CertificateStatus, CertificateWarning, SetCertificate, WEB_CONSOLE_CERTIFICATE,
};
pub use cluster_network::{
    AddressReservation, AnnouncementDigest, ClockReading, ClusterNetworkStatus, ClusterPeer, GossipDigests,
    JoinClusterNetwork, PeerAnnouncement, PeerAnnouncementQuery, PeerLink, PeerState, RemoteInstance,
    TombstoneSet, VirtualIpPort, WiredAddress,
};
pub use container::{
    ContainerHealthCheck, ContainerLog, ContainerLogQuery, ContainerSettings, ContainerState,
    ContainerStatus, Registry, RestartPolicy, is_container_image, is_pullable_image,
};
pub use device::{DeviceBus, DeviceObstacle, DeviceRequest, HostDevice, SharedFolder, SharedFolderMount};
pub use disk_move::{DeleteDisk, DiskMoveStatus, MoveDisk};
pub use disk_snapshot::{
    CloneInstance, Consistency, DISK_SNAPSHOT_NAME_CHARS_MAX, DISK_SNAPSHOTS_MAX, DiskSnapshot, RollBack,
    SAFETY_SNAPSHOT_DAYS, SAFETY_SNAPSHOTS_RESERVED, SCHEDULED_SNAPSHOTS_MAX, SnapshotPolicy,
    SnapshotScheduleStatus, TakeSnapshot,
};
pub use domain::{
    DnsProvider, DnsSettings, DomainSettings, DomainStatus, NameStatus, NameTarget, POOL_DOMAIN_ID,
    PUBLISHED_NAMES_MAX, PublishedName,
};
pub use download::{
    CHUNK_BYTES_MAX, CatalogueImage, DownloadImage, DownloadStep, ImageDownload, ImageFromUpload, UploadChunk,
};
pub use elastic::{Hotplug, MemoryLoan, Overcommit, SizingAdvice, ThinProvisioning};
pub use event::{Event, EventBody, EventCursor, HostSnapshot};
pub use field_versions::{
    Author, ChangedObject, DeletedVersions, Deletion, Field, FieldVersions, MergedByField, OverruledChange,
    apply_deletions, merge_copies,
};
pub use firewall::{
    FIREWALL_COMMENT_CHARS_MAX, FIREWALL_GROUPS_MAX, FIREWALL_PORT_RANGES_MAX, FIREWALL_RULES_MAX, Firewall,
    FirewallAction, FirewallDirection, FirewallHits, FirewallInterface, FirewallProtocol, FirewallRule,
    FirewallState, FirewallStatus, FirewallSyntaxError, GroupFirewall, IpNetwork, SavedGroupFirewall,
    SetFirewall,
};
pub use ha::{EnableHa, FailoverRecord, HaObstacle, HaState, HaStatus};
pub use hardware::{
    BootDevice, BootDeviceKind, CdDrive, ClockBase, CpuTopology, DiskBus, DiskHardware, Firmware, GuestOs,
    Hardware, HardwareConfig, HardwareSupport, NicAttachment, NicHardware, NicModel, NicPciAddress,
    ScsiController,
};
pub use health::{
    ChangedDefault, DefaultChange, Health, NOTIFICATION_TARGET_CHARS_MAX, NamedObject, NotificationTarget,
    Notifications, Problem,
};
pub use history::{
    HistoryTransfer, InstanceEvent, InstanceEventKind, InstanceHistory, InstanceTask, Restoration,
    RestorationSource,
};
pub use host::{
    Capability, CapabilityName, CapabilityState, HardwareVirtualization, HostFirewall, HostInfo, HostUsage,
    NetworkMode, PowerAction, SetHostPower, SetMemoryLimit, UpdateHost,
};
pub use host_interface::{BondMode, HostLink, HostLinkKind, InterfaceChange};
pub use host_replacement::{PendingFailover, RecoverQuorum, ReplaceHost, ReplacementPreview};
pub use image::{Image, ImageOrigin};
pub use incident::{
    AffectedInstance, AffectedState, FailedHostState, INCIDENTS_MAX, Incident, IncidentEvent,
    IncidentEventKind, IncidentNotification, IncidentQuery, NamedHost, RemainingStep, RemainingStepKind,
};
pub use ingress::{
    INGRESS_GATEWAYS_MAX, INGRESS_PORTS_MAX, IngressBackend, IngressBackendStatus, IngressConfig,
    IngressGateway, IngressPort, IngressPortStatus, IngressStatus,
};
pub use instance::{
    Autostart, BootProgress, CloudInitSettings, ConsoleLogin, CreateInstance, DESCRIPTION_CHARS_MAX,
    DeletedInstance, DiskLimit, DiskSpec, Failure, FirstBootProgress, GUEST_STATUS_CHARS_MAX,
    HypervisorChoice, HypervisorRequest, Instance, InstanceSpec, InstanceUsage, NOTE_CHARS_MAX, NetworkLimit,
    NetworkSpec, PortForward, PortForwardSpec, ReinstallInstance, RestoreInstance, RunState, StopInstance,
    StopMode, TAG_CHARS_MAX, TAGS_MAX,
};
pub use instance_register::{LostInstance, Presence, RegisteredInstance, SurvivingReplica};
pub use lab::{
    AssignLab, CaptureLab, ClassLab, LAB_EXTRAS_MAX, LAB_FILE_BYTES_MAX, LAB_SCRIPT_HEADER, Lab, LabAction,
    LabActivity, LabAssignment, LabCapacity, LabCheck, LabCheckOutcome, LabCheckResult, LabCopyState,
    LabFile, LabInstance, LabInstanceState, LabInterface, LabNode, LabResult, LabStudent, LabText,
    SkippedStudent, StudentLab, WithdrawLab,
};
pub use lan::Lan;
pub use lan_network::{
    DEFAULT_LAN, FixedAddress, HostLanNetwork, LAN_NETWORK_RECORDS, LanNetwork, LanNetworkMissing,
    LanNetworkSettings, NamedLanNetwork, SetLanNetwork,
};
pub use log::{LogLevel, LogLine, LogQuery};
pub use membership::{EnterPool, NewMember, RemoveMemberQuery};
pub use metrics::{
    Metric, MetricPoint, MetricSeries, MetricSummary, MetricsHistory, MetricsQuery, MetricsRange,
};
pub use notification::{
    MailEncryption, MailOauth2, MailServer, NOTIFICATION_RECORDS, NOTIFICATION_TARGETS_MAX,
    NotificationSettings, NotificationSeverity, PoolNotificationTarget, SetHeartbeatUrl,
    SetPoolNotificationTarget,
};
pub use ownership::{
    Ancestor, Checkpoint, InstanceReport, Lineage, OwnershipClaim, OwnershipReport, ReplicaReport,
};
pub use physical_disk::{
    AttachDiskStorage, CreateDiskStorage, DataLocations, DiskFinding, DiskToErase, EvacuationAction,
    EvacuationPlan, EvacuationStep, MirrorMember, MirrorMemberState, PhysicalDisk, PhysicalDiskHealth,
    PhysicalDiskState, PhysicalDiskUse, ReplaceMirrorDisk,
};
pub use placement::Placement;
pub use plan::{
    ExecutePlan, MigrationReason, PlanExecution, PlanExecutionState, PlanStep, PlannedMigration,
    PlannedMigrationState, SetPlanPaused,
};
pub use planner::inventory::Architecture;
pub use planner::inventory::{Affinity, AffinityKind, AffinityTarget, Mobility};
pub use planner::{HypervisorKind, ImageState, Mib};
pub use pool::{
    CERTIFICATE_CHARS_MAX, ClusterConfig, ClusterStoreConfig, HOST_NUMBER_MAX, HostSuspension, JoinPool,
    MEMBER_ADDRESSES_MAX, POOL_MEMBERS_MAX, POOL_TEXT_CHARS_MAX, PeerConfig, PoolAutomation, PoolMember,
    PoolMembership, STORE_HOSTS_MAX, STORE_HOSTS_MIN, SetPoolAutomation, VirtualIpStatus,
};
pub use pool_image::{
    IMAGE_CHUNK_BYTES, ImageVersion, OriginFetch, OriginFetchStage, PROXY_RECORD, PeerImage, PoolImage,
    ProxySettings, REGISTRY_RECORDS,
};
pub use pool_move::{
    ARRIVAL_PROTOCOL, ArrivalState, CommitArrival, OpenArrival, PoolArrival, SshEndpoint, StartPoolMove,
};
pub use pool_power::{
    HostPowerStatus, HostShutdown, PoolPowerStatus, PowerSchedule, ShutDownHosts, WakeHosts,
};
pub use pool_restore::{
    BackedUpPool, PlannedRestore, PoolBackupPart, PoolRestorePlan, PoolRestoreRequest, PoolRestoreScope,
    PoolRestoreWarning, PoolRestoreWarningKind, RestoreHost, RestoreStanding, StartedPoolRestore,
};
pub use prometheus::{
    EnableMetricsListener, METRICS_PORT_DEFAULT, MetricsListenerStatus, prometheus_scrape_config,
};
pub use protection::{InstanceProtection, PoolChange, ProtectionLoss, ProtectionPreview, Safeguard};
pub use record::{PoolRecord, RECORD_BYTES_MAX, RecordQuery, RecordSet};
pub use rehearsal::{
    AcceptedRehearsalCopy, ExtendRehearsal, REHEARSAL_LIFETIME_S, RehearsalCopy, RehearsalSource,
    RehearseInstance, is_rehearsal_copy, rehearsal_copy_id, rehearsal_name,
};
pub use replication::{
    InstanceMigration, InstancePresence, InstanceReplication, MigrateInstance, MigrationBlocker,
    MigrationChannel, MigrationPhase, MigrationReadiness, MigrationRequest, MissingFile, MissingFiles,
    OfferedFile, OfferedImage, PrepareMigration, PromoteReplica, PromoteReplicaOptions,
    REPLICATION_MINUTES_DEFAULT, REPLICATION_MINUTES_MAX, REPLICATION_SYNCHRONOUS, ReplicaChunk,
    ReplicaLocation, ReplicaOffer, ReplicationConfig, ReplicationRequest, SharedFiles, StartMirror,
    StoredReplica, SyncState,
};
pub use restore_point::{
    BACKUP_EXPIRY_DAYS_MAX, BackupExpiry, DIVERGED_BACKUP_DAYS, PinRestorePoint, RestorePoint,
    RestorePointList, RetentionReason, sort_backups,
};
pub use restore_test::{
    JobRestoreTests, RESTORE_TEST_BOOT_TIMEOUT_S_MAX, RestoreTest, RestoreTestOutcome, RestoreTestSchedule,
    RestoreTestScheduleSet, RestoreTestStatus, StartRestoreTest,
};
pub use revision::ApiRevision;
pub use revocation::{RevocationReceipt, UNCONFIRMED_HOSTS_HEADER, UnconfirmedCause, UnconfirmedHost};
pub use schedule::{SCHEDULE_INTERVAL_HOURS_MAX, Schedule, ScheduleError};
pub use self_test::{
    CheckKind, CheckOutcome, LinkProbe, SelfTest, SelfTestCheck, SelfTestHost, SkipReason, StartSelfTest,
    is_throwaway, throwaway_id,
};
pub use service::{
    RENTED_SITES_MAX, SCALING_SCHEDULES_MAX, SERVICE_CPU_PERCENT, SERVICE_IDLE_TIMEOUT_S,
    SERVICE_IDLE_TIMEOUT_S_DEFAULT, SERVICE_MEMBERS, SERVICE_REQUESTS_PER_S, SERVICES_MAX, ScalingEvent,
    ScalingReason, ScalingSchedule, Service, ServiceBudget, ServiceMember, ServiceRevision, ServiceScale,
    ServiceSpec, ServiceState, SetService, SitePolicy,
};
pub use stack::{
    PlannedMember, ROLE_SECRETS_MAX, Role, RoleState, RoleTemplate, STACK_ROLES_MAX, STACK_TEMPLATE_VERSION,
    SetStack, StackPlan, StackTemplate,
};
pub use storage::{
    AddStorage, AttachCeph, CephHealth, CephHealthCheck, CephHealthStatus, CephStorage, MountShare,
    ReplaceCephKey, STORAGES_MAX, SetDefaultStorage, ShareProtocol, Storage, StorageKind, StorageState,
};
pub use task::{
    PooledTask, TASK_RETENTION_DAYS, TASK_STEPS_MAX, TASKS_MAX, Task, TaskKind, TaskState, TaskStep,
    TaskStepKind, TaskTarget,
};
pub use timestamp::Timestamp;
pub use token::{
    CreateToken, CreatedToken, NameClaim, ON_BEHALF_HEADER, PoolEvent, PoolEventBody, PoolToken, PooledHost,
    PooledInstance, TOKEN_GROUPS_MAX, TOKENS_MAX, TokenRight,
};
pub use update::{
    AgentPackageFormat, HostUpdatePreview, HostUpdateProgress, HostUpdateStatus, RollingUpdate,
    RollingUpdateOptions, StartUpdateOperation, UpdateAction, UpdateOperation, UpdatePreview, UpdateStep,
};
pub use ups::{NUT_PORT, SetUps, UpsSettings, UpsState, UpsStatus};
pub use user::{
    CHARGED_GROUP_HEADER, HostCharges, POOL_API_PREFIX, Quota, QuotaCharge, QuotaUsage, RemovedUser,
    SavedUser, SecretDigest, SetUsers, USER_NAME_CHARS_MAX, USER_TEXT_CHARS_MAX, USERS_MAX, User, UserRecord,
    UserRole, UserSet, UserSpec, UserStatus,
};
pub use vm_export::{
    EXPORT_CHUNK_BYTES, EXPORT_RETENTION_HOURS, ExportCaveat, ExportChunk, ExportFile, ExportFormat,
    ExportProgress, ExportStage, InstanceExport, StartExport,
};
pub use vm_import::{
    AfterImport, CHECKPOINT_REFUSAL, ImportChunk, ImportEffect, ImportKey, ImportNote, ImportSource,
    ImportSourceKind, ImportTopic, SourceServer, SourceVm, StartImport, UploadedFile, VmFormat,
    is_checkpoint_of,
};
pub use waiting_host::{
    ConsoleInvitation, HardwareCheck, HardwareCheckKind, HardwareOutcome, HardwareReport, HostInstallation,
    InstalledNetwork, OnboardHost, STICK_CHUNK_BYTES, STICK_DISK_SIZE_MIN, STICK_LOGIN, StickChunk,
    StickImage, WaitingHost, WaitingHostAccess, WaitingHostDetails, WaitingProblem, WaitingStage,
};
pub use web_console::{
    LdapSettings, OidcSettings, RefusedIdentity, SESSION_TOKEN_PREFIX, SessionOrigin, SignInMethod,
    StartedSession, WebConsoleConfig, WebConsoleProxy, WebConsoleSettings, WebConsoleStatus, WebSession,
};
pub use windows::{VIRTIO_WIN_IMAGE, WindowsSetup, windows_spec};
pub use witness::{InviteWitness, WitnessContainer, WitnessInvitation, WitnessState, WitnessStatus};

/// The version of the API's contract, as [`CONTRACT_HEADER`] states it.
pub const CONTRACT: u32 = 2;

/// Header that the client and the agent both send, and neither reads. Release 0.4.0 needs it: without it, its agent
/// strips its responses, and its clients refuse to send most settings of an instance.
pub const CONTRACT_HEADER: &str = "millpond-api";

/// Version of the routes. The desktop app refuses a host with a different major version.
pub const API_VERSION: &str = "1.0";

/// Maximum size of a request body, in bytes.
pub const BODY_BYTES_MAX: usize = 256 * 1024;

/// Amount of console history that is replayed to a new viewer, in bytes.
pub const CONSOLE_REPLAY_BYTES: usize = 64 * 1024;

/// Path below which the agent's socket reaches the other hosts of the pool: `/hosts/{id}/v1/...`.
pub const HOSTS_PREFIX: &str = "/hosts";

/// Header that carries the request ID from the UI to the agent's log.
pub const REQUEST_ID_HEADER: &str = "x-request-id";

/// `Upgrade` protocol of a serial console connection.
pub const CONSOLE_PROTOCOL: &str = "millpond-console";

/// `Upgrade` protocol of a graphical screen connection.
pub const SCREEN_PROTOCOL: &str = "millpond-screen";

/// `Upgrade` protocol of a session that runs a command in a guest, or copies a file.
pub const GUEST_SESSION_PROTOCOL: &str = "millpond-guest-session";

/// `Upgrade` protocol of a live migration stream.
pub const MIGRATION_PROTOCOL: &str = "millpond-guest";
