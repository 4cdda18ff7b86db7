//! Contract types for discovering hosts, probing them over SSH and installing the agent.

use agent_install::{HostProbe, InstallPlan};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

/// A proposal to install the agent on a host. Confirmed with `AgentInstall`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstallProposal {
    /// Identifies the proposal in its confirmation and in progress events.
    pub id: Uuid,
    /// The SSH login, as `user@host:port`.
    pub login: String,
    #[serde(rename = "look")]
    pub probe: HostProbe,
    /// Possible installations, best first. The second plan, if present, needs no elevated privileges.
    pub plans: Vec<InstallPlan>,
    /// Error message from `sudo`, if it rejected the previous password.
    #[serde(rename = "refused")]
    pub sudo_error: Option<String>,
}

/// The user's confirmation of one of the plans in an [`InstallProposal`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct InstallConfirmation {
    #[serde(rename = "question")]
    pub proposal: Uuid,
    /// Zero-based index into the proposal's plans.
    pub plan: u32,
    /// The login password, if `sudo` requires one.
    pub password: Option<String>,
    /// Whether the host becomes a witness, which runs no instances.
    #[serde(default)]
    #[ts(as = "Option<bool>", optional)]
    pub witness: bool,
}

/// Response of `POST /api/packages/{id}` to the last chunk of an agent's package.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct UploadedPackage {
    pub id: Uuid,
    pub version: String,
    /// As Debian names it, such as `amd64`.
    pub architecture: String,
}

/// Where a suggested host was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum SuggestionSource {
    /// The host is a pool member that was added from another desktop.
    Pool,
    /// The host has an entry in the user's SSH configuration.
    SshConfig,
}

/// A host that the user could add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostSuggestion {
    /// Destination, as it would be passed to `ssh`.
    pub host: String,
    pub name: String,
    pub source: SuggestionSource,
}

/// Current step of an agent installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstallStep {
    /// Uploading the agent.
    #[serde(rename = "sending")]
    Upload,
    /// Installing distribution packages.
    Packages,
    /// Installing the agent's files.
    Agent,
    /// Starting the agent.
    Start,
    /// Querying the host's capabilities.
    Check,
}

/// Progress of an agent installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct InstallStatus {
    /// Id of the confirmed [`InstallProposal`].
    pub id: Uuid,
    pub step: InstallStep,
    /// Progress of the current step, if known.
    pub percent: Option<u8>,
}
