//! Errors of instance operations, and their mapping to API errors.

use std::path::PathBuf;

use api::{ApiError, DISK_SNAPSHOTS_MAX, ErrorCode, LanNetworkMissing, RunState, ThinProvisioning};
use planner::Refusal;
use planner::inventory::InventoryError;
use uuid::Uuid;

use crate::compute::admission;
pub use crate::compute::container_volumes::VolumeError;
use crate::compute::disk_move_error::DiskMoveError;
use crate::hypervisor::HypervisorError;
use crate::images::ImageError;
use crate::state::db::InstanceDbError;
use crate::state::mac_address::MacAddress;
use crate::state::validation::ValidationError;
use crate::storage::disks::restore_incomplete;
use crate::storage::pools::StorageError;
use crate::sys::blocking::BlockingTaskError;
use crate::sys::fs::FileError;

/// Error of an instance operation. The failed operation has changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum InstanceError {
    /// The id is the nil or the max UUID.
    #[error("{given} is not a valid instance id; generate one with `uuidgen`")]
    InvalidId { given: Uuid },
    /// The request is invalid.
    #[error(transparent)]
    Validation(#[from] ValidationError),
    /// No instance has this id.
    #[error("instance {id} does not exist on this host")]
    NotFound { id: Uuid },
    /// The request may only create an instance, but the id is in use.
    #[error(
        "`If-None-Match: *` requires a new instance, but this id already belongs to {name}; use another id"
    )]
    AlreadyExists {
        /// Name of the existing instance.
        name: String,
        /// Generation of the existing instance.
        generation: u32,
    },
    /// The request may only update an instance, but none has this id.
    #[error("`If-Match: *` requires an existing instance, but {id} does not exist on this host")]
    NothingToUpdate { id: Uuid },
    /// The recycle bin has no instance with this id.
    #[error("instance {id} is not in this host's recycle bin; it has been purged or was not deleted here")]
    NotInRecycleBin { id: Uuid },
    #[error(
        "deleted instance {id} is being restored, or moved off an evacuated storage; try again afterwards"
    )]
    DeletedInstanceBusy { id: Uuid },
    /// The pool takes an instance with such an ID for disposable.
    #[error("the ID {id} is reserved for the pool's temporary instances; generate another with `uuidgen`")]
    ReservedId { id: Uuid },
    /// Another instance has this name.
    #[error("an instance named {name} already exists")]
    NameTaken { name: String },
    /// The request's generation is older than the stored one.
    #[error("generation {given} is older than the current generation {current}")]
    StaleGeneration { current: u32, given: u32 },
    /// The request has the stored generation but a different spec.
    #[error(
        "generation {generation} already exists with a different spec; use a higher generation to change it"
    )]
    ConflictingSpec { generation: u32 },
    /// The update changes a field that is fixed at creation.
    #[error("cannot change the {field} of this instance; create a new instance instead")]
    ImmutableField { field: &'static str, generation: u32 },
    /// The update shrinks or removes a disk, or changes its storage pool.
    #[error("an instance's disks can only be enlarged or added; to change a disk's storage, move the disk")]
    DiskShrink { generation: u32 },
    /// The action is not allowed in the instance's current state.
    #[error("cannot {action} an instance that is {}", state_name(*state))]
    WrongState {
        state: RunState,
        /// The requested action, as a verb phrase.
        action: &'static str,
    },
    /// The instance is being migrated to another host.
    #[error("the instance is being migrated to another host; cancel the migration or wait for it to finish")]
    Migrating,
    #[error("{}", restore_incomplete().message)]
    Restoring,
    #[error(
        "{name} is a copy in a rehearsal, which stays on its host and in its sealed network, without replicas or backups; \
         to keep its data, clone it and change the clone's networks"
    )]
    Sealed { name: String },
    #[error("this host has no copy in rehearsal {id}; it has expired or was discarded")]
    NoRehearsal { id: Uuid },
    /// The instance's firewall rules are not those that the request is based on.
    #[error("cannot change the firewall rules: someone else has changed them; read them again")]
    FirewallChanged,
    /// The instance would run without its firewall rules.
    #[error("cannot enforce firewall rules in user-mode networking; {remedy}")]
    FirewallUnavailable { remedy: &'static str },
    /// The host is configured for pool networking, but cannot set it up.
    #[error("cannot start {name}: {cause}; {remedy}")]
    NetworkBlocked {
        name: String,
        cause: String,
        remedy: String,
    },
    #[error(transparent)]
    LanNetworkMissing(#[from] LanNetworkMissing),
    /// A disk cannot be moved, or is being moved.
    #[error(transparent)]
    DiskMove(#[from] DiskMoveError),
    /// The change would separate a container from the files of a volume.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// The instance has no graphical display, or is not running.
    #[error("{}", match state {
        RunState::Running | RunState::Paused | RunState::Stopping => {
            "the guest has only a console, no screen; a screen requires QEMU and a guest that boots from firmware instead of its image's kernel"
                .to_owned()
        }
        state => format!("the instance is {}; its screen is only available while it is running", state_name(*state)),
    })]
    NoScreen { state: RunState },
    /// The snapshot does not exist or has not been taken yet.
    #[error("the instance has no usable snapshot {id}")]
    SnapshotNotFound { id: Uuid },
    /// A rollback or a clone could not start, for lack of the snapshot's container image.
    #[error(
        "this host lacks the image that the snapshot was taken with; run `millpondctl image download {image}` for this host, or upload that version, and try again"
    )]
    SnapshotImageMissing { image: String },
    /// The instance has reached [`DISK_SNAPSHOTS_MAX`].
    #[error("{name} has reached the limit of {DISK_SNAPSHOTS_MAX} snapshots; delete one first")]
    TooManySnapshots { name: String },
    /// Snapshots are addressed by name, so two must not share one.
    #[error("{instance} already has a snapshot named {name}; choose another name, or delete that one")]
    SnapshotNameTaken { instance: String, name: String },
    /// The state that a request would replace cannot be kept.
    #[error("cannot keep the present state of {name}: it has no room for another snapshot; delete one first")]
    NoRoomForSafetySnapshot { name: String },
    /// A rollback was asked both to save and to discard the present state.
    #[error("cannot roll back: `save_as` and `discard` contradict each other; remove one of them")]
    SaveAndDiscard,
    /// The instance has no disk to create an image or a snapshot from.
    #[error("{name} has no persistent disk")]
    NoDisk { name: String },
    /// A graceful shutdown is impossible because the hypervisor's control socket is gone.
    #[error("{}", HypervisorError::ControlSocketLost)]
    GuestUnreachable {
        state: RunState,
        /// The requested action, as a verb phrase.
        action: &'static str,
    },
    /// A requested host port is allocated to another instance.
    #[error(
        "port {port} on 127.0.0.1 is in use by instance {holder}; stop that instance, choose another port, or let the host assign one"
    )]
    PortTaken {
        port: u16,
        /// Name of the instance that uses the port.
        holder: String,
    },
    /// A requested MAC address belongs to another instance.
    #[error(
        "MAC address {mac} is in use by instance {holder}; choose another one, or let the host generate it"
    )]
    MacTaken {
        mac: MacAddress,
        /// Name of the instance that has the address.
        holder: String,
    },
    /// A CD drive names an image that is a disk or a kernel.
    #[error("image {image} is not a CD; choose an ISO image")]
    NotACd { image: String },
    #[error("image {image} has been replaced since it was inserted, and this host lacks the earlier version")]
    CdReplaced { image: String },
    /// The state of a host device or shared folder cannot be saved with the guest's memory.
    #[error(
        "cannot save the memory of {name}: it uses a device or shared folder of its host; take a snapshot without memory"
    )]
    PassthroughMemory { name: String },
    /// On another host, the address would refer to an unrelated device.
    #[error(
        "{name} uses the device at {address} of this host, so it cannot be migrated or replicated; request the device by model instead"
    )]
    TiedToDevice { name: String, address: String },
    /// A disk's source image is a CD or a kernel.
    #[error("image {image} has no disk to copy; put a CD into a CD drive instead")]
    NotADisk { image: String },
    /// The action needs an image, and the instance has none.
    #[error(
        "cannot reinstall {name}, because it was not created from an image; roll back to a snapshot instead"
    )]
    NoImage { name: String },
    /// A directory exists for this id, but the database has no such instance.
    #[error("{} belongs to no instance in the database and may contain a disk; rename it, or create the instance with another id", path.display())]
    StrayDirectory {
        path: PathBuf,
        /// The request's generation.
        generation: u32,
    },
    #[error(
        "the ID {id} belongs to a deleted instance of another group; create the instance with another ID"
    )]
    IdInRecycleBin { id: Uuid, generation: u32 },
    /// The database row for this id is invalid and has been quarantined.
    #[error(
        "the database row of instance {id} is invalid and has been quarantined; see host-runner's log for the remedy"
    )]
    Quarantined {
        id: Uuid,
        /// The request's generation.
        generation: u32,
    },
    /// Admission refused the instance.
    #[error("cannot run {name} on this host")]
    Refused {
        name: String,
        /// Never empty.
        refusals: Vec<Refusal>,
    },
    /// Admission refused the instance, first of all for lack of space on a thin-provisioned storage.
    #[error("cannot run {name} on this host")]
    ThinLimit {
        name: String,
        refusals: Vec<Refusal>,
        thin: ThinProvisioning,
    },
    /// Like `Refused`, for lack of space that the host has but cannot use.
    #[error("cannot run {name} on this host")]
    StorageBlocked {
        name: String,
        refusals: Vec<Refusal>,
        obstacle: admission::StorageObstacle,
    },
    /// Like `Refused`, for lack of memory that the host has but does not offer.
    #[error("cannot run {name} on this host")]
    MemoryLimit {
        name: String,
        refusals: Vec<Refusal>,
        shortfall: admission::MemoryShortfall,
    },
    /// Admission cannot decide because the host's facts are inconsistent.
    #[error("the host's inventory is inconsistent")]
    Inventory(#[from] InventoryError),
    /// The requested hypervisor is not usable on this host.
    #[error(transparent)]
    Hypervisor(#[from] HypervisorError),
    /// The image is not usable.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The instance database cannot be written.
    #[error(transparent)]
    Db(#[from] InstanceDbError),
    /// An operation on the instance's files failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A concurrent request removed the storage pool.
    #[error("storage {name} no longer exists on this host")]
    StorageRemoved { name: String },
    /// A storage pool cannot be added or removed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A Tokio task panicked or was cancelled.
    #[error("background task panicked or was cancelled")]
    Join(#[from] tokio::task::JoinError),
    /// A task on a dedicated thread did not finish.
    #[error(transparent)]
    BlockingTask(#[from] BlockingTaskError),
}

/// Returns the name of a state as the API spells it.
pub fn state_name(state: RunState) -> &'static str {
    match state {
        RunState::Creating => "creating",
        RunState::Stopped => "stopped",
        RunState::Starting => "starting",
        RunState::Running => "running",
        RunState::Paused => "paused",
        RunState::Stopping => "stopping",
        RunState::Failed => "failed",
        RunState::Deleting => "deleting",
        RunState::Unreachable => "unreachable",
        RunState::Unknown => "in a state that this version does not know",
    }
}

impl InstanceError {
    /// Returns whether admission has refused for reasons that include a full storage.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        match self {
            Self::Refused { refusals, .. }
            | Self::MemoryLimit { refusals, .. }
            | Self::StorageBlocked { refusals, .. }
            | Self::ThinLimit { refusals, .. } => refusals
                .iter()
                .any(|refusal| crate::compute::admission::full_storage(refusal).is_some()),
            _ => false,
        }
    }

    /// Converts this error to its API representation.
    #[expect(clippy::too_many_lines, reason = "one arm per variant")]
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::InvalidId { .. } | Self::ReservedId { .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "id")
            }
            Self::DeletedInstanceBusy { .. } => {
                ApiError::new(ErrorCode::WrongState, message).with("action", "restore")
            }
            Self::Validation(error) => error.to_api(),
            Self::NotFound { id } | Self::NothingToUpdate { id } | Self::NotInRecycleBin { id } => {
                ApiError::new(ErrorCode::InstanceNotFound, message).with("id", id.to_string())
            }
            Self::SnapshotNameTaken { name, .. } => ApiError::new(ErrorCode::NameTaken, message)
                .with("why", "snapshot")
                .with("name", name.as_str()),
            Self::NameTaken { name } => {
                ApiError::new(ErrorCode::NameTaken, message).with("name", name.as_str())
            }
            Self::StaleGeneration { current, given } => ApiError::new(ErrorCode::StaleGeneration, message)
                .with("held", *current)
                .with("given", *given),
            Self::ConflictingSpec { generation }
            | Self::Quarantined { generation, .. }
            | Self::IdInRecycleBin { generation, .. }
            | Self::AlreadyExists { generation, .. } => {
                ApiError::new(ErrorCode::ConflictingSpec, message).with("generation", *generation)
            }
            Self::ImmutableField { field, generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("field", *field),
            Self::DiskShrink { generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("field", "disks"),
            Self::WrongState { state, action } | Self::GuestUnreachable { state, action } => {
                ApiError::new(ErrorCode::WrongState, message)
                    .with("state", state_name(*state))
                    .with("action", *action)
            }
            Self::Migrating => ApiError::new(ErrorCode::WrongState, message).with("action", "move"),
            Self::Restoring => restore_incomplete(),
            Self::Sealed { .. } => ApiError::new(ErrorCode::WrongState, message).with("why", "rehearsal"),
            Self::NoRehearsal { .. } => ApiError::new(ErrorCode::InstanceNotFound, message),
            Self::FirewallChanged => {
                ApiError::new(ErrorCode::ConflictingSpec, message).with("field", "firewall")
            }
            Self::NetworkBlocked { remedy, .. } => ApiError::new(ErrorCode::NoNetwork, message)
                .with("why", "blocked")
                .with("remedy", remedy.as_str()),
            Self::LanNetworkMissing(error) => error.to_api(),
            Self::FirewallUnavailable { remedy } => ApiError::new(ErrorCode::NoNetwork, message)
                .with("why", "firewall")
                .with("remedy", *remedy),
            Self::SnapshotNotFound { id } => {
                ApiError::new(ErrorCode::SnapshotNotFound, message).with("id", id.to_string())
            }
            Self::SnapshotImageMissing { image } => ApiError::new(ErrorCode::ImageNotFound, message)
                .with("why", "snapshot")
                .with("image", image.as_str()),
            Self::SaveAndDiscard => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "discard")
            }
            Self::TooManySnapshots { .. } | Self::NoRoomForSafetySnapshot { .. } => {
                let max = u32::try_from(DISK_SNAPSHOTS_MAX).unwrap_or(u32::MAX);
                ApiError::new(ErrorCode::OutOfRange, message)
                    .with("field", "snapshots")
                    .with("value", max.saturating_add(1))
                    .with("min", 0)
                    .with("max", max)
            }
            Self::MacTaken { .. } => {
                ApiError::new(ErrorCode::ConflictingSpec, message).with("field", "hardware.nics.mac")
            }
            Self::PassthroughMemory { .. } => {
                ApiError::new(ErrorCode::WrongState, message).with("action", "snapshot")
            }
            Self::TiedToDevice { .. } => {
                ApiError::new(ErrorCode::PlacementRule, message.clone()).with("rule", message)
            }
            Self::CdReplaced { image } => {
                ApiError::new(ErrorCode::ImageNotFound, message).with("image", image.as_str())
            }
            Self::NotACd { .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "hardware.cd_drives.image")
            }
            Self::NotADisk { .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "hardware.disks.image")
            }
            Self::NoDisk { .. } | Self::NoImage { .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "instance")
            }
            Self::NoScreen { state } => ApiError::new(ErrorCode::WrongState, message)
                .with("state", state_name(*state))
                .with("action", "screen"),
            Self::PortTaken { port, .. } => {
                ApiError::new(ErrorCode::PortTaken, message).with("port", u32::from(*port))
            }
            Self::StrayDirectory { path, generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("path", path.display().to_string()),
            Self::Refused { name, refusals } => admission::refusal_error(name, refusals)
                .unwrap_or_else(|| ApiError::new(ErrorCode::Internal, message)),
            Self::ThinLimit { name, refusals, thin } => admission::thin_refusal_error(name, refusals, *thin)
                .unwrap_or_else(|| ApiError::new(ErrorCode::Internal, message)),
            Self::StorageBlocked {
                name,
                refusals,
                obstacle,
            } => admission::refusal_error(name, refusals).map_or_else(
                || ApiError::new(ErrorCode::Internal, message),
                |error| obstacle.explain(error),
            ),
            Self::MemoryLimit {
                name,
                refusals,
                shortfall,
            } => admission::memory_refusal_error(name, refusals, *shortfall)
                .unwrap_or_else(|| ApiError::new(ErrorCode::Internal, message)),
            Self::Hypervisor(error) => error.to_api(),
            Self::DiskMove(error) => error.to_api(),
            Self::Volume(error) => error.to_api(),
            Self::Image(error) => error.to_api(),
            Self::Db(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::StorageRemoved { name } => {
                ApiError::new(ErrorCode::StorageLost, message).with("storage", name.as_str())
            }
            Self::Storage(error) => error.to_api(),
            Self::Inventory(_) | Self::Join(_) | Self::BlockingTask(_) => {
                ApiError::new(ErrorCode::Internal, message)
            }
        }
    }

    /// Returns whether the request's `If-Match` or `If-None-Match` precondition failed.
    pub fn is_precondition_failure(&self) -> bool {
        matches!(self, Self::AlreadyExists { .. } | Self::NothingToUpdate { .. })
    }

    /// Returns whether the host is unable to run the instance. This is reported as a conflict even if the
    /// cause is a missing resource.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Refused { .. }
                | Self::ThinLimit { .. }
                | Self::StorageBlocked { .. }
                | Self::MemoryLimit { .. }
                | Self::Hypervisor(_)
        )
    }
}
