//! The migrations that empty a host which is about to go down.

use std::collections::BTreeSet;

use api::plan_execution::execution_request;
use api::{ApiError, ErrorCode, PlanStep};
use planner::inventory::{Inventory, Mobility};
use planner::plans::{CpuLimit, DrainOptions};
use uuid::Uuid;

/// How instances leave a host.
#[derive(Debug, Default)]
pub struct Drain {
    pub steps: Vec<PlanStep>,
    /// The migrated instances that pause or restart.
    pub not_live: BTreeSet<Uuid>,
    /// The IDs and names of the instances that cannot leave.
    pub stranded: Vec<(Uuid, String)>,
}

/// Plans the migration of as many instances off `host` as possible.
pub fn plan_drain(mut inventory: Inventory, host: Uuid) -> Result<Drain, ApiError> {
    let internal = |error: &dyn std::error::Error| ApiError::new(ErrorCode::Internal, error.to_string());
    let options = DrainOptions {
        // A busy CPU slows guests down for a while, whereas a stranded instance goes down with its host.
        cpu: CpuLimit {
            load_max: None,
            deviations: 0.0,
        },
        // Only this host's instances move, so that moving them back restores the original placement.
        make_room: false,
        wake: false,
        ..DrainOptions::default()
    };
    let mut stranded = Vec::new();
    // The planner migrates all instances or none, so each pass leaves out those that the previous one stranded.
    loop {
        let pool = planner::Pool::new(&inventory, inventory.taken_at_s).map_err(|error| internal(&error))?;
        let plan = planner::plans::drain(&pool, host, &options).map_err(|error| internal(&error))?;
        if plan.stranded.is_empty() {
            let moves = plan.steps.iter().flat_map(|step| &step.moves);
            let not_live = moves.filter(|planned| planned.how != Mobility::Live);
            return Ok(Drain {
                steps: execution_request(&plan, Some)
                    .map(|request| request.steps)
                    .unwrap_or_default(),
                not_live: not_live.map(|planned| planned.instance).collect(),
                stranded,
            });
        }
        for left in plan.stranded {
            inventory
                .instances
                .retain(|instance| instance.id != left.instance);
            stranded.push((left.instance, left.name));
        }
    }
}
