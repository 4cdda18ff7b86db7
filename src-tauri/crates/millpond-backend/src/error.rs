//! Errors of desktop commands, and their conversion to API errors for the UI.

use std::path::PathBuf;

use api::client::ClientError;
use api::{ApiError, ErrorCode};
use catalogue::FetchError;
use planner::Refusal;
use planner::inventory::InventoryError;
use planner::plans::PlanError;
use ssh_client::{SshError, UserKeyError};
use uuid::Uuid;

use crate::charts::ChartError;
use crate::contract::ConnectionState;
use crate::dial::ConnectionError;
use crate::error_chain::error_chain;
use crate::history::HistoryError;
use crate::pool::DuplicateHostError;
use crate::provisioning::ProvisionError;

/// Error of a desktop command. [`AppError::to_api`] converts it for the UI.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// A numeric argument is out of range.
    #[error("{field} must be {min} to {max}, not {value}")]
    OutOfRange {
        /// Name of the argument.
        field: &'static str,
        value: u32,
        min: u32,
        max: u32,
    },
    /// A text argument failed validation.
    #[error("{field}: {rule}")]
    InvalidText {
        /// Name of the argument.
        field: &'static str,
        /// The requirement that was violated.
        rule: &'static str,
    },
    #[error("no host with id {id} in this pool")]
    UnknownHost { id: Uuid },
    #[error("no instance with id {id} in this pool")]
    UnknownInstance { id: Uuid },
    #[error("{host} is not connected{}", connection_detail(state))]
    NotConnected { host: String, state: ConnectionState },
    /// The host being added is already in the pool.
    #[error("{address} is already in the pool as {name}")]
    DuplicateHost {
        address: String,
        /// Name of the existing host.
        name: String,
    },
    #[error("another host in the pool is already named {name}")]
    HostNameTaken { name: String },
    /// The operation requires a host without instances.
    #[error("{host} still has instances: {}; delete them first, or choose to leave them in place", instances.join(", "))]
    HasInstances {
        host: String,
        /// Instance names.
        instances: Vec<String>,
    },
    #[error("the pool has changed since this plan was created; create a new plan")]
    StalePlan,
    #[error(
        "cannot enter maintenance: the plan does not drain the host; exclude the instances that cannot be migrated"
    )]
    IncompleteDrain,
    #[error("cannot manage users: no host is connected")]
    NoConnectedHost,
    #[error("this is being done already; wait until it has ended")]
    BatchRunning,
    /// A batch was refused as a whole, or its agent has stopped answering.
    #[error("{0}")]
    Batch(ApiError),
    /// New instances cannot be named or placed.
    #[error("{0}")]
    Unplanned(ApiError),
    /// No host is able to execute a plan.
    #[error(
        "no host can execute the plan: the hosts involved must be on the cluster network, and at least one must be reachable"
    )]
    NoPlanExecutor,
    /// No host on the cluster network is available for an ingress gateway to forward to.
    #[error(
        "an ingress gateway needs a host whose instances have their own IP addresses, but no such host is reachable"
    )]
    NoIngressBackend,
    #[error("cannot save the change: others keep changing the same settings; try again")]
    Contended,
    /// The pool's hosts would have no address at which to reach an ingress gateway.
    #[error("the host has no known public address; add it by its public address")]
    NoPublicAddress,
    #[error("{0}")]
    AgentTooOld(ApiError),
    #[error("this pool is not in the app; it may have been forgotten")]
    UnknownPool,
    #[error("another pool is already named {name}")]
    PoolNameTaken { name: String },
    #[error("the first pool cannot be forgotten, because it has this computer; remove its hosts instead")]
    CannotForgetFirstPool,
    #[error("a pool's users cannot work with other pools; sign in with a link from `millpond login-link`")]
    OtherPoolsNotAllowed,
    #[error("this would end your own access as an administrator; ask another administrator")]
    OwnAccess,
    #[error(
        "this needs your computer's files or SSH keys, which the web console does not have; use the desktop app or millpondctl"
    )]
    NeedsDesktop,
    #[error("an instance cannot move to this computer, which has no SSH address; choose another host")]
    MoveToThisComputer,
    /// One of the two hosts has refused a move between pools.
    #[error("{0}")]
    PoolMove(ApiError),
    #[error("no known host has a replica of this instance")]
    NoReplica,
    #[error("this computer cannot be removed from the pool")]
    CannotRemoveLocalHost,
    /// Placement found no host for the instance.
    #[error("cannot place the instance on any host: {}", format_refusals(refusals))]
    NoHostFits {
        /// Each host's name and first refusal, in pool order.
        refusals: Vec<(String, Refusal)>,
    },
    #[error("port {guest_port} of this instance is not forwarded, or the instance is not running")]
    PortNotForwarded { guest_port: u16 },
    #[error("cannot listen on a local port")]
    Listen(#[source] std::io::Error),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// The agent could not be set up on a host.
    #[error(transparent)]
    Provisioning(#[from] ProvisionError),
    /// The user answered an SSH prompt after the login had stopped waiting.
    #[error("the SSH login prompt has expired; connect again")]
    PromptExpired,
    /// The pool would lose these images with the host.
    #[error(
        "cannot remove host {host}: it has the only copy of the images {}; copy them to another host, or delete them",
        images.join(", ")
    )]
    HasLastImages { host: String, images: Vec<String> },
    /// The agent rejected a request or did not respond.
    #[error("the request to {host} failed")]
    Agent {
        host: String,
        #[source]
        err: ClientError,
    },
    #[error("cannot access the desktop app's database")]
    Database(#[from] HistoryError),
    /// An export, or a download from a backup, failed on the host or in the local folder.
    #[error("{0}")]
    Export(ApiError),
    /// A Compose project cannot be read or deployed.
    #[error(transparent)]
    Compose(ApiError),
    #[error(transparent)]
    Kubeconfig(#[from] catalogue::kubeconfig::KubeconfigError),
    #[error("cannot draw the chart")]
    Chart(#[from] ChartError),
    /// The inventory built from the pool view failed validation, so the planner cannot run.
    #[error("the pool's inventory is inconsistent")]
    Inventory(#[from] InventoryError),
    #[error(transparent)]
    Plan(PlanError),
    /// A blocking task panicked or was cancelled.
    #[error("a background task did not complete")]
    Interrupted(#[from] tokio::task::JoinError),
    #[error("cannot {operation} {}", path.display())]
    File {
        operation: &'static str,
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
    /// An upload would overwrite a file in the guest.
    #[error("a file named {name} already exists; rename this file or remove the existing one")]
    FileExists { name: String },
    /// The guest could not write an uploaded file.
    #[error("cannot write {name} in the instance: {reason}")]
    UploadWriteFailed {
        name: String,
        /// Last line of the guest's error output.
        reason: String,
    },
    /// The SSH session for an upload failed.
    #[error("cannot upload {name}: {reason}")]
    UploadFailed {
        name: String,
        /// Last line of the error output of `ssh`.
        reason: String,
    },
    /// A guest's keys and ids could not be removed for a snapshot, or restored after it.
    #[error(transparent)]
    GeneralizeFailed(#[from] api::generalize::GeneralizeError),
    #[error("the snapshot took too long to exclude the instance's keys and identity")]
    GeneralizeTimedOut,
    #[error("cannot find SSH keys: this user has no home directory")]
    NoHomeDir,
    /// The user has no SSH key, and generating one failed.
    #[error(transparent)]
    UserKey(#[from] UserKeyError),
    #[error("cannot add the key to ~/.ssh/authorized_keys on the host: {reason}")]
    KeyInstallFailed { reason: String },
    /// The user's key is installed on a host, but logging in with the key alone fails.
    #[error("the key is in ~/.ssh/authorized_keys on the host, but is not sufficient to log in")]
    KeyLoginFailed(#[source] SshError),
    /// The list of releases could not be fetched.
    #[error("{0}")]
    UpdateCheckFailed(#[source] FetchError),
    /// The URL configured for update checks does not serve a git repository.
    #[error("{address} is not a git repository")]
    NotGitRepository { address: String },
    #[error("cannot send a Wake-on-LAN packet from this computer")]
    WakeOnLan(#[source] std::io::Error),
    #[error("cannot encode the response as JSON")]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("sign in again to change the pool's hosts or to export an instance")]
    StaleSession,
}

/// Why the web console refuses to add, upgrade or remove a host.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("{name} serves this page; open the console at another host's address, and repeat this there")]
    IsServingHost { name: String },
    #[error(
        "{name} is a member of the pool {pool}; remove it there, or run `sudo millpondctl host remove {name} --force` on it"
    )]
    MemberOfOtherPool { name: String, pool: String },
    #[error("{address} is another host than {name}; check the address")]
    OtherHostAtAddress { address: String, name: String },
}

impl MembershipError {
    fn to_api(&self) -> ApiError {
        let refusal = |why: &str, name: &str| {
            ApiError::new(ErrorCode::NotAllowed, self.to_string())
                .with("why", why)
                .with("name", name)
        };
        match self {
            Self::IsServingHost { name } => refusal("serving_host", name),
            Self::OtherHostAtAddress { name, .. } => refusal("other_host", name),
            Self::MemberOfOtherPool { name, pool } => refusal("other_pool", name).with("pool", pool.as_str()),
        }
    }
}

impl From<DuplicateHostError> for AppError {
    fn from(error: DuplicateHostError) -> Self {
        Self::Connection(error.into())
    }
}

fn connection_detail(state: &ConnectionState) -> String {
    match state {
        ConnectionState::Connecting => ": still connecting".to_owned(),
        ConnectionState::Connected { .. } => String::new(),
        ConnectionState::Unreachable { error, .. } | ConnectionState::Refused { error } => {
            format!(": {error}")
        }
    }
}

fn format_refusals(refusals: &[(String, Refusal)]) -> String {
    if refusals.is_empty() {
        return "the pool has no hosts".to_owned();
    }
    let reasons: Vec<String> = refusals
        .iter()
        .map(|(host, refusal)| format!("{host}: {refusal}"))
        .collect();
    reasons.join("; ")
}

impl AppError {
    /// Wraps a failed operation on a local file. `operation` is a verb, such as "read".
    pub(crate) fn file(operation: &'static str, path: impl Into<PathBuf>, err: std::io::Error) -> Self {
        let path = path.into();
        Self::File { operation, path, err }
    }

    /// Fails unless `value` is in `min..=max`. `field` is the name of the argument.
    pub(crate) fn check_range(field: &'static str, value: u32, min: u32, max: u32) -> Result<(), Self> {
        if (min..=max).contains(&value) {
            return Ok(());
        }
        Err(Self::OutOfRange {
            field,
            value,
            min,
            max,
        })
    }

    /// Converts to an API error with a stable code, a message that includes all causes, and structured
    /// details.
    pub fn to_api(&self) -> ApiError {
        match self {
            Self::Connection(error) => error.to_api(),
            Self::Provisioning(error) => error.to_api(),
            Self::Agent { err, .. } => err.to_api(),
            Self::HasLastImages { .. } => self
                .with_code(ErrorCode::WrongState)
                .with("action", "remove")
                .with("why", "has_images"),
            Self::AgentTooOld(error) | Self::Compose(error) | Self::Export(error) | Self::PoolMove(error) => {
                error.clone()
            }
            Self::UnknownPool | Self::CannotForgetFirstPool | Self::PoolNameTaken { .. } => {
                self.with_code(ErrorCode::WrongState).with("why", "pools")
            }
            Self::NeedsDesktop => self.with_code(ErrorCode::NotAllowed).with("why", "needs_desktop"),
            Self::StaleSession => self.with_code(ErrorCode::NotAllowed).with("why", "stale_session"),
            Self::Membership(error) => error.to_api(),
            Self::OwnAccess => self.with_code(ErrorCode::NotAllowed).with("why", "own_access"),
            Self::OtherPoolsNotAllowed => self.with_code(ErrorCode::NotAllowed).with("why", "pools"),
            Self::MoveToThisComputer => self.with_code(ErrorCode::CopyFailed).with("why", "pools"),
            Self::Kubeconfig(error) => error.to_api(),
            Self::OutOfRange {
                field,
                value,
                min,
                max,
            } => self
                .with_code(ErrorCode::OutOfRange)
                .with("field", *field)
                .with("value", *value)
                .with("min", *min)
                .with("max", *max),
            Self::InvalidText { field, rule } => self
                .with_code(ErrorCode::InvalidName)
                .with("field", *field)
                .with("rule", *rule),
            Self::UnknownHost { id } => self
                .with_code(ErrorCode::MachineNotFound)
                .with("id", id.to_string()),
            Self::UnknownInstance { id } => self
                .with_code(ErrorCode::InstanceNotFound)
                .with("id", id.to_string()),
            Self::NotConnected { .. } | Self::NoConnectedHost => self.with_code(ErrorCode::Unreachable),
            Self::BatchRunning | Self::Contended => self.with_code(ErrorCode::WrongState).with("why", "busy"),
            Self::Batch(error) | Self::Unplanned(error) => error.clone(),
            Self::WakeOnLan(_) => self.with_code(ErrorCode::Unreachable).with("why", "wake"),
            Self::UploadFailed { .. } => self.with_code(ErrorCode::Unreachable).with("why", "file"),
            Self::GeneralizeFailed(_) => self.with_code(ErrorCode::Unreachable).with("why", "identity"),
            Self::GeneralizeTimedOut => self
                .with_code(ErrorCode::Unreachable)
                .with("why", "slow_snapshot"),
            Self::KeyInstallFailed { .. } => self
                .with_code(ErrorCode::AuthenticationFailed)
                .with("why", "key_not_kept"),
            Self::KeyLoginFailed(_) => self
                .with_code(ErrorCode::AuthenticationFailed)
                .with("why", "key_not_enough"),
            Self::PromptExpired => self.with_code(ErrorCode::TimedOut),
            Self::DuplicateHost { address, name } => self
                .with_code(ErrorCode::MachineKnown)
                .with("address", address.as_str())
                .with("name", name.as_str()),
            Self::HostNameTaken { name } | Self::FileExists { name } => {
                self.with_code(ErrorCode::NameTaken).with("name", name.as_str())
            }
            Self::PortNotForwarded { guest_port } => self
                .with_code(ErrorCode::WrongState)
                .with("action", "open a port")
                .with("port", u32::from(*guest_port)),
            Self::HasInstances { host, instances } => self
                .with_code(ErrorCode::WrongState)
                .with("machine", host.as_str())
                .with("instances", instances.join(", ")),
            Self::CannotRemoveLocalHost => self.with_code(ErrorCode::WrongState).with("action", "remove"),
            Self::NoReplica | Self::NoPlanExecutor => self.with_code(ErrorCode::CopyFailed),
            Self::NoIngressBackend => self.with_code(ErrorCode::LinkFailed).with("why", "no_links"),
            Self::NoPublicAddress => self.with_code(ErrorCode::LinkFailed).with("why", "no_address"),
            Self::IncompleteDrain => self.with_code(ErrorCode::WrongState).with("action", "drain"),
            Self::StalePlan => self.with_code(ErrorCode::WrongState).with("action", "carry out"),
            Self::NoHostFits { refusals } => self.no_host_fits(refusals),
            Self::Database(_) => self.with_code(ErrorCode::Storage),
            Self::UploadWriteFailed { .. } => self.with_code(ErrorCode::DiskFull),
            Self::UpdateCheckFailed(_) | Self::NotGitRepository { .. } => {
                self.with_code(ErrorCode::DownloadFailed).with("why", "source")
            }
            Self::File { path, .. } | Self::UserKey(UserKeyError { path, .. }) => self
                .with_code(ErrorCode::BadLocalFile)
                .with("path", path.display().to_string()),
            Self::Plan(PlanError::WrongState { operation, name, .. }) => self
                .with_code(ErrorCode::WrongState)
                .with("action", *operation)
                .with("machine", name.as_str()),
            Self::Plan(_)
            | Self::NoHomeDir
            | Self::Listen(_)
            | Self::Interrupted(_)
            | Self::Inventory(_)
            | Self::Chart(_)
            | Self::Encode(_) => self.with_code(ErrorCode::Internal),
        }
    }

    /// Returns the name of the host concerned, if the error records it.
    pub fn host_name(&self) -> Option<&str> {
        match self {
            Self::NotConnected { host, .. } | Self::Agent { host, .. } => Some(host),
            Self::DuplicateHost { name, .. } => Some(name),
            _ => None,
        }
    }

    fn with_code(&self, code: ErrorCode) -> ApiError {
        ApiError::new(code, error_chain(self))
    }

    /// Takes the code and details from the first reachable host's refusal, which is the one that the user can
    /// act on.
    fn no_host_fits(&self, refusals: &[(String, Refusal)]) -> ApiError {
        let actionable = refusals
            .iter()
            .map(|(_, refusal)| refusal)
            .find(|refusal| **refusal != Refusal::Unreachable)
            .unwrap_or(&Refusal::Unreachable);
        ApiError::of_refusal(actionable, error_chain(self))
    }
}
