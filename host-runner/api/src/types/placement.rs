use planner::inventory::{Affinity, Mobility};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::Bounds;
use super::instance::is_zero;
use super::later::{each_known, known};

/// What an instance wishes of the machine that holds it. The wishes travel with the instance, so that every desktop that manages it
/// decides alike; they bind whoever chooses a machine, and change nothing on the machine itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct Placement {
    /// The group that it belongs to, a label like a name; instances may wish to be near or far from a group's others.
    pub group: Option<String>,
    /// Near what, and far from what, at most [`AFFINITIES`](Self::AFFINITIES).
    #[serde(deserialize_with = "each_known")]
    pub affinities: Vec<Affinity>,
    /// Who comes first where not all find room, higher before lower.
    pub priority: i32,
    /// How it may move.
    #[serde(deserialize_with = "known")]
    pub mobility: Mobility,
    /// A host that would be liked, by [`HostFacts::id`](super::HostFacts::id): better than others, all else equal. It binds nobody.
    pub hint: Option<Uuid>,
    /// The only host that may hold it, by [`HostFacts::id`](super::HostFacts::id): every other is refused, and no plan moves it.
    pub pin: Option<Uuid>,
    /// The service that it is a member of: whoever sees to that may replace it at any time, unless it keeps data.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub service: Option<Uuid>,
    /// Which revision of the service it was made as; absent for the first.
    #[serde(skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    pub revision: u32,
    /// Whether it is a member whose disk matters: it can be brought back when it has gone, and nothing removes it for its service being unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    pub keeps_data: bool,
}

impl Placement {
    /// How many wishes about its neighbourhood one instance may have.
    pub const AFFINITIES: Bounds = Bounds { min: 0, max: 16 };

    /// Whether it wishes nothing: any machine will do.
    pub fn is_indifferent(&self) -> bool {
        *self == Self::default()
    }

    /// Has it be no member of a service any more.
    pub fn leave_service(&mut self) {
        (self.service, self.revision, self.keeps_data) = (None, 0, false);
    }
}
