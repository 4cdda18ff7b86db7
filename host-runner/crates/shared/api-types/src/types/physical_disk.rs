//! A host's physical disks, their health, and their use as storage pools.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Mib;

/// A disk that is attached to a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PhysicalDisk {
    /// Identifies the disk in requests: its serial number, or its device name if it has no unique one.
    pub id: String,
    /// Device name, such as `sdb`. It can change at every boot.
    pub device: String,
    /// Model name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub model: Option<String>,
    /// Serial number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub serial: Option<String>,
    /// Size.
    pub size_mib: Mib,
    /// How it is attached, such as `sata`, `nvme` or `usb`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub transport: Option<String>,
    /// What it is used for.
    pub usage: PhysicalDiskUse,
    /// The signatures on it and its partitions, such as `gpt`, `ntfs` or `LVM2_member`.
    pub signatures: Vec<String>,
    /// Where its file systems are mounted.
    pub mount_points: Vec<String>,
    /// The storage pools that have data on it. `default` is the local disk.
    pub storages: Vec<String>,
    /// Its state in the mirror that the agent manages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mirror: Option<MirrorMember>,
    /// Health.
    pub health: PhysicalDiskHealth,
}

/// What a physical disk is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PhysicalDiskUse {
    /// It has no known signature.
    Empty,
    /// Nothing uses it, but it has a partition table or another signature.
    HasData,
    /// It has a storage pool that an agent once created, and that this host does not use.
    FormerStorage,
    /// It holds one of this host's storage pools.
    Storage,
    /// It holds the operating system or the agent's state.
    System,
    /// It is mounted, read-only, or part of an active volume.
    Other,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// One half of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct MirrorMember {
    /// Name of the mirror's storage pool.
    pub storage: String,
    /// State of this half.
    pub state: MirrorMemberState,
    /// Whether the mirror has fewer than two complete halves.
    pub is_degraded: bool,
    /// Progress of a rebuild or of the first synchronization, from 0 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub sync_percent: Option<u8>,
}

/// State of one half of a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum MirrorMemberState {
    /// It has all data.
    InSync,
    /// It is being filled.
    Rebuilding,
    /// The mirror no longer uses it.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// What a disk reports about itself through SMART or its NVMe health log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PhysicalDiskHealth {
    /// Overall state.
    pub state: PhysicalDiskState,
    /// The reasons for a state other than `healthy`.
    pub findings: Vec<DiskFinding>,
    /// Whether the disk was asleep at the last check. It is not woken, so the other members are older.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_asleep: bool,
    /// Temperature, in °C.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub temperature_c: Option<i16>,
    /// Hours of operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub power_on_hours: Option<u32>,
    /// Why the state is `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<String>,
}

/// Overall health of a physical disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PhysicalDiskState {
    /// It reports nothing of concern.
    Healthy,
    /// It shows signs of age or heat, but has all its data.
    Warning,
    /// It has lost data, or predicts that it will.
    Failing,
    /// Its health has not been read.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A sign of a disk's poor health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DiskFinding {
    /// The disk's self-assessment has failed.
    FailurePredicted,
    /// It has run low on spare blocks.
    SpareExhausted,
    /// It no longer accepts writes.
    ReadOnly,
    /// Sectors cannot be read.
    UnreadableSectors {
        /// Their number.
        count: u32,
    },
    /// Requests of guests have failed on it within the last day.
    GuestErrors,
    /// It has replaced bad sectors.
    ReallocatedSectors {
        /// Their number.
        count: u32,
    },
    /// It has had errors that it could not correct.
    MediaErrors {
        /// Their number over its lifetime.
        count: u32,
    },
    /// It has used most of its rated write endurance.
    Worn {
        /// The share used, which can exceed 100.
        percent: u32,
    },
    /// Its temperature is outside its limits.
    Overheated,
    /// A finding added in a newer version.
    #[serde(other)]
    Unknown,
}

impl DiskFinding {
    /// Returns whether the data on the disk is in danger now.
    pub fn is_failure(self) -> bool {
        match self {
            Self::FailurePredicted
            | Self::SpareExhausted
            | Self::ReadOnly
            | Self::UnreadableSectors { .. }
            | Self::GuestErrors => true,
            Self::ReallocatedSectors { .. }
            | Self::MediaErrors { .. }
            | Self::Worn { .. }
            | Self::Overheated
            | Self::Unknown => false,
        }
    }
}

impl std::fmt::Display for DiskFinding {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::FailurePredicted => formatter.write_str("it predicts its own failure"),
            Self::SpareExhausted => formatter.write_str("its spare blocks are running out"),
            Self::ReadOnly => formatter.write_str("it has become read-only"),
            Self::UnreadableSectors { count } => write!(formatter, "unreadable sectors: {count}"),
            Self::GuestErrors => formatter.write_str("guests have had I/O errors"),
            Self::ReallocatedSectors { count } => write!(formatter, "reallocated sectors: {count}"),
            Self::MediaErrors { count } => write!(formatter, "media errors: {count}"),
            Self::Worn { percent } => write!(formatter, "{percent}% of its write endurance is used"),
            Self::Overheated => formatter.write_str("its temperature is out of range"),
            Self::Unknown => formatter.write_str("a finding that this version does not know"),
        }
    }
}

/// A physical disk that is to be erased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DiskToErase {
    /// The disk's `id`.
    pub id: String,
    /// The same `id`, as typed by the user. Required unless the disk is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub confirmation: Option<String>,
}

/// Body of `POST /v1/disk-storages`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CreateDiskStorage {
    /// Name of the storage pool.
    pub name: String,
    /// One disk, or two for a mirror.
    pub disks: Vec<DiskToErase>,
    /// Whether it is to become the host's default storage. `is_default` in the response says whether it has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub make_default: bool,
}

/// Body of `POST /v1/disk-storages/attach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AttachDiskStorage {
    /// The `id` of a disk whose `usage` is `former_storage`.
    pub disk: String,
}

/// Body of `POST /v1/storages/{name}/mirror-disks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplaceMirrorDisk {
    /// The new disk.
    pub disk: DiskToErase,
    /// The `id` of the half that it replaces. Required unless the mirror is degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub replaces: Option<String>,
}

/// How the data leaves the storage pools on one physical disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct EvacuationPlan {
    /// The storage pools.
    pub storages: Vec<String>,
    /// One entry for each instance and each replica that has a disk on them, and for each deleted instance that can move.
    pub steps: Vec<EvacuationStep>,
    /// The data of the host's images on them, which moves last.
    pub images_mib: Mib,
    /// The names of the instances in the recycle bin that have a disk on them, and for which no other storage pool has room.
    pub deleted: Vec<String>,
}

/// The storage pools that a host has chosen for the data that is not an instance's disk. `default` is the local disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct DataLocations {
    /// The storage pool of each disk of a replica, by instance ID.
    pub replicas: BTreeMap<Uuid, Vec<String>>,
    /// The storage pool of an image's largest file, by image name.
    pub images: BTreeMap<String, String>,
}

/// What happens to one instance or replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct EvacuationStep {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// Total size of its disks on the storage pools.
    pub size_mib: Mib,
    /// The action.
    pub action: EvacuationAction,
}

/// How an instance or a replica leaves a storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EvacuationAction {
    /// Its disks move to other storage pools of the host.
    MoveDisks {
        /// The target of each disk that moves, in order. `default` is the local disk.
        storages: Vec<String>,
    },
    /// The instance migrates, because the host has no room.
    Migrate {
        /// ID of the destination host.
        host: Uuid,
    },
    /// The owner sends the replica again, to other storage pools of this host.
    MoveReplica {
        /// The target of each disk that moves, in order.
        storages: Vec<String>,
    },
    /// It is in the recycle bin, and its disks move to other storage pools of the host.
    MoveDeleted {
        /// The target of each disk that moves, in order.
        storages: Vec<String>,
    },
    /// It cannot leave.
    Stranded {
        /// The cause and the remedy.
        reason: String,
    },
    /// An action added in a newer version.
    #[serde(other)]
    Unknown,
}
