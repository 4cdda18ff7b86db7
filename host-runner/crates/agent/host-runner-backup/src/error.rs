//! Errors of backup and restore operations, and their mapping to API errors.

use std::path::PathBuf;

use api::{
    ApiError, BACKUP_INTERVAL_HOURS_MAX, BACKUP_JOBS_MAX, ErrorCode, Mib, REMOTE_TARGETS_MAX, Timestamp,
};
use uuid::Uuid;

use super::diagnostics::ResticDiagnostics;
use super::remote::RemoteError;
use crate::host::{HostError, MergeConfigError};
use crate::replication::ReplicationError;
use crate::sys::blocking::BlockingTaskError;
use crate::sys::fs::FileError;

/// Why a backup, check or restore failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("restic is not installed on this host")]
    ResticNotInstalled,
    #[error("restic failed: {reason}")]
    Restic {
        /// Summary of restic's error output.
        reason: String,
    },
    #[error("cannot read the backup: {reason}")]
    Unreadable { reason: String },
    /// A check or a restore found damage.
    #[error("the backup repository is damaged: {reason}")]
    Damaged { reason: String },
    /// The settings file cannot be read; the error has the cause and the remedy.
    #[error("backups are suspended: {}", .0.message)]
    SettingsUnreadable(Box<ApiError>),
    #[error("backups are not enabled on this host")]
    Disabled,
    #[error("backup job {id} does not exist or was deleted")]
    NoSuchJob { id: Uuid },
    #[error("cannot create the backup job: a pool has at most {BACKUP_JOBS_MAX}; delete one first")]
    TooManyJobs,
    #[error(
        "cannot use {target} on this host both as one job's target and for another's off-site copy, because \
         each would prune the other's backups; give one of them another target or folder"
    )]
    TargetIsAlsoOffsite { target: String },
    #[error("cannot back up {name}: no backup job has a target for this host; create a job first")]
    NoTarget { name: String },
    #[error("cannot back up {name}: it has no disk")]
    NoDisks { name: String },
    #[error("cannot back up {name}: another backup of it is queued or running; wait for that task")]
    BackupInProgress { name: String },
    #[error(
        "cannot keep hourly or latest backups: {host} does not respond, and an older agent there would prune them; start or remove that host"
    )]
    RetentionUnconfirmed { host: String },
    /// A run was closed while the instance was still queued.
    #[error("not backed up in this run: the job was paused or rescheduled, or its next run began")]
    RunEnded,
    #[error("cannot restore backup {backup}: it was removed, or is unreadable; choose another one")]
    NoSuchBackup { backup: String },
    #[error("restore point {backup} does not exist or was deleted")]
    NoSuchRestorePoint { backup: String },
    #[error("cannot delete restore point {backup}: it is pinned; unpin it first")]
    Pinned { backup: String },
    #[error(
        "cannot open the backup: the pool lacks the password of {host}'s repository; enter the recovery key"
    )]
    NeedsRecoveryKey { host: String },
    #[error(
        "cannot delete the restore point: the pool lacks the password of {host}'s repository; update that host, or remove it from the pool and list its backups with the recovery key"
    )]
    UnmanagedRepository { host: String },
    /// The data does not fit on the chosen storage, or on any if none was chosen.
    #[error(
        "cannot restore to storage {storage}: needs {needed}, {free} usable; free some space or choose another storage"
    )]
    InsufficientSpace {
        /// The candidate with the most free space.
        storage: String,
        needed: Mib,
        /// Free space less the reserve.
        free: Mib,
    },
    #[error(
        "cannot unpack the backup: needs {needed} on the host's own disk, {free} usable; free some space or close another backup"
    )]
    InsufficientScratchSpace { needed: Mib, free: Mib },
    /// The disks of a migrating instance cannot be snapshotted.
    #[error(
        "cannot back up {name} while it is migrating; the destination host backs it up on arrival if backups are set up there"
    )]
    Migrating { name: String },
    #[error(
        "cannot back up {name} here: it may have failed over to another host; restore this host's connection to the cluster network"
    )]
    MayHaveFailedOver { name: String },
    /// A user cancelled the backup's task.
    #[error("the backup was cancelled")]
    Cancelled,
    /// The target host rejected a request or is unreachable.
    #[error("cannot access the backup repository on the target host: {cause}")]
    TargetHostRequest { cause: String },
    #[error("directory {dir} does not exist on this host")]
    DirectoryNotFound { dir: String },
    #[error("nothing is mounted at {dir} on this host; mount the disk or share, or choose another folder")]
    NotMounted { dir: String },
    #[error("the host-runner user on this host has no permission to write to {dir}")]
    PermissionDenied { dir: String },
    /// The target directory no longer contains the repository.
    #[error("no backup repository at {}; check that its disk is attached or its share is mounted", path.display())]
    RepositoryMissing { path: PathBuf },
    /// The target host or the remote target no longer has the repository.
    #[error("the backup repository no longer exists on {host_name}")]
    RemoteRepositoryMissing { host_name: String },
    #[error("the backup target is not responding")]
    TargetUnresponsive,
    /// An S3 or SFTP target rejected a request or is unreachable.
    #[error("cannot use backup target {target}: {error}")]
    Remote { target: String, error: Box<RemoteError> },
    #[error("backup target {id} was deleted, or has not reached this host yet")]
    NoSuchTarget { id: Uuid },
    #[error("cannot create the backup target: a pool has at most {REMOTE_TARGETS_MAX}; delete one first")]
    TooManyTargets,
    #[error("cannot save backup job {name}: another job has this name")]
    JobNameTaken { name: String },
    #[error("cannot save backup target {name}: another target has this name")]
    TargetNameTaken { name: String },
    #[error("cannot {operation} backup target {target}: {user} uses it; give the job another target first")]
    TargetInUse {
        operation: &'static str,
        target: String,
        user: String,
    },
    #[error("backup target {target} is not on S3, so it has no locks; use the server's snapshots instead")]
    NotABucket { target: String },
    #[error(
        "cannot lock backups on {target}: its bucket does not have Object Lock; enable it, or create a bucket with it"
    )]
    ObjectLockUnavailable { target: String },
    #[error(
        "cannot lock backups on {target}: its storage accepts Object Lock but does not enforce it; choose another storage"
    )]
    LockNotEnforced { target: String },
    #[error(
        "cannot lock backups on {target}: its bucket has a default retention in governance mode, which the storage does not \
         let the pool replace; remove the default retention"
    )]
    GovernanceDefault { target: String },
    /// A lock that ends by a wrong clock could last for years.
    #[error(
        "cannot lock backups on {target}: its storage's clock shows {storage_time:.0}, but this host trusts {host_time:.0}; \
         correct the clock that is wrong, or wait a day if this host's has just been corrected"
    )]
    LockClockSkew {
        target: String,
        storage_time: jiff::Timestamp,
        host_time: jiff::Timestamp,
    },
    #[error("cannot lock backups on {target}: the repository kept changing; it is tried again shortly")]
    RepositoryBusy { target: String },
    #[error(
        "{host}'s repository on {target} has been deleted; assume an attack, and restore what you need as of an earlier \
         date before its locks end on {}", format_time(*until)
    )]
    LockedRepositoryDeleted {
        target: String,
        host: String,
        until: Timestamp,
    },
    #[error(
        "files in {host}'s repository on {target} are missing or were overwritten; those that were locked stay locked, \
         and can be restored as of a date; unless you know the cause, assume an attack"
    )]
    LockedRepositoryAltered { target: String, host: String },
    #[error(
        "someone has deleted or overwritten this host's password or settings on {target}; the host has repaired that; \
         assume an attack, replace the access key, and save the target or its lock to dismiss this"
    )]
    RecoveryFilesAltered { target: String },
    #[error(
        "the backups on the target have been deleted, but locked ones remain; restore as of an earlier date"
    )]
    OnlyLockedBackups,
    #[error("backup target {target} has no lock point that old; its first is from {}", format_time(*first))]
    NoLockPointThen { target: String, first: Timestamp },
    #[error("backup target {target} has no lock points: it was never locked, or has another prefix")]
    NoLockPoints { target: String },
    #[error(
        "the lock point of {} is damaged, gone, or from a newer version; choose another date", format_time(*taken_at)
    )]
    LockPointUnreadable { taken_at: Timestamp },
    #[error("an earlier state of a backup target cannot be changed or repaired")]
    LockPointReadOnly,
    #[error("cannot copy the backups to the repository that they are in; choose another off-site target")]
    OffsiteIsPrimary,
    #[error(
        "that target has the off-site copies of job {job}; first extend the job's retention, which would \
         apply to those copies, and disable its off-site copy"
    )]
    PrimaryIsOffsite { job: String },
    #[error("cannot copy this host's backups to this host; choose another off-site target")]
    OffsiteIsThisHost,
    #[error(
        "the off-site copy is damaged, and is not pruned: {reason}; give the job another off-site target, or repair the copy with restic"
    )]
    OffsiteDamaged { reason: String },
    #[error("cannot retry the off-site copy: this host no longer makes it; dismiss the task")]
    NoOffsiteCopy,
    /// A field of the request is invalid.
    #[error("{field} {rule}")]
    InvalidField {
        field: &'static str,
        /// The requirement, worded to follow the field name.
        rule: String,
    },
    /// The recovery key is malformed, or does not decrypt the repository password.
    #[error("{0}")]
    RecoveryKey(String),
    #[error("no matching backups found")]
    NoBackups,
    /// This host has only a replica of the instance.
    #[error(
        "cannot restore in place: this host holds only a replica of the instance; restore it on the host that runs it, or as a new instance. If that \
         host has failed, promote the replica first"
    )]
    OwnedByAnotherHost,
    #[error("another restore is in progress; wait for it to finish")]
    RestoreInProgress,
    /// The agent exited repeatedly during one restore, which may be the cause.
    #[error("restore aborted: host-runner exited {interruptions} times while it was in progress")]
    RestoreInterrupted { interruptions: u32 },
    #[error("cannot test a restore of {name}: this host has no backup of it; back it up first")]
    NothingToTest { name: String },
    #[error(
        "the restored guest did not come up within {timeout_s} s, although this instance is known to signal readiness; see its console output"
    )]
    GuestNotReady { timeout_s: u64 },
    #[error("the restored guest did not come up: {how}")]
    GuestStopped { how: String },
    #[error("cannot boot the restored system as a microVM: {reason}")]
    NoKernel { reason: String },
    #[error("the guest of the previous restore test does not exit; check the host's disks")]
    TestGuestRemains,
    #[error("the restore test waits for a restore that is in progress")]
    RestoreHasPriority,
    /// The backup's group had firewall rules, and this pool uses a group of that name without any.
    #[error(
        "cannot restore the instance: its group {group} had firewall rules, but in this pool that group has other instances and no rules; set the group's rules first, or confirm that it has none with `millpondctl firewall clear group:{group}`"
    )]
    GroupWithoutFirewall { group: String },
    #[error("cannot restore the firewall rules of the instance's group: {}", .0.message)]
    GroupFirewallNotStored(Box<ApiError>),
    #[error("the saved settings are damaged, or were written by a newer version; update this host")]
    UnreadablePart,
    #[error("{}; add each where it is available", causes.join("; "))]
    StoragesNotAdded { causes: Vec<String> },
    #[error(
        "cannot restore the settings on {host}: {cause}; correct that and restore the pool again, or restore only the instances"
    )]
    SettingsNotRestored { host: String, cause: String },
    #[error("the host already has {name}, or a replica of it")]
    AlreadyPresent { name: String },
    /// Another component or host has refused, as when a quota does not admit the instance.
    #[error("{}", .0.message)]
    Refused(Box<ApiError>),
    #[error(transparent)]
    Host(#[from] HostError),
    #[error(transparent)]
    ClusterConfig(#[from] MergeConfigError),
    /// The disks cannot be read, or no instance can be created from them.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    BlockingTask(#[from] BlockingTaskError),
}

fn format_time(time: Timestamp) -> String {
    time.0.strftime("%F %T UTC").to_string()
}

impl From<ApiError> for BackupError {
    fn from(error: ApiError) -> Self {
        Self::Refused(Box::new(error))
    }
}

impl BackupError {
    /// Returns the error for a failed restic process.
    pub(super) fn restic(failure: &ResticDiagnostics) -> Self {
        Self::Restic {
            reason: failure.reason(),
        }
    }

    /// Returns whether another restic process has locked the repository.
    pub(super) fn is_locked(&self) -> bool {
        matches!(self, Self::Restic { reason } if reason.contains("already locked"))
    }

    /// Returns the error for a backup interval that is out of range.
    pub fn invalid_interval() -> Self {
        Self::InvalidField {
            field: "every_hours",
            rule: format!("must be between 1 and {BACKUP_INTERVAL_HOURS_MAX}"),
        }
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        let with_remedy = |remedy: &str| {
            ApiError::new(ErrorCode::BackupFailed, format!("{message}; {remedy}")).with("remedy", remedy)
        };
        let because = |why: &str| ApiError::new(ErrorCode::BackupFailed, message.clone()).with("why", why);
        let taken = |name: &str, why: &str| {
            ApiError::new(ErrorCode::NameTaken, message.clone())
                .with("name", name)
                .with("why", why)
        };
        match self {
            Self::JobNameTaken { name } => taken(name, "backup_job"),
            Self::TargetNameTaken { name } => taken(name, "backup_target"),
            Self::ResticNotInstalled => {
                with_remedy(crate::sys::packages::install_remedy!("install it:", "restic"))
            }
            Self::PermissionDenied { .. } => with_remedy(
                "choose a dedicated directory for this host's backups that is writable by that user",
            ),
            Self::Remote { error, .. } => with_remedy(error.remedy()),
            Self::InvalidField { field, .. } => {
                ApiError::new(ErrorCode::OutOfRange, message).with("field", *field)
            }
            Self::InsufficientSpace {
                storage,
                needed,
                free,
            } => ApiError::new(ErrorCode::InsufficientDisk, message)
                .with("storage", storage.as_str())
                .with("needed_mib", *needed)
                .with("free_mib", *free),
            Self::Replication(error) => error.to_api(),
            Self::Refused(error) => ApiError::clone(error),
            Self::File(error) => error.to_api(),
            Self::RestoreInProgress => {
                ApiError::new(ErrorCode::WrongState, message).with("action", "restore")
            }
            Self::Migrating { .. } => {
                ApiError::new(ErrorCode::BackupFailed, message).with("why", "migrating")
            }
            Self::Pinned { .. } => ApiError::new(ErrorCode::WrongState, message).with("action", "delete"),
            Self::ObjectLockUnavailable { .. } => because("no_object_lock"),
            Self::LockNotEnforced { .. } => because("lock_not_enforced"),
            Self::GovernanceDefault { .. } => because("governance_default"),
            Self::LockClockSkew { .. } => because("lock_clock_skew"),
            Self::LockedRepositoryAltered { .. } => because("repository_altered"),
            Self::RecoveryFilesAltered { .. } => because("recovery_files_altered"),
            Self::OnlyLockedBackups => because("only_locked_backups"),
            Self::LockedRepositoryDeleted { until, .. } => {
                because("repository_deleted").with("until", format_time(*until))
            }
            Self::NoLockPointThen { first, .. } => {
                because("no_lock_point").with("first", format_time(*first))
            }
            Self::Cancelled => ApiError::new(ErrorCode::Cancelled, message),
            Self::BlockingTask(_) => ApiError::new(ErrorCode::Internal, message),
            _ => ApiError::new(ErrorCode::BackupFailed, message),
        }
    }
}
