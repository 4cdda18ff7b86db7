//! Batch placement with the MILP solver, which can prove that no placement exists.

use planner::Pool;
use planner::placement::{
    BatchFailure, PlacementRequest, Policy, RecoveryRule, UnplacedInstance, diagnose_no_valid_host,
    n_plus_one, place_batch,
};
use planner::plans::{self, Edit, Plan, PlanError, RecoverOptions, SolverOptions, SolverUsed, WhatIfOptions};
use planner::state::InstanceIndex;

use super::{PlaceFailure, SkippedHost, check_recovery_preserved};

type PlaceOutcome = Result<Vec<SkippedHost>, Box<PlaceFailure>>;

/// Places all instances or none, without migrating existing ones.
pub(super) fn place(
    pool: &mut Pool,
    new_instances: &[InstanceIndex],
    policy: &Policy,
    solver_options: SolverOptions,
) -> Result<(PlaceOutcome, SolverUsed), PlanError> {
    if let Err(failure) = place_batch(&mut pool.clone(), new_instances, policy)
        && let BatchFailure::Contradiction { .. } = &*failure
    {
        // Conflicting rules need no solver to detect, and the solver would not identify them.
        return Ok((
            Err(Box::new(PlaceFailure::Batch(*failure))),
            SolverUsed::HEURISTIC,
        ));
    }
    let plan = plans::what_if(
        pool,
        &remove_other_pending(pool, new_instances),
        &what_if_options(policy, solver_options),
    )?;
    let found_by = plan.found_by;
    Ok((apply_plan(pool, new_instances, policy, &plan), found_by))
}

/// Returns edits that remove all other pending instances, so that the solver ignores them.
fn remove_other_pending(pool: &Pool, new_instances: &[InstanceIndex]) -> Vec<Edit> {
    let pending = pool.instances().filter(|(_, entry)| entry.machine.is_none());
    pending
        .filter(|(index, _)| !new_instances.contains(index))
        .map(|(_, entry)| Edit::RemoveInstance { instance: entry.id })
        .collect()
}

fn what_if_options(policy: &Policy, solver_options: SolverOptions) -> WhatIfOptions {
    WhatIfOptions {
        recover: RecoverOptions {
            how: solver_options,
            make_room: false,
            wake: policy.may_wake,
            ..RecoverOptions::default()
        },
        balance: None,
    }
}

/// Applies the solver's plan to `pool`, and reports any instances that it left unplaced.
fn apply_plan(
    pool: &mut Pool,
    new_instances: &[InstanceIndex],
    policy: &Policy,
    plan: &Plan,
) -> PlaceOutcome {
    let before = (policy.recovery == RecoveryRule::Refuse).then(|| n_plus_one(pool, policy));
    for migration in plan.steps.iter().flat_map(|step| &step.moves) {
        let indices = (pool.instance_by_id(migration.instance)).zip(pool.host_by_id(migration.to));
        if let Some((instance, host)) = indices {
            pool.assign(instance, host);
        }
    }
    let remaining: Vec<InstanceIndex> = (new_instances.iter().copied())
        .filter(|instance| pool.instance(*instance).machine.is_none())
        .collect();
    if remaining.is_empty() {
        return match before {
            Some(before) => check_recovery_preserved(&before, pool, policy).map(|()| Vec::new()),
            None => Ok(Vec::new()),
        };
    }
    let unplaced = remaining.iter().map(|instance| {
        let entry = pool.instance(*instance);
        UnplacedInstance {
            instance: entry.id,
            name: entry.name.to_string(),
            why: diagnose_no_valid_host(&PlacementRequest::of(pool, *instance).allow_wake(policy.may_wake)),
        }
    });
    Err(Box::new(PlaceFailure::Batch(BatchFailure::NoPlace {
        asked: u32::try_from(new_instances.len()).unwrap_or(u32::MAX),
        unplaced: unplaced.collect(),
        proven: plan.found_by.proven_optimal,
    })))
}
