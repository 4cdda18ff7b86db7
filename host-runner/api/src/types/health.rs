use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{CapabilityName, HaObstacle, Timestamp};

/// The longest address that notifications go to, in characters.
pub const NOTIFICATION_TARGET_CHARS_MAX: usize = 1000;

/// Something about a machine that somebody should do something about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Problem {
    /// Instances cannot run, for what the machine lacks.
    Lacks {
        /// What: the capability of this name says how to mend it.
        capability: CapabilityName,
    },
    /// A file system has hardly any room left.
    DiskAlmostFull {
        /// The folder that it is known by, such as `/`.
        folder: String,
        /// What is free, in whole GiB.
        free_gib: u32,
    },
    /// A file system fills up.
    DiskFilling {
        /// The folder that it is known by, such as `/`.
        folder: String,
        /// What is free, in whole GiB.
        free_gib: u32,
        /// The day on which it will be full, if it goes on as it did.
        full_on: Timestamp,
    },
    /// A RAID or a ZFS pool lacks a disk: another failure may lose what is on it.
    ArrayDegraded {
        /// Its name, such as `md0`.
        array: String,
        /// How many disks it lacks, at least.
        missing: u32,
        /// Whether a disk is being filled that takes the place of one.
        rebuilding: bool,
    },
    /// The kernel has found a file system damaged.
    FilesystemDamaged {
        /// The device that it is on, such as `sda1`.
        device: String,
    },
    /// A storage of instances' disks is lost.
    StorageLost {
        /// Its name.
        storage: String,
    },
    /// Programs and guests wait for memory.
    MemoryPressure {
        /// For how much of the last five minutes, in percent, rounded to tens.
        stalled_percent: u32,
    },
    /// Nothing sets the machine's clock.
    ClockUnset,
    /// A newer kernel is installed than the one that runs, or the system asks for a restart.
    RestartPending,
    /// An instance has failed.
    InstanceFailed {
        /// Its id.
        id: Uuid,
        /// Its name.
        name: String,
    },
    /// Backups have not come about for a while.
    BackupsLate {
        /// The folder that they go to.
        folder: String,
        /// How many instances have no new one.
        instances: u32,
    },
    /// Old backups cannot be removed, and take room.
    BackupsStay {
        /// The folder that they are in.
        folder: String,
    },
    /// A check found damage in the backup repository. `GET /v1/backups` has restic's reason and the state of the repair.
    BackupsDamaged {
        /// The folder or host that holds the repository.
        folder: String,
        /// How many backups cannot be restored, as far as is known.
        backups: u32,
    },
    /// The backup settings cannot be read, so no backups are made. `GET /v1/backups` has the cause.
    BackupSettingsUnreadable {
        /// The path of the settings file.
        file: String,
    },
    /// A state file could not be read. The agent renamed it and continues without its content.
    StateFileDamaged {
        /// The path of the renamed file. The problem ends when it is removed.
        file: String,
    },
    /// The agent could not read some of its ledger: the instances are left alone, and are not among the others.
    LedgerDamaged {
        /// How many.
        instances: u32,
    },
    /// The agent has met errors of its own within the last day.
    AgentErrors {
        /// How many.
        errors: u32,
    },
    /// A linked machine of the pool does not answer.
    MachineSilent {
        /// Its name.
        machine: String,
    },
    /// Replication to a host keeps failing, so the replicas there are ageing or missing.
    ReplicationFailing {
        /// The name of the replicas' host.
        host: String,
        /// The names of the instances.
        instances: Vec<String>,
        /// The error of one of them.
        reason: String,
    },
    /// Replicas are older than their interval allows.
    ReplicationLate {
        /// The name of the replicas' host.
        host: String,
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// Instances have HA enabled, but would not be restarted if this host failed.
    HaUnavailable {
        /// Why not.
        cause: HaObstacle,
        /// The names of the instances.
        instances: Vec<String>,
    },
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

impl Problem {
    /// Whether both tell of one thing, whose numbers may have changed since.
    pub fn is_same_as(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other) && self.subject() == other.subject()
    }

    /// What tells it from others of its kind.
    fn subject(&self) -> String {
        match self {
            Self::Lacks { capability } => format!("{capability:?}"),
            // One that gets worse is another problem.
            Self::ArrayDegraded { array, missing, .. } => format!("{array} {missing}"),
            Self::DiskAlmostFull { folder: name, .. }
            | Self::BackupSettingsUnreadable { file: name }
            | Self::StateFileDamaged { file: name }
            | Self::BackupsLate { folder: name, .. }
            | Self::BackupsStay { folder: name }
            | Self::BackupsDamaged { folder: name, .. }
            | Self::DiskFilling { folder: name, .. }
            | Self::FilesystemDamaged { device: name }
            | Self::MachineSilent { machine: name }
            | Self::ReplicationFailing { host: name, .. }
            | Self::ReplicationLate { host: name, .. }
            | Self::StorageLost { storage: name } => name.clone(),
            Self::InstanceFailed { id, .. } => id.to_string(),
            Self::HaUnavailable { cause, .. } => format!("{cause:?}"),
            Self::MemoryPressure { .. }
            | Self::ClockUnset
            | Self::RestartPending
            | Self::LedgerDamaged { .. }
            | Self::AgentErrors { .. }
            | Self::Unknown => String::new(),
        }
    }
}

/// How a machine is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct Health {
    /// What somebody should do something about, the most urgent first.
    pub problems: Vec<Problem>,
    /// Who hears of it.
    pub notifications: Notifications,
}

/// Who hears of a machine's problems, whether a window is open or not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
pub struct Notifications {
    /// The address, shortened: whoever has a webhook's address can write there. Absent where nobody hears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub target: Option<String>,
    /// Grows with each change of the address, over all machines of a pool: the one with the greatest counts.
    pub generation: u32,
    /// Why the last message did not arrive; absent where it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub failure: Option<String>,
}

/// The whole address that a machine's notifications go to, and the body of `PUT /v1/notifications`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct NotificationTarget {
    /// A webhook (`https://…`; `http://…` within the machine's own network) or a mail address; absent for nobody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// See [`Notifications::generation`].
    pub generation: u32,
}
