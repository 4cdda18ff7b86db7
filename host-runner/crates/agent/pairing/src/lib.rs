//! How a pool finds a PC that has booted from the USB stick, and how the two authenticate each other.
//!
//! The PC [announces](discovery) itself, and serves TLS with a certificate that nobody knows. The [`Words`] on its screen
//! authenticate each connection through a [`handshake`]. The connection then leads to the [`Service`] that its ALPN names.

mod client;
pub mod discovery;
mod error;
pub mod handshake;
mod words;

use api::{HostInstallation, Timestamp};
use serde::{Deserialize, Serialize};

pub use self::client::{PairedPc, describe, parse_address};
pub use self::error::PairingError;
pub use self::words::Words;

/// That of HTTPS, so that the link on the screen needs none.
pub const PORT: u16 = 443;

/// The paths of the installer's API. Only [`SUMMARY`](paths::SUMMARY) needs no words.
pub mod paths {
    pub const SUMMARY: &str = "/api/summary";
    pub const DETAILS: &str = "/api/details";
    pub const CHECK: &str = "/api/check";
    pub const INSTALL: &str = "/api/install";
    pub const START_POOL: &str = "/api/start-pool";
    pub const FINISH: &str = "/api/finish";
}

/// What a paired connection leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The installer's API.
    Installer,
    /// The socket of the installed host's agent.
    Agent,
}

impl Service {
    pub const ALL: [Self; 2] = [Self::Installer, Self::Agent];

    pub fn alpn(self) -> &'static [u8] {
        match self {
            Self::Installer => b"millpond-installer/1",
            Self::Agent => b"millpond-agent/1",
        }
    }
}

/// Body of a request for [`paths::INSTALL`].
#[derive(Debug, Serialize, Deserialize)]
pub struct InstallOrder {
    pub installation: HostInstallation,
    /// The sender's time. A spare PC's clock has often stopped, or shows the local time that Windows left.
    pub now: Timestamp,
}
