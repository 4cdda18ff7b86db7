//! Cost-benefit analysis of migrations.
//!
//! A migration is *optional* if it only improves the balance or is a detour; all others are *mandatory*. Scores
//! the prefixes of a migration sequence, so that the optional ones together gain more than they cost.

use super::draft::{MigrationContext, imbalance_gain};
use super::goal_search::{GoalSearch, Violations};
use super::order::ScheduledMigration;
use super::plan::MoveReason;
use crate::Pool;

/// Combined cost and benefit of a sequence of migrations.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CostBenefit {
    /// Number of mandatory migrations.
    pub(super) mandatory: usize,
    /// Number of optional migrations, including detours.
    pub(super) optional: usize,
    /// Reduction in imbalance due to the optional migrations, minus their cost.
    pub(super) optional_net_gain: f64,
    /// Reduction in imbalance due to all migrations, minus their cost.
    net_gain: f64,
}

impl CostBenefit {
    /// Returns whether the optional migrations, if any, gain more than they cost.
    pub(super) fn covers_cost(self) -> bool {
        self.optional == 0 || self.optional_net_gain > 0.0
    }

    /// Returns whether the migrations are worthwhile, given the violations before and after them.
    pub(super) fn pays_off(self, before: Violations, after: Violations) -> bool {
        let is_progress = after.is_less_than(before) || (!before.is_less_than(after) && self.net_gain > 0.0);
        is_progress && self.covers_cost()
    }
}

/// Returns the cost and benefit of each non-empty prefix of the migrations.
pub(super) fn evaluate_prefixes(
    search: &dyn GoalSearch,
    from: &Pool,
    migrations: impl Iterator<Item = ScheduledMigration>,
) -> Vec<CostBenefit> {
    let before = from.imbalance().value();
    let mut pool = from.clone();
    let mut mandatory_only = from.clone();
    let (mut mandatory, mut optional) = (0, 0);
    let (mut cost, mut optional_cost) = (0.0, 0.0);
    migrations
        .map(|migration| {
            let migration_cost = search.required_gain(&pool, migration.instance);
            cost += migration_cost;
            if is_mandatory(search, &pool, migration) {
                mandatory += 1;
                mandatory_only.assign(migration.instance, migration.to);
            } else {
                optional += 1;
                optional_cost += migration_cost;
            }
            pool.assign(migration.instance, migration.to);
            let after = pool.imbalance().value();
            CostBenefit {
                mandatory,
                optional,
                optional_net_gain: mandatory_only.imbalance().value() - after - optional_cost,
                net_gain: before - after - cost,
            }
        })
        .collect()
}

/// Returns whether a migration is mandatory, meaning that it is neither a detour nor purely for balance.
pub(super) fn is_mandatory(search: &dyn GoalSearch, pool: &Pool, migration: ScheduledMigration) -> bool {
    let context = MigrationContext {
        pool,
        migration,
        from: pool.instance(migration.instance).machine,
        gain: imbalance_gain(pool, migration),
    };
    migration.unblocks.is_none() && !matches!(search.reason(&context), MoveReason::Balance { .. })
}
