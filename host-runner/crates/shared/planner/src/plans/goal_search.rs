//! The interface of a search for a goal placement, which a plan then approaches in phases.

use super::draft::MigrationContext;
use super::plan::MoveReason;
use crate::Pool;
use crate::placement::FailureExposure;
use crate::state::InstanceIndex;

/// The problems that mandatory migrations fix. Lower is better, and an affinity violation outweighs any
/// overload.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct Violations {
    /// Number of instances whose host violates one of their affinity rules.
    pub(super) misplaced: usize,
    /// Total CPU use above the overload threshold, in threads.
    pub(super) overload_threads: f64,
}

impl Violations {
    /// Tolerance for floating-point sums, whose last digits depend on the order of addition.
    const TOLERANCE_THREADS: f64 = 1e-9;

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn is_less_than(self, other: Self) -> bool {
        self.misplaced < other.misplaced
            || (self.misplaced == other.misplaced
                && self.overload_threads < other.overload_threads - Self::TOLERANCE_THREADS)
    }
}

/// How a search may look for a goal placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchMode {
    /// Use every technique, including simulated annealing.
    Aggressive,
    /// Use only single migrations and swaps.
    Greedy,
    /// Like `Greedy`, but reject optional migrations that would exceed this failure exposure.
    PreserveRecovery(FailureExposure),
    /// Make only mandatory migrations, within this failure exposure if possible.
    MandatoryOnly(FailureExposure),
}

/// Finds goal placements and values the migrations that lead to them.
pub(super) trait GoalSearch {
    /// Returns a goal placement that is at most `migrations_max` migrations away from `pool`.
    fn find_goal(&self, pool: &Pool, mode: SearchMode, migrations_max: u32) -> Pool;

    /// Returns whether [`SearchMode::Aggressive`] can find a different goal than [`SearchMode::Greedy`].
    fn uses_annealing(&self, pool: &Pool) -> bool;

    /// Returns `to` without the migrations from `from` that are not worth their cost.
    fn prune(&self, from: &Pool, to: &Pool) -> Pool;

    /// Returns the violations in the pool that must be fixed.
    fn violations(&self, pool: &Pool) -> Violations;

    /// Returns the gain needed to justify migrating the instance off its current host.
    fn required_gain(&self, pool: &Pool, instance: InstanceIndex) -> f64;

    /// Returns the reason for a migration.
    fn reason(&self, context: &MigrationContext<'_>) -> MoveReason;
}
