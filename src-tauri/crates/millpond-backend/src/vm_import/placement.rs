//! Placement of VMs that are about to be imported.

use std::collections::BTreeMap;

use planner::Refusal;
use planner::placement::{PlacementPreview, PlacementRequest, Policy, best_first, evaluate_hosts};
use uuid::Uuid;

use crate::app::App;
use crate::cluster::scheduling::{current_inventory, placement_policy, planner_pool};
use crate::contract::{ImportPlacementRequest, PlannedImport};
use crate::error::AppError;
use crate::pool::{HistoryDepth, LivePoolView};

const VMS_MAX: u32 = 200;

/// Evaluates the requested hosts for each VM, in order.
pub(crate) async fn preview(
    app: &App,
    request: ImportPlacementRequest,
) -> Result<Vec<PlacementPreview>, AppError> {
    let count = u32::try_from(request.running.len() + request.vms.len()).unwrap_or(u32::MAX);
    AppError::check_range("vms", count, 0, VMS_MAX)?;
    let policy = placement_policy(app).await?;
    let inventory = current_inventory(app, HistoryDepth::LastHour);
    let host_ids = app.pool().read(LivePoolView::host_ids_by_agent);
    tokio::task::spawn_blocking(move || {
        let mut trial = TrialPool {
            pool: planner_pool(&inventory)?,
            host_ids,
        };
        for vm in &request.running {
            trial.allocate(vm, vm.host);
        }
        let previews = request.vms.iter().map(|vm| {
            let preview = trial.evaluate(vm, &request.hosts, &policy);
            if request.is_cumulative {
                trial.allocate(vm, fitting_host(&preview, vm.host));
            }
            preview
        });
        Ok(previews.collect())
    })
    .await?
}

/// Returns the chosen host if the VM fits there, or the best one if none was chosen.
fn fitting_host(preview: &PlacementPreview, chosen: Option<Uuid>) -> Option<Uuid> {
    let host = chosen.or(preview.best)?;
    let mut results = preview.verdicts.iter();
    results
        .any(|result| result.machine == host && result.fits())
        .then_some(host)
}

/// The planner's model of the pool, with imports added to it.
struct TrialPool {
    pool: planner::Pool,
    /// Maps agent ids to host ids.
    host_ids: BTreeMap<Uuid, Uuid>,
}

impl TrialPool {
    fn requirements(&mut self, vm: &PlannedImport) -> planner::state::RequestSpec {
        let needs = api::planner_input::needs_of(&vm.spec, &self.host_ids);
        self.pool.resolve(&needs)
    }

    fn evaluate(&mut self, vm: &PlannedImport, hosts: &[Uuid], policy: &Policy) -> PlacementPreview {
        let requirements = self.requirements(vm);
        let mut preview = evaluate_hosts(&PlacementRequest::new(&self.pool, &requirements), policy);
        preview.verdicts.retain(|result| hosts.contains(&result.machine));
        for result in &mut preview.verdicts {
            // Other refusals are unreliable for an unreachable host, because its state is unknown.
            if result.refusals.contains(&Refusal::Unreachable) {
                result.refusals = vec![Refusal::Unreachable];
            }
        }
        preview.best = best_first(&preview.verdicts).first().map(|result| result.machine);
        preview
    }

    /// Counts the VM on `host`, unless the pool already has its instance.
    fn allocate(&mut self, vm: &PlannedImport, host: Option<Uuid>) {
        let Some(host) = host.and_then(|id| self.pool.host_by_id(id)) else {
            return;
        };
        if self.pool.instance_by_id(vm.id).is_none() {
            let requirements = self.requirements(vm);
            let instance = self.pool.add_instance(vm.id, &vm.spec.name, requirements);
            self.pool.assign(instance, host);
        }
    }
}
