//! Imbalance estimates for pools in which some instances have no measured CPU use.

use super::load_table::LoadTable;
use crate::Pool;
use crate::inventory::Activity;
use crate::state::InstanceEntry;

/// How much CPU to assume for an instance without measurements. The default of half its vCPUs is only a
/// guess; it may use all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CpuEstimate {
    /// The default estimate, as in the rest of the planner.
    Expected,
    /// Halfway between the default and all of the instance's vCPUs.
    Midpoint,
    /// All of the instance's vCPUs.
    WorstCase,
}

impl CpuEstimate {
    /// Returns the threads to count in addition to the expected demand.
    pub(super) fn extra_threads(self, entry: &InstanceEntry) -> f64 {
        let share = match self {
            Self::Expected => return 0.0,
            Self::Midpoint => 0.5,
            Self::WorstCase => 1.0,
        };
        if entry.demand.measured || entry.activity == Activity::Stopped {
            return 0.0;
        }
        share * (f64::from(entry.asked.vcpus) - entry.demand.mean).max(0.0)
    }
}

/// The imbalance under expected and worst-case CPU use. The two are equal if every instance is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImbalanceEstimates {
    expected: f64,
    worst_case: f64,
}

impl ImbalanceEstimates {
    /// Tolerance for floating-point sums, whose last digits depend on the order of addition.
    const TOLERANCE: f64 = 1e-9;

    pub(super) fn from_pool(pool: &Pool) -> Self {
        Self {
            expected: pool.imbalance().value(),
            worst_case: worst_case_imbalance(pool),
        }
    }

    /// Returns whether `pool` is at least as balanced under both estimates.
    pub(super) fn is_matched_by(self, pool: &Pool) -> bool {
        pool.imbalance().value() <= self.expected + Self::TOLERANCE
            && worst_case_imbalance(pool) <= self.worst_case + Self::TOLERANCE
    }
}

fn worst_case_imbalance(pool: &Pool) -> f64 {
    LoadTable::new(pool, CpuEstimate::WorstCase).imbalance().value()
}
