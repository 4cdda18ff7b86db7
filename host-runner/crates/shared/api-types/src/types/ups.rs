//! Monitoring of a host's uninterruptible power supply (UPS) through Network UPS Tools (NUT).

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

use crate::ApiError;

/// The TCP port that IANA has assigned to NUT.
pub const NUT_PORT: u16 = 3493;

/// The UPS that powers a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UpsSettings {
    /// Name of the UPS on the NUT server, as in `ups.conf`.
    pub name: String,
    /// Host name or IP address of the NUT server.
    pub server: String,
    /// TCP port of the NUT server. Default 3493.
    #[serde(default = "default_port")]
    #[schema(required = false)]
    pub port: u16,
    /// A user from `upsd.users`. With it, the agent logs in as a secondary, so that NUT's primary waits for this
    /// host before it turns the UPS off.
    #[serde(default)]
    pub user: Option<String>,
    /// Also shut down if the UPS is on battery and its charge is below this percentage, 1 to 100.
    #[serde(default)]
    pub shutdown_below_percent: Option<u8>,
}

fn default_port() -> u16 {
    NUT_PORT
}

/// Body of `PUT /v1/ups`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct SetUps {
    /// The UPS.
    pub settings: UpsSettings,
    /// The user's password. If absent, the stored one is kept, provided that the server, port and user are unchanged.
    #[serde(default)]
    pub password: Option<String>,
}

impl fmt::Debug for SetUps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetUps")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// The state of a host's UPS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum UpsState {
    /// The UPS has mains power.
    Online,
    /// The UPS is on battery.
    OnBattery,
    /// The host is shutting down because power is about to fail.
    ShuttingDown,
    /// The NUT server does not respond, or has no current data.
    Unreachable,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The settings and the latest reading of a host's UPS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct UpsStatus {
    /// `null` if the host monitors no UPS.
    pub settings: Option<UpsSettings>,
    /// `null` before the first reading.
    pub state: Option<UpsState>,
    /// Battery charge from 0 to 100. `null` if the UPS does not report it.
    pub charge_percent: Option<u8>,
    /// Estimated runtime on battery, in seconds. `null` if the UPS does not report it.
    pub runtime_s: Option<u32>,
    /// Why the UPS cannot be read, or why the host cannot power off.
    pub error: Option<ApiError>,
}
