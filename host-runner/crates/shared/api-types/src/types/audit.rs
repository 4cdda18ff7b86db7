//! Audit log of a host.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};

use super::Timestamp;

/// An operation recorded in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AuditAction {
    /// Create or update an instance.
    InstanceSet,
    /// Start an instance.
    InstanceStart,
    /// Stop an instance.
    InstanceStop,
    /// Restart an instance.
    InstanceRestart,
    /// Reinstall an instance.
    InstanceReset,
    /// Delete an instance.
    InstanceDelete,
    /// Open a serial console.
    ConsoleOpen,
    /// Open a graphical screen.
    ScreenOpen,
    /// Run a command in a guest, or copy a file to or from it.
    GuestSessionOpen,
    /// Deploy an app's Compose project.
    AppDeploy,
    /// Read an app's Compose project and its secrets.
    AppRead,
    /// Update an app's images.
    AppUpdate,
    /// Change how an app is updated.
    AppConfigure,
    /// Read a console password.
    ConsoleLogin,
    /// Change the firewall rules of an instance or a group.
    FirewallSet,
    /// Merge another host's version of a group's firewall rules.
    FirewallMerge,
    /// Take a snapshot.
    SnapshotTake,
    /// Delete a snapshot.
    SnapshotDelete,
    /// Roll an instance back to a snapshot.
    SnapshotRevert,
    /// Clone an instance from a snapshot.
    SnapshotClone,
    /// Start a copy of an instance in a rehearsal.
    RehearsalCopy,
    /// Extend a rehearsal.
    RehearsalExtend,
    /// Create or change a snapshot schedule.
    SnapshotScheduleSet,
    /// Disable a snapshot schedule.
    SnapshotScheduleDisable,
    /// Enable or reconfigure replication.
    CopyKeep,
    /// Disable replication.
    CopyEnd,
    /// Migrate an instance.
    InstanceMove,
    /// Cancel a migration.
    MoveCancel,
    /// Move an instance to another pool.
    PoolMoveStart,
    /// Abandon a move to another pool.
    PoolMoveAbandon,
    /// Let another pool deliver an instance.
    PoolArrivalOpen,
    /// Abort the delivery of an instance from another pool.
    PoolArrivalAbort,
    /// Promote a replica.
    CopyStart,
    /// Delete a replica.
    CopyRemove,
    /// Enable or reconfigure backups.
    BackupsKeep,
    /// Disable backups.
    BackupsEnd,
    /// Run backups immediately.
    BackupsRun,
    /// Generate a recovery key.
    BackupsKey,
    /// List backups.
    BackupsFind,
    /// Restore from a backup.
    BackupsRestore,
    /// Open a backup to browse its files.
    BackupBrowse,
    /// Download a file or a folder from a backup.
    BackupDownload,
    /// Restore a file or a folder from a backup into its instance.
    BackupFileRestore,
    /// Check the backup repository.
    BackupsCheck,
    /// Remove damaged backups.
    BackupsRemoveDamaged,
    /// Give up a lost instance.
    InstanceGiveUp,
    /// Set or confirm the expiry rule of backups.
    BackupExpirySet,
    /// Pin or unpin a restore point.
    RestorePointPin,
    /// Delete a restore point.
    RestorePointDelete,
    /// Create or change a backup job.
    BackupJobSet,
    /// Delete a backup job.
    BackupJobDelete,
    /// Run a backup job manually.
    BackupJobRun,
    /// Merge another host's backup jobs.
    BackupJobsMerge,
    /// Create or change a remote backup target.
    BackupTargetSet,
    /// Delete a remote backup target.
    BackupTargetDelete,
    /// Lock the backups on a target, change the length of the lock, or stop locking.
    BackupTargetLock,
    /// Test the connection to a remote backup target.
    BackupTargetTest,
    /// Exchange the remote backup targets and their secrets with another host.
    BackupTargetsExchange,
    /// Set or disable the off-site copy of a backup job.
    OffsiteCopySet,
    /// Start a restore test.
    RestoreTestStart,
    /// Set, disable or merge restore test schedules.
    RestoreTestSchedule,
    /// Execute a plan.
    PlanBegin,
    /// Pause or resume a plan.
    PlanSteer,
    /// Cancel a plan.
    PlanEnd,
    /// Start a batch. Each of its steps is recorded too, on the host that it changes.
    BatchStart,
    /// Restore an instance from the recycle bin.
    DeletedRestore,
    /// Permanently remove an instance from the recycle bin.
    DeletedRemove,
    /// Download an image.
    ImageFetch,
    /// Cancel an image download.
    ImageCancel,
    /// Delete an image.
    ImageRemove,
    /// Let all users use an image.
    ImageShare,
    /// Make an image private.
    ImageUnshare,
    /// Change the settings of a container registry.
    RegistryChange,
    /// Remove the settings of a container registry.
    RegistryRemove,
    /// Add a storage pool.
    StorageAdd,
    /// Remove a storage pool.
    StorageRemove,
    /// Replace the key of a Ceph storage pool.
    StorageKeyReplace,
    /// Set or remove the pool's proxy.
    ProxyChange,
    /// Add or change a LAN network.
    LanNetworkSet,
    /// Remove a LAN network.
    LanNetworkRemove,
    /// Change a host's bonds, bridges or addresses.
    InterfaceChange,
    /// Install a waiting PC, and add it to the pool.
    HostOnboard,
    /// Erase physical disks for a storage pool.
    DiskErase,
    /// Start or end the evacuation of a storage pool.
    StorageEvacuate,
    /// Start or stop draining the host.
    HostChange,
    /// Enable or reconfigure an ingress gateway.
    DoorOpen,
    /// Disable an ingress gateway.
    DoorClose,
    /// Suspend, reboot or power off the host.
    HostPower,
    /// Start a rolling update.
    RollingUpdateStart,
    /// Upgrade the host's packages or agent, or reboot it, for a rolling update.
    HostUpdate,
    /// Set the UPS that the host monitors.
    UpsSet,
    /// Enabled or changed the web console.
    WebConsoleSet,
    /// Disabled the web console.
    WebConsoleDisable,
    /// Let a removed user of single sign-on sign in again.
    IdentityAdmit,
    /// Signed in to the web console.
    SignIn,
    /// Ended a session of the web console.
    SignOut,
    /// Changed a user's passkeys or password.
    CredentialsSet,
    /// Ordered or uploaded a certificate.
    CertificateSet,
    /// Removed a certificate.
    CertificateRemove,
    /// Set or removed the pool's power schedule.
    PowerScheduleSet,
    /// Woke all hosts.
    PoolWake,
    /// Shut down several hosts together.
    PoolShutdown,
    /// Saved a lab from a file or a group.
    LabSave,
    /// Deleted a lab.
    LabDelete,
    /// Gave a class a lab.
    LabAssign,
    /// Deleted a class's copies of a lab.
    LabWithdraw,
    /// Checked, reset or changed a student's copy of a lab.
    LabAction,
    /// Set the pool's domain.
    DomainSet,
    /// Removed the pool's domain.
    DomainRemove,
    /// Published a name, or changed its target or who can reach it.
    NamePublish,
    /// Withdrew a name.
    NameUnpublish,
    /// Disable UPS monitoring.
    UpsDisable,
    /// Join the cluster network.
    HostLink,
    /// Leave the cluster network.
    HostUnlink,
    /// Join a pool.
    PoolJoin,
    /// Add a host to the pool.
    MemberAdd,
    /// Remove a host from the pool.
    MemberRemove,
    /// Start to replace another host.
    HostReplace,
    /// Start a new cluster store without the failed voting hosts.
    QuorumRecover,
    /// Start a self-test.
    SelfTestStart,
    /// Withhold heartbeats for a failover drill.
    FailoverDrill,
    /// Issue the join code of a witness container.
    WitnessInvite,
    /// Remove the witness container.
    WitnessRemove,
    /// Set or clear the notification target.
    NotificationsSet,
    /// Send a test notification.
    NotificationsTest,
    /// Read the full notification target.
    NotificationsRead,
    /// Enable the metrics listener, or change its address.
    MetricsListenerEnable,
    /// Disable the metrics listener.
    MetricsListenerDisable,
    /// Enable HA.
    FailoverBegin,
    /// Disable HA.
    FailoverEnd,
    /// Configure automatic rebalancing, power saving or the virtual IP.
    UpkeepSet,
    /// Create an API token.
    TokenCreate,
    /// Revoke an API token.
    TokenRevoke,
    /// Create or update users.
    UsersSet,
    /// Remove a user.
    UserRemove,
    /// Issue a new personal secret.
    UserSecret,
    /// Merge another host's users.
    UsersMerge,
    /// Create or update a service.
    ServiceSet,
    /// Scale a service.
    ServiceScale,
    /// Delete a service.
    ServiceEnd,
    /// Create or update a stack.
    StackSet,
    /// Delete a stack.
    StackEnd,
    /// Export an instance.
    ExportStart,
    /// Delete an export.
    ExportDelete,
    /// Cancel or dismiss a task.
    TaskDelete,
    /// Retry a task.
    TaskRetry,
    /// List the VMs of an import source.
    ImportScan,
    /// Import a VM.
    ImportStart,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An entry in a host's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AuditEntry {
    /// Time of the request, by the host's clock.
    pub at: Timestamp,
    /// The caller's user name on the host at that time.
    pub login: String,
    /// The requested operation.
    pub action: AuditAction,
    /// Name of the affected instance, service, stack, token, image or storage pool.
    pub subject: Option<String>,
    /// Whether the request succeeded or was accepted for processing.
    pub accepted: bool,
    /// ID of the request in the agent's log.
    pub request_id: String,
}

/// Query parameters of the routes that read an audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// The `earlier` cursor of a previous page. Omit it to get the newest entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

/// A page of a host's audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AuditPage {
    /// Entries, newest first.
    pub entries: Vec<AuditEntry>,
    /// Cursor for the page of older entries. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub earlier: Option<String>,
}
