//! Connects to a host's agent, over the local Unix socket or SSH.

pub mod local;
pub mod serving_host;

use std::path::PathBuf;
use std::sync::Arc;

use api::client::TransportError as _;
use api::client::{Client, ClientError};
use api::{ApiError, ErrorCode};
use async_trait::async_trait;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ssh_client::{AuthPrompter, Secrets, SshError, SshOptions, SshSession, SshTarget};
use uuid::Uuid;

use crate::contract::{HostAddress, LoginCredentials};
use crate::pool::DuplicateHostError;
use local::{BINARY_ENV_VAR, LocalAgent, LocalAgentError};

/// Credentials and confirmations that the user provided for a connection. Held only in memory and zeroized on
/// drop.
#[derive(Debug, Clone, Default)]
pub struct DialCredentials {
    /// Host key fingerprints that the user has verified and accepted.
    pub accepted_fingerprints: Vec<String>,
    /// Passwords and passphrases.
    pub secrets: Secrets,
    /// Id of the agent that the user accepted in place of the previously known one.
    pub accepted_agent: Option<Uuid>,
    /// Prompts the user during the next connection attempt.
    pub prompter: Option<Arc<dyn AuthPrompter>>,
}

impl DialCredentials {
    /// Merges in newer credentials, retaining earlier values that they do not replace.
    pub fn merge(&mut self, newer: Self) {
        self.accepted_fingerprints.extend(newer.accepted_fingerprints);
        self.secrets.merge(newer.secrets);
        self.accepted_agent = newer.accepted_agent.or(self.accepted_agent);
        self.prompter = newer.prompter;
    }
}

impl From<LoginCredentials> for DialCredentials {
    fn from(credentials: LoginCredentials) -> Self {
        Self {
            accepted_fingerprints: credentials.accepted_fingerprints,
            secrets: credentials.secrets.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A connection to an agent.
pub struct AgentConnection {
    /// API client for the agent. Its calls fail once the connection has closed.
    pub client: Client,
    /// Resolves with the reason when the SSH connection closes. Never resolves for the local socket.
    pub closed: BoxFuture<'static, ApiError>,
    /// The underlying SSH connection, if any. It can be used to install a missing agent.
    pub ssh_access: Option<SshAccess>,
}

/// Direct SSH access to a host, for installing the agent or the user's key.
#[derive(Debug, Clone)]
pub struct SshAccess {
    pub ssh: SshSession,
    /// Local directory that contains the agent binaries to install.
    pub binaries_dir: PathBuf,
    /// The user's SSH options, which locate their keys.
    pub options: Arc<SshOptions>,
}

/// A failure to connect to a host, or the loss of a connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// No agent responds on this computer.
    #[error(transparent)]
    Local(#[from] LocalAgentError),
    /// The SSH connection could not be established.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// A request to the agent failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The host is already in the pool under another address.
    #[error(transparent)]
    DuplicateHost(#[from] DuplicateHostError),
    /// The message does not name that pool, because this pool's users may read it.
    #[error(
        "this host, or its cluster, is in another pool of this app; to add it here, first remove it from that \
         pool, both in the app and with `host-runner host remove`"
    )]
    InOtherPool,
    /// The agent's id differs from the one previously seen on this host.
    #[error(
        "the host-runner on this host is not the one seen before; the previous one's instances keep running but are not shown. \
         Either two are installed (`host-runner doctor` on the host names the other), or the state directory was replaced"
    )]
    AgentChanged {
        /// Id of the previous agent.
        known: Uuid,
        /// Id of the agent that responded.
        found: Uuid,
    },
    /// sshd starts every command through the login shell, which reads its startup files first.
    #[error(
        "the login shell on {address} is too slow to start; make its startup files, such as ~/.bashrc, return \
         early when the shell is not interactive"
    )]
    SlowLoginShell { address: String },
    #[error("the desktop app reaches hosts by SSH, and the web console over the cluster network")]
    UnusableAddress,
    /// The agent is older than any that this app works with. It can only be upgraded.
    #[error("{0}")]
    OutdatedAgent(ApiError),
    /// The SSH connection closed.
    #[error("{0}")]
    Closed(ApiError),
    /// The agent discards events faster than the app can read them.
    #[error("events from host-runner were lost {times} times in a row")]
    EventsLostRepeatedly { times: u32 },
}

impl ConnectionError {
    /// Returns whether retrying is pointless until the user acts.
    pub fn needs_user_action(&self) -> bool {
        match self {
            Self::Ssh(err) => err.needs_user_action(),
            Self::Client(err) => err.needs_user_action(),
            Self::DuplicateHost(_)
            | Self::InOtherPool
            | Self::UnusableAddress
            | Self::OutdatedAgent(_)
            | Self::AgentChanged { .. } => true,
            Self::Local(_)
            | Self::SlowLoginShell { .. }
            | Self::Closed(_)
            | Self::EventsLostRepeatedly { .. } => false,
        }
    }

    /// Returns whether the host is reachable but has no agent that this app and this login can use.
    pub(crate) fn is_agent_missing(&self) -> bool {
        let error = match self {
            Self::Ssh(error) => Some(error),
            Self::Client(error) => SshError::behind(error),
            _ => return matches!(self, Self::OutdatedAgent(_)),
        };
        matches!(error, Some(SshError::AgentMissing { .. }))
    }

    /// Converts the error for the UI.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Local(err) => err.to_api(),
            Self::Ssh(err) => err.to_api(),
            Self::Client(err) => err.to_api(),
            Self::DuplicateHost(duplicate) => {
                ApiError::new(ErrorCode::MachineKnown, self.to_string()).with("name", duplicate.name.as_str())
            }
            Self::AgentChanged { known, found } => ApiError::new(ErrorCode::AnotherAgent, self.to_string())
                .with("known", known.to_string())
                .with("found", found.to_string()),
            Self::InOtherPool => {
                ApiError::new(ErrorCode::WrongState, self.to_string()).with("why", "in_other_pool")
            }
            Self::SlowLoginShell { address } => ApiError::new(ErrorCode::TimedOut, self.to_string())
                .with("why", "login_shell")
                .with("address", address.as_str()),
            Self::UnusableAddress => ApiError::new(ErrorCode::MalformedRequest, self.to_string()),
            Self::OutdatedAgent(error) | Self::Closed(error) => error.clone(),
            Self::EventsLostRepeatedly { .. } => ApiError::new(ErrorCode::EventsLost, self.to_string()),
        }
    }
}

/// Opens connections to agents. Tests substitute an implementation that connects to scripted agents.
#[async_trait]
pub trait Dialer: Send + Sync + 'static {
    /// Connects to the agent at `address`. Every step has a timeout, and dropping the future cancels the
    /// attempt.
    async fn dial(
        &self,
        address: &HostAddress,
        credentials: &DialCredentials,
    ) -> Result<AgentConnection, ConnectionError>;
}

/// Connects to the local agent's socket, and to remote hosts over SSH with the user's configuration and keys.
#[derive(Debug)]
pub struct SystemDialer {
    local: LocalAgent,
    ssh: Arc<SshOptions>,
    binaries_dir: PathBuf,
}

impl SystemDialer {
    /// Creates a dialer. The credentials in `ssh` are replaced by those passed to each call.
    pub fn new(local: LocalAgent, ssh: SshOptions) -> Self {
        Self {
            local,
            ssh: Arc::new(ssh),
            binaries_dir: default_binaries_dir(),
        }
    }

    /// Sets the directory of the binaries to install on hosts that have no agent.
    #[must_use]
    pub fn with_binaries_dir(self, binaries_dir: PathBuf) -> Self {
        Self { binaries_dir, ..self }
    }
}

/// Returns the directory of the bundled agent binaries. On Linux they are next to the app's executable; on
/// other platforms they are in a subdirectory.
fn default_binaries_dir() -> PathBuf {
    let configured = std::env::var_os(BINARY_ENV_VAR).filter(|path| !path.is_empty());
    let executable = || {
        std::env::current_exe()
            .and_then(|executable| executable.canonicalize())
            .unwrap_or_default()
    };
    let binary = configured.map_or_else(executable, PathBuf::from);
    let dir = binary.parent().map(PathBuf::from).unwrap_or_default();
    if cfg!(target_os = "linux") {
        dir
    } else {
        dir.join("agent")
    }
}

#[async_trait]
impl Dialer for SystemDialer {
    async fn dial(
        &self,
        address: &HostAddress,
        credentials: &DialCredentials,
    ) -> Result<AgentConnection, ConnectionError> {
        match address {
            HostAddress::Member { .. } => Err(ConnectionError::UnusableAddress),
            HostAddress::Local => Ok(AgentConnection {
                client: self.local.connect().await?,
                closed: futures::future::pending().boxed(),
                ssh_access: None,
            }),
            HostAddress::Ssh {
                host,
                user,
                port,
                identity_file,
            } => {
                let target = SshTarget {
                    host: host.clone(),
                    user: user.clone(),
                    port: *port,
                    identity_file: identity_file.as_ref().map(PathBuf::from),
                };
                dial_ssh(&target, &self.ssh, credentials, self.binaries_dir.clone()).await
            }
        }
    }
}

/// Logs in to `target` with the user's `credentials` in place of those in `base`.
async fn dial_ssh(
    target: &SshTarget,
    base: &Arc<SshOptions>,
    credentials: &DialCredentials,
    binaries_dir: PathBuf,
) -> Result<AgentConnection, ConnectionError> {
    let options = SshOptions {
        accepted_fingerprints: credentials.accepted_fingerprints.clone(),
        secrets: credentials.secrets.clone(),
        person: credentials.prompter.clone(),
        ..SshOptions::clone(base)
    };
    let session = ssh_client::connect(target, &options).await?;

    let client = Client::new(Arc::new(session.clone()));
    let ssh_access = SshAccess {
        ssh: session.clone(),
        binaries_dir,
        options: Arc::clone(base),
    };
    let closed = async move {
        let reason = session.closed().await;
        let address = session.address().to_owned();
        SshError::Closed { address, reason }.to_api()
    };
    Ok(AgentConnection {
        client,
        closed: closed.boxed(),
        ssh_access: Some(ssh_access),
    })
}
