//! Why a request is refused.

use std::path::PathBuf;

use api::{ApiError, DISK_SNAPSHOTS_MAX, ErrorCode, RunState};
use planner::Refusal;
use planner::inventory::InventoryError;
use uuid::Uuid;

use crate::admission;
use crate::apart::Unfinished;
use crate::engines::EngineError;
use crate::files::FileError;
use crate::images::ImageError;
use crate::ledger::LedgerError;
use crate::spec_rules::RuleBroken;
use crate::storages::StorageError;

/// Why a request is refused. Whatever the reason, nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum InstanceError {
    /// The id is one that stands for nothing.
    #[error("{given} cannot be the id of an instance; make one with `uuidgen`")]
    BadId {
        /// What was given.
        given: Uuid,
    },
    /// The spec breaks a rule.
    #[error(transparent)]
    Rule(#[from] RuleBroken),
    /// No instance has the id.
    #[error("this machine has no instance {id}")]
    NotFound {
        /// The id.
        id: Uuid,
    },
    /// Only a new instance was to be made, and the id has one.
    #[error(
        "the id has an instance already, called {name}, and `If-None-Match: *` asks for a new one; give it another id"
    )]
    NotNew {
        /// The name of the one that is there.
        name: String,
        /// Its generation.
        generation: u32,
    },
    /// An instance was to be changed, and there is none.
    #[error("this machine has no instance {id}, and `If-Match: *` asks for one that is there")]
    NotThere {
        /// The id.
        id: Uuid,
    },
    /// No deleted instance has the id, or not any more.
    #[error("this machine keeps no deleted instance {id}; it was removed for good, or never deleted here")]
    NotKept {
        /// The id.
        id: Uuid,
    },
    /// Another instance has the name.
    #[error("another instance is called {name}")]
    NameTaken {
        /// The name.
        name: String,
    },
    /// The generation is older than the one held.
    #[error("generation {given} is older than {held}, which this machine holds")]
    Stale {
        /// What this machine holds.
        held: u32,
        /// What was given.
        given: u32,
    },
    /// The generation is known with another content.
    #[error("generation {generation} is known with another content; a change needs a higher number")]
    Conflicting {
        /// The generation.
        generation: u32,
    },
    /// A newer generation changes what cannot change.
    #[error("the {field} of this instance cannot change; create another instance")]
    Fixed {
        /// Which field.
        field: &'static str,
        /// The generation.
        generation: u32,
    },
    /// A newer generation has less disk.
    #[error("the disks of an instance can only become larger and more; create another instance")]
    Shrinks {
        /// The generation.
        generation: u32,
    },
    /// The action does not fit the state.
    #[error("cannot {action} an instance that is {}", state_word(*state))]
    WrongState {
        /// Where the instance is in its life.
        state: RunState,
        /// What was asked.
        action: &'static str,
    },
    /// Another machine is about to have it.
    #[error("the instance moves to another machine; call that off first, or wait until it is there")]
    Moves,
    /// There is nothing to look at.
    #[error("{}", match state {
        RunState::Running | RunState::Paused | RunState::Stopping => {
            "its guest has no screen, only a console: a screen is there where a system starts by itself, without a kernel of its image, and on QEMU"
                .to_owned()
        }
        state => format!("the instance is {}; it has a screen while it runs", state_word(*state)),
    })]
    NoScreen {
        /// Where the instance is in its life.
        state: RunState,
    },
    /// The instance has no snapshot with the id, or it is not taken yet.
    #[error("the instance has no snapshot {id} that can be used")]
    NoSnapshot {
        /// The id.
        id: Uuid,
    },
    /// The instance has as many snapshots as it can.
    #[error(
        "{name} has {DISK_SNAPSHOTS_MAX} snapshots, and no instance has more; delete one that nobody needs"
    )]
    TooManySnapshots {
        /// The instance's name.
        name: String,
    },
    /// There is nothing to make an image or a snapshot of.
    #[error("{name} has no disk of its own: nothing of it lasts")]
    NoDisk {
        /// The instance's name.
        name: String,
    },
    /// The guest cannot be asked to shut down.
    #[error("{}", EngineError::OutOfReach)]
    OutOfReach {
        /// Where the instance is in its life.
        state: RunState,
        /// What was asked.
        action: &'static str,
    },
    /// A fixed port of the machine is another instance's.
    #[error(
        "port {port} on 127.0.0.1 belongs to instance {holder}; stop that first, choose another port, or leave the choice to the machine"
    )]
    PortTaken {
        /// The port.
        port: u16,
        /// The name of the instance that has it.
        holder: String,
    },
    /// The ledger does not know the instance, and there is a folder of it.
    #[error("{} belongs to no instance of the ledger and may hold somebody's disk; move it away, or create another instance", path.display())]
    Stray {
        /// The folder.
        path: PathBuf,
        /// The generation that was given.
        generation: u32,
    },
    /// The ledger has a row with the id that does not read as an instance.
    #[error("the ledger's row {id} is bad and was set aside; host-runner's log names the remedy")]
    SetAside {
        /// The id.
        id: Uuid,
        /// The generation that was given.
        generation: u32,
    },
    /// The machine cannot take it.
    #[error("this machine cannot run {name}")]
    Refused {
        /// The instance's name.
        name: String,
        /// Why; at least one reason.
        refusals: Vec<Refusal>,
    },
    /// The machine's facts contradict themselves, so that nothing can be decided.
    #[error("what is known of this machine contradicts itself")]
    Facts(#[from] InventoryError),
    /// The engine that was asked for cannot run here.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The image cannot be used.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The ledger cannot be written.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The instance's files cannot be made.
    #[error(transparent)]
    File(#[from] FileError),
    /// The storage was given up by somebody else.
    #[error("this machine has no storage {name} any more")]
    NoStorage {
        /// Its name.
        name: String,
    },
    /// A storage is not added, or not given up.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The work was cut off.
    #[error("the work did not finish")]
    Interrupted(#[from] tokio::task::JoinError),
    /// The same.
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

/// The state as it is on the wire.
pub(crate) fn state_word(state: RunState) -> &'static str {
    match state {
        RunState::Creating => "creating",
        RunState::Stopped => "stopped",
        RunState::Starting => "starting",
        RunState::Running => "running",
        RunState::Paused => "paused",
        RunState::Stopping => "stopping",
        RunState::Failed => "failed",
        RunState::Deleting => "deleting",
        RunState::Unknown => "in a state that this version does not know",
    }
}

impl InstanceError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::BadId { .. } => ApiError::new(ErrorCode::MalformedRequest, message).with("field", "id"),
            Self::Rule(rule) => rule.to_api(),
            Self::NotFound { id } | Self::NotThere { id } | Self::NotKept { id } => {
                ApiError::new(ErrorCode::InstanceNotFound, message).with("id", id.to_string())
            }
            Self::NameTaken { name } => {
                ApiError::new(ErrorCode::NameTaken, message).with("name", name.as_str())
            }
            Self::Stale { held, given } => ApiError::new(ErrorCode::StaleGeneration, message)
                .with("held", *held)
                .with("given", *given),
            Self::Conflicting { generation }
            | Self::SetAside { generation, .. }
            | Self::NotNew { generation, .. } => {
                ApiError::new(ErrorCode::ConflictingSpec, message).with("generation", *generation)
            }
            Self::Fixed { field, generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("field", *field),
            Self::Shrinks { generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("field", "disks"),
            Self::WrongState { state, action } | Self::OutOfReach { state, action } => {
                ApiError::new(ErrorCode::WrongState, message)
                    .with("state", state_word(*state))
                    .with("action", *action)
            }
            Self::Moves => ApiError::new(ErrorCode::WrongState, message).with("action", "move"),
            Self::NoSnapshot { id } => {
                ApiError::new(ErrorCode::SnapshotNotFound, message).with("id", id.to_string())
            }
            Self::TooManySnapshots { .. } => {
                let most = u32::try_from(DISK_SNAPSHOTS_MAX).unwrap_or(u32::MAX);
                ApiError::new(ErrorCode::OutOfRange, message)
                    .with("field", "snapshots")
                    .with("value", most.saturating_add(1))
                    .with("min", 0)
                    .with("max", most)
            }
            Self::NoDisk { .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "instance")
            }
            Self::NoScreen { state } => ApiError::new(ErrorCode::WrongState, message)
                .with("state", state_word(*state))
                .with("action", "screen"),
            Self::PortTaken { port, .. } => {
                ApiError::new(ErrorCode::PortTaken, message).with("port", u32::from(*port))
            }
            Self::Stray { path, generation } => ApiError::new(ErrorCode::ConflictingSpec, message)
                .with("generation", *generation)
                .with("path", path.display().to_string()),
            Self::Refused { name, refusals } => admission::to_api(name, refusals)
                .unwrap_or_else(|| ApiError::new(ErrorCode::Internal, message)),
            Self::Engine(error) => error.to_api(),
            Self::Image(error) => error.to_api(),
            Self::Ledger(error) => error.to_api(),
            Self::File(error) => error.to_api(),
            Self::NoStorage { name } => {
                ApiError::new(ErrorCode::StorageLost, message).with("storage", name.as_str())
            }
            Self::Storage(error) => error.to_api(),
            Self::Facts(_) | Self::Interrupted(_) | Self::Unfinished(_) => {
                ApiError::new(ErrorCode::Internal, message)
            }
        }
    }

    /// Whether the request's own condition does not hold.
    pub fn is_condition(&self) -> bool {
        matches!(self, Self::NotNew { .. } | Self::NotThere { .. })
    }

    /// Whether the machine refused what it could not hold, as opposed to what it did not find.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::Engine(_))
    }
}
