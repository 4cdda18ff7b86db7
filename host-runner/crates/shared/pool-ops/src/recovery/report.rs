//! The recovery report: what would happen if a host failed now.

use api::{LockedBackup, Mib, ProtectionLoss, Timestamp};
use planner::Refusal;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

/// The predicted effect of one host's failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostRecovery {
    pub host: Uuid,
    /// One entry for each of the host's instances, except orphaned ones and those being deleted.
    pub instances: Vec<InstanceRecovery>,
    /// HA-protected instances on other hosts that would be fenced, because the failure would break quorum.
    pub fenced: Vec<Uuid>,
    /// The backups that the surviving instances would lack: because the host stores them, or because an instance would
    /// fail over to the host that does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ProtectionLoss>>", optional)]
    pub backup_losses: Vec<ProtectionLoss>,
    /// Whether no other host could send a notification, and no heartbeat would be missed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub goes_unnoticed: bool,
    /// Why the recovery key might not open the backups of its instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub key_gap: Option<KeyGap>,
}

/// Why the recovery key might not open a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum KeyGap {
    /// Nobody has confirmed that the key is saved.
    Unconfirmed,
    /// The key was replaced, and the backup still needs the earlier one.
    EarlierKey,
}

/// What would happen to an instance if its host failed and did not return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstanceRecovery {
    pub instance: Uuid,
    pub outcome: RecoveryOutcome,
    /// After a failover, the storage of each disk. Absent if that host has only its local disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    pub storages: Vec<String>,
    pub data_loss: DataLoss,
    /// The first thing that stands in the way of a full, automatic recovery.
    pub gap: Option<RecoveryGap>,
    /// The smallest change that closes `gap`. Absent if the gap closes by itself, or no change would help.
    pub fix: Option<RecoveryFix>,
    /// Absent if no backup would outlive the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub backup: Option<BackupProof>,
    /// Absent if it gets backups that outlive its host, needs none, or its host did not report them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub backup_obstacle: Option<BackupObstacle>,
    /// The newest backup that would survive if a host were compromised instead. Absent if an intruder could delete all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub locked_backup: Option<LockedBackup>,
    /// Absent if it has a replica on a host that is up, or has no data of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fallback: Option<Fallback>,
    /// What it would lose if one of its storages failed instead of the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<StorageLoss>>", optional)]
    pub storage_losses: Vec<StorageLoss>,
}

impl InstanceRecovery {
    /// Returns whether HA would restart the instance.
    pub fn fails_over(&self) -> bool {
        matches!(self.outcome, RecoveryOutcome::Failover { .. })
    }
}

/// What an instance without a usable replica has instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum Fallback {
    /// All its disks outlive the host.
    SharedStorage,
    /// It has backups that outlive the host, and gets more.
    Backups,
    /// It has backups, and gets no more.
    PastBackups,
    /// Until the next run, its backups are only on an earlier target.
    EarlierTarget,
    /// Its backups are on a disk of its host.
    OwnDisk,
    /// Its host did not report its backups, or the host that stores them is down.
    Unknown,
    Nothing,
}

/// What the failure of one storage would cost an instance that has a disk on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct StorageLoss {
    /// `default` is the local disk.
    pub storage: String,
    pub data_loss: DataLoss,
}

/// Why an instance gets no backups that would outlive its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum BackupObstacle {
    /// No job includes it, or only paused ones do.
    NotScheduled,
    /// The target is a folder on the file system that holds the instances.
    SameDisk,
    /// Its host is the target itself, or cannot use the target.
    TargetUnusable,
    /// The host that stores the backups is down.
    TargetDown,
    /// Every attempt so far has failed.
    NeverSucceeded,
}

/// What restore tests have shown about an instance's backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct BackupProof {
    /// When a test last passed.
    pub proven_at: Option<Timestamp>,
    /// How long that test took to restore and boot. Only if the instance would be restored, and its last test has not
    /// failed.
    pub back_after_s: Option<u32>,
    pub gap: Option<BackupGap>,
}

/// Why a backup cannot be relied on. Only a failure counts for an instance that would come back in another way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum BackupGap {
    /// The last test could not restore or boot it.
    TestFailed,
    /// Two scheduled tests in a row were missed.
    TestOverdue,
    /// The last test could not tell whether the guest came up.
    TestInconclusive,
    /// No test has run.
    Untested,
}

/// How an instance would come back.
///
/// `back_after_s` counts from the failure until the guest is ready. It includes the instance's last boot
/// time, if that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecoveryOutcome {
    /// HA starts it on the host that stores its replica.
    Failover { host: Uuid, back_after_s: u32 },
    /// Its service replaces it with a new member.
    Replaced { back_after_s: u32 },
    /// A user can start it on this host, which stores its replica or reaches its disks.
    ManualFailover { host: Uuid },
    /// A user can restore it from a backup.
    Restore,
    /// It has no disk, so a user can create it again.
    Recreate,
    /// It is stopped, so there is nothing to restart.
    Stopped,
    /// It stays down.
    Down,
}

/// The data that an instance would lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DataLoss {
    /// It is stateless, its synchronous replica is in sync, or all its disks are on storage that its next host shares.
    Nothing,
    /// No host could start it, but all its disks stay intact on shared storage.
    KeptOnSharedStorage,
    /// The writes since its replica or backup was taken.
    RecentWrites { seconds: u32 },
    /// It has neither a replica nor a backup.
    Everything,
    /// It has no copy that is known to be within reach, but may have one.
    Unknown,
}

/// Why an instance would not recover fully and automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecoveryGap {
    /// Replication is disabled.
    NoReplica,
    /// The first replica is not complete yet.
    ReplicaIncomplete,
    /// The last replication failed, so the replica is missing or ageing.
    ReplicationFailing,
    /// The replica's host is down, or is not in this desktop's pool.
    ReplicaHostDown,
    /// The replica's host would refuse to start the instance, after starting those that come before it. The
    /// refusal is absent if that host has not reported its state.
    ReplicaCannotStart { host: Uuid, refusal: Option<Refusal> },
    /// No other host could start a replacement for this service member.
    NoHostForMember,
    /// The instance is a stateful member, which its service neither replicates nor replaces.
    StatefulMember,
    /// HA is disabled for the pool.
    HaDisabled,
    /// The remaining hosts would have no quorum, or would be outnumbered by the unreachable ones.
    NoQuorum,
    /// The instance is replicated without HA protection.
    NotProtected,
    /// HA protection is requested, but the cluster store has not recorded it yet.
    ProtectionPending,
    /// The synchronous replica is catching up, and HA does not start it until it has.
    ReplicaResynchronizing,
    /// The synchronous replica lacks writes and cannot catch up, so HA does not start it.
    ReplicaStale,
    /// HA restarts the instance, but without the writes that synchronous replication would keep.
    IntervalReplication,
}

/// A change that closes a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecoveryFix {
    /// Replicate the instance to this host, which could start it.
    Replicate { host: Uuid },
    /// Turn on HA protection in the instance's replication settings.
    Protect,
    /// Switch the instance's replication from an interval to synchronous.
    ReplicateSynchronously,
    /// Resolve the error that the instance's replication reports.
    RepairReplication,
    /// Enable HA for the pool.
    EnableHa,
    /// Bring an unreachable or suspended host back.
    StartHost { host: Uuid },
    /// Free this much memory on a host.
    FreeMemory { host: Uuid, memory_mib: Mib },
    /// Join this many more hosts to the cluster network.
    AddHosts { count: u32 },
    /// Back the instance up to a target that outlives its host, because replication is not possible.
    EnableBackups,
}
