//! What the command line passes to the agent, and what it gets back if the agent cannot start.

use std::time::Duration;

use api::Mib;

use super::fencing::watchdog;
use crate::host::HostError;
use crate::images::ImageError;
use crate::state::db::InstanceDbError;
use crate::sys::fs::FileError;
use crate::sys::lockfile::LockError;
use crate::sys::paths::{AgentPaths, PathError};
use crate::sys::socket::SocketError;

/// Agent configuration, from the options of `host-runner serve`.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    pub paths: AgentPaths,
    /// Upper limit on allocatable memory. `None` uses the host probe's default.
    pub memory_cap: Option<Mib>,
    /// Upper limit on allocatable disk space. `None` allows all free space.
    pub disk_cap: Option<Mib>,
    /// Whether instances get their own addresses on the pool network.
    pub wants_pool_network: bool,
    /// Host interfaces that are exempt from network isolation.
    pub allowed_interfaces: Vec<String>,
    /// Whether interfaces keep the offloads that are known to make them hang.
    pub keeps_offloads: bool,
    /// Time that guests get to shut down when the host shuts down.
    pub shutdown_deadline: Duration,
    /// Watchdog that reboots the host if the guard processes cannot fence a guest.
    pub watchdog: watchdog::WatchdogKind,
}

impl AgentConfig {
    /// Returns whether this agent manages the pool network.
    ///
    /// The system-wide agent always does, even with user-mode networking: a network that an earlier agent set
    /// up must be torn down once its guests have stopped.
    pub fn manages_pool_network(&self) -> bool {
        self.wants_pool_network || self.paths.is_system_wide()
    }
}

/// Errors that prevent the agent from starting.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The state or runtime directory is unusable.
    #[error(transparent)]
    Path(#[from] PathError),
    /// Another agent is running, or the lock cannot be acquired.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The API socket cannot be bound.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The instance database cannot be opened.
    #[error(transparent)]
    Database(#[from] InstanceDbError),
    /// The image store cannot be opened.
    #[error(transparent)]
    Images(#[from] ImageError),
    /// The instance directories cannot be created.
    #[error(transparent)]
    Files(#[from] FileError),
    /// The host cannot be probed.
    #[error(transparent)]
    Host(#[from] HostError),
    /// Reading a kernel file or installing a signal handler failed.
    #[error("cannot {operation}")]
    System {
        operation: &'static str,
        #[source]
        err: std::io::Error,
    },
}
