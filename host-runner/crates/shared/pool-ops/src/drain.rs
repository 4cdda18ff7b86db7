//! Plans the migrations that empty a host, for maintenance, a rolling update and a host's replacement alike.

use std::collections::BTreeSet;

use api::client::{Client, RequestContext};
use api::plan_execution::execution_request;
use api::{ApiError, BackupJobSet, ErrorCode, PlanStep};
use planner::inventory::{Inventory, Mobility};
use planner::plans::request::{PlanRequest, RequestError, RequestedPlan, create_plan};
use planner::plans::{CpuLimit, DrainOptions};
use uuid::Uuid;

use crate::inventory::close_hosts;

/// Returns the agent IDs of the hosts that store the backups of a job for all hosts. That job leaves out the instances on them.
pub fn backup_target_hosts(jobs: &BackupJobSet) -> BTreeSet<Uuid> {
    let running = jobs
        .jobs
        .iter()
        .filter(|job| !job.spec.is_paused && job.spec.host.is_none());
    running.filter_map(|job| job.spec.target.machine).collect()
}

/// Asks an agent for the [`backup_target_hosts`]. Empty if it does not tell, which must not stand in the way of a drain.
pub async fn fetch_backup_target_hosts(client: &Client, context: &RequestContext) -> BTreeSet<Uuid> {
    backup_target_hosts(&client.backup_jobs(context).await.unwrap_or_default())
}

/// Creates the plan that a user asks for, which avoids the `avoided` hosts if it can.
pub fn plan_avoiding(
    inventory: Inventory,
    request: &PlanRequest,
    required_awake: &BTreeSet<Uuid>,
    avoided: &BTreeSet<Uuid>,
) -> Result<RequestedPlan, RequestError> {
    let plan = |inventory| create_plan(inventory, request, required_awake);

    avoiding(inventory, avoided, plan, |requested| {
        requested.plan.stranded.len()
    })
}

/// How instances leave a host.
#[derive(Debug, Default)]
pub struct Drain {
    pub steps: Vec<PlanStep>,
    /// The migrated instances that pause or restart.
    pub not_live: BTreeSet<Uuid>,
    /// The IDs and names of the instances that cannot leave.
    pub stranded: Vec<(Uuid, String)>,
}

/// Plans the migration of as many instances as possible off a host that is about to go down.
pub fn plan_drain(inventory: Inventory, host: Uuid, avoided: &BTreeSet<Uuid>) -> Result<Drain, ApiError> {
    let plan = |inventory| migrate_what_fits(inventory, host);

    avoiding(inventory, avoided, plan, |drain| drain.stranded.len())
}

/// Returns the plan that sends nothing to the `avoided` hosts, unless that strands more instances.
fn avoiding<P, E>(
    inventory: Inventory,
    avoided: &BTreeSet<Uuid>,
    plan: impl Fn(Inventory) -> Result<P, E>,
    count_stranded: impl Fn(&P) -> usize,
) -> Result<P, E> {
    if avoided.is_empty() {
        return plan(inventory);
    }

    let restricted = match plan(close_hosts(inventory.clone(), |host| avoided.contains(&host))) {
        Ok(restricted) if count_stranded(&restricted) == 0 => return Ok(restricted),
        restricted => restricted.ok(),
    };

    // An instance that misses its backups for a while is better off than one that goes down with its host.
    let open = plan(inventory)?;
    let is_as_good = |restricted: &P| count_stranded(restricted) <= count_stranded(&open);
    Ok(restricted.filter(is_as_good).unwrap_or(open))
}

fn migrate_what_fits(mut inventory: Inventory, host: Uuid) -> Result<Drain, ApiError> {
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
