//! The contract between the UI and the Rust backend, used over both Tauri IPC and HTTP.
//!
//! The UI sends a [`Command`](crate::commands::Command) and receives a JSON value or a [`CommandError`].
//! The backend also pushes [`UiEvent`]s. TypeScript versions of these types are generated into `ui/src/api/generated`;
//! a test fails if they are out of date.

mod account;
mod backups;
mod batch;
mod checklist;
mod command;
mod host_outcome;
mod metrics;
mod plan;
mod pool_view;
mod pools;
mod portal;
mod prometheus;
mod provisioning;
mod tasks;
mod users;
mod vm_import;

pub use account::{
    AccountChange, AccountOverview, Challenge, PasskeySummary, SignInOptions, SignInOutcome, SignInProof,
    TotpSetup,
};
pub use agent_install::{HostProbe, InstallMethod, InstallPlan, InstallPrivileges, OtherRuntime};
pub use backups::{BackupAction, BackupActionResult, BackupSessionRef, RestoredPool};
pub use batch::{
    BatchOutcome, BatchPreview, InstanceBatch, PurgeTarget, RehearsalPreviewCopy, ReplicationTarget,
    RestoreTarget,
};
pub use checklist::{ChecklistItem, ChecklistObstacle, ChecklistState, ChecklistStep};
pub use command::{
    ActivityPage, AddHostOutcome, AddHostRequest, CommandError, DefaultLogin, ExportTarget, InitialState,
    InstanceAction, InstanceRequest, InstanceUpdate, LoginChallenge, LoginCredentials, LoginPrompt,
    MemberUpdate, MigrationAction, PlanAction, PortTunnel, RecycleBinItem, SavedFile, SnapshotAction,
    StorageAction, TextFile, UninstallOutcome, UninstallRequest, UnknownHostKey,
};
pub use host_outcome::HostOutcome;
pub use metrics::{ChartKind, ChartStyle, MetricsChart};
pub use plan::{
    GeneratedPlan, HostFailureReport, HypotheticalHost, ManualMigration, PlanRequest, PlanValidity, PoolEdit,
    ReserveViolation,
};
pub use pool_ops::classes::{
    ClassSettings, RosterFile, RosterProblem, Student, StudentInstance, WithheldSetting,
};
pub use pool_ops::recovery::{
    BackupGap, BackupObstacle, BackupProof, DataLoss, Fallback, HostRecovery, InstanceRecovery, KeyGap,
    RecoveryFix, RecoveryGap, RecoveryOutcome, StorageLoss,
};
pub use pool_view::{
    ActivityEntry, ActivityKind, ConnectionState, FileUpload, HostAddress, PlacedInstance, PoolDelta,
    PoolHost, PoolSnapshot, ReleaseInfo, Settings, Template, ThemeChoice, UiEvent, UploadOutcome, ViewMode,
};
pub use pools::{PoolMoveTarget, PoolPlacement, PoolPlacementHost, PoolSummary};
pub use portal::{
    PortalAction, PortalImage, PortalInstance, PortalOverview, PortalSize, SessionGrant, SessionScope,
};
pub use prometheus::{HostMetricsListener, MetricsListeners};
pub use provisioning::{
    HostSuggestion, InstallConfirmation, InstallProposal, InstallStatus, InstallStep, SuggestionSource,
    UploadedPackage,
};
pub use tasks::{PlacedTask, TaskAction, TaskList};
pub use users::{ClassPlan, ClassPreview, Enrollment, QrSymbol, UserDirectory};
pub use vm_import::{
    ImportOutcome, ImportPlacementRequest, ImportUpload, LocalVmFile, LocalVmFiles, PlacedImport,
    PlannedImport, SavedImportServer,
};
