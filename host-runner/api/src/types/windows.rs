//! Unattended installation of Windows guests.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// Answers for Windows Setup. The computer name is the instance name. The account's password is generated,
/// and available at `GET /v1/instances/{id}/console-login`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
pub struct WindowsSetup {
    /// Name of the local administrator account to create.
    pub user: String,
    /// Language of the installation medium, such as `en-US`.
    pub locale: String,
    /// Edition to install, such as `Windows 11 Pro`. If absent, Setup asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub edition: Option<String>,
}
