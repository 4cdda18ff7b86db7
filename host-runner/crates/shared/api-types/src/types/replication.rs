//! Replication and migration: the public requests and status, and the transfer protocol between agents.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{InstanceSpec, Mib, Timestamp};
use crate::ApiError;

/// Default replication interval, in minutes.
pub const REPLICATION_MINUTES_DEFAULT: u32 = 15;
/// Maximum replication interval, in minutes (one week).
pub const REPLICATION_MINUTES_MAX: u32 = 7 * 24 * 60;

/// The interval that selects synchronous replication.
pub const REPLICATION_SYNCHRONOUS: u32 = 0;

/// Replication settings of an instance. Body of `PUT /v1/instances/{id}/copy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = KeepCopy)]
pub struct ReplicationRequest {
    /// ID of the host that stores the replica. It must be a peer on the cluster network.
    pub machine: Uuid,
    /// Replication interval, in minutes: 1 to 10,080. 0 selects synchronous replication, which requires
    /// `failover` and QEMU.
    #[serde(default = "default_interval_minutes")]
    #[schema(required = false)]
    pub every_minutes: u32,
    /// Whether the replica's host starts the instance automatically if this host fails. Requires a pool with
    /// [HA](super::HaStatus).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub failover: bool,
    /// The storage pool on that host for each disk, in order. `default` is its local disk, and `null` lets it
    /// choose. If absent, an earlier choice for the same host remains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub storages: Option<Vec<Option<String>>>,
}

impl ReplicationRequest {
    /// Returns the settings other than the storage pools.
    pub fn config(&self) -> ReplicationConfig {
        ReplicationConfig {
            machine: self.machine,
            every_minutes: self.every_minutes,
            failover: self.failover,
        }
    }
}

impl From<ReplicationConfig> for ReplicationRequest {
    fn from(config: ReplicationConfig) -> Self {
        Self {
            machine: config.machine,
            every_minutes: config.every_minutes,
            failover: config.failover,
            storages: None,
        }
    }
}

/// A [`ReplicationRequest`] without `storages`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = KeepCopy)]
pub struct ReplicationConfig {
    /// ID of the host that stores the replica. It must be a peer on the cluster network.
    pub machine: Uuid,
    /// Replication interval, in minutes: 1 to 10,080. 0 selects synchronous replication, which requires
    /// `failover` and QEMU.
    #[serde(default = "default_interval_minutes")]
    #[schema(required = false)]
    pub every_minutes: u32,
    /// Whether the replica's host starts the instance automatically if this host fails. Requires a pool with
    /// [HA](super::HaStatus).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub failover: bool,
}

impl ReplicationConfig {
    /// Returns whether each write reaches the replica before the guest sees it complete.
    pub fn is_synchronous(&self) -> bool {
        self.every_minutes == REPLICATION_SYNCHRONOUS
    }
}

/// State of a running instance's synchronous replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum SyncState {
    /// The replica has every acknowledged write. HA fails over only to such a replica.
    InSync,
    /// The replica is catching up.
    Resynchronizing,
    /// The replica lacks writes, and the last attempt to catch up failed.
    Stale,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

fn default_interval_minutes() -> u32 {
    REPLICATION_MINUTES_DEFAULT
}

/// Replication status of an instance, as reported by the host that owns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = InstanceCopy)]
pub struct InstanceReplication {
    /// ID of the host that stores the replica.
    pub machine: Uuid,
    /// Replication interval, in minutes. 0 means synchronous.
    pub every_minutes: u32,
    /// The storage pools that the user has chosen on that host, by disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Option<String>>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<Option<String>>,
    /// State of a synchronous replica. Absent with an interval, and while the instance is not running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub sync: Option<SyncState>,
    /// Whether HA is requested: the replica's host should start the instance if this host fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub failover: bool,
    /// Whether HA protection is in effect, which requires that the cluster store has recorded it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_guarded: bool,
    /// Point in time of the replica's data, or of a synchronous replica's last checkpoint. Absent until the
    /// first replica is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub taken_at: Option<Timestamp>,
    /// Progress of the running transfer, from 0 to 100. Absent between transfers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
    /// Error of the last attempt. The transfer is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// The replica on the former host, which is kept until `host` has a complete one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub previous: Option<ReplicaLocation>,
}

impl InstanceReplication {
    /// Returns whether replication is synchronous, whatever the replica's current state.
    pub fn is_synchronous(&self) -> bool {
        self.every_minutes == REPLICATION_SYNCHRONOUS
    }

    /// Returns the replica that a failover would start from, or `None` if no replica is complete yet.
    pub fn complete_replica(&self) -> Option<ReplicaLocation> {
        let host = self.machine;
        let current = self.taken_at.map(|taken_at| ReplicaLocation {
            machine: host,
            taken_at,
        });
        current.or(self.previous)
    }
}

/// Host and age of a complete replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ReplicaLocation {
    /// ID of the host that stores the replica.
    pub machine: Uuid,
    /// Point in time of the replica's data.
    pub taken_at: Timestamp,
}

/// Body of `PUT /v1/instances/{id}/move`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = MoveInstance)]
pub struct MigrationRequest {
    /// ID of the destination host. It must be a peer on the cluster network.
    pub machine: Uuid,
    /// The storage pool on that host for each disk, in order. `default` is its local disk, and `null` lets it
    /// choose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Option<String>>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<Option<String>>,
    /// Whether a guest that cannot migrate while it runs may shut down, and boot on the destination. Otherwise the
    /// migration fails with `restart_required`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub allow_restart: bool,
}

impl MigrationRequest {
    /// Creates a request that leaves the storages to the destination, and allows a restart.
    pub fn allowing_restart(machine: Uuid) -> Self {
        Self {
            allow_restart: true,
            ..MigrateInstance { machine }.into()
        }
    }
}

impl From<MigrateInstance> for MigrationRequest {
    fn from(MigrateInstance { machine }: MigrateInstance) -> Self {
        Self {
            machine,
            storages: Vec::new(),
            allow_restart: false,
        }
    }
}

/// A [`MigrationRequest`] without options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = MoveInstance)]
pub struct MigrateInstance {
    /// ID of the destination host. It must be a peer on the cluster network.
    pub machine: Uuid,
}

/// What keeps a hypervisor from migrating its guest live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum MigrationBlocker {
    /// A disk was hot-plugged, and would get another PCI address on the destination.
    HotpluggedDisk,
    /// The display has a shared clipboard.
    Clipboard,
    /// Another device cannot save its state.
    Device,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl MigrationBlocker {
    /// Describes the blocker, as a clause.
    pub fn describe(self) -> &'static str {
        match self {
            Self::HotpluggedDisk => "a disk was hot-plugged since the instance started",
            Self::Clipboard => "the guest's display has a shared clipboard",
            Self::Device | Self::Unknown => "the guest has a device that cannot migrate",
        }
    }
}

/// Phase of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = MoveStep)]
pub enum MigrationPhase {
    /// The disks are being copied while the instance keeps running.
    Copying,
    /// Live migration: memory and disk changes are being transferred. The guest pauses briefly at the end.
    Carrying,
    /// Offline migration: the instance shuts down and the remaining disk changes are transferred.
    Stopping,
    /// The destination is taking ownership. The migration can no longer be cancelled.
    HandingOver,
    /// The migration failed and the instance is unchanged.
    Failed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Status of an instance's migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = InstanceMove)]
pub struct InstanceMigration {
    /// ID of the destination host.
    pub machine: Uuid,
    /// Current phase.
    pub step: MigrationPhase,
    /// Progress from 0 to 100. Present only during a transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub percent: Option<u8>,
    /// Why the migration failed or is waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
    /// Whether the destination is in another pool.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub leaves_pool: bool,
}

/// A replica that this host stores for an instance on another host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HeldCopy)]
pub struct StoredReplica {
    /// Instance ID.
    pub id: Uuid,
    /// Instance spec.
    pub spec: InstanceSpec,
    /// ID of the host that owns the instance.
    pub from: Uuid,
    /// Point in time of the replica's data.
    pub taken_at: Timestamp,
    /// Disk space that the replica uses on this host.
    pub occupied_mib: Mib,
    /// The storage pool of each disk on this host; `default` is the local disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub storages: Vec<String>,
    /// Whether the instance was stopped when it was last replicated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_stopped: bool,
    /// Whether the owner has reported that it no longer has the instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_deleted: bool,
    /// Whether it is the instance's own disks on shared storage, which have every write. Each host that reaches them
    /// lists it while the owner is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub is_shared: bool,
}

/// Promotes a replica to an instance. Body of `POST /v1/copies/{id}/start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = StartCopy)]
pub struct PromoteReplicaOptions {
    /// Set to false to promote the replica without starting the instance.
    #[serde(default = "default_true")]
    #[schema(required = false)]
    pub start: bool,
    /// ID of the source host of a migration, which is asked to confirm the handover. Absent in a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub given_by: Option<Uuid>,
    /// Set to true to promote the replica even though the owner is up or another host has a newer replica. A
    /// reachable owner shuts the instance down first and keeps its disks as a stopped instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub force: bool,
}

impl From<PromoteReplica> for PromoteReplicaOptions {
    fn from(PromoteReplica { start, given_by }: PromoteReplica) -> Self {
        Self {
            start,
            given_by,
            force: false,
        }
    }
}

/// A [`PromoteReplicaOptions`] without `force`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = StartCopy)]
pub struct PromoteReplica {
    /// Set to false to promote the replica without starting the instance.
    #[serde(default = "default_true")]
    #[schema(required = false)]
    pub start: bool,
    /// ID of the source host of a migration, which is asked to confirm the handover. Absent in a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_by: Option<Uuid>,
}

impl PromoteReplica {
    /// Creates a request to promote the replica of an instance whose host has failed.
    pub fn for_failover(start: bool) -> Self {
        Self {
            start,
            given_by: None,
        }
    }
}

fn default_true() -> bool {
    true
}

/// First message of a replica transfer: lists the immutable files that make up an instance's disks at one
/// point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaOffer {
    /// ID of the source host.
    pub from: Uuid,
    /// Point in time of the data.
    pub taken_at: Timestamp,
    /// The instance manifest.
    pub instance: Value,
    /// Top layer of each disk at that point in time.
    pub sealed: Vec<String>,
    /// Backing chains of the disks and of their snapshots, each from its top layer down. A host that has a
    /// layer also has all layers below it.
    pub chains: Vec<Vec<String>>,
    /// All files of the replica.
    pub files: Vec<OfferedFile>,
    /// Auxiliary files stored with the disks, as a map from the local name to the offered file.
    pub beside: std::collections::BTreeMap<String, String>,
    /// The instance's image, in case the destination does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<OfferedImage>,
    /// The other container images that the instance's snapshots were taken with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshot_images: Vec<OfferedImage>,
    /// Whether the destination should start the instance as soon as it arrives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_there: bool,
    /// Present if all disks are on a storage pool that the destination may share. If it does, no disk data is
    /// transferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedFiles>,
}

impl ReplicaOffer {
    /// Returns the instance's image, followed by those of its snapshots.
    pub fn images(&self) -> impl Iterator<Item = &OfferedImage> {
        self.image.iter().chain(&self.snapshot_images)
    }

    /// Keeps only the images that `is_needed` accepts.
    pub fn retain_images(&mut self, is_needed: impl Fn(&OfferedImage) -> bool) {
        self.image.take_if(|image| !is_needed(image));
        self.snapshot_images.retain(is_needed);
    }
}

/// Location of an instance's disk files on shared storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedFiles {
    /// The storage pool's [`Storage::id`](super::Storage::id).
    pub storage: Uuid,
    /// The instance's directory in the storage pool.
    pub folder: String,
    /// Path of each offered file within that directory, by file name. The files exist until the transfer
    /// completes.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub paths: std::collections::BTreeMap<String, String>,
}

/// An image that is transferred with an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedImage {
    /// Image name.
    pub name: String,
    /// Image manifest, which is identical on every host.
    pub manifest: String,
    /// Names of the offered files that belong to the image.
    pub files: Vec<String>,
}

/// A file in a replica offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedFile {
    /// File name, which uniquely identifies the content.
    pub name: String,
    /// Allocated size on disk.
    pub size_mib: Mib,
    /// Changes if the file is rewritten under the same name, which invalidates any partial transfer.
    pub stamp: String,
}

/// Asks the destination to prepare for a live migration. The incoming guest's disks are overlays on the
/// replica that the destination already has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareMigration {
    /// Top layer of each disk in that replica.
    pub sealed: Vec<String>,
    /// Whether the guest uses hardware virtualization rather than emulation.
    pub accelerated: bool,
    /// Brand string of the source host's CPU.
    pub cpu_model: String,
    /// Digest of the image, which must match because a running guest still depends on it.
    #[serde(default)]
    pub image: String,
    /// Dry run: only asks whether the destination could resume a suspended guest whose memory is in the
    /// replica. Nothing is created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_question: bool,
    /// ID of the snapshot that holds the guest's memory, if the replica includes it. The request may then be
    /// repeated until the hypervisor has loaded the memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<Uuid>,
}

/// The destination's response to [`PrepareMigration`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationReadiness {
    /// Why live migration is not possible. Absent if the destination is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Whether the destination accepts a replica with guest memory. Release 0.4.0 migrates a microVM live only then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_memory: bool,
    /// Whether the hypervisor is still loading the guest's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_starting: bool,
}

/// The data that a live migration connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationChannel {
    /// Disk contents, over the network block device (NBD) protocol.
    Disk,
    /// Memory and device state, in the hypervisor's own format.
    Memory,
}

impl MigrationChannel {
    /// Returns the channel's name in a URL path.
    pub fn path_segment(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Memory => "memory",
        }
    }
}

/// Asks a replica's host to accept the writes of a running guest on top of its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartMirror {
    /// ID of the host that runs the guest.
    pub from: Uuid,
    /// The layer below each disk's top layer. They must be those of the replica's checkpoint.
    pub layers: Vec<String>,
}

/// The destination's response to a replica offer. The replica is complete once no files are missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingFiles {
    /// Files that still have to be sent.
    pub missing: Vec<MissingFile>,
}

/// A file that is absent or incomplete on the destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingFile {
    /// File name.
    pub name: String,
    /// Amount already received.
    pub received_mib: Mib,
}

/// Position of an uploaded chunk within a replica file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReplicaChunk {
    /// Byte offset of the chunk. The gap since the previous chunk contains only zeroes.
    pub at: u64,
    /// End offset of the previous chunk. If the destination does not have that much, the file must be sent
    /// again.
    pub before: u64,
    /// File size, in bytes. An empty chunk at this offset completes the file.
    pub total: u64,
    /// The file's `stamp` from the offer.
    pub stamp: String,
}

/// Whether a host has promoted its replica of an instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstancePresence {
    /// Ownership epoch of the instance on this host. Absent if the host does not have the instance. A deleted
    /// instance counts while it is in the recycle bin.
    pub moves: Option<u32>,
    /// Whether the replica still exists, and so has not been promoted.
    #[serde(default)]
    pub has_copy: bool,
}
