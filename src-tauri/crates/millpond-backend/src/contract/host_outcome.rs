//! The result on each host of a command that covers several.

use api::ApiError;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

/// Outcome on one host of an operation applied to several hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostOutcome {
    #[serde(rename = "machine")]
    pub host: Uuid,
    /// Absent on success.
    pub error: Option<ApiError>,
}
