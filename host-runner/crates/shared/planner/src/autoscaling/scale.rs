//! A service's size limits and the reasons for a size change. Both are part of the REST API.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;

/// Default idle time before a service scales to zero, in seconds.
pub const SERVICE_IDLE_TIMEOUT_S_DEFAULT: u32 = 300;

/// Size limits and autoscaling targets of a service. Body of `PATCH /v1/services/{id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceScale {
    /// Minimum number of members. 0 enables scale to zero: an idle service has no members, and the next
    /// request waits until one has started.
    pub members_min: u32,
    /// Maximum number of members; equal to `members_min` for a fixed size. A service that scales to zero and
    /// has no autoscaling target runs this many members while it is active.
    pub members_max: u32,
    /// Target CPU utilization of the members, in percent. The service scales out above the target, and scales
    /// in if the remaining members would stay below it. If absent, CPU load does not raise the size above the
    /// minimum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_percent: Option<u32>,
    /// Target requests per second per member, or connections for a service that does not use HTTP. The
    /// service scales to the number of members needed. If `cpu_percent` is also set, the larger number wins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_s: Option<u32>,
    /// Seconds without a request after which the service scales to zero, if `members_min` is 0. Defaults to
    /// 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub sleeps_after_s: Option<u32>,
}

impl ServiceScale {
    /// Creates size limits without autoscaling targets.
    pub fn of(members_min: u32, members_max: u32) -> Self {
        Self {
            members_min,
            members_max,
            cpu_percent: None,
            requests_per_s: None,
            sleeps_after_s: None,
        }
    }
}

/// Why a service was scaled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
#[schema(as = ServiceChangeReason)]
pub enum ScalingReason {
    /// A user changed the size.
    Set,
    /// The load exceeded the target.
    Busy,
    /// Fewer members can handle the load.
    Idle,
    /// A scheduled period started.
    Hours,
    /// Predictive scaling: the load was high at this time on earlier days.
    Foreseen,
    /// A request arrived while the service was scaled to zero.
    Woken,
    /// The service was idle and scaled to zero.
    Asleep,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}
