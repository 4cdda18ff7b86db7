//! The agent on this computer: finds its socket, and starts it if it is not running.
//!
//! The agent runs only on Linux. On other platforms the app manages remote hosts only, and the `unsupported`
//! module reports that there is no local agent.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod unsupported;

use std::path::PathBuf;
use std::process::ExitStatus;

use api::{ApiError, ErrorCode};

#[cfg(target_os = "linux")]
pub use linux::{LocalAgent, LocalAgentPaths};
#[cfg(not(target_os = "linux"))]
pub use unsupported::LocalAgent;

/// Environment variable that overrides the agent's socket path.
pub const SOCKET_ENV_VAR: &str = "MILLPOND_AGENT_SOCKET";

/// Environment variable that overrides the agent binary, which by default is next to the app's executable.
pub const BINARY_ENV_VAR: &str = "MILLPOND_AGENT_BINARY";

/// A failure to reach or start the local agent.
#[derive(Debug, thiserror::Error)]
pub enum LocalAgentError {
    /// No socket accepts connections.
    #[error(
        "host-runner is not running on this computer (tried {}); start it with `host-runner serve`",
        join_paths(tried)
    )]
    NotRunning { tried: Vec<PathBuf> },
    /// An agent is running, but the user has no permission to use it.
    #[error("no permission to use the host-runner at {}; join its group (`sudo usermod -aG millpond $USER`) and log in again", socket.display())]
    PermissionDenied { socket: PathBuf },
    /// The agent binary cannot be executed.
    #[error("cannot start {}", binary.display())]
    Start {
        binary: PathBuf,
        #[source]
        err: std::io::Error,
    },
    /// The agent exited right after it was started.
    #[error("{} exited during startup ({status}); see its log at {}", binary.display(), log.display())]
    Exited {
        binary: PathBuf,
        status: ExitStatus,
        log: PathBuf,
    },
    /// The agent was started, but its socket did not accept connections in time.
    #[error("{} was started but is not responding; see its log at {}", binary.display(), log.display())]
    Unresponsive { binary: PathBuf, log: PathBuf },
    /// The agent does not run on this platform.
    #[error("instances require a Linux host; add one over SSH")]
    UnsupportedPlatform,
}

impl LocalAgentError {
    /// Converts the error for the UI.
    pub fn to_api(&self) -> ApiError {
        let message = match std::error::Error::source(self) {
            Some(cause) => format!("{self}: {cause}"),
            None => self.to_string(),
        };
        let (reason, remedy) = match self {
            Self::NotRunning { .. } => ("none_here", "host-runner serve"),
            Self::PermissionDenied { .. } => ("not_allowed", "sudo usermod -aG millpond $USER"),
            Self::Start { .. } | Self::Exited { .. } | Self::Unresponsive { .. } => {
                ("broken_here", "host-runner doctor")
            }
            Self::UnsupportedPlatform => ("other_platform", ""),
        };
        ApiError::new(ErrorCode::AgentMissing, message)
            .with("why", reason)
            .with("remedy", remedy)
    }
}

fn join_paths(paths: &[PathBuf]) -> String {
    let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    paths.join(", ")
}
