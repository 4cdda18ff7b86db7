//! Contract types for configuring backups and restoring from them.

use std::collections::BTreeMap;

use api::{
    ApiError, BackupDestination, BackupExpiry, BackupJobSpec, BackupRun, BackupStatus, OffsiteCopy,
    PoolRestoreRequest, RemoteTargetKey, RemoteTargetTest, RestoreOptions, RestorePointList, RestoreTest,
    Schedule, SetRemoteTarget,
};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use super::{BackupObstacle, HostOutcome};

/// A backup that is open for browsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct BackupSessionRef {
    /// The host that reads the backup.
    pub host: Uuid,
    /// Session ID, chosen by the UI.
    pub id: Uuid,
}

/// An operation on a host's backups, or on the pool's backup jobs by way of that host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum BackupAction {
    /// Returns the backup status without changing anything.
    #[serde(rename = "look")]
    GetStatus,
    /// Replaces the recovery key on all hosts that have backups enabled, for example if the user no longer
    /// has it.
    #[serde(rename = "new_key")]
    RotateKey,
    /// Backs up every instance now.
    Run,
    /// Backs up one of the host's instances now, to the target of any job.
    BackUpInstance {
        instance: Uuid,
        target: BackupDestination,
    },
    /// Retries the failed backups now.
    Retry,
    /// Creates or changes a job of the pool. The host tests a new target first, if it has a selected instance.
    SaveJob { id: Uuid, spec: BackupJobSpec },
    /// Deletes a job of the pool. Its backups expire by the pool's rule.
    DeleteJob { id: Uuid },
    /// Runs a job on all hosts now.
    RunJob { id: Uuid },
    /// Lists the host's part of a job's runs.
    ListRuns { id: Uuid },
    /// Creates or changes a remote target of the pool.
    SaveTarget { id: Uuid, target: Box<SetRemoteTarget> },
    /// Deletes a remote target of the pool and retains its backups.
    DeleteTarget { id: Uuid },
    /// Locks the backups on an S3 target for a number of days, or stops locking them.
    SetTargetLock {
        id: Uuid,
        #[serde(default)]
        #[ts(optional)]
        days: Option<u16>,
    },
    /// Tests the host's connection to a remote target, without saving the settings.
    TestTarget { id: Uuid, target: Box<SetRemoteTarget> },
    /// Returns the public key of an SFTP target, which need not exist yet.
    GetTargetKey { id: Uuid },
    /// Sets the off-site copy of a job, or disables it.
    SetOffsiteCopy {
        job: Uuid,
        #[serde(default)]
        #[ts(optional)]
        copy: Option<OffsiteCopy>,
    },
    /// Queues a restore test of one of the host's instances.
    TestRestore { instance: Uuid },
    /// Lists the results of an instance's restore tests on all hosts.
    ListRestoreTests { instance: Uuid },
    /// Schedules the restore tests of a job, or disables them.
    ScheduleRestoreTests {
        job: Uuid,
        #[serde(default)]
        #[ts(optional)]
        schedule: Option<Schedule>,
    },
    /// Lists the pool's restore points as the host knows them.
    ListRestorePoints,
    /// Pins or unpins a restore point.
    PinRestorePoint { backup: String, is_pinned: bool },
    /// Deletes a restore point.
    DeleteRestorePoint { backup: String },
    /// Sets and confirms the pool's expiry rule.
    SetExpiry { expiry: BackupExpiry },
    /// Verifies all data in the host's repositories and repairs any damage.
    Check,
    /// Removes backups that cannot be restored.
    RemoveDamaged,
    /// Restores an instance.
    Restore {
        #[serde(rename = "order")]
        request: RestoreOptions,
    },
    /// Retries the restores that failed last time.
    #[serde(rename = "again")]
    RetryRestore,
    /// Restores a pool's settings and instances, as its preview has shown.
    RestorePool { request: PoolRestoreRequest },
}

/// Summary of restoring a lost pool from its backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct RestoredPool {
    /// Name of the restored pool; absent if the host stays in its current pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub name: Option<String>,
    /// Number of instances being restored.
    pub instances: u32,
    /// Number of templates added back to the template list.
    pub templates: u32,
    /// Why some settings or instances were not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(optional, as = "Option<Vec<ApiError>>")]
    pub problems: Vec<ApiError>,
}

/// Result of a [`BackupAction`]: the host's backup status, or the outcome of setting a new recovery key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(default)]
#[ts(optional_fields)]
pub struct BackupActionResult {
    /// Status reported by the agent; absent if a new key is returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// By instance ID, what the recovery report makes of that status. Only if the status was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacles: Option<BTreeMap<Uuid, BackupObstacle>>,
    /// Private part of a new recovery key. It is shown only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_key: Option<String>,
    /// The runs that were listed, newest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<BackupRun>>,
    /// The restore points that were listed. Absent if the agent cannot list those of the pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_points: Option<RestorePointList>,
    /// The result of a connection test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_test: Option<RemoteTargetTest>,
    /// The public key of an SFTP target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_key: Option<RemoteTargetKey>,
    /// The restore tests that were listed, newest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_tests: Option<Vec<RestoreTest>>,
    /// Set when an entire pool is being restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredPool>,
    /// Set if a host may not have accepted the new key.
    #[serde(rename = "problem", skip_serializing_if = "Option::is_none")]
    pub key_error: Option<ApiError>,
    /// Outcome on each of the other hosts that the action was applied to.
    #[serde(rename = "others", skip_serializing_if = "Vec::is_empty")]
    #[ts(optional, as = "Option<Vec<HostOutcome>>")]
    pub other_hosts: Vec<HostOutcome>,
}
