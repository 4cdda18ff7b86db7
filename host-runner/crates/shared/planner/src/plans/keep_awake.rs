//! Excludes hosts from power saving.

use uuid::Uuid;

use super::plan::Plan;
use crate::Mib;
use crate::inventory::{Activity, Instance, Inventory, Mobility, Requirements};

/// Name of the placeholder instance that [`keep_awake`] adds.
const AWAKE_PLACEHOLDER_NAME: &str = "keep-awake placeholder";

/// Prevents plans from suspending a host by pinning an immovable placeholder instance to it.
pub fn keep_awake(inventory: &mut Inventory, host_id: Uuid) {
    let mut needs = Requirements::new(1, Mib(1));
    (needs.pin, needs.mobility) = (Some(host_id), Mobility::Fixed);
    inventory.instances.push(Instance {
        id: Uuid::from_u128(!host_id.as_u128()),
        name: AWAKE_PLACEHOLDER_NAME.to_owned(),
        machine: Some(host_id),
        activity: Activity::Running,
        needs,
        usage: None,
        moved_at_s: None,
    });
}

/// Removes the placeholders added by [`keep_awake`] from a plan, so that users never see them.
pub fn remove_awake_placeholders(plan: &mut Plan) {
    plan.left_out
        .retain(|skipped| skipped.name.as_deref() != Some(AWAKE_PLACEHOLDER_NAME));
}
