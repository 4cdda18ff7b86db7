//! The agent that a command is for: this computer's, or another machine's over SSH.

use std::sync::Arc;

use api::client::ssh::{self, SshError, SshOptions, SshTarget};
use api::client::{Client, ClientError, LocalConnector, RequestContext};

use super::named::NameError;
use super::text_file::TextFileError;
use super::{CommandError, connect};
use crate::cli::{Asked, Common, MachineAddress};

/// Why an agent did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum AskedError {
    /// It refuses, or does not answer.
    #[error("{machine}{remedy}")]
    Agent {
        /// The machine.
        machine: String,
        /// What to do about it; begins with `; ` where there is something.
        remedy: &'static str,
        /// Why.
        #[source]
        err: Box<ClientError>,
    },
    /// It is not clear which instance or service is meant.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] TextFileError),
    /// A file is not what it should be.
    #[error("the file is no service")]
    Malformed(#[source] Box<input::json::JsonFault>),
    /// Nor is this one.
    #[error("the file is no template of a stack")]
    NoTemplate(#[source] catalogue::stacks::TemplateFault),
    /// There is no such stack.
    #[error(
        "this pool has no stack {name:?}; `host-runner service list` shows the roles of those that it has"
    )]
    NoStack {
        /// What was asked for.
        name: String,
    },
    /// There is no SSH key to let anybody in with.
    #[error("nobody could log in")]
    Login(#[from] ssh::OwnKeyError),
    /// An instance does not run.
    #[error("{name} does not run: {message}")]
    Failed {
        /// Its name.
        name: String,
        /// Why.
        message: String,
    },
}

/// An agent, and how people call its machine.
#[derive(Debug)]
pub(super) struct Agent {
    pub(super) client: Client,
    pub(super) context: RequestContext,
    /// What people call its machine.
    machine: String,
}

impl Agent {
    /// Finds it.
    pub(super) async fn find(common: &Common, asked: &Asked) -> Result<Self, CommandError> {
        let machine = asked.on.as_ref();
        let machine = machine.map_or_else(|| "this computer".to_owned(), ToString::to_string);
        let client = match &asked.on {
            None => Client::new(Arc::new(LocalConnector {
                socket: connect::find(common).await?,
            })),
            Some(address) => {
                let reached = over_ssh(address, &SshOptions::from_environment()).await;
                reached.map_err(|err| failed(&machine, err))?
            }
        };
        Ok(Self {
            client,
            context: RequestContext::generate(),
            machine,
        })
    }

    /// The error with the machine that it is about, and what to do about it.
    pub(super) fn failed(&self, err: ClientError) -> AskedError {
        failed(&self.machine, err)
    }
}

fn failed(machine: &str, err: ClientError) -> AskedError {
    AskedError::Agent {
        machine: machine.to_owned(),
        remedy: remedy(&err),
        err: err.into(),
    }
}

/// The agent of a machine that is reached over SSH.
pub(super) async fn over_ssh(address: &MachineAddress, options: &SshOptions) -> Result<Client, ClientError> {
    let target = SshTarget {
        host: address.host.clone(),
        user: address.user.clone(),
        port: address.port,
        identity_file: None,
    };
    Ok(Client::new(Arc::new(ssh::connect(&target, options).await?)))
}

/// What to do about it, where there is something; begins with `; ` then.
pub(super) fn remedy(err: &ClientError) -> &'static str {
    match err {
        ClientError::Ssh(error) => match &**error {
            SshError::HostKeyUnknown { .. } => "; connect with `ssh` once, and compare the fingerprint",
            SshError::PassphraseNeeded { .. } => "; unlock the key with `ssh-add` first",
            SshError::AuthenticationFailed { .. } => {
                "; a key that logs in without a password is needed: `ssh-copy-id` puts yours there"
            }
            _ => "",
        },
        _ => "",
    }
}
