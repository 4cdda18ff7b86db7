//! MILP objective for balancing: minimize load deviation plus migration cost.

use good_lp::{Expression, constraint};

use super::program::{PlacementProgram, to_f64};
use crate::Pool;
use crate::plans::error::PlanError;
use crate::plans::migration_time;
use crate::plans::options::BalanceOptions;
use crate::plans::plan::SolverUsed;
use crate::state::{HostIndex, Imbalance};

/// Weight of CPU load above the overload threshold; large enough to dominate any gain in balance.
const OVERLOAD_WEIGHT: f64 = 10.0;

/// Solves for a balanced placement, using the local search's result as a warm start.
pub(in crate::plans) fn balance(
    pool: &Pool,
    options: &BalanceOptions,
    warm_start: &Pool,
) -> Result<(Pool, SolverUsed), PlanError> {
    let mut program = PlacementProgram::for_ready_hosts(pool, warm_start, &options.cpu, options.cooldown_s)?;
    add_deviation_cost(&mut program);
    add_overload_cost(&mut program, options);
    add_migration_cost(&mut program, options);
    program.solve_for_goal(&options.how)
}

/// Adds each host's absolute deviation from the mean load, in each dimension, to the objective.
fn add_deviation_cost(program: &mut PlacementProgram<'_>) {
    let count = host_count(program);
    for (dimension, weight) in Imbalance::WEIGHTS.into_iter().enumerate() {
        let loads: Vec<Expression> = (0..program.hosts.len())
            .map(|host_slot| load_expression(program, host_slot, dimension))
            .collect();
        let mean: Expression = loads.iter().cloned().sum::<Expression>() * (1.0 / count);
        let warm_start_loads: Vec<f64> = program
            .hosts
            .iter()
            .map(|host| warm_start_load(program, *host, dimension))
            .collect();
        let warm_start_mean = warm_start_loads.iter().sum::<f64>() / count;
        for (load, warm_start) in loads.into_iter().zip(warm_start_loads) {
            let deviation = program.non_negative((warm_start - warm_start_mean).abs());
            let offset = load - mean.clone();
            program.require(constraint!(offset.clone() <= deviation));
            program.require(constraint!(-offset <= deviation));
            program.objective += (weight / count) * deviation;
        }
    }
}

fn warm_start_load(program: &PlacementProgram<'_>, host: HostIndex, dimension: usize) -> f64 {
    let load = program.warm_start.host(host).load().dimensions();
    load.get(dimension).copied().unwrap_or(0.0)
}

fn load_expression(program: &PlacementProgram<'_>, host_slot: usize, dimension: usize) -> Expression {
    let Some(host) = program.hosts.get(host_slot) else {
        return Expression::default();
    };
    let entry = program.base.host(*host);
    let base = entry.load().dimensions().get(dimension).copied().unwrap_or(0.0);
    let disk: u64 = entry.storages.iter().map(|storage| storage.capacity_mib).sum();
    let capacity = match dimension {
        0 => entry.offered_threads,
        1 => to_f64(entry.memory_offered_mib),
        _ => to_f64(disk),
    };
    if capacity <= 0.0 {
        return Expression::from(base);
    }
    let sum = program.sum(host_slot, |instance| match dimension {
        0 => program.threads(instance) / capacity,
        1 => program.memory_mib(host_slot, instance) / capacity,
        _ => program.disk_mib(instance) / capacity,
    });
    sum + base
}

fn add_overload_cost(program: &mut PlacementProgram<'_>, options: &BalanceOptions) {
    for (host_slot, host) in program.hosts.clone().into_iter().enumerate() {
        let allocatable = program.base.host(host).offered_threads.max(f64::MIN_POSITIVE);
        let limit = options.overload * allocatable;
        let used = program.use_with_margin(host_slot, options.cpu.deviations);
        let warm_start = program
            .warm_start
            .host(host)
            .demand
            .with_margin(options.cpu.deviations);
        let excess = program.non_negative((warm_start - limit) / allocatable);
        program.require(constraint!((used - limit) * (1.0 / allocatable) <= excess));
        program.objective += OVERLOAD_WEIGHT * excess;
    }
}

fn add_migration_cost(program: &mut PlacementProgram<'_>, options: &BalanceOptions) {
    let count = host_count(program);
    let mut migrations = Expression::default();
    for (instance, choices) in program.migratable.iter().zip(&program.choices) {
        for choice in choices {
            if program.start.instance(*instance).machine != Some(choice.host) {
                let seconds = migration_time::seconds(program.start, *instance, choice.host);
                program.objective += (options.cost.of_duration(seconds) / count) * choice.chosen;
                migrations += choice.chosen;
            }
        }
    }
    program.require(constraint!(migrations <= f64::from(options.moves_max)));
}

fn host_count(program: &PlacementProgram<'_>) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "at most ASSIGNMENT_VARIABLES_MAX")]
    let count = program.hosts.len().max(1) as f64;
    count
}
