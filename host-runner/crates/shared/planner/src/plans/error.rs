//! Planning errors.

use thiserror::Error;
use uuid::Uuid;

use crate::inventory::HostState;

/// Failure to compute a plan. A plan that achieves little is not an error; it lists what it left out or
/// stranded.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum PlanError {
    /// The host is not in the pool.
    #[error("cannot plan for host {machine}: not found in the pool")]
    UnknownMachine {
        /// The requested host ID.
        machine: Uuid,
    },
    /// The instance is not in the pool.
    #[error("cannot plan for instance {instance}: not found in the pool")]
    UnknownInstance {
        /// The requested instance ID.
        instance: Uuid,
    },
    /// An edit adds a host or instance whose ID already exists.
    #[error("cannot add {name}: ID {id} already exists in the pool")]
    AlreadyThere {
        /// Name of the host or instance.
        name: String,
        /// The duplicate ID.
        id: Uuid,
    },
    /// An edit adds an invalid host or instance.
    #[error("cannot add {name}: {fault}")]
    Faulty {
        /// Name of the host or instance.
        name: String,
        /// The validation error.
        fault: String,
    },
    /// The host is in the wrong state: a drain requires a ready or draining host, a recovery an unreachable
    /// one.
    #[error("cannot {operation} {name}: the host is {} but must be {needed}", state_name(*state))]
    WrongState {
        /// `drain` or `recover`.
        operation: &'static str,
        /// Host name.
        name: String,
        /// The host's current state.
        state: HostState,
        /// The permitted states, as text.
        needed: &'static str,
    },
    /// An option is out of range.
    #[error("cannot plan with {option} = {value}: it must be {least} to {most}")]
    Option {
        /// Option name.
        option: &'static str,
        /// The requested value.
        value: f64,
        /// Minimum, inclusive.
        least: f64,
        /// Maximum, inclusive.
        most: f64,
    },
    /// The program was built without the MILP solver.
    #[error(
        "cannot compute an optimal plan: this program was built without a solver (cargo feature \"optimal\")"
    )]
    NoSolver,
    /// The pool is too large for the MILP solver.
    #[error(
        "cannot compute an optimal plan: {instances} migratable instances on {machines} hosts need {variables} \
         variables, more than the limit of {variables_max}"
    )]
    TooLarge {
        /// Number of migratable instances.
        instances: usize,
        /// Number of candidate hosts.
        machines: usize,
        /// Number of assignment variables: instances times hosts.
        variables: usize,
        /// Maximum number of assignment variables.
        variables_max: usize,
    },
    /// The solver found no solution, possibly because its time limit was too short.
    #[error("cannot compute an optimal plan within {seconds} s: {message}")]
    Solver {
        /// The time limit, in seconds.
        seconds: f64,
        /// The solver's error message.
        message: String,
    },
}

fn state_name(state: HostState) -> &'static str {
    match state {
        HostState::Ready => "ready",
        HostState::Draining => "draining",
        HostState::Unreachable => "unreachable",
        HostState::Asleep => "suspended",
    }
}

/// Rejects a value that is not finite or lies outside `least..=most`.
pub(super) fn check_range(option: &'static str, value: f64, least: f64, most: f64) -> Result<(), PlanError> {
    if value.is_finite() && value >= least && value <= most {
        return Ok(());
    }
    Err(PlanError::Option {
        option,
        value,
        least,
        most,
    })
}
