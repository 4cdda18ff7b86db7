//! Connects a command to its target agent, locally or over SSH.

use std::sync::Arc;

use api::client::ssh::{self, SshError, SshOptions, SshTarget};
use api::client::{Client, ClientError, LocalConnector, RequestContext};

use super::lookup::LookupError;
use super::text_file::TextFileError;
use super::{CommandError, connect};
use crate::cli::args::{CommonArgs, SshAddress, TargetArgs};

/// Errors of the commands that send requests to an agent.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The agent rejected the request or is unreachable.
    #[error("{host}{hint}")]
    Agent {
        host: String,
        /// Suffix for the host's name that suggests a fix. May be empty.
        hint: &'static str,
        #[source]
        err: Box<ClientError>,
    },
    #[error(transparent)]
    Name(#[from] LookupError),
    #[error(transparent)]
    File(#[from] TextFileError),
    #[error("invalid service definition")]
    InvalidService(#[source] Box<input::json::JsonError>),
    #[error("invalid hardware setting")]
    InvalidHardware(#[source] api::strict::Malformed),
    /// A transfer of files failed on the host or in the local folder.
    #[error("{0}")]
    Download(api::ApiError),
    #[error("invalid stack template")]
    InvalidTemplate(#[source] catalogue::stacks::TemplateParseError),
    #[error(
        "stack {name:?} not found in this pool; `host-runner service list` shows the roles of all stacks"
    )]
    StackNotFound { name: String },
    #[error("cannot {action} the task: its state is {state}")]
    TaskState { action: &'static str, state: String },
    /// The user has no usable SSH key to authorize in the guest.
    #[error("cannot set up SSH login")]
    Login(#[from] ssh::UserKeyError),
    /// The instance entered the failed state while the command was waiting for it.
    #[error("instance {name} failed: {message}")]
    InstanceFailed { name: String, message: String },
}

/// Client for the agent that a command targets.
#[derive(Debug)]
pub(super) struct AgentClient {
    pub(super) client: Client,
    pub(super) context: RequestContext,
    /// Name of the host in error messages.
    host: String,
}

impl AgentClient {
    /// Connects to the host given with `--host`, or else to the local agent.
    pub(super) async fn connect(common: &CommonArgs, target: &TargetArgs) -> Result<Self, CommandError> {
        let host = target.host.as_ref();
        let host = host.map_or_else(|| "local host".to_owned(), ToString::to_string);
        let client = match &target.host {
            None => Client::new(Arc::new(LocalConnector {
                socket: connect::find_socket(common).await?,
            })),
            Some(address) => {
                let connected = connect_ssh(address, &SshOptions::from_environment()).await;
                connected.map_err(|err| wrap_error(&host, err))?
            }
        };
        Ok(Self {
            client,
            context: RequestContext::generate(),
            host,
        })
    }

    /// Adds the host's name and a hint to a client error.
    pub(super) fn wrap_error(&self, err: ClientError) -> RequestError {
        wrap_error(&self.host, err)
    }
}

fn wrap_error(host: &str, err: ClientError) -> RequestError {
    RequestError::Agent {
        host: host.to_owned(),
        hint: ssh_hint(&err),
        err: err.into(),
    }
}

/// Connects to a remote host's agent over SSH.
pub(super) async fn connect_ssh(address: &SshAddress, options: &SshOptions) -> Result<Client, ClientError> {
    let target = SshTarget {
        host: address.host.clone(),
        user: address.user.clone(),
        port: address.port,
        identity_file: None,
    };
    Ok(Client::new(Arc::new(ssh::connect(&target, options).await?)))
}

/// Returns a hint to append to the host's name in an error message, or an empty string.
pub(super) fn ssh_hint(err: &ClientError) -> &'static str {
    match err {
        ClientError::Ssh(error) => match &**error {
            SshError::HostKeyUnknown { .. } => " (connect with `ssh` once and verify the fingerprint)",
            SshError::PassphraseNeeded { .. } => " (unlock the key with `ssh-add` first)",
            SshError::AuthenticationFailed { .. } => {
                " (key-based login is required; install your key with `ssh-copy-id`)"
            }
            _ => "",
        },
        _ => "",
    }
}
