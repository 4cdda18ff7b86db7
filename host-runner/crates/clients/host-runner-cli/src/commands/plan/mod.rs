//! The `plan` command: computes placement, drain, balance, consolidation, recovery and what-if plans offline
//! from an inventory file, and optionally has the pool execute them.

mod apply;
mod edits;
mod inputs;
mod place;
mod reasons;
mod subcommands;
mod text;

use std::fmt;
use std::process::ExitCode;
use std::time::Instant;

use api::client::ClientError;
use planner::inventory::{Inventory, InventoryError};
use planner::plans::{Plan, PlanError, PlanReport};

use super::CommandError;
use super::formatting::sanitize;
use crate::args::{CommonArgs, CommonPlanArgs, PlanCommand, SolverChoice};
use inputs::DisplayNames;

pub use inputs::PlanInputError;

/// Exit code if an instance cannot be placed.
const EXIT_UNSCHEDULABLE: u8 = 3;

/// Why a plan could not be computed or applied.
#[derive(Debug, thiserror::Error)]
pub enum PlanCommandError {
    /// An input file is invalid, or an argument names an unknown host or instance.
    #[error(transparent)]
    Input(#[from] PlanInputError),
    #[error("{err}{}", Remedy(err))]
    Plan {
        /// Not marked as the source, because the message already includes it.
        err: PlanError,
    },
    /// The plan needs a host that must be woken first.
    #[error(
        "cannot apply the plan: host {host} is suspended; wake it in the desktop app or power it on, then plan again"
    )]
    HostSuspended { host: String },
    /// The plan cannot be converted to an execution request.
    #[error("cannot apply the plan: it is not executable")]
    NotExecutable,
    #[error("cannot start executing the plan")]
    StartFailed {
        #[source]
        err: ClientError,
    },
    #[error("the plan stopped before it finished; completed migrations are not rolled back")]
    Stopped,
    /// The agent stopped responding during the execution.
    #[error(
        "cannot follow the plan, which continues on the host while the agent runs: the agent has not responded for {} s",
        apply::RECONNECT_TIMEOUT.as_secs()
    )]
    AgentUnreachable {
        #[source]
        err: ClientError,
    },
    /// The inventory is invalid after the edits.
    #[error("cannot plan for this pool")]
    InvalidPool(#[from] InventoryError),
}

impl From<PlanError> for PlanCommandError {
    fn from(mut err: PlanError) -> Self {
        if let PlanError::Option { option, .. } = &mut err {
            *option = flag_for_option(option);
        }
        Self::Plan { err }
    }
}

/// Returns the flag that sets a planner option, or the option's own name if no flag sets it.
fn flag_for_option(option: &'static str) -> &'static str {
    match option {
        "how.solver_seconds_max" => "--solver-seconds",
        "begin" => "--start-threshold",
        "end" => "--stop-threshold",
        "moves_max" => "--max-migrations",
        "awake_min" => "--awake-min",
        other => other,
    }
}

/// Formats the remedy for a planner error, if there is one, as a suffix to its message.
struct Remedy<'a>(&'a PlanError);

impl fmt::Display for Remedy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            PlanError::NoSolver => {
                f.write_str("; omit --solver optimal, or build with the solver: `cargo build -p host-runner`")
            }
            PlanError::TooLarge { .. } => {
                f.write_str("; omit --solver optimal to use local search, which scales to large pools")
            }
            PlanError::Solver { .. } => f.write_str("; increase --solver-seconds, or omit --solver optimal"),
            PlanError::WrongState {
                operation: "drain", ..
            } => f.write_str("; for a failed host, use `millpondctl plan recover`"),
            _ => Ok(()),
        }
    }
}

/// A plan, with the names needed to display it and its computation time.
struct ComputedPlan {
    plan: Plan,
    names: DisplayNames,
    took_ms: f64,
}

/// Computes and prints the requested plan, and executes it if `--apply` was given.
pub async fn run(common: &CommonArgs, command: &PlanCommand) -> Result<ExitCode, CommandError> {
    let plan_args = command.common_args();
    // Fail up front, even if this pool would not need the solver.
    if plan_args.solver == SolverChoice::Optimal && cfg!(not(feature = "optimal")) {
        return Err(PlanCommandError::from(PlanError::NoSolver).into());
    }
    let computed = match command {
        PlanCommand::Place(args) => return place::run(args),
        PlanCommand::Drain(args) => subcommands::drain(args),
        PlanCommand::Balance(args) => subcommands::balance(args),
        PlanCommand::Consolidate(args) => subcommands::consolidate(args),
        PlanCommand::Recover(args) => subcommands::recover(args),
        PlanCommand::WhatIf(args) => subcommands::what_if(args),
    };
    let computed = computed?;
    let code = print_plan(plan_args, &computed)?;
    if command.should_apply() && computed.plan.stranded.is_empty() {
        return apply::apply(common, &computed.plan, &computed.names, command.allows_restart()).await;
    }
    Ok(code)
}

/// Prints the plan as text or JSON and returns the exit code.
fn print_plan(plan_args: &CommonPlanArgs, computed: &ComputedPlan) -> Result<ExitCode, CommandError> {
    let ComputedPlan { plan, names, took_ms } = computed;
    let report = PlanReport {
        plan: plan.clone(),
        took_ms: *took_ms,
    };
    if plan_args.json {
        super::print(&serde_json::to_string_pretty(&report)?)?;
    } else {
        super::print(&sanitize(&text::render_plan(&report, names)))?;
    }
    Ok(exit_code(report.plan.stranded.is_empty()))
}

fn exit_code(all_placed: bool) -> ExitCode {
    if all_placed {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(EXIT_UNSCHEDULABLE)
    }
}

/// Runs the planner and measures its duration.
fn compute_timed(
    inventory: &Inventory,
    plan: impl FnOnce() -> Result<Plan, PlanError>,
) -> Result<ComputedPlan, PlanCommandError> {
    let started = Instant::now();
    let plan = plan()?;
    Ok(ComputedPlan {
        plan,
        names: DisplayNames::from_inventory(inventory),
        took_ms: started.elapsed().as_secs_f64() * 1_000.0,
    })
}

fn load_inventory(plan_args: &CommonPlanArgs) -> Result<Inventory, PlanInputError> {
    inputs::read_inventory(&plan_args.inventory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_solver_error_names_both_remedies() {
        assert_eq!(
            PlanCommandError::from(PlanError::NoSolver).to_string(),
            "cannot compute an optimal plan: this program was built without a solver (cargo feature \"optimal\"); omit \
             --solver optimal, or build with the solver: `cargo build -p host-runner`"
        );
    }
}
