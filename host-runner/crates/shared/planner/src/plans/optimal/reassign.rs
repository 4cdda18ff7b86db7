//! MILP objective for drain and recovery: place the instances that need a host, at the lowest cost to other
//! instances.

use std::collections::BTreeMap;

use good_lp::{Expression, Variable, constraint};

use super::program::{PlacementProgram, ProgramInput};
use crate::Pool;
use crate::inventory::HostState;
use crate::plans::error::PlanError;
use crate::plans::masks::{in_mask, instance_mask};
use crate::plans::migration_time;
use crate::plans::options::SolverOptions;
use crate::plans::plan::SolverUsed;
use crate::plans::reassign::{ReassignOptions, Reassignment};
use crate::plans::rules::mobility;
use crate::state::{HostIndex, InstanceIndex};

/// Number of priority levels that get distinct weights. All lower priorities share one weight.
const PRIORITY_LEVELS_MAX: usize = 4;

/// Places `to_place` like the heuristic [`reassign`](crate::plans::reassign::reassign), using its result as a
/// warm start.
pub(in crate::plans) fn reassign(
    start: &Pool,
    to_place: &[InstanceIndex],
    options: &ReassignOptions,
    solver_options: &SolverOptions,
    warm_start: &Reassignment,
) -> Result<(Reassignment, SolverUsed), PlanError> {
    let to_place_mask = instance_mask(start, to_place);
    let migratable: Vec<InstanceIndex> = start
        .instances()
        .filter(|(index, entry)| {
            in_mask(&to_place_mask, *index)
                || (options.allow_evictions
                    && mobility(entry).is_ok()
                    && entry.machine.is_some_and(|host| is_ready(start, host)))
        })
        .map(|(index, _)| index)
        .collect();
    let mut awake = start.clone();
    let mut suspended = Vec::new();
    for (host, entry) in start.hosts() {
        if options.allow_wake && entry.state == HostState::Asleep {
            awake.set_host_state(host, HostState::Ready);
            suspended.push(host);
        }
    }
    let input = ProgramInput {
        start: &awake,
        warm_start: &warm_start.pool,
        migratable,
        hosts: awake
            .hosts()
            .filter(|(_, entry)| entry.state == HostState::Ready)
            .map(|(host, _)| host)
            .collect(),
        rules: options.rules,
    };
    let mut program = PlacementProgram::new(input, &options.rules.cpu())?;
    let eviction_bound = add_eviction_cost(&mut program, &to_place_mask, options);
    let wake_bound = add_wake_cost(&mut program, &suspended, eviction_bound + 0.001);
    add_unplaced_cost(&mut program, &to_place_mask, wake_bound + 0.001);
    let migratable = program.migratable.clone();
    let solved = program.solve(solver_options)?;
    Ok((
        build_reassignment(start, &migratable, &solved.assignments),
        solved.solver_used,
    ))
}

fn is_ready(pool: &Pool, host: HostIndex) -> bool {
    pool.host(host).state == HostState::Ready
}

/// Adds the cost of migrating other instances to the objective. Returns an upper bound on that cost.
fn add_eviction_cost(
    program: &mut PlacementProgram<'_>,
    to_place_mask: &[bool],
    options: &ReassignOptions,
) -> f64 {
    let mut upper_bound = 0.0;
    for (instance, choices) in program.migratable.iter().zip(&program.choices) {
        if in_mask(to_place_mask, *instance) {
            continue;
        }
        let mut highest_cost: f64 = 0.0;
        for choice in choices {
            if program.start.instance(*instance).machine != Some(choice.host) {
                let cost =
                    options
                        .cost
                        .of_duration(migration_time::seconds(program.start, *instance, choice.host));
                program.objective += cost * choice.chosen;
                highest_cost = highest_cost.max(cost);
            }
        }
        upper_bound += highest_cost;
    }
    upper_bound
}

/// Adds a cost of `weight` per woken host, which outweighs all migrations of other instances. Returns an
/// upper bound on the wake and migration costs combined.
fn add_wake_cost(program: &mut PlacementProgram<'_>, suspended: &[HostIndex], weight: f64) -> f64 {
    let mut upper_bound = weight;
    for host in suspended {
        let is_initially_awake = program.warm_start.host(*host).state == HostState::Ready;
        let woken = program.binary(is_initially_awake);
        program.objective += weight * woken;
        upper_bound += weight;
        let assignments: Vec<Variable> = program
            .choices
            .iter()
            .flatten()
            .filter(|choice| choice.host == *host)
            .map(|choice| choice.chosen)
            .collect();
        for chosen in assignments {
            program.require(constraint!(chosen <= woken));
        }
    }
    upper_bound
}

/// Adds a cost per unplaced instance that outweighs all migrations, all woken hosts and all unplaced
/// instances of lower priority combined.
fn add_unplaced_cost(program: &mut PlacementProgram<'_>, to_place_mask: &[bool], weight: f64) {
    let priority = |program: &PlacementProgram<'_>, instance: InstanceIndex| {
        program.start.instance(instance).asked.priority
    };
    let mut counts: BTreeMap<i32, u32> = BTreeMap::new();
    for instance in program
        .migratable
        .iter()
        .filter(|instance| in_mask(to_place_mask, **instance))
    {
        *counts.entry(priority(program, *instance)).or_default() += 1;
    }
    let mut weights: BTreeMap<i32, f64> = BTreeMap::new();
    let mut level_weight = weight;
    for (level, (priority, count)) in counts.iter().enumerate() {
        weights.insert(*priority, level_weight);
        if level + PRIORITY_LEVELS_MAX >= counts.len() {
            level_weight *= f64::from(*count) + 1.0;
        }
    }
    for instance_slot in 0..program.migratable.len() {
        let (Some(instance), Some(choices)) = (
            program.migratable.get(instance_slot).copied(),
            program.choices.get(instance_slot),
        ) else {
            continue;
        };
        let mut assignment_sum = Expression::default();
        for choice in choices {
            assignment_sum += choice.chosen;
        }
        if in_mask(to_place_mask, instance) {
            let is_placed = program
                .warm_start
                .instance(instance)
                .machine
                .is_some_and(|host| is_ready(program.warm_start, host));
            let is_unplaced = program.binary(!is_placed);
            let priority = priority(program, instance);
            program.objective += weights.get(&priority).copied().unwrap_or(weight) * is_unplaced;
            assignment_sum += is_unplaced;
        }
        program.require(constraint!(assignment_sum == 1.0));
    }
}

fn build_reassignment(
    start: &Pool,
    migratable: &[InstanceIndex],
    assignments: &[Option<HostIndex>],
) -> Reassignment {
    let mut pool = start.clone();
    let mut unplaced = Vec::new();
    let mut woken = Vec::new();
    for (instance, assignment) in migratable.iter().zip(assignments) {
        let Some(host) = assignment else {
            pool.unassign(*instance);
            unplaced.push(*instance);
            continue;
        };
        if pool.host(*host).state == HostState::Asleep {
            pool.set_host_state(*host, HostState::Ready);
            woken.push(*host);
        }
        pool.assign(*instance, *host);
    }
    Reassignment {
        pool,
        woken,
        unplaced,
    }
}
