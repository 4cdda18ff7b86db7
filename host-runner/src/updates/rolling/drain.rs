//! The migrations that empty a host for its update, and those that bring its instances back.

use std::collections::BTreeSet;

use api::plan_execution::execution_request;
use api::{ApiError, ErrorCode, HostSnapshot, Instance, PlanStep, PlannedMigration, PlannedMigrationState};
use planner::inventory::{Activity, Mobility};
use planner::plans::{CpuLimit, DrainOptions};
use uuid::Uuid;

use crate::cluster::view::{deduplicate_instances, inventory};

/// How the running instances leave a host. Stopped instances stay.
#[derive(Debug, Default)]
pub struct Drain {
    pub steps: Vec<PlanStep>,
    /// The migrated instances that pause or restart.
    pub not_live: BTreeSet<Uuid>,
    /// The IDs and names of the running instances that cannot leave.
    pub stranded: Vec<(Uuid, String)>,
}

/// Plans the migration of as many running instances off `host` as possible.
pub fn plan_drain(snapshots: &[HostSnapshot], host: Uuid) -> Result<Drain, ApiError> {
    let internal = |error: &dyn std::error::Error| ApiError::new(ErrorCode::Internal, error.to_string());
    let mut inventory = inventory(snapshots, |_| true);
    (inventory.instances)
        .retain(|instance| instance.machine != Some(host) || instance.activity != Activity::Stopped);
    let options = DrainOptions {
        // A busy CPU slows guests down until the refill, whereas a stranded instance is shut down.
        cpu: CpuLimit {
            load_max: None,
            deviations: 0.0,
        },
        // Only this host's instances move, so that the refill restores the original placement.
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

/// Plans the return of the `displaced` instances from wherever they are now. They all fitted on `host` before, so
/// their order does not matter.
pub fn plan_refill(
    snapshots: &[HostSnapshot],
    host: Uuid,
    displaced: &BTreeSet<Uuid>,
) -> Vec<PlannedMigration> {
    let reported = snapshots.iter().flat_map(|snapshot| {
        let id = snapshot.host.id;
        snapshot.instances.iter().map(move |instance| (id, instance))
    });
    let migration = |(from, instance): (Uuid, &Instance)| PlannedMigration {
        instance: instance.id,
        name: instance.spec.name.clone(),
        from,
        to: host,
        state: PlannedMigrationState::Waiting,
        problem: None,
        why: None,
    };
    deduplicate_instances(reported)
        .filter(|(current, instance)| *current != host && displaced.contains(&instance.id))
        .map(migration)
        .collect()
}
