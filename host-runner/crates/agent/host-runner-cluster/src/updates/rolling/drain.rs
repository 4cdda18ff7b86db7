//! The migrations that empty a host for its update, and those that bring its instances back.

use std::collections::BTreeSet;

use api::migration_rules::MigrationMethod;
use api::{ApiError, HostSnapshot, Instance, PlannedMigration, PlannedMigrationState};
use planner::inventory::Activity;
use pool_ops::drain::{self, Drain};
use pool_ops::inventory::deduplicate_instances;
use uuid::Uuid;

use super::survey::PoolSurvey;
use crate::cluster::view::inventory;

/// Plans the migration of as many running instances off `host` as possible. Stopped instances stay.
pub fn plan_drain(survey: &PoolSurvey, host: Uuid) -> Result<Drain, ApiError> {
    let mut inventory = inventory(&survey.snapshots, |_| true);
    (inventory.instances)
        .retain(|instance| instance.machine != Some(host) || instance.activity != Activity::Stopped);
    drain::plan_drain(inventory, host, &survey.backup_targets)
}

/// Returns whether a migration is known to restart its guest.
pub fn is_restart(migration: &PlannedMigration, snapshots: &[HostSnapshot]) -> bool {
    MigrationMethod::of_planned(migration, snapshots).is_some_and(|method| method.is_restart())
}

/// Plans the return of the `displaced` instances from wherever they are now. They all fitted on `host` before, so
/// their order does not matter.
pub fn plan_refill(
    snapshots: &[HostSnapshot],
    host: Uuid,
    displaced: &BTreeSet<Uuid>,
) -> Vec<PlannedMigration> {
    let reported = snapshots.iter().flat_map(|snapshot| {
        let id = snapshot.host.id;
        snapshot.instances.iter().map(move |instance| (id, instance))
    });
    let migration = |(from, instance): (Uuid, &Instance)| PlannedMigration {
        instance: instance.id,
        name: instance.spec.name.clone(),
        from,
        to: host,
        state: PlannedMigrationState::Waiting,
        problem: None,
        why: None,
        allow_restart: false,
    };
    deduplicate_instances(reported)
        .filter(|(current, instance)| *current != host && displaced.contains(&instance.id))
        .map(migration)
        .collect()
}
