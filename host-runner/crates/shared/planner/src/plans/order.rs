//! Orders migrations into steps that are safe to execute.
//!
//! The migrations of a step may run in any order or concurrently. No host is over-allocated and no rule is
//! violated at any point, even though a migrating guest holds memory on both its source and its destination.
//!
//! The one exception is affinity: instances that must share a host migrate in the same step, and may be
//! separated while that step runs.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::affinity_groups::{group_fits, has_affinity, must_colocate};
use super::rules::MigrationRules;
use crate::inventory::{AffinityKind, HostState};
use crate::state::{HostIndex, InstanceIndex, ResolvedTarget};
use crate::{Pool, Refusal};

/// Migration of one instance to one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScheduledMigration {
    pub(super) instance: InstanceIndex,
    pub(super) to: HostIndex,
    /// For a detour, the instance whose migration it unblocks.
    pub(super) unblocks: Option<InstanceIndex>,
}

/// A migration that cannot be scheduled without temporarily violating a rule.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct BlockedMigration {
    pub(super) instance: InstanceIndex,
    pub(super) to: HostIndex,
    pub(super) refusals: Vec<Refusal>,
}

/// Migrations ordered into steps, and the resulting pool.
#[derive(Debug)]
pub(super) struct MigrationSchedule {
    pub(super) steps: Vec<Vec<ScheduledMigration>>,
    pub(super) blocked: Vec<BlockedMigration>,
    /// The pool after the last step.
    pub(super) end: Pool,
}

impl MigrationSchedule {
    /// Creates a schedule without migrations.
    pub(super) fn empty(from: Pool) -> Self {
        Self {
            steps: Vec::new(),
            blocked: Vec::new(),
            end: from,
        }
    }

    /// Returns whether the schedule has neither scheduled nor blocked migrations.
    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.blocked.is_empty()
    }

    /// Appends a schedule that starts where this one ends.
    pub(super) fn chain(mut self, next: Self) -> Self {
        self.steps.extend(next.steps);
        Self {
            steps: self.steps,
            ..next
        }
    }

    /// Returns whether each instance migrates at most once, not counting detours.
    pub(super) fn migrates_each_once(&self) -> bool {
        let mut seen = BTreeSet::new();
        self.assignments()
            .into_iter()
            .all(|(instance, _)| seen.insert(instance))
    }

    /// Returns the instance and destination of each migration, excluding detours.
    pub(super) fn assignments(&self) -> Vec<(InstanceIndex, HostIndex)> {
        let migrations = self.steps.iter().flatten();
        migrations
            .filter(|migration| migration.unblocks.is_none())
            .map(|migration| (migration.instance, migration.to))
            .collect()
    }

    /// Returns the number of migrations, including detours.
    pub(super) fn migration_count(&self) -> usize {
        self.steps.iter().map(Vec::len).sum()
    }

    pub(super) fn migrations(&self) -> impl Iterator<Item = ScheduledMigration> + '_ {
        self.steps.iter().flatten().copied()
    }

    /// Returns the number of migrations before the first detour. A longer prefix could leave an instance on
    /// its temporary host.
    pub(super) fn count_before_detour(&self) -> usize {
        self.migrations()
            .take_while(|migration| migration.unblocks.is_none())
            .count()
    }

    /// Rebuilds the resulting pool to match what a fresh inventory would report.
    pub(super) fn with_rebuilt_pool(self) -> Self {
        let end = self.end.rebuilt();
        Self { end, ..self }
    }

    /// Returns the rebuilt pool after the first `count` migrations.
    pub(super) fn pool_after(&self, from: &Pool, count: usize) -> Pool {
        let mut pool = from.clone();
        for migration in self.migrations().take(count) {
            pool.assign(migration.instance, migration.to);
        }
        pool.rebuilt()
    }

    /// Returns a schedule with only the first `count` migrations.
    pub(super) fn prefix(&self, from: &Pool, count: usize) -> Self {
        let mut remaining = count;
        let steps = self.steps.iter().map(|step| {
            let included: Vec<ScheduledMigration> = step.iter().copied().take(remaining).collect();
            remaining -= included.len();
            included
        });
        Self {
            steps: steps.filter(|step| !step.is_empty()).collect(),
            blocked: self.blocked.clone(),
            end: self.pool_after(from, count),
        }
    }
}

/// Orders the migrations in `goals` into steps, starting from `start`. Migrations that would temporarily
/// violate a rule are returned as blocked.
pub(super) fn order_migrations(
    start: &Pool,
    goals: &[(InstanceIndex, HostIndex)],
    rules: &MigrationRules,
) -> MigrationSchedule {
    let mut builder = StepBuilder::new(start, goals, rules);
    let mut steps = Vec::new();
    let mut blocked = Vec::new();
    while !builder.pending.is_empty() {
        let mut step = builder.fill_step();
        if step.is_empty() {
            let Some(migration) = builder.find_detour() else {
                blocked.extend(builder.drop_smallest());
                continue;
            };
            step.push(migration);
        }
        builder.complete_step(&step);
        steps.push(step);
    }
    MigrationSchedule {
        steps,
        blocked,
        end: builder.end,
    }
}

/// Checks that the steps can be executed from `start`. On failure, returns the first blocked instance.
pub(super) fn validate_steps(
    start: &Pool,
    steps: &[Vec<ScheduledMigration>],
    rules: &MigrationRules,
) -> Result<(), InstanceIndex> {
    let mut builder = StepBuilder::new(start, &[], rules);
    for step in steps {
        let goals: Vec<(InstanceIndex, HostIndex)> = step
            .iter()
            .map(|migration| (migration.instance, migration.to))
            .collect();
        builder.pending = group_migrations(&builder.end, &goals);
        builder.fill_step();
        if let Some(blocked) = builder.pending.iter().find_map(|group| group.members.first()) {
            return Err(*blocked);
        }
        builder.complete_step(step);
    }
    Ok(())
}

/// Instances that must migrate together between the same two hosts; usually a single instance.
#[derive(Debug, Clone)]
struct MigrationGroup {
    members: Vec<InstanceIndex>,
    to: HostIndex,
}

/// Builds a schedule one step at a time.
struct StepBuilder<'a> {
    rules: &'a MigrationRules,
    /// The placement before the current step, plus a placeholder on the destination of each migration in the
    /// step.
    pool: Pool,
    /// The placement before the current step, without placeholders.
    end: Pool,
    pending: Vec<MigrationGroup>,
    placeholders: Vec<InstanceIndex>,
    detoured: Vec<InstanceIndex>,
}

impl<'a> StepBuilder<'a> {
    fn new(start: &Pool, goals: &[(InstanceIndex, HostIndex)], rules: &'a MigrationRules) -> Self {
        Self {
            rules,
            pool: start.clone(),
            end: start.clone(),
            pending: group_migrations(start, goals),
            placeholders: Vec::new(),
            detoured: Vec::new(),
        }
    }

    /// Builds a step from every pending migration that fits alongside those already added, assuming that no
    /// source has been freed yet.
    fn fill_step(&mut self) -> Vec<ScheduledMigration> {
        let mut step: Vec<ScheduledMigration> = Vec::new();
        let mut still_pending = Vec::new();
        for group in std::mem::take(&mut self.pending) {
            if self.fits_in_step(&step, &group) {
                self.reserve(&group);
                step.extend(group.members.iter().map(|instance| ScheduledMigration {
                    instance: *instance,
                    to: group.to,
                    unblocks: None,
                }));
            } else {
                still_pending.push(group);
            }
        }
        self.pending = still_pending;
        step
    }

    fn fits_in_step(&mut self, step: &[ScheduledMigration], group: &MigrationGroup) -> bool {
        let conflicts = |instance: &InstanceIndex| {
            step.iter()
                .filter(|migration| migration.to == group.to)
                .any(|migration| has_anti_affinity_to(&self.pool, *instance, migration.instance))
        };
        if group.members.iter().any(conflicts) {
            return false;
        }
        match group.members.as_slice() {
            [single] => self.rules.fits(&self.pool, *single, group.to),
            members => group_fits(&mut self.pool, self.rules, members, group.to),
        }
    }

    /// Reserves capacity on the group's destination for the rest of the step.
    fn reserve(&mut self, group: &MigrationGroup) {
        for instance in &group.members {
            let placeholder = self.pool.add_placeholder(*instance);
            self.pool.assign(placeholder, group.to);
            self.placeholders.push(placeholder);
        }
    }

    /// Completes a step: removes its placeholders and applies its migrations.
    fn complete_step(&mut self, step: &[ScheduledMigration]) {
        for placeholder in std::mem::take(&mut self.placeholders) {
            self.pool.unassign(placeholder);
        }
        for migration in step {
            self.pool.assign(migration.instance, migration.to);
            self.end.assign(migration.instance, migration.to);
        }
    }

    /// Tries to break a deadlock, in which every pending migration needs capacity that another holds, by
    /// migrating one instance to a temporary host.
    fn find_detour(&mut self) -> Option<ScheduledMigration> {
        for group in self.pending.clone().iter().rev() {
            let &[instance] = group.members.as_slice() else {
                continue;
            };
            let Some(from) = self.pool.instance(instance).machine else {
                continue;
            };
            if self.detoured.contains(&instance) {
                continue;
            }
            let Some(unblocks) = self.unblocked_by(instance, from) else {
                continue;
            };
            if let Some(temporary) = self.temporary_host(instance, from, group.to) {
                self.detoured.push(instance);
                return Some(ScheduledMigration {
                    instance,
                    to: temporary,
                    unblocks: Some(unblocks),
                });
            }
        }
        None
    }

    /// Returns a pending instance that would fit on `from` once `instance` has left.
    fn unblocked_by(&mut self, instance: InstanceIndex, from: HostIndex) -> Option<InstanceIndex> {
        let placement = self.pool.save_placement(instance);
        self.pool.unassign(instance);
        let found = self
            .pending
            .iter()
            .filter(|group| group.to == from)
            .filter_map(|group| group.members.first())
            .copied()
            .find(|other| self.rules.fits(&self.pool, *other, from));
        self.pool.restore_placement(instance, placement);
        found
    }

    /// Returns the least loaded host that can take the instance temporarily, preferring hosts that are not a
    /// pending destination.
    fn temporary_host(&self, instance: InstanceIndex, from: HostIndex, to: HostIndex) -> Option<HostIndex> {
        let instance_entry = self.pool.instance(instance);
        let mut best: Option<((bool, f64), HostIndex)> = None;
        for (host, host_entry) in self.pool.hosts() {
            if host == from || host == to || host_entry.state != HostState::Ready {
                continue;
            }
            let is_destination = self.pending.iter().any(|group| group.to == host);
            let load = host_entry
                .load_with(
                    &instance_entry.asked,
                    instance_entry.activity,
                    instance_entry.demand,
                )
                .highest();
            let is_better = best.is_none_or(|((best_is_destination, best_load), _)| {
                is_destination
                    .cmp(&best_is_destination)
                    .then(load.total_cmp(&best_load))
                    .is_lt()
            });
            if is_better && self.rules.fits(&self.pool, instance, host) {
                best = Some(((is_destination, load), host));
            }
        }
        best.map(|(_, host)| host)
    }

    /// Drops the smallest pending group and returns its migrations as blocked.
    fn drop_smallest(&mut self) -> Vec<BlockedMigration> {
        let Some(group) = self.pending.pop() else {
            return Vec::new();
        };
        group
            .members
            .iter()
            .map(|instance| BlockedMigration {
                instance: *instance,
                to: group.to,
                refusals: self.rules.refusals(&self.pool, *instance, group.to),
            })
            .collect()
    }
}

/// Returns whether `instance` has a hard anti-affinity rule that names `other`.
fn has_anti_affinity_to(pool: &Pool, instance: InstanceIndex, other: InstanceIndex) -> bool {
    let id = pool.instance(other).id;
    pool.instance(instance)
        .asked
        .hard_affinities()
        .any(|rule| rule.kind == AffinityKind::Apart && rule.target == ResolvedTarget::Instance(id))
}

/// Groups the migrations of instances that must share a host and have the same source and destination. Sorts
/// the groups largest first.
fn group_migrations(start: &Pool, goals: &[(InstanceIndex, HostIndex)]) -> Vec<MigrationGroup> {
    let mut goals = goals.to_vec();
    goals.sort_by_key(|(instance, _)| (Reverse(start.instance(*instance).asked.memory_mib), *instance));
    let mut groups: Vec<MigrationGroup> = Vec::with_capacity(goals.len());
    let mut affinity_groups: Vec<usize> = Vec::new();
    for (instance, to) in goals {
        let from = start.instance(instance).machine;
        let existing = affinity_groups.iter().copied().find(|group| {
            groups.get(*group).is_some_and(|group| {
                group.to == to
                    && group.members.iter().any(|other| {
                        start.instance(*other).machine == from && must_colocate(start, instance, *other)
                    })
            })
        });
        if let Some(group) = existing.and_then(|group| groups.get_mut(group)) {
            group.members.push(instance);
            continue;
        }
        if has_affinity(start, instance) {
            affinity_groups.push(groups.len());
        }
        groups.push(MigrationGroup {
            members: vec![instance],
            to,
        });
    }
    groups
}

pub(super) mod best_first;
#[cfg(test)]
mod tests;
