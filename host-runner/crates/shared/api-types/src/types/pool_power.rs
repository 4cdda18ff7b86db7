//! Waking and shutting down many hosts together, on request or on a schedule.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Schedule, Timestamp};
use crate::ApiError;

/// When some of the pool's hosts are woken and shut down. Body of `PUT /v1/pool/power`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct PowerSchedule {
    /// IDs of the hosts that follow the schedule. A host that joins the pool later does not.
    pub hosts: Vec<Uuid>,
    /// When they are woken, or `null` for never.
    pub wake: Option<Schedule>,
    /// When they shut down, or `null` for never. A host that is started later stays on until the next time.
    pub shutdown: Option<Schedule>,
}

/// The pool's power schedule, and how each host can be woken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolPowerStatus {
    /// The schedule, without the hosts that have left the pool.
    pub schedule: PowerSchedule,
    /// The next time at which the schedule wakes its hosts.
    pub next_wake_at: Option<Timestamp>,
    /// The next time at which it shuts them down.
    pub next_shutdown_at: Option<Timestamp>,
    /// All hosts of the pool, ordered by name.
    pub hosts: Vec<HostPowerStatus>,
}

/// What the pool knows of one host's power.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostPowerStatus {
    /// Host ID.
    pub host: Uuid,
    /// The host's name.
    pub name: String,
    /// Whether it has been heard from in the last minute.
    pub is_up: bool,
    /// Whether the other hosts can send it a Wake-on-LAN packet.
    pub has_wake_on_lan: bool,
    /// Why the host cannot set the alarm of its hardware clock, with which it would wake by itself.
    pub alarm_problem: Option<String>,
    /// Why it has stayed on at the last shutdown time.
    pub shutdown_problem: Option<ApiError>,
    /// Whether it has yet to confirm the last change of the schedule. Until then, it follows the earlier one.
    pub is_schedule_pending: bool,
    /// Whether it stays on despite the schedule, because hosts that do not follow it need its vote for HA.
    pub is_needed_for_quorum: bool,
}

/// Body of `POST /v1/pool/power/wake`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WakeHosts {
    /// IDs of the hosts. Those that are on already are skipped.
    pub hosts: Vec<Uuid>,
}

/// Body of `POST /v1/pool/power/shutdown`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ShutDownHosts {
    /// IDs of the hosts. Those that do not answer are left out of the response.
    pub hosts: Vec<Uuid>,
}

/// What one host has done about a request to shut down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostShutdown {
    /// Host ID.
    pub host: Uuid,
    /// The host's name.
    pub name: String,
    /// Why the host stays on, or `null` if it is shutting down.
    pub error: Option<ApiError>,
}
