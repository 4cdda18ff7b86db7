//! Removes unnecessary round trips from a schedule that was concatenated from several phases.

use std::collections::BTreeMap;

use super::order::{MigrationSchedule, ScheduledMigration, validate_steps};
use super::rules::MigrationRules;
use crate::Pool;
use crate::state::{HostIndex, InstanceIndex};

/// Removes the migrations by which an instance leaves a host and later returns. If another migration depends
/// on the round trip, marks it as a detour instead.
pub(super) fn remove_round_trips(
    start: &Pool,
    mut schedule: MigrationSchedule,
    rules: &MigrationRules,
) -> MigrationSchedule {
    while let Some(trip) = first_round_trip(start, &schedule) {
        let steps = trip.remove_from(&schedule);
        match validate_steps(start, &steps, rules) {
            Ok(()) => schedule.steps = steps,
            Err(blocked) => trip.mark_as_detour(blocked, &mut schedule),
        }
    }
    schedule
}

/// An instance leaves a host, other than as a detour, and later returns.
struct RoundTrip {
    instance: InstanceIndex,
    /// Indices of the outbound and return migrations.
    outbound: usize,
    inbound: usize,
}

fn first_round_trip(start: &Pool, schedule: &MigrationSchedule) -> Option<RoundTrip> {
    let mut current_hosts: BTreeMap<InstanceIndex, HostIndex> = BTreeMap::new();
    let mut departures: BTreeMap<(InstanceIndex, HostIndex), usize> = BTreeMap::new();
    for (index, migration) in schedule.migrations().enumerate() {
        let ScheduledMigration { instance, to, .. } = migration;
        if let Some(outbound) = departures.get(&(instance, to)) {
            return Some(RoundTrip {
                instance,
                outbound: *outbound,
                inbound: index,
            });
        }
        let from = current_hosts
            .insert(instance, to)
            .or(start.instance(instance).machine);
        if let (Some(from), None) = (from, migration.unblocks) {
            departures.insert((instance, from), index);
        }
    }
    None
}

impl RoundTrip {
    /// Returns the schedule's steps without this round trip.
    fn remove_from(&self, schedule: &MigrationSchedule) -> Vec<Vec<ScheduledMigration>> {
        let mut index = 0..;
        let steps = schedule.steps.iter().map(|step| {
            let migrations = step.iter().zip(&mut index);
            let others = migrations.filter(|(migration, index)| {
                migration.instance != self.instance || *index < self.outbound || *index > self.inbound
            });
            others.map(|(migration, _)| *migration).collect()
        });
        steps
            .filter(|step: &Vec<ScheduledMigration>| !step.is_empty())
            .collect()
    }

    /// Marks the outbound migration as a detour that unblocks `other`.
    fn mark_as_detour(&self, blocked: InstanceIndex, schedule: &mut MigrationSchedule) {
        let mut migrations = schedule.steps.iter_mut().flatten();
        if let Some(migration) = migrations.nth(self.outbound) {
            migration.unblocks = Some(blocked);
        }
    }
}
