//! Migrates an instance whose host cannot lend it the memory that it needs.

use api::{
    ExecutePlan, HostSnapshot, Instance, MigrationReason, PlanStep, PlannedMigration, PlannedMigrationState,
};
use planner::Pool;
use planner::inventory::{Inventory, Mobility};
use planner::placement::{PlacementRequest, Policy, best_hosts};

/// Counts the loans that guests use as reserved, so that no automatic plan causes a shortage.
pub(super) fn reserve_loans(inventory: &mut Inventory, snapshots: &[HostSnapshot]) {
    for (host, snapshot) in inventory.machines.iter_mut().zip(snapshots) {
        for instance in snapshot
            .instances
            .iter()
            .filter(|instance| instance.loan().is_some())
        {
            let borrowed = instance.borrowed_memory();
            if let Some(entry) = inventory
                .instances
                .iter_mut()
                .find(|entry| entry.id == instance.id)
            {
                entry.needs.memory_mib = entry.needs.memory_mib.saturating_add(borrowed);
            }
            if let Some(reported) = &mut host.reported {
                reported.memory_free_mib = reported.memory_free_mib.saturating_sub(borrowed);
            }
        }
    }
}

/// Plans one live migration of an instance that is short of memory, to a host that has enough.
pub(super) fn plan(inventory: &Inventory, snapshots: &[HostSnapshot], now_s: i64) -> Option<ExecutePlan> {
    let migrate = |instance: &Instance| {
        let entry = inventory.instances.iter().find(|entry| entry.id == instance.id)?;
        let from = entry.machine.filter(|_| entry.needs.mobility == Mobility::Live)?;
        let pool = Pool::new(inventory, now_s).ok()?;
        let request = PlacementRequest::of(&pool, pool.instance_by_id(instance.id)?);
        // Its own host may rank first.
        let hosts = best_hosts(&request, &Policy::default(), 2).into_iter();
        Some(PlannedMigration {
            instance: instance.id,
            name: instance.spec.name.clone(),
            from,
            to: hosts.map(|host| pool.host(host).id).find(|to| *to != from)?,
            state: PlannedMigrationState::Waiting,
            problem: None,
            why: Some(MigrationReason::Memory),
            allow_restart: false,
        })
    };
    let instances = snapshots.iter().flat_map(|snapshot| &snapshot.instances);
    let migration = instances
        .filter(|instance| instance.loan().is_some_and(|loan| loan.is_short))
        .find_map(migrate)?;
    Some(ExecutePlan {
        purpose: "balance".to_owned(),
        steps: vec![PlanStep {
            moves: vec![migration],
        }],
        sleep: Vec::new(),
        by_itself: true,
    })
}
