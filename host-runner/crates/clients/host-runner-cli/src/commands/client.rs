//! Connects a command to its target agent, locally or over SSH.

use std::sync::Arc;

use api::client::{Client, ClientError, LocalConnector, RequestContext};
use api::{ApiError, ClusterConfig, ErrorCode, HostInfo};
use ssh_client::{SshError, SshOptions, SshTarget};
use uuid::Uuid;

use super::connect::{self, ConnectError};
use super::lookup::{LookupError, find_by_name_or_id};
use super::text_file::TextFileError;
use super::{CommandError, error_chain};
use crate::args::{CommonArgs, Program, SshAddress, TargetArgs};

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
    NoAgent(ConnectError),
    /// The command itself refuses or gives up. The code selects the exit status.
    #[error("{0}")]
    Failed(ApiError),
    /// A task that the command waited for did not succeed.
    #[error("{outcome}")]
    TaskFailed {
        outcome: String,
        #[source]
        cause: Option<ApiError>,
    },
    #[error(transparent)]
    Name(#[from] LookupError),
    #[error(transparent)]
    File(#[from] TextFileError),
    #[error("invalid service definition")]
    InvalidService(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("invalid hardware setting")]
    InvalidHardware(#[source] api::strict::Malformed),
    /// A transfer of files failed on the host or in the local folder.
    #[error("{0}")]
    Download(api::ApiError),
    #[error("invalid stack template")]
    InvalidTemplate(#[source] catalogue::stacks::TemplateParseError),
    #[error(
        "stack {name:?} not found in this pool; `millpondctl service list` shows the roles of all stacks"
    )]
    StackNotFound { name: String },
    #[error("cannot {action} the task: its state is {state}")]
    TaskState { action: &'static str, state: String },
    /// The user has no usable SSH key to authorize in the guest.
    #[error("cannot set up SSH login")]
    Login(#[from] ssh_client::UserKeyError),
    #[error(transparent)]
    Generalize(#[from] api::generalize::GeneralizeError),
    /// The instance entered the failed state while the command was waiting for it.
    #[error("instance {name} failed: {message}")]
    InstanceFailed { name: String, message: String },
}

impl RequestError {
    /// Returns whether the host did not respond, and so may respond to another attempt.
    pub(super) fn is_outage(&self) -> bool {
        let Self::Agent { err, .. } = self else {
            return false;
        };
        err.is_connection_error() || err.to_api().code == ErrorCode::Unreachable
    }
}

/// The host that a command has connected to, through which it reaches the others.
#[derive(Debug)]
struct EntryHost {
    client: Client,
    /// The SSH address; `None` for the local host.
    address: Option<SshAddress>,
    /// The host's properties and its pool at the time of connecting.
    info: HostInfo,
    pool: Option<ClusterConfig>,
}

/// Client for the agent of one host. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct AgentClient {
    pub(super) client: Client,
    pub(super) context: RequestContext,
    entry: Arc<EntryHost>,
    id: Uuid,
    name: String,
    is_pinned: bool,
}

impl AgentClient {
    /// Connects to the host given with `--host`, or else to the local agent. Returns a client for that host, or
    /// for the one given with `--on`.
    pub(super) async fn connect(common: &CommonArgs, target: &TargetArgs) -> Result<Self, CommandError> {
        let Some(name) = target.on.as_deref() else {
            return Self::open(common, target.host.as_ref()).await;
        };
        let agent = Box::pin(Self::connect_on(common, target.host.as_ref(), name)).await?;
        Ok(Self {
            is_pinned: true,
            ..agent
        })
    }

    /// `--on` was released as `host-runner`'s spelling of `--host`. Without `--host`, its value is therefore still an SSH
    /// address unless the local agent can forward to a host of that name.
    async fn connect_on(
        common: &CommonArgs,
        host: Option<&SshAddress>,
        name: &str,
    ) -> Result<Self, CommandError> {
        let address = name
            .parse::<SshAddress>()
            .ok()
            .filter(|_| host.is_none() && Program::current() == Program::HostRunner);
        let in_pool = async { Ok::<_, CommandError>(Self::open(common, host).await?.find_host(name)?) };
        let Some(address) = address else {
            return in_pool.await;
        };
        let pool_error = match in_pool.await {
            Ok(agent) if agent.is_entry_host() => return Ok(agent),
            Ok(agent) => match agent.client.host(&agent.context).await {
                Ok(_) => return Ok(agent),
                Err(err) => agent.wrap_error(err).into(),
            },
            Err(error @ CommandError::Request(RequestError::Name(LookupError::Ambiguous { .. }))) => {
                return Err(error);
            }
            Err(error) => error,
        };
        let ssh_error = match Self::over_ssh(&address).await {
            Ok(agent) => return Ok(agent),
            Err(error) => error,
        };
        let has_no_pool = matches!(pool_error, CommandError::Request(RequestError::NoAgent(_)));
        if has_no_pool || address.host != name {
            return Err(ssh_error.into());
        }
        tracing::debug!(
            error = error_chain(&ssh_error),
            "--on is not a usable SSH address either"
        );
        Err(pool_error)
    }

    async fn open(common: &CommonArgs, address: Option<&SshAddress>) -> Result<Self, CommandError> {
        if let Some(address) = address {
            return Ok(Self::over_ssh(address).await?);
        }
        let socket = connect::find_socket(common).await.map_err(|error| match error {
            CommandError::Connect(error) => RequestError::NoAgent(error).into(),
            error => error,
        })?;
        Ok(Self::identify(Client::new(Arc::new(LocalConnector { socket })), None).await?)
    }

    /// Connects to a host directly, whichever pool it is in.
    pub(super) async fn over_ssh(address: &SshAddress) -> Result<Self, RequestError> {
        let connected = Box::pin(connect_ssh(address, &SshOptions::from_environment())).await;
        let client = connected.map_err(|err| wrap_error(&address.to_string(), err))?;
        Self::identify(client, Some(address.clone())).await
    }

    /// Asks an agent for its host and its pool. The agent answers without contacting its peers.
    async fn identify(client: Client, address: Option<SshAddress>) -> Result<Self, RequestError> {
        let context = RequestContext::generate();
        let responses = Box::pin(async { tokio::join!(client.host(&context), client.pool(&context)) });
        let (info, pool) = responses.await;
        let info = info.map_err(|err| wrap_error(&entry_label(address.as_ref()), err))?;
        info.check_supported(&info.hostname)
            .map_err(RequestError::Failed)?;

        let id = info.id;
        let entry = EntryHost {
            client,
            address,
            info,
            pool: pool.ok(),
        };
        Ok(Self::new(&Arc::new(entry), context, id))
    }

    fn new(entry: &Arc<EntryHost>, context: RequestContext, id: Uuid) -> Self {
        Self {
            client: if id == entry.info.id {
                entry.client.clone()
            } else {
                entry.client.for_host(id)
            },
            context,
            entry: Arc::clone(entry),
            id,
            name: entry.name_of(id),
            is_pinned: false,
        }
    }

    /// Returns a client for any host of the pool.
    pub(super) fn for_host(&self, host: Uuid) -> Self {
        Self::new(&self.entry, self.context.clone(), host)
    }

    /// Returns a client for the host that the command has connected to.
    pub(super) fn entry_host(&self) -> Self {
        self.for_host(self.entry.info.id)
    }

    /// Returns the properties that the connected host had at the time of connecting.
    pub(super) fn entry_info(&self) -> &HostInfo {
        &self.entry.info
    }

    /// Returns a client for the member of the pool with this name or ID.
    pub(super) fn find_host(&self, query: &str) -> Result<Self, RequestError> {
        let members = self.entry.pool.iter().flat_map(ClusterConfig::active_members);
        let members: Vec<_> = members
            .map(|member| (member.machine, member.name.as_str(), member.machine))
            .collect();
        match find_by_name_or_id("host", "in this pool", members.into_iter(), query) {
            Ok(host) => Ok(self.for_host(host)),
            Err(LookupError::NotFound { .. }) if query == self.entry.info.hostname => Ok(self.entry_host()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the name of a host of the pool, or its ID if the name is unknown.
    pub(super) fn name_of(&self, host: Uuid) -> String {
        self.entry.name_of(host)
    }

    pub(super) fn host_id(&self) -> Uuid {
        self.id
    }

    pub(super) fn host_name(&self) -> &str {
        &self.name
    }

    /// Returns whether `--on` limits the command to this host.
    pub(super) fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Returns whether requests reach this host directly instead of being forwarded.
    pub(super) fn is_entry_host(&self) -> bool {
        self.id == self.entry.info.id
    }

    /// Returns the SSH address of the connected host, or `None` if that is the local host.
    pub(super) fn entry_address(&self) -> Option<&SshAddress> {
        self.entry.address.as_ref()
    }

    /// Returns whether this host is the computer that runs the command, and so sees the same files.
    pub(super) fn is_local(&self) -> bool {
        self.is_entry_host() && self.entry_address().is_none()
    }

    /// Returns whether the pool has recorded the removal of a host.
    pub(super) fn has_left(&self, host: Uuid) -> bool {
        let mut members = self.entry.pool.iter().flat_map(|pool| &pool.members);
        members.any(|member| member.machine == host && member.left)
    }

    /// Adds the host's name and a hint to a client error.
    pub(super) fn wrap_error(&self, err: ClientError) -> RequestError {
        if self.is_entry_host() {
            wrap_error(&entry_label(self.entry_address()), err)
        } else {
            wrap_error(&self.name, err)
        }
    }
}

impl EntryHost {
    fn name_of(&self, host: Uuid) -> String {
        let mut members = self.pool.iter().flat_map(|pool| &pool.members);
        match members.find(|member| member.machine == host) {
            Some(member) => member.name.clone(),
            None if host == self.info.id => self.info.hostname.clone(),
            None => host.to_string(),
        }
    }
}

/// Names the connected host in error messages.
fn entry_label(address: Option<&SshAddress>) -> String {
    address.map_or_else(|| "local host".to_owned(), ToString::to_string)
}

/// The CLI sends only the routes and members of its own version.
fn is_from_older_agent(error: &api::ApiError) -> bool {
    match error.code {
        api::ErrorCode::NoSuchEndpoint => true,
        api::ErrorCode::MalformedRequest => {
            error.details.get("why") == Some(&api::strict::Malformed::UNKNOWN_FIELD.into())
        }
        _ => false,
    }
}

fn wrap_error(host: &str, mut err: ClientError) -> RequestError {
    if let ClientError::Refused { error, .. } = &mut err
        && let Some(api::DetailValue::Text(remedy)) = error.details.get("remedy")
        && !error.message.contains(remedy)
    {
        error.message = format!("{}; {remedy}", error.message);
    }
    if let ClientError::Refused { error, .. } = &mut err
        && is_from_older_agent(error)
    {
        error.message = format!("{}; its agent is too old for this, so upgrade it", error.message);
    }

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
    Ok(Client::new(Arc::new(
        ssh_client::connect(&target, options).await?,
    )))
}

/// Returns a hint to append to the host's name in an error message, or an empty string.
pub(super) fn ssh_hint(err: &ClientError) -> &'static str {
    match SshError::behind(err) {
        Some(SshError::HostKeyUnknown { .. }) => " (connect with `ssh` once and verify the fingerprint)",
        Some(SshError::PassphraseNeeded { .. }) => " (unlock the key with `ssh-add` first)",
        Some(SshError::AuthenticationFailed { .. }) => {
            " (key-based login is required; install your key with `ssh-copy-id`)"
        }
        _ => "",
    }
}
