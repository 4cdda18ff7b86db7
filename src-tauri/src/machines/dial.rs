//! Making a connection to a machine, whichever way its address says.

use std::path::PathBuf;
use std::sync::Arc;

use api::client::ssh::{self, Person, Secrets, SshError, SshOptions, SshSession, SshTarget};
use api::client::{Client, ClientError};
use api::{ApiError, ErrorCode};
use async_trait::async_trait;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use uuid::Uuid;

use super::local::{BINARY_VARIABLE, LocalAgent, LocalAgentError};
use crate::contract::{LoginAnswers, MachineAddress};
use crate::pool::SameMachine;

/// What a person answered for a connection. Lives in memory only, and is wiped on drop.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    /// The fingerprints that were compared and accepted.
    pub accepted_fingerprints: Vec<String>,
    /// Passwords and passphrases.
    pub secrets: Secrets,
    /// The agent that takes the place of the one that was known there.
    pub accepted_agent: Option<Uuid>,
    /// Who can be asked during the next connection.
    pub person: Option<Arc<dyn Person>>,
}

impl Answers {
    /// Takes over what was answered now; what was not stays as it was answered before.
    pub fn take(&mut self, later: Self) {
        self.accepted_fingerprints.extend(later.accepted_fingerprints);
        self.secrets.take(later.secrets);
        self.accepted_agent = later.accepted_agent.or(self.accepted_agent);
        self.person = later.person;
    }
}

impl From<LoginAnswers> for Answers {
    fn from(answers: LoginAnswers) -> Self {
        Self {
            accepted_fingerprints: answers.accepted_fingerprints,
            secrets: answers.secrets.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A connection to an agent.
pub struct Connection {
    /// Speaks with the agent; calls fail once the link has ended.
    pub client: Client,
    /// Ends when the link below has ended, with the reason. Never ends where there is no link of its own (the local socket).
    pub closed: BoxFuture<'static, ApiError>,
    /// The link itself, where it is one over SSH: through it a machine without an agent gets one.
    pub way: Option<Way>,
}

/// The way to a machine past its agent: what it gets one with, and the person's key.
#[derive(Debug, Clone)]
pub struct Way {
    /// The link.
    pub ssh: SshSession,
    /// The folder of the programs that go there.
    pub programs: PathBuf,
    /// Where the person's keys are.
    pub own: Arc<SshOptions>,
}

/// Why there is no link to a machine: it was not made, or it broke.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// No agent answers on this computer.
    #[error(transparent)]
    Local(#[from] LocalAgentError),
    /// The SSH link was not made.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// The agent did not answer as it should.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The machine is in the pool under another address.
    #[error(transparent)]
    SameMachine(#[from] SameMachine),
    /// Another agent answers than before.
    #[error(
        "another host-runner answers there than the one that this desktop knows; what that one runs goes on, unseen. \
         Two of them may be installed (`host-runner doctor` on the machine names the other), or its state folder is a new one"
    )]
    AnotherAgent {
        /// The one that is known.
        known: Uuid,
        /// The one that answers.
        found: Uuid,
    },
    /// The link below ended.
    #[error("{0}")]
    Closed(ApiError),
    /// The agent drops its events faster than they can be read.
    #[error("the host-runner dropped its events {times} times in a row")]
    EventsKeepGettingLost {
        /// How often.
        times: u32,
    },
}

impl LinkError {
    /// True when trying again changes nothing until somebody has done something.
    pub fn needs_a_person(&self) -> bool {
        match self {
            Self::Ssh(err) => err.needs_a_person(),
            Self::Client(err) => err.needs_a_person(),
            Self::SameMachine(_) | Self::AnotherAgent { .. } => true,
            Self::Local(_) | Self::Closed(_) | Self::EventsKeepGettingLost { .. } => false,
        }
    }

    /// True where the machine was reached, and has no agent that answers this login.
    pub(super) fn lacks_agent(&self) -> bool {
        let error = match self {
            Self::Ssh(error) => error,
            Self::Client(ClientError::Ssh(error)) => error.as_ref(),
            _ => return false,
        };
        matches!(error, SshError::AgentMissing { .. })
    }

    /// The same error for programs and windows.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Local(err) => err.to_api(),
            Self::Ssh(err) => err.to_api(),
            Self::Client(err) => err.to_api(),
            Self::SameMachine(same) => {
                ApiError::new(ErrorCode::MachineKnown, self.to_string()).with("name", same.name.as_str())
            }
            Self::AnotherAgent { known, found } => ApiError::new(ErrorCode::AnotherAgent, self.to_string())
                .with("known", known.to_string())
                .with("found", found.to_string()),
            Self::Closed(error) => error.clone(),
            Self::EventsKeepGettingLost { .. } => ApiError::new(ErrorCode::EventsLost, self.to_string()),
        }
    }
}

/// Makes connections. A port: the app dials for real, tests dial scripted agents.
#[async_trait]
pub trait Dial: Send + Sync + 'static {
    /// Connects to the agent at `address`. Each step inside has a deadline; dropping the future gives up.
    async fn dial(&self, address: &MachineAddress, answers: &Answers) -> Result<Connection, LinkError>;
}

/// Dials this computer's socket, and other machines over SSH with the user's own files.
#[derive(Debug)]
pub struct RealDial {
    local: LocalAgent,
    ssh: Arc<SshOptions>,
    programs: PathBuf,
}

impl RealDial {
    /// Dials with these settings; the answers in `ssh` are replaced by those of each call.
    pub fn new(local: LocalAgent, ssh: SshOptions) -> Self {
        Self {
            local,
            ssh: Arc::new(ssh),
            programs: programs_folder(),
        }
    }

    /// The same with the programs of this folder for machines that have no agent.
    #[must_use]
    pub fn bringing(self, programs: PathBuf) -> Self {
        Self { programs, ..self }
    }
}

/// Where the agent's programs are: beside the app, with its own. An app for another system has them in a folder.
fn programs_folder() -> PathBuf {
    let named = std::env::var_os(BINARY_VARIABLE).filter(|path| !path.is_empty());
    let own = || {
        std::env::current_exe()
            .and_then(|own| own.canonicalize())
            .unwrap_or_default()
    };
    let program = named.map_or_else(own, PathBuf::from);
    let folder = program.parent().map(PathBuf::from).unwrap_or_default();
    if cfg!(target_os = "linux") {
        folder
    } else {
        folder.join("agent")
    }
}

#[async_trait]
impl Dial for RealDial {
    async fn dial(&self, address: &MachineAddress, answers: &Answers) -> Result<Connection, LinkError> {
        match address {
            MachineAddress::Local => Ok(Connection {
                client: self.local.connect().await?,
                closed: futures::future::pending().boxed(),
                way: None,
            }),
            MachineAddress::Ssh {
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
                let options = SshOptions {
                    accepted_fingerprints: answers.accepted_fingerprints.clone(),
                    secrets: answers.secrets.clone(),
                    person: answers.person.clone(),
                    ..SshOptions::clone(&self.ssh)
                };
                let session = ssh::connect(&target, &options).await?;
                let client = Client::new(Arc::new(session.clone()));
                let way = Way {
                    ssh: session.clone(),
                    programs: self.programs.clone(),
                    own: Arc::clone(&self.ssh),
                };
                let closed = async move {
                    let reason = session.closed().await;
                    let address = session.address().to_owned();
                    SshError::Closed { address, reason }.to_api()
                };
                Ok(Connection {
                    client,
                    closed: closed.boxed(),
                    way: Some(way),
                })
            }
        }
    }
}
