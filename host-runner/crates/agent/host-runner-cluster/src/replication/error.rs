//! Replication and migration errors, and their mapping to API errors.

use api::client::ClientError;
use api::{ApiError, ErrorCode, Mib, REPLICATION_MINUTES_MAX};
use uuid::Uuid;

use super::mirror::GateFault;
use crate::compute::error::InstanceError;
use crate::hypervisor::HypervisorError;
use crate::state::db::InstanceDbError;
use crate::sys::blocking::BlockingTaskError;
use crate::sys::fs::FileError;

/// A replication, migration or promotion failure.
#[derive(Debug, thiserror::Error)]
pub enum ReplicationError {
    /// The host is not a peer on the cluster network.
    #[error("{host} and this host do not share a cluster network")]
    NotAPeer {
        /// The host's display name.
        host: String,
    },
    /// The destination is this host.
    #[error("the instance is already on that host; choose another host")]
    SameHost,
    /// The destination is being drained.
    #[error("{host} is draining and accepts no new instances")]
    Draining {
        /// The host's display name.
        host: String,
    },
    /// The host is a configured peer, but has not been discovered yet.
    #[error("{host} has not been discovered on the cluster network yet")]
    PeerNotDiscovered {
        /// The host's display name.
        host: String,
    },
    /// The destination's agent would drop part of the instance.
    #[error(transparent)]
    AgentTooOld(#[from] api::compatibility::AgentTooOld),
    /// The source or the destination refuses a move between pools.
    #[error("cannot move {name} to the other pool: {reason}")]
    PoolMoveRefused {
        /// The instance's name.
        name: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// This host has no record of a move between pools.
    #[error("no record of the move {id} between pools")]
    NoArrival {
        /// The arrival's ID.
        id: Uuid,
    },
    /// The replication interval is out of range.
    #[error(
        "the replication interval must be 1 to {REPLICATION_MINUTES_MAX} minutes, not {minutes}; \
         0 means synchronous, and requires failover"
    )]
    InvalidInterval {
        /// The requested interval.
        minutes: u32,
    },
    /// The instance cannot be replicated synchronously.
    #[error("cannot replicate synchronously: {reason}; {remedy}")]
    MirrorUnsupported {
        /// The cause, as a clause.
        reason: String,
        /// Suggested fix.
        remedy: &'static str,
    },
    /// A write of the guest did not reach its synchronous replica.
    #[error("the synchronous replica is stale: {0}")]
    MirrorBroken(#[from] GateFault),
    /// The replica's host has another mirror or checkpoint than the owner expects.
    #[error("the synchronous replica was replaced or deleted")]
    MirrorReplaced,
    /// The cluster store did not record the state of a synchronous replica.
    #[error("cannot record the synchronous replica's state in the cluster store: {reason}")]
    SyncStateNotRecorded {
        /// The cause.
        reason: String,
    },
    /// HA was asked to start a synchronous replica that may lack acknowledged writes.
    #[error("its synchronous replica may lack writes; wait for its host, or fail over manually")]
    StaleReplica,
    /// The destination cannot reach a disk on Ceph.
    #[error(
        "{host} has not attached the Ceph storage {storage}, which holds a disk of the instance; \
         attach it there, after upgrading that host's agent if it does not offer Ceph"
    )]
    CephNotAttached {
        /// The destination's display name.
        host: String,
        /// This host's name for the storage.
        storage: String,
    },
    /// A failover could not blocklist the former owner's Ceph clients.
    #[error("cannot fence the former host in Ceph, so the instance is not started: {}", .0.to_api().message)]
    CephNotFenced(#[source] FileError),
    /// HA was asked to take a disk from a later owner than the host that failed.
    #[error("another host has taken the instance's disks in Ceph over")]
    CephTakenOver,
    /// A backup's temporary copy of a disk on Ceph does not fit on this host.
    #[error(
        "not enough space on this host for a temporary copy of the instance's data on {storage}; \
         free some space, or migrate the instance to a host with more"
    )]
    NoSpaceForExport {
        /// The storage's name.
        storage: String,
    },
    /// This host has no usable replica of the instance.
    #[error("no complete replica of instance {id} on this host")]
    NoReplica {
        /// The instance's ID.
        id: Uuid,
    },
    /// A replica was offered to the host that owns the instance.
    #[error("cannot store a replica of {name}: the instance is already on this host")]
    InstanceIsLocal {
        /// The instance's name.
        name: String,
    },
    /// The instance being replaced was not removed in time.
    #[error("the existing instance did not stop in time; force it off and try again")]
    StopTimeout,
    /// The receiving host lacks disk space for the replica.
    #[error("not enough disk space for the replica on the destination: needs {needed}, {free} free")]
    InsufficientSpace {
        /// Space required.
        needed: Mib,
        /// Space available.
        free: Mib,
    },
    /// The data preceding a chunk is missing on the receiver.
    #[error("the data preceding this chunk is missing; offer the replica again")]
    ChunkGap,
    /// The offer or one of its chunks failed validation.
    #[error("invalid replica offer: {problem}")]
    MalformedOffer {
        /// The failed check.
        problem: String,
    },
    /// The checkpoint's snapshot could not be taken.
    #[error("cannot snapshot the disks: {reason}")]
    CheckpointFailed {
        /// The cause.
        reason: String,
    },
    /// The instance's HA entry has not been released yet, so HA could still restart it on another host.
    #[error("the migration is not yet recorded in the cluster store")]
    HaReleasePending,
    /// The source has withdrawn the handover.
    #[error("the source host is no longer handing the instance over")]
    HandoverWithdrawn,
    /// A host did not respond to a probe.
    #[error("host {host} is unreachable")]
    HostUnreachable {
        /// The host's display name.
        host: String,
    },
    /// The sender no longer owns the instance.
    #[error("{host} has taken the instance over (ownership epoch {epoch}), so this data is outdated")]
    StaleOwner {
        /// The new owner's display name.
        host: String,
        /// The new owner's ownership epoch.
        epoch: u32,
    },
    /// A replica or backup would replace an instance whose host is up.
    #[error("cannot take the instance over: its owner {host} is still up")]
    OwnerAlive {
        /// The owner's display name.
        host: String,
    },
    /// The owner of disks on shared storage has not stopped, which no request can override.
    #[error(
        "cannot take the instance over: its owner {host} still writes to the storage; power that host off first"
    )]
    OwnerWrites {
        /// The owner's display name.
        host: String,
    },
    /// Another host has a newer replica.
    #[error("cannot start this replica: {host} has a newer one")]
    NewerReplica {
        /// That host's display name.
        host: String,
    },
    /// HA is about to restart the instance on another host.
    #[error("cannot take the instance over: HA is restarting it on {host}")]
    FailoverPending {
        /// That host's display name.
        host: String,
    },
    /// An HA-protected instance cannot change owner without quorum.
    #[error("cannot migrate an HA-protected instance without quorum: {reason}")]
    NoQuorum {
        /// The cluster store's error.
        reason: String,
    },
    /// A live migration ended before all guest state had arrived.
    #[error("the destination did not receive the guest's complete state")]
    IncompleteGuestState,
    /// A live migration stopped making progress.
    #[error("the live migration stalled; the instance keeps running on the source host")]
    MigrationStalled,
    /// A hypervisor operation failed.
    #[error(transparent)]
    Hypervisor(#[from] HypervisorError),
    /// The ownership change could not be persisted.
    #[error(transparent)]
    Database(#[from] InstanceDbError),
    /// The request to the other host failed or timed out.
    #[error("the other host did not respond")]
    NoResponse(#[source] ClientError),
    /// The other host refused the request.
    #[error("{0}")]
    Refused(ApiError),
    /// An instance operation or admission check failed.
    #[error(transparent)]
    Instance(#[from] InstanceError),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A blocking task did not complete.
    #[error(transparent)]
    BlockingTask(#[from] BlockingTaskError),
}

impl From<ClientError> for ReplicationError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused { error, .. } => Self::Refused(error),
            error => Self::NoResponse(error),
        }
    }
}

impl ReplicationError {
    /// Returns whether the other host could not be reached.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::NotAPeer { .. }
                | Self::PeerNotDiscovered { .. }
                | Self::HostUnreachable { .. }
                | Self::NoResponse(_)
        )
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::Refused(error) => error.clone(),
            Self::AgentTooOld(error) => error.to_api(),
            Self::Instance(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::Hypervisor(error) => error.to_api(),
            Self::Database(error) => error.to_api(),
            Self::InvalidInterval { minutes } => ApiError::new(ErrorCode::OutOfRange, message)
                .with("field", "every_minutes")
                .with("value", *minutes)
                .with("min", 1)
                .with("max", REPLICATION_MINUTES_MAX),
            Self::MalformedOffer { .. } => ApiError::new(ErrorCode::MalformedRequest, message),
            Self::ChunkGap => ApiError::new(ErrorCode::ConflictingSpec, message),
            Self::InsufficientSpace { needed, free } => ApiError::new(ErrorCode::InsufficientDisk, message)
                .with("needed_mib", *needed)
                .with("free_mib", *free),
            Self::NoReplica { id } | Self::NoArrival { id } => {
                ApiError::new(ErrorCode::InstanceNotFound, message).with("id", id.to_string())
            }
            Self::Draining { host } => ApiError::new(ErrorCode::PlacementRule, message)
                .with("why", "draining")
                .with("machine", host.as_str()),
            Self::BlockingTask(_) => ApiError::new(ErrorCode::Internal, message),
            Self::NotAPeer { .. } => {
                let remedy = "choose Join cluster network… in the pool's panel first";
                ApiError::new(ErrorCode::CopyFailed, format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::PeerNotDiscovered { .. } | Self::HostUnreachable { .. } => {
                ApiError::new(ErrorCode::Unreachable, message)
            }
            Self::StaleOwner { host, epoch } => ApiError::new(ErrorCode::MayRunElsewhere, message)
                .with("why", "stale_owner")
                .with("machine", host.as_str())
                .with("epoch", *epoch),
            Self::OwnerAlive { host } => {
                refused_takeover(&message, "owner_alive", host, "migrate it instead")
            }
            Self::OwnerWrites { host } => ApiError::new(ErrorCode::MayRunElsewhere, message)
                .with("why", "owner_alive")
                .with("machine", host.as_str()),
            Self::NewerReplica { host } => {
                refused_takeover(&message, "newer_replica", host, "start that replica instead")
            }
            Self::FailoverPending { host } => {
                refused_takeover(&message, "failover_pending", host, "wait for the failover")
            }
            Self::HaReleasePending => ApiError::new(ErrorCode::Unreachable, message).with("why", "guarded"),
            Self::NoResponse(error) => {
                ApiError::new(ErrorCode::Unreachable, format!("{message}: {}", error.to_api()))
            }
            Self::MirrorUnsupported { remedy, .. } => {
                ApiError::new(ErrorCode::CopyFailed, message).with("remedy", *remedy)
            }
            Self::CephNotAttached { host, storage } => ApiError::new(ErrorCode::CopyFailed, message)
                .with("machine", host.as_str())
                .with("storage", storage.as_str()),
            Self::CephTakenOver => ApiError::new(ErrorCode::MayRunElsewhere, message),
            Self::SameHost
            | Self::PoolMoveRefused { .. }
            | Self::CephNotFenced(_)
            | Self::NoSpaceForExport { .. }
            | Self::MirrorBroken(_)
            | Self::MirrorReplaced
            | Self::SyncStateNotRecorded { .. }
            | Self::StaleReplica
            | Self::InstanceIsLocal { .. }
            | Self::StopTimeout
            | Self::CheckpointFailed { .. }
            | Self::HandoverWithdrawn
            | Self::NoQuorum { .. }
            | Self::IncompleteGuestState
            | Self::MigrationStalled => ApiError::new(ErrorCode::CopyFailed, message),
        }
    }
}

fn refused_takeover(message: &str, reason_code: &str, host: &str, remedy: &str) -> ApiError {
    let remedy = format!("{remedy}, or start the replica with \"force\": true");
    ApiError::new(ErrorCode::MayRunElsewhere, format!("{message}; {remedy}"))
        .with("why", reason_code)
        .with("machine", host)
        .with("remedy", remedy)
}
