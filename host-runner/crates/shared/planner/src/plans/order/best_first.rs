//! Reorders a schedule by benefit, so that a plan stopped early has already achieved most of its gain.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::{MigrationGroup, MigrationSchedule, ScheduledMigration, StepBuilder};
use crate::Pool;
use crate::plans::rules::MigrationRules;

/// Benefit of a migration in a given pool state. Mandatory migrations rank above optional ones.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::plans) struct Benefit {
    pub(in crate::plans) is_mandatory: bool,
    /// Reduction in imbalance.
    pub(in crate::plans) gain: f64,
}

impl Benefit {
    fn compare(self, other: Self) -> Ordering {
        self.is_mandatory
            .cmp(&other.is_mandatory)
            .then(self.gain.total_cmp(&other.gain))
    }
}

/// Computes the benefit of a migration in a pool.
pub(in crate::plans) type BenefitFn<'a> = dyn Fn(&Pool, ScheduledMigration) -> Benefit + 'a;

/// Reorders the migrations by descending benefit, as far as capacity allows. Returns `None` if that would
/// require detours.
pub(in crate::plans) fn best_first(
    start: &Pool,
    schedule: &MigrationSchedule,
    rules: &MigrationRules,
    benefit_fn: &BenefitFn<'_>,
) -> Option<Vec<Vec<ScheduledMigration>>> {
    if schedule.count_before_detour() < schedule.migration_count() || !schedule.migrates_each_once() {
        return None;
    }
    let mut builder = StepBuilder::new(start, &schedule.assignments(), rules);
    let mut projected = start.clone();
    let mut steps = Vec::new();
    while !builder.pending.is_empty() {
        let step = builder.fill_step_best_first(&mut projected, benefit_fn);
        if step.is_empty() {
            return None;
        }
        builder.complete_step(&step);
        steps.push(step);
    }
    Some(steps)
}

/// A group with its benefit when it was last evaluated, which may be stale.
struct RankedGroup {
    benefit: Benefit,
    /// Tie-breaker: the lower index goes first.
    index: usize,
    group: MigrationGroup,
}

impl PartialEq for RankedGroup {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RankedGroup {}

impl Ord for RankedGroup {
    fn cmp(&self, other: &Self) -> Ordering {
        self.benefit
            .compare(other.benefit)
            .then(other.index.cmp(&self.index))
    }
}

impl PartialOrd for RankedGroup {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl StepBuilder<'_> {
    /// Builds a step from the pending migrations that fit alongside those already added, highest benefit
    /// first. Benefits are evaluated on `projected`, which is updated with each added migration.
    fn fill_step_best_first(
        &mut self,
        projected: &mut Pool,
        benefit_fn: &BenefitFn<'_>,
    ) -> Vec<ScheduledMigration> {
        let groups = std::mem::take(&mut self.pending).into_iter();
        let mut candidates: BinaryHeap<RankedGroup> = groups
            .enumerate()
            .map(|(index, group)| RankedGroup {
                benefit: group_benefit(&group, projected, benefit_fn),
                index,
                group,
            })
            .collect();
        let mut step = Vec::new();
        while let Some(mut top) = candidates.pop() {
            top.benefit = group_benefit(&top.group, projected, benefit_fn);
            if candidates.peek().is_some_and(|next| *next > top) {
                candidates.push(top);
                continue;
            }
            if !self.fits_in_step(&step, &top.group) {
                self.pending.push(top.group);
                continue;
            }
            self.reserve(&top.group);
            for migration in migrations_of(&top.group) {
                projected.assign(migration.instance, migration.to);
                step.push(migration);
            }
        }
        step
    }
}

fn migrations_of(group: &MigrationGroup) -> impl Iterator<Item = ScheduledMigration> + '_ {
    group.members.iter().map(|instance| ScheduledMigration {
        instance: *instance,
        to: group.to,
        unblocks: None,
    })
}

/// Returns the combined benefit of a group's migrations.
fn group_benefit(group: &MigrationGroup, pool: &Pool, benefit_fn: &BenefitFn<'_>) -> Benefit {
    let zero = Benefit {
        is_mandatory: false,
        gain: 0.0,
    };
    migrations_of(group)
        .map(|migration| benefit_fn(pool, migration))
        .fold(zero, |total, benefit| Benefit {
            is_mandatory: total.is_mandatory || benefit.is_mandatory,
            gain: total.gain + benefit.gain,
        })
}
