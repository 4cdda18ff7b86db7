//! Imbalance estimates for pools in which some instances have no measured CPU use.

use super::load_table::{CpuEstimate, LoadTable};
use crate::Pool;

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
