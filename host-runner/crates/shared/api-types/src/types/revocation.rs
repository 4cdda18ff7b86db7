//! Which hosts have confirmed that revoked access is gone.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

/// Header of the response to a revocation: the names of the hosts that have not confirmed it, separated by commas.
/// A name that is not plain ASCII is replaced by the host's ID. Absent if all hosts have confirmed.
pub const UNCONFIRMED_HOSTS_HEADER: &str = "millpond-unconfirmed-hosts";

/// Why a host has not confirmed a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum UnconfirmedCause {
    /// It is off, or cut off from the other hosts. It fetches the revocation when it reaches one of them.
    Unreachable,
    /// It has applied the revocation, but cannot write to its disk. It keeps trying.
    NotSaved,
    /// Its agent is too old to confirm revocations.
    OlderAgent,
    /// It is not on the cluster network, so only the desktop app can pass the revocation on.
    NotOnClusterNetwork,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl UnconfirmedCause {
    /// Returns the cause and its remedy, as they follow a list of hosts.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::Unreachable => "off or unreachable; it takes effect there once another host is in reach",
            Self::NotSaved => "in effect, but not saved; free space on the system disk before rebooting",
            Self::OlderAgent => "the agent is too old to confirm it; update the agent",
            Self::NotOnClusterNetwork => {
                "not on the cluster network; open the desktop app, which passes it on, or repeat the command there"
            }
            Self::Unknown => "see the agent's log there",
        }
    }
}

/// A host that may still admit, now or after a reboot, someone whose access was revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnconfirmedHost {
    /// Host ID.
    pub machine: Uuid,
    /// Host name.
    pub name: String,
    /// Why it has not confirmed.
    pub cause: UnconfirmedCause,
}

/// A peer's answer once it has applied the caller's revocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationReceipt {
    /// Whether they are on its disk.
    pub is_saved: bool,
}
