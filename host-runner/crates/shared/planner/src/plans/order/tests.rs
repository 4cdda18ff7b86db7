//! Tests of migration ordering, including deadlocks with and without a solution.

use uuid::Uuid;

use super::{MigrationSchedule, order_migrations};
use crate::inventory::{Activity, Host, Instance, Inventory, Requirements};
use crate::plans::options::CpuLimit;
use crate::plans::rules::MigrationRules;
use crate::{Mib, Pool};

/// Schedules migrations between hosts of the given memory sizes. Each instance is `(source, memory in GiB,
/// destination)`.
fn schedule_for(hosts_gib: &[u32], instances: &[(usize, u32, usize)]) -> (Pool, MigrationSchedule) {
    let host_id = |number: usize| Uuid::from_u128(number as u128 + 1);
    let hosts: Vec<Host> = (0..)
        .zip(hosts_gib)
        .map(|(number, gib)| Host::new(host_id(number), format!("m{number}"), 64, Mib(gib * 1024)))
        .collect();
    let placed = (0..).zip(instances).map(|(number, (from, gib, _))| Instance {
        id: Uuid::from_u128(1_000 + number),
        name: format!("i{number}"),
        machine: Some(host_id(*from)),
        activity: Activity::Running,
        needs: Requirements::new(1, Mib(gib * 1024)),
        usage: None,
        moved_at_s: None,
    });
    let inventory = Inventory {
        machines: hosts,
        instances: placed.collect(),
        ..Inventory::empty()
    };
    let pool = Pool::new(&inventory, 0).unwrap();
    let indices: Vec<_> = pool.hosts().map(|(index, _)| index).collect();
    let goals: Vec<_> = pool
        .instances()
        .zip(instances)
        .map(|((index, _), (_, _, to))| (index, indices[*to]))
        .collect();
    let rules = MigrationRules::new(CpuLimit {
        load_max: None,
        deviations: 0.0,
    });
    let schedule = order_migrations(&pool, &goals, &rules);
    (pool, schedule)
}

fn step_sizes(schedule: &MigrationSchedule) -> Vec<usize> {
    schedule.steps.iter().map(Vec::len).collect()
}

#[test]
fn independent_migrations_share_one_step() {
    let (_, schedule) = schedule_for(&[16, 16, 16], &[(0, 4, 1), (0, 4, 2), (1, 4, 2)]);
    assert_eq!(step_sizes(&schedule), [3]);
    assert!(schedule.blocked.is_empty());
}

#[test]
fn migration_waits_until_its_destination_is_freed() {
    let (_, schedule) = schedule_for(&[16, 16, 16], &[(0, 12, 1), (1, 12, 2)]);
    assert_eq!(step_sizes(&schedule), [1, 1]);
    assert_eq!(schedule.steps[0][0].instance.0, 1);
}

/// Both hosts are full: neither can take the other's instance until its own has left.
#[test]
fn swap_between_full_hosts_detours_through_third_host() {
    let (pool, schedule) = schedule_for(&[16, 16, 16], &[(0, 12, 1), (1, 12, 0)]);
    assert!(schedule.blocked.is_empty());
    assert_eq!(step_sizes(&schedule), [1, 1, 1]);
    let detour = schedule.steps[0][0];
    assert_eq!(detour.to.0, 2);
    assert!(
        detour
            .unblocks
            .is_some_and(|unblocked| unblocked != detour.instance)
    );
    for (index, entry) in schedule.end.instances().take(2) {
        assert_ne!(
            Some(entry.machine),
            Some(pool.instance(index).machine),
            "the instances have swapped hosts"
        );
        assert_ne!(entry.machine.map(|host| host.0), Some(2));
    }
}

#[test]
fn cycle_of_three_full_hosts_needs_one_detour() {
    let (_, schedule) = schedule_for(&[16, 16, 16, 16], &[(0, 12, 1), (1, 12, 2), (2, 12, 0)]);
    assert!(schedule.blocked.is_empty());
    let detours = schedule
        .steps
        .iter()
        .flatten()
        .filter(|migration| migration.unblocks.is_some());
    assert_eq!(detours.count(), 1);
}

#[test]
fn swap_without_third_host_is_blocked_with_refusals() {
    let (pool, schedule) = schedule_for(&[16, 16], &[(0, 12, 1), (1, 12, 0)]);
    assert!(schedule.steps.is_empty());
    assert_eq!(schedule.blocked.len(), 2);
    assert!(
        schedule
            .blocked
            .iter()
            .all(|blocked| !blocked.refusals.is_empty())
    );
    let placement = |pool: &Pool| -> Vec<_> { pool.instances().map(|(_, entry)| entry.machine).collect() };
    assert_eq!(
        placement(&schedule.end),
        placement(&pool),
        "no instance was migrated"
    );
}
