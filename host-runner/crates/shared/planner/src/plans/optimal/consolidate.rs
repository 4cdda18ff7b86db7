//! MILP objective for consolidation: minimize power draw plus migration cost.

use good_lp::{Expression, constraint};

use super::program::PlacementProgram;
use crate::Pool;
use crate::plans::error::PlanError;
use crate::plans::migration_time;
use crate::plans::options::ConsolidateOptions;
use crate::plans::plan::SolverUsed;

/// Solves for the placement that saves the most power, using the local search's result as a warm start. Never
/// wakes a host.
pub(in crate::plans) fn consolidate(
    pool: &Pool,
    options: &ConsolidateOptions,
    warm_start: &Pool,
) -> Result<(Pool, SolverUsed), PlanError> {
    let mut program = PlacementProgram::for_ready_hosts(pool, warm_start, &options.cpu, options.cooldown_s)?;
    add_power_cost(&mut program, options);
    add_migration_cost(&mut program, options);
    program.solve_for_goal(&options.how)
}

fn add_power_cost(program: &mut PlacementProgram<'_>, options: &ConsolidateOptions) {
    let mut awake = Expression::default();
    for (host_slot, host) in program.hosts.clone().into_iter().enumerate() {
        let entry = program.base.host(host).clone();
        let (idle, busy) = (entry.power.at(0.0), entry.power.at(1.0));
        let per_thread = (busy - idle) / entry.offered_threads.max(f64::MIN_POSITIVE);
        let load_watts = program.sum(host_slot, |instance| program.threads(instance) * per_thread);
        program.objective += load_watts;
        if !entry.instances.is_empty() {
            awake += 1.0;
            continue;
        }
        let is_awake = program.binary(!program.warm_start.host(host).instances.is_empty());
        program.objective += idle * is_awake;
        awake += is_awake;
        let assignments: Vec<_> = program
            .choices
            .iter()
            .flatten()
            .filter(|choice| choice.host == host)
            .map(|choice| choice.chosen)
            .collect();
        for chosen in assignments {
            program.require(constraint!(chosen <= is_awake));
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "at most ASSIGNMENT_VARIABLES_MAX")]
    let hosts = program.hosts.len() as f64;
    program.require(constraint!(awake >= f64::from(options.awake_min).min(hosts)));
}

fn add_migration_cost(program: &mut PlacementProgram<'_>, options: &ConsolidateOptions) {
    for (instance, choices) in program.migratable.iter().zip(&program.choices) {
        for choice in choices {
            if program.start.instance(*instance).machine != Some(choice.host) {
                let minutes = migration_time::seconds(program.start, *instance, choice.host) / 60.0;
                program.objective += options.watts_per_minute * minutes * choice.chosen;
            }
        }
    }
}
