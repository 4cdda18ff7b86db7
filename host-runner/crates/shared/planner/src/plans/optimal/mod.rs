//! Optimal plans for small pools, by mixed-integer linear programming (MILP) with the `HiGHS` solver.
//!
//! There is one binary variable for each migratable instance and each host that could take it. Pairs that the
//! filters reject regardless of other migrations get no variable. Rules that depend on other instances become
//! constraints: each host's memory, vCPUs, disks and CPU, plus affinity and anti-affinity.
//!
//! The objective to minimize depends on the kind of plan:
//! - Drain and recover: first the unplaced instances, weighted by priority, then the woken hosts, then the
//!   cost of migrating other instances.
//! - Balance: the mean absolute deviation of the host loads in each dimension, weighted like the imbalance,
//!   plus the migration cost divided by the number of hosts. The imbalance itself is a standard deviation,
//!   which a linear program cannot express.
//! - Consolidate: power draw, modelled per host as linear from idle to full load, plus the migration time.
//!
//! If the CPU limit includes headroom, the square root of the summed variances is replaced by a tangent,
//! which is an upper bound. The solver may therefore miss a plan that the rules barely allow, but never
//! returns one that they forbid.

#[cfg(feature = "optimal")]
mod balance;
#[cfg(feature = "optimal")]
mod consolidate;
#[cfg(feature = "optimal")]
mod program;
#[cfg(feature = "optimal")]
mod reassign;

#[cfg(feature = "optimal")]
pub(super) use balance::balance;
#[cfg(feature = "optimal")]
pub(super) use consolidate::consolidate;
#[cfg(feature = "optimal")]
pub(super) use reassign::reassign;
#[cfg(not(feature = "optimal"))]
pub(super) use without::{balance, consolidate, reassign};

/// Maximum number of assignment variables. Larger programs take impractically long to solve.
#[cfg_attr(
    not(feature = "optimal"),
    expect(dead_code, reason = "the size limit is unused without the solver")
)]
pub(super) const ASSIGNMENT_VARIABLES_MAX: usize = 6_000;

#[cfg(not(feature = "optimal"))]
mod without {
    use crate::Pool;
    use crate::plans::error::PlanError;
    use crate::plans::options::{BalanceOptions, ConsolidateOptions, SolverOptions};
    use crate::plans::plan::SolverUsed;
    use crate::plans::reassign::{ReassignOptions, Reassignment};
    use crate::state::InstanceIndex;

    pub(in crate::plans) fn reassign(
        _: &Pool,
        _: &[InstanceIndex],
        _: &ReassignOptions,
        _: &SolverOptions,
        _: &Reassignment,
    ) -> Result<(Reassignment, SolverUsed), PlanError> {
        Err(PlanError::NoSolver)
    }

    pub(in crate::plans) fn balance(
        _: &Pool,
        _: &BalanceOptions,
        _: &Pool,
    ) -> Result<(Pool, SolverUsed), PlanError> {
        Err(PlanError::NoSolver)
    }

    pub(in crate::plans) fn consolidate(
        _: &Pool,
        _: &ConsolidateOptions,
        _: &Pool,
    ) -> Result<(Pool, SolverUsed), PlanError> {
        Err(PlanError::NoSolver)
    }
}
