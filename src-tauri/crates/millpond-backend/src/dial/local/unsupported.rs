//! Stub for platforms on which the agent does not run.

use std::path::PathBuf;

use api::client::Client;

use super::LocalAgentError;

/// Placeholder for the local agent, which does not exist on this platform.
#[derive(Debug)]
pub struct LocalAgent;

impl LocalAgent {
    /// Creates the stub. The log path is unused.
    pub fn from_environment(_log: PathBuf) -> Self {
        Self
    }

    /// Always fails with [`LocalAgentError::UnsupportedPlatform`].
    #[expect(
        clippy::unused_async,
        reason = "matches the signature of the Linux implementation"
    )]
    pub async fn connect(&self) -> Result<Client, LocalAgentError> {
        Err(LocalAgentError::UnsupportedPlatform)
    }
}
