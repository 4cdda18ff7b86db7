//! The agent's log, as served by the API.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};

use super::Timestamp;

/// Severity of a line in the agent's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    /// An operation failed.
    Error,
    /// Functionality is degraded or at risk.
    Warn,
    /// A normal event.
    Info,
    /// Diagnostic detail.
    #[serde(other)]
    Debug,
}

/// A line of the agent's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LogLine {
    /// Sequence number, incremented for each line since the agent started.
    pub number: u32,
    /// When the line was logged.
    pub at: Timestamp,
    /// Severity.
    pub level: LogLevel,
    /// The message, with its context as `name=value` pairs.
    pub text: String,
}

/// Query parameters of `GET /v1/log`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// Returns only lines with a greater sequence number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u32>,
}
