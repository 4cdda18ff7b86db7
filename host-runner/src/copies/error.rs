use api::client::ClientError;
use api::{ApiError, COPY_MINUTES_MAX, ErrorCode, Mib};
use uuid::Uuid;

use crate::apart::Unfinished;
use crate::engines::EngineError;
use crate::files::FileError;
use crate::instance_error::InstanceError;
use crate::ledger::LedgerError;

/// Why an instance is not copied or moved.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// There is no way to the other machine.
    #[error("{machine} is not linked with this machine")]
    NotLinked {
        /// What people call it.
        machine: String,
    },
    /// The other machine is this one.
    #[error("that is the machine which has the instance; name another one")]
    SameMachine,
    /// The other machine is kept free.
    #[error("{machine} takes no new instances")]
    Draining {
        /// What people call it.
        machine: String,
    },
    /// It is to be linked, and there is no way to it yet.
    #[error("{machine} is not found yet")]
    NotFound {
        /// What people call it.
        machine: String,
    },
    /// Nobody waits so long, or so short.
    #[error("a copy is made every 1 to {COPY_MINUTES_MAX} minutes, and not every {given}")]
    Minutes {
        /// What was asked for.
        given: u32,
    },
    /// The machine has no copy of the instance.
    #[error("this machine has no whole copy of the instance {id}")]
    NoCopy {
        /// The instance.
        id: Uuid,
    },
    /// It has the instance itself.
    #[error("this machine has {name} itself, and keeps no copy of it")]
    IsHere {
        /// The instance's name.
        name: String,
    },
    /// The instance whose place is taken stays.
    #[error("the instance that is there does not end; force it off, and try again")]
    StillThere,
    /// The other machine has no room.
    #[error("the copy takes {needed} of disk, and {free} are free there")]
    NoRoom {
        /// What it takes.
        needed: Mib,
        /// What there is.
        free: Mib,
    },
    /// What came before a piece of a file is not here.
    #[error("what came before this piece is not here; offer the copy again")]
    Gap,
    /// What is offered breaks a rule.
    #[error("what is offered is no copy of an instance: {problem}")]
    Malformed {
        /// Which.
        problem: String,
    },
    /// A snapshot was not taken.
    #[error("the disks cannot be read as they are now: {said}")]
    NotSealed {
        /// Why.
        said: String,
    },
    /// The pool may start it elsewhere.
    #[error("the pool's store has yet to hear that it moves")]
    Guarded,
    /// Its machine keeps it after all.
    #[error("its machine does not give it away any more")]
    NotGiven,
    /// A host does not answer a probe.
    #[error("host {host} is unreachable")]
    HostUnreachable {
        /// Its name.
        host: String,
    },
    /// The sender no longer owns the instance.
    #[error("{host} has taken the instance over (ownership epoch {epoch}), so this data is outdated")]
    StaleOwner {
        /// The name of the later owner.
        host: String,
        /// Its epoch.
        epoch: u32,
    },
    /// A replica or backup would replace an instance whose host is up.
    #[error("cannot take the instance over: {host} is up and has it")]
    OwnerAlive {
        /// The owner's name.
        host: String,
    },
    /// Another host has a newer replica.
    #[error("cannot start this replica: {host} has a newer one")]
    NewerReplica {
        /// That host's name.
        host: String,
    },
    /// HA is about to restart the instance on another host.
    #[error("cannot take the instance over: HA is restarting it on {host}")]
    FailoverPending {
        /// That host's name.
        host: String,
    },
    /// An instance with HA cannot change its owner now.
    #[error("cannot migrate an instance with HA without quorum: {reason}")]
    NoQuorum {
        /// What the cluster store said.
        reason: String,
    },
    /// A running guest has not come, or not all of it.
    #[error("its guest is not there as a whole")]
    NotWhole,
    /// Nothing more comes through.
    #[error("nothing more comes through to the other machine; it runs on where it was")]
    Stalled,
    /// The guest's engine does not do what it has to.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// It cannot be written down who has the instance.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The other machine does not answer, or not in time.
    #[error("the other machine does not answer")]
    Silent(#[source] ClientError),
    /// The other machine said no.
    #[error("{0}")]
    Refused(ApiError),
    /// The instance cannot be had here.
    #[error(transparent)]
    Instance(#[from] InstanceError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The work broke off.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl From<ClientError> for CopyError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused { error, .. } => Self::Refused(error),
            error => Self::Silent(error),
        }
    }
}

impl CopyError {
    /// Whether the other machine was not reached.
    pub fn is_of_the_way(&self) -> bool {
        matches!(
            self,
            Self::NotLinked { .. } | Self::NotFound { .. } | Self::HostUnreachable { .. } | Self::Silent(_)
        )
    }

    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::Refused(error) => error.clone(),
            Self::Instance(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::Engine(error) => error.to_api(),
            Self::Ledger(error) => error.to_api(),
            Self::Minutes { given } => ApiError::new(ErrorCode::OutOfRange, message)
                .with("field", "every_minutes")
                .with("value", *given)
                .with("min", 1)
                .with("max", COPY_MINUTES_MAX),
            Self::Malformed { .. } => ApiError::new(ErrorCode::MalformedRequest, message),
            Self::Gap => ApiError::new(ErrorCode::ConflictingSpec, message),
            Self::NoRoom { needed, free } => ApiError::new(ErrorCode::InsufficientDisk, message)
                .with("needed_mib", *needed)
                .with("free_mib", *free),
            Self::NoCopy { id } => {
                ApiError::new(ErrorCode::InstanceNotFound, message).with("id", id.to_string())
            }
            Self::Draining { machine } => ApiError::new(ErrorCode::PlacementRule, message)
                .with("why", "draining")
                .with("machine", machine.as_str()),
            Self::Unfinished(_) => ApiError::new(ErrorCode::Internal, message),
            Self::NotLinked { .. } => {
                let remedy = "link the machines first: Link machines… in the pool's panel";
                ApiError::new(ErrorCode::CopyFailed, format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::NotFound { .. } | Self::HostUnreachable { .. } => {
                ApiError::new(ErrorCode::Unreachable, message)
            }
            Self::StaleOwner { host, epoch } => ApiError::new(ErrorCode::MayRunElsewhere, message)
                .with("why", "stale_owner")
                .with("machine", host.as_str())
                .with("epoch", *epoch),
            Self::OwnerAlive { host } => {
                refused_takeover(&message, "owner_alive", host, "migrate it instead")
            }
            Self::NewerReplica { host } => {
                refused_takeover(&message, "newer_replica", host, "start that one")
            }
            Self::FailoverPending { host } => {
                refused_takeover(&message, "failover_pending", host, "wait for that")
            }
            Self::Guarded => ApiError::new(ErrorCode::Unreachable, message).with("why", "guarded"),
            Self::Silent(error) => {
                ApiError::new(ErrorCode::Unreachable, format!("{message}: {}", error.to_api()))
            }
            Self::SameMachine
            | Self::IsHere { .. }
            | Self::StillThere
            | Self::NotSealed { .. }
            | Self::NotGiven
            | Self::NoQuorum { .. }
            | Self::NotWhole
            | Self::Stalled => ApiError::new(ErrorCode::CopyFailed, message),
        }
    }
}

fn refused_takeover(message: &str, why: &str, host: &str, remedy: &str) -> ApiError {
    let remedy = format!("{remedy}, or start the replica with \"force\": true");
    ApiError::new(ErrorCode::MayRunElsewhere, format!("{message}; {remedy}"))
        .with("why", why)
        .with("machine", host)
        .with("remedy", remedy)
}
