//! Host provisioning: installs the agent on a host that has only SSH.
//!
//! The steps are to probe the host, propose installation plans and run the one that the user confirms. Every
//! step is safe to repeat, and none changes the host's SSH setup. The decisions are in [`agent_install`].

mod install;
mod source;
pub(crate) mod uninstall;

use std::sync::Arc;
use std::time::Duration;

use agent_install::{PROBE_SCRIPT, ProbeFacts};
use api::client::TransportError as _;
use api::{ApiError, ErrorCode};
use bytes::Bytes;
use packages::{InvalidPackage, PackageError};
use ssh_client::{CommandOutcome, CommandProgress, SshError, SshSession};

pub use agent_install::UnsupportedHost;
pub(crate) use install::{InstallConsent, install};
pub(crate) use source::AgentSource;

use self::source::LoadedAgent;
use crate::clock;
use crate::contract::{InstallPlan, InstallPrivileges};
use crate::dial::SshAccess;

/// How long the probe may run without producing output.
const PROBE_IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Version of the agent bundled with this app.
pub(crate) const BUNDLED_AGENT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// An error from installing or uninstalling the agent.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionError {
    /// The app was installed without the agent binaries.
    #[error("this app has no bundled agent to install")]
    NoBinaries(#[from] PackageError),
    /// The host does not meet the agent's requirements.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedHost),
    /// The SSH connection failed.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// A basic shell command failed unexpectedly.
    #[error("cannot {operation} on the host: {output}")]
    Command {
        /// A verb phrase, such as "run the probe script".
        operation: &'static str,
        output: String,
    },
    /// `sudo` rejected the user or the password.
    #[error("sudo failed: {output}")]
    SudoRefused { output: String },
    /// The installation failed.
    #[error("cannot install the agent ({reason}): {output}")]
    Failed {
        /// Short failure code, such as `disk_full`.
        reason: String,
        /// The last lines of output.
        output: String,
    },
    /// The user did not confirm the installation.
    #[error("the agent installation was not confirmed")]
    NotConfirmed,
    /// The user cancelled the installation.
    #[error("the installation was cancelled; the host will finish any work that it has already started")]
    Cancelled,
    /// The web console has no agent for the host's CPU architecture.
    #[error("the host needs the agent for {needed}; upload millpond-agent_VERSION_{needed}.deb")]
    WrongPlatform { needed: &'static str },
    /// An unprivileged agent could not join the cluster network.
    #[error(
        "the agent must run as root to join the cluster network; log in as root, or as a user who may use sudo"
    )]
    NeedsRoot,
    /// An uploaded file is not the agent's package.
    #[error(transparent)]
    InvalidPackage(#[from] InvalidPackage),
    /// The upload has expired, was replaced by another, or went to another host's console.
    #[error("the web console does not have the package any more; upload it again")]
    PackageMissing,
}

impl ProvisionError {
    /// Converts the error for the UI.
    pub fn to_api(&self) -> ApiError {
        let reason = match self {
            Self::Ssh(error) => return error.to_api(),
            Self::NoBinaries(_) => "no_programs",
            Self::Unsupported(unsupported) => unsupported.code(),
            Self::Command { .. } => "command",
            Self::SudoRefused { .. } => "sudo",
            Self::WrongPlatform { .. } => "wrong_platform",
            Self::NeedsRoot => "needs_root",
            Self::InvalidPackage(_) => "invalid_package",
            Self::PackageMissing => "package_missing",
            Self::Failed { reason, .. } => reason,
            Self::NotConfirmed => return ApiError::new(ErrorCode::TimedOut, self.to_string()),
            Self::Cancelled => return ApiError::new(ErrorCode::Cancelled, self.to_string()),
        };
        let error =
            ApiError::new(ErrorCode::AgentMissing, crate::error_chain::error_chain(self)).with("why", reason);
        match self {
            Self::Unsupported(
                UnsupportedHost::System { system: found } | UnsupportedHost::Arch { arch: found },
            ) => error.with("found", found.as_str()),
            Self::Unsupported(UnsupportedHost::AccessDenied { user }) => error.with("user", user.as_str()),
            Self::Unsupported(UnsupportedHost::Libc { found, needed }) => error
                .with("found", found.as_str())
                .with("needed", needed.as_str()),
            Self::Unsupported(UnsupportedHost::Disk { free_mib, needed_mib }) => {
                error.with("free_mib", *free_mib).with("needed_mib", *needed_mib)
            }
            Self::Command { output, .. } | Self::SudoRefused { output } | Self::Failed { output, .. } => {
                error.with("said", output.as_str())
            }
            Self::WrongPlatform { needed } => error.with("needed", *needed),
            _ => error,
        }
    }
}

/// A probed host, with everything needed to install the agent on it.
pub(crate) struct ProbedHost {
    ssh: SshSession,
    agent: Arc<LoadedAgent>,
    pub(crate) facts: ProbeFacts,
    /// Possible installations, best first.
    pub(crate) plans: Vec<InstallPlan>,
}

/// Probes a host and works out how the agent can be installed on it.
pub(crate) async fn probe_host(access: SshAccess, source: AgentSource) -> Result<ProbedHost, ProvisionError> {
    let SshAccess {
        ssh, binaries_dir, ..
    } = access;

    let mut lines = Vec::new();
    let (output, _) = run_command(
        &ssh,
        &agent_install::probe_command(),
        PROBE_SCRIPT.into(),
        PROBE_IDLE_TIMEOUT,
        &mut |progress| {
            if let CommandProgress::Line(line) = progress {
                lines.push(line.to_owned());
            }
        },
    )
    .await?;
    let facts = ProbeFacts::parse(lines.iter().map(String::as_str), clock::now());
    let facts = facts.ok_or(ProvisionError::Command {
        operation: "run the probe script",
        output,
    })?;

    let platform = agent_install::platform(&facts)?;
    let needs_root = source.needs_root();
    let agent = tokio::task::spawn_blocking(move || source.load(&binaries_dir, platform));
    let agent = agent.await.map_err(interrupted)??;

    let mut plans = agent_install::install_plans(&facts, agent.version(), agent.libc())?;
    plans.retain(|plan| !needs_root || plan.privileges != InstallPrivileges::Unprivileged);
    if plans.is_empty() {
        return Err(ProvisionError::NeedsRoot);
    }

    Ok(ProbedHost {
        plans,
        facts,
        ssh,
        agent: Arc::new(agent),
    })
}

/// Maps the error of a blocking task that was aborted because the app is exiting.
fn interrupted(_task: tokio::task::JoinError) -> PackageError {
    PackageError::Write(std::io::ErrorKind::Interrupted.into())
}

/// Runs a command on the host and returns its stderr and exit status.
async fn run_command(
    ssh: &SshSession,
    command: &str,
    input: Bytes,
    idle_timeout: Duration,
    on_progress: &mut (dyn FnMut(CommandProgress<'_>) + Send),
) -> Result<(String, Option<u32>), ProvisionError> {
    let CommandOutcome { status, complaint } = ssh.run(command, input, idle_timeout, on_progress).await?;
    Ok((complaint, status))
}
