//! Placement rules of an instance: affinities, pinning and service membership.

use planner::inventory::{Affinity, Mobility};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Bounds;
use super::forward_compat::{value_or_unknown, values_or_unknown};
use super::instance::is_zero;

/// Placement constraints and preferences of an instance. They are stored with the instance, so that every
/// client makes the same decisions. They apply when a host is chosen and have no effect on the host itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Placement {
    /// The instance's group, a label with the same syntax as a name. Affinity rules can refer to groups.
    pub group: Option<String>,
    /// Affinity and anti-affinity rules, at most [`AFFINITIES`](Self::AFFINITIES).
    #[serde(deserialize_with = "values_or_unknown")]
    pub affinities: Vec<Affinity>,
    /// Priority when capacity is short. Higher priorities are placed first.
    pub priority: i32,
    /// How the instance may be migrated.
    #[serde(deserialize_with = "value_or_unknown")]
    pub mobility: Mobility,
    /// Preferred host, by [`HostInfo::id`](super::HostInfo::id). Only breaks ties between otherwise equal
    /// hosts.
    pub hint: Option<Uuid>,
    /// Required host, by [`HostInfo::id`](super::HostInfo::id). All other hosts are refused, and no plan
    /// migrates the instance.
    pub pin: Option<Uuid>,
    /// ID of the service that the instance is a member of. The service may replace the instance at any time
    /// unless `keeps_data` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub service: Option<Uuid>,
    /// The service revision that the instance was created from. Absent for the first revision.
    #[serde(skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    pub revision: u32,
    /// Whether the instance is a stateful member. It can be restored after deletion, and is never removed
    /// because its service is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub keeps_data: bool,
}

impl Placement {
    /// Returns whether the instance belongs to a service that replaces it, data included, whenever it needs to.
    pub fn is_stateless_member(&self) -> bool {
        self.service.is_some() && !self.keeps_data
    }

    /// Allowed number of affinity rules per instance.
    pub const AFFINITIES: Bounds = Bounds { min: 0, max: 16 };

    /// Returns whether every field has its default value, so that any host is acceptable.
    pub fn is_indifferent(&self) -> bool {
        *self == Self::default()
    }

    /// Removes the instance from its service.
    pub fn leave_service(&mut self) {
        (self.service, self.revision, self.keeps_data) = (None, 0, false);
    }
}
