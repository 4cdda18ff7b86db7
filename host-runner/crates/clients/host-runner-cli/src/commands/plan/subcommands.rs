//! The `plan` subcommands other than `place`. Each maps its arguments and policy to planner options, using
//! the planner's defaults for the rest.

use planner::Pool;
use planner::inventory::{HostState, Inventory};
use planner::plans::{
    self, BalanceOptions, ConsolidateOptions, CpuLimit, DrainOptions, RecoverOptions, Solver, SolverOptions,
    WhatIfOptions,
};

use super::{ComputedPlan, PlanCommandError, compute_timed, edits, inputs, load_inventory};
use crate::args::{
    BalanceArgs, CommonPlanArgs, ConsolidateArgs, DrainArgs, PolicyChoice, RecoverArgs, SolverChoice,
    WhatIfArgs,
};

/// An imbalance threshold that is never reached, which disables balancing except to relieve overload.
const UNREACHABLE_IMBALANCE: f64 = 10.0;

/// Builds the pool as of the time the inventory was taken, so that the same file always gives the same plan.
pub(super) fn build_pool(inventory: &Inventory) -> Result<Pool, PlanCommandError> {
    Ok(Pool::new(inventory, inventory.taken_at_s)?)
}

pub(super) fn solver_options(plan_args: &CommonPlanArgs) -> SolverOptions {
    SolverOptions {
        solver: match plan_args.solver {
            SolverChoice::Heuristic => Solver::Heuristic,
            SolverChoice::Optimal => Solver::Optimal,
        },
        solver_seconds_max: plan_args.solver_seconds,
        seed: u64::from(plan_args.seed),
    }
}

/// Plans a drain. `pack` does not wake suspended hosts; `save-power` suspends the drained host.
pub(super) fn drain(args: &DrainArgs) -> Result<ComputedPlan, PlanCommandError> {
    let inventory = load_inventory(&args.common)?;
    let host = inputs::find_host(&inventory, &args.host)?.id;
    let policy = args.common.policy.unwrap_or(PolicyChoice::Spread);
    let mut options = DrainOptions {
        how: solver_options(&args.common),
        wake: policy != PolicyChoice::Pack,
        sleep: policy == PolicyChoice::SavePower,
        ..DrainOptions::default()
    };
    if args.overcommit_cpu {
        options.cpu.load_max = None;
    }
    let pool = build_pool(&inventory)?;
    compute_timed(&inventory, || plans::drain(&pool, host, &options))
}

/// Plans balancing. `pack` and `save-power` want an uneven load, so they relieve only hosts expected to run
/// out of CPU.
pub(super) fn balance(args: &BalanceArgs) -> Result<ComputedPlan, PlanCommandError> {
    let inventory = load_inventory(&args.common)?;
    let defaults = balance_options(&args.common);
    let start_threshold = args.start_threshold.unwrap_or(defaults.begin);
    let options = BalanceOptions {
        begin: start_threshold,
        // If only `--start-threshold` is given, the default stop threshold must not exceed it.
        end: args.stop_threshold.unwrap_or(defaults.end.min(start_threshold)),
        cooldown_s: args.cooldown.unwrap_or(defaults.cooldown_s),
        moves_max: args.max_migrations.unwrap_or(defaults.moves_max),
        keep_recovery: !args.ignore_recovery,
        ..defaults
    };
    let pool = build_pool(&inventory)?;
    compute_timed(&inventory, || plans::balance(&pool, &options))
}

fn balance_options(plan_args: &CommonPlanArgs) -> BalanceOptions {
    let defaults = BalanceOptions {
        how: solver_options(plan_args),
        ..BalanceOptions::default()
    };
    match plan_args.policy.unwrap_or(PolicyChoice::Spread) {
        PolicyChoice::Spread => defaults,
        PolicyChoice::Pack | PolicyChoice::SavePower => BalanceOptions {
            begin: UNREACHABLE_IMBALANCE,
            ..defaults
        },
    }
}

/// Plans a consolidation. Relative to the default `save-power`, `spread` lowers the CPU limit and `pack`
/// raises it.
pub(super) fn consolidate(args: &ConsolidateArgs) -> Result<ComputedPlan, PlanCommandError> {
    let inventory = load_inventory(&args.common)?;
    let defaults = ConsolidateOptions::default();
    let options = ConsolidateOptions {
        how: solver_options(&args.common),
        cpu: match args.common.policy.unwrap_or(PolicyChoice::SavePower) {
            PolicyChoice::SavePower => defaults.cpu,
            PolicyChoice::Spread => CpuLimit {
                load_max: Some(0.6),
                ..defaults.cpu
            },
            PolicyChoice::Pack => CpuLimit {
                load_max: Some(0.9),
                deviations: 1.0,
            },
        },
        keep_recovery: !args.ignore_recovery,
        awake_min: args.awake_min.unwrap_or(defaults.awake_min),
        cooldown_s: args.cooldown.unwrap_or(defaults.cooldown_s),
        ..defaults
    };
    let pool = build_pool(&inventory)?;
    compute_timed(&inventory, || plans::consolidate(&pool, &options))
}

/// `pack` does not wake suspended hosts.
fn recover_options(plan_args: &CommonPlanArgs) -> RecoverOptions {
    RecoverOptions {
        how: solver_options(plan_args),
        wake: plan_args.policy != Some(PolicyChoice::Pack),
        ..RecoverOptions::default()
    }
}

/// Plans recovery from a host failure, regardless of the host's state in the inventory.
pub(super) fn recover(args: &RecoverArgs) -> Result<ComputedPlan, PlanCommandError> {
    let inventory = load_inventory(&args.common)?;
    let host = inputs::find_host(&inventory, &args.host)?.id;
    let mut pool = build_pool(&inventory)?;
    if let Some(index) = pool.host_by_id(host) {
        pool.set_host_state(index, HostState::Unreachable);
    }
    let options = recover_options(&args.common);
    compute_timed(&inventory, || plans::recover(&pool, host, &options))
}

/// Plans the migrations that the edited pool would need.
pub(super) fn what_if(args: &WhatIfArgs) -> Result<ComputedPlan, PlanCommandError> {
    let inventory = load_inventory(&args.common)?;
    let edits = edits::from_args(args, &inventory)?;
    let options = WhatIfOptions {
        recover: recover_options(&args.common),
        balance: args.balance.then(|| balance_options(&args.common)),
    };
    let pool = build_pool(&inventory)?;
    let mut computed = compute_timed(&inventory, || plans::what_if(&pool, &edits, &options))?;
    edits::register_names(&edits, &mut computed.names);
    Ok(computed)
}
