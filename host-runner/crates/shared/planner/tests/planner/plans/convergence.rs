//! Regression tests for the convergence of balancing: optional migrations cover their cost, there are no
//! needless round trips, and a second plan is empty.
//!
//! Each pool is a minimized counterexample from the property tests.

use planner::Mib;
use planner::inventory::{Host, Instance, Inventory, Mobility, Storage};
use planner::plans::{BalanceOptions, MoveReason, Plan, balance};

use super::support::{
    OptionalMigrations, apart_from_group, apply_plan, disk, find_round_trip, host, host_id, instance,
    inventory, migration_count, pool,
};

/// A host's threads, memory in GiB, per-instance overhead in MiB and number of storage pools (0 to 2).
type HostShape = (u32, u32, u32, usize);

struct InstanceBuilder(Instance);

/// Starts building an instance from its host, vCPUs, memory in GiB and CPU use in threads.
fn on_host(host: usize, vcpus: u32, memory_gib: u32, used: f64) -> InstanceBuilder {
    InstanceBuilder(instance(0, host, vcpus, memory_gib, used))
}

impl InstanceBuilder {
    /// Sets a single disk. With no `storage`, the host chooses the storage pool.
    fn with_disk(mut self, size_gib: u32, storage: Option<&str>) -> Self {
        self.0.needs.disks = vec![disk(size_gib, storage)];
        self
    }

    fn in_group(mut self) -> Self {
        self.0.needs.group = Some("replicas".into());
        self.0.needs.affinities = vec![apart_from_group("replicas")];
        self
    }

    fn cold(mut self) -> Self {
        self.0.needs.mobility = Mobility::Cold;
        self
    }

    fn fixed(mut self) -> Self {
        self.0.needs.mobility = Mobility::Fixed;
        self
    }

    fn pinned(mut self) -> Self {
        self.0.needs.pin = self.0.machine;
        self
    }
}

fn build_inventory(hosts: &[HostShape], instances: &[InstanceBuilder]) -> Inventory {
    let hosts = hosts.iter().enumerate();
    let hosts = hosts.map(|(number, shape)| build_host(number, *shape)).collect();
    let instances = instances.iter().enumerate();
    let instances = instances.map(|(number, builder)| Instance {
        id: super::support::instance_id(number),
        name: format!("instance-{number}"),
        ..builder.0.clone()
    });
    inventory(hosts, instances.collect())
}

fn build_host(number: usize, (threads, memory_gib, overhead_mib, storages): HostShape) -> Host {
    let mut built = host(number, threads, memory_gib);
    built.overcommit.cpu = Some(2.0);
    built.instance_overhead_mib = Mib(overhead_mib);
    let storage = |(name, capacity_gib): (&str, u32)| Storage::new(name, Mib(capacity_gib * 1024));
    built.storages = [("fast", 100), ("large", 200)]
        .into_iter()
        .take(storages)
        .map(storage)
        .collect();
    built
}

/// Balances the pool, asserts the convergence properties and returns the plan.
fn assert_converges(inventory: &Inventory) -> Plan {
    let options = BalanceOptions::default();
    let plan = balance(&pool(inventory), &options).unwrap();
    let optional = OptionalMigrations::from_plan(inventory, &plan);
    assert!(
        optional.are_justified(inventory, &options),
        "{optional:?} in {:?}",
        plan.steps
    );
    assert_eq!(find_round_trip(&plan), None, "{:?}", plan.steps);
    let second_plan = balance(&pool(&apply_plan(inventory, &plan)), &options).unwrap();
    assert_eq!(
        migration_count(&second_plan),
        0,
        "{:?} after {:?}",
        second_plan.steps,
        plan.steps
    );
    plan
}

/// Three migrations pay off only together. Two of them deadlock on capacity, and the third alone raises the
/// imbalance.
fn deadlocked_pair() -> Inventory {
    let hosts = [(8, 19, 64, 0), (8, 32, 64, 0)];
    let instances = [
        on_host(1, 1, 4, 0.0).fixed(),
        on_host(0, 4, 8, 3.2),
        on_host(0, 2, 3, 0.0),
        on_host(1, 1, 8, 0.0).fixed(),
        on_host(1, 2, 6, 1.1),
        on_host(0, 4, 2, 2.7),
        on_host(1, 1, 9, 0.0),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn partially_blocked_exchange_is_not_applied() {
    let plan = assert_converges(&deadlocked_pair());
    assert!(plan.after.imbalance <= plan.before.imbalance);
}

/// Only half of an exchange can be scheduled, and both reverting it and applying it again appear beneficial.
fn oscillating_half_exchange() -> Inventory {
    let hosts = [
        (8, 28, 0, 2),
        (24, 43, 64, 2),
        (8, 23, 64, 1),
        (24, 38, 64, 2),
        (16, 21, 64, 2),
    ];
    let instances = [
        on_host(0, 1, 1, 0.0).with_disk(7, Some("fast")).fixed(),
        on_host(4, 2, 2, 1.6),
        on_host(3, 4, 5, 1.1).with_disk(47, Some("fast")),
        on_host(4, 1, 7, 0.0).with_disk(42, Some("fast")),
        on_host(2, 1, 9, 0.7).with_disk(26, Some("fast")),
        on_host(3, 2, 1, 1.3).with_disk(46, Some("large")),
        on_host(4, 4, 1, 1.3).with_disk(18, Some("fast")).in_group(),
        on_host(1, 1, 3, 0.07).with_disk(20, Some("fast")),
        on_host(1, 4, 9, 3.2).with_disk(47, Some("fast")),
        on_host(3, 1, 4, 0.7).with_disk(8, Some("fast")),
        on_host(4, 3, 4, 2.9),
        on_host(1, 2, 9, 0.0).with_disk(9, Some("fast")),
        on_host(0, 3, 7, 1.6),
        on_host(1, 1, 3, 0.0).with_disk(12, Some("large")).fixed(),
        on_host(0, 2, 12, 1.3),
        on_host(2, 4, 12, 0.8).in_group(),
        on_host(3, 3, 8, 2.7),
        on_host(3, 1, 3, 0.2).with_disk(30, None),
        on_host(0, 4, 3, 2.7).with_disk(49, None),
        on_host(3, 2, 6, 1.0).with_disk(13, Some("large")),
        on_host(0, 4, 3, 3.9).with_disk(31, Some("large")),
        on_host(1, 4, 4, 3.1).with_disk(14, None),
        on_host(3, 1, 8, 0.6),
        on_host(4, 1, 2, 0.2),
        on_host(1, 4, 7, 0.9).with_disk(32, None),
        on_host(1, 4, 7, 1.1).with_disk(16, Some("fast")),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn phase_is_not_reverted_by_the_next() {
    let plan = assert_converges(&oscillating_half_exchange());
    assert!(plan.before.highest_cpu_load > 0.95 && plan.after.highest_cpu_load < 0.95);
}

/// The storage pool chosen for an unconstrained disk during its migration differs from the one that has space
/// after all migrations.
fn disks_reallocated_on_rebuild() -> Inventory {
    let hosts = [(8, 19, 0, 2), (24, 40, 0, 2)];
    let instances = [
        on_host(0, 4, 4, 0.0).with_disk(35, Some("fast")),
        on_host(1, 1, 4, 0.0).with_disk(24, None),
        on_host(0, 3, 5, 0.0).fixed(),
        on_host(1, 1, 2, 0.0).with_disk(53, Some("large")),
        on_host(1, 1, 3, 0.0).with_disk(8, Some("large")),
        on_host(1, 1, 3, 0.0).with_disk(39, Some("large")),
        on_host(0, 2, 1, 1.4).with_disk(42, Some("fast")),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn capacity_freed_by_rebuild_is_used_in_same_plan() {
    let plan = assert_converges(&disks_reallocated_on_rebuild());
    assert_eq!(migration_count(&plan), 3, "{:?}", plan.steps);
}

/// The first migrations reduce the failure exposure, and a search under the lower limit finds different
/// migrations.
fn exposure_drops_between_phases() -> Inventory {
    let hosts = [
        (8, 23, 64, 2),
        (24, 34, 64, 2),
        (24, 40, 64, 1),
        (24, 22, 64, 2),
        (8, 36, 64, 2),
        (16, 28, 64, 1),
        (16, 19, 64, 2),
    ];
    let instances = [
        on_host(3, 4, 9, 3.2).with_disk(51, Some("large")),
        on_host(5, 1, 4, 0.9).with_disk(45, Some("fast")).in_group(),
        on_host(4, 1, 2, 0.0).with_disk(6, Some("fast")),
        on_host(1, 3, 11, 0.8),
        on_host(0, 4, 3, 2.1).with_disk(47, Some("large")),
        on_host(1, 1, 2, 0.8).with_disk(52, Some("large")),
        on_host(3, 2, 5, 1.3).with_disk(52, Some("large")).in_group(),
        on_host(5, 2, 7, 0.2),
        on_host(6, 1, 7, 0.0).with_disk(56, Some("fast")),
        on_host(4, 4, 7, 2.7).with_disk(59, Some("fast")),
        on_host(5, 2, 5, 1.1),
        on_host(3, 2, 1, 1.7).with_disk(51, Some("large")).pinned(),
        on_host(4, 3, 11, 3.0).with_disk(21, None),
        on_host(0, 1, 12, 0.0),
        on_host(0, 2, 1, 1.4),
        on_host(4, 2, 12, 1.8),
        on_host(1, 1, 7, 0.71),
        on_host(5, 2, 7, 0.3),
        on_host(1, 2, 12, 0.5).with_disk(58, Some("fast")),
        on_host(2, 1, 7, 0.9),
        on_host(6, 3, 11, 0.0).with_disk(33, Some("large")),
        on_host(2, 1, 9, 0.6),
        on_host(2, 1, 7, 0.5).with_disk(25, Some("fast")),
        on_host(5, 1, 4, 0.0).with_disk(20, Some("fast")).pinned(),
        on_host(3, 4, 4, 1.3).with_disk(38, Some("fast")),
        on_host(0, 3, 3, 2.9),
        on_host(2, 3, 10, 0.8),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn failure_exposure_is_reassessed_in_each_phase() {
    let plan = assert_converges(&exposure_drops_between_phases());
    assert!(
        plan.after.imbalance < 0.9 * plan.before.imbalance,
        "{:?}",
        plan.after
    );
}

/// Two instances can swap only while a third is temporarily on another host.
fn swap_blocked_by_third_instance() -> Inventory {
    let hosts = [(8, 47, 64, 2), (8, 18, 0, 2), (8, 25, 0, 1)];
    let instances = [
        on_host(0, 1, 11, 0.8).with_disk(19, Some("large")),
        on_host(2, 2, 12, 0.9).with_disk(25, None),
        on_host(1, 2, 11, 0.8).with_disk(12, None),
        on_host(0, 2, 10, 0.5).with_disk(18, Some("large")),
        on_host(1, 2, 5, 0.6),
        on_host(0, 2, 8, 1.6).with_disk(5, Some("large")),
        on_host(2, 3, 6, 2.6).with_disk(57, Some("fast")),
        on_host(0, 1, 6, 0.0).with_disk(38, Some("large")),
        on_host(0, 1, 6, 0.0).with_disk(57, Some("large")),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn round_trip_is_reported_as_detour() {
    let plan = assert_converges(&swap_blocked_by_third_instance());
    let migration = || plan.steps.iter().flat_map(|step| &step.moves);
    let first = migration().next().unwrap();
    let same_instance: Vec<_> = migration()
        .filter(|migration| migration.instance == first.instance)
        .collect();
    assert_eq!(
        same_instance.last().unwrap().to,
        host_id(1),
        "the instance returns to its initial host"
    );
    let MoveReason::MakesRoom { instance } = first.reason else {
        panic!("expected a detour for another instance: {first:?}");
    };
    assert!(migration().any(|migration| migration.instance == instance && migration.to == host_id(1)));
}

/// An exchange pays off initially, but not after the overloaded host is relieved, which does not require the
/// exchange.
fn exchange_unprofitable_after_relief() -> Inventory {
    let hosts = [
        (16, 37, 64, 2),
        (16, 35, 64, 2),
        (8, 26, 64, 1),
        (8, 28, 64, 2),
        (8, 23, 64, 2),
        (16, 32, 64, 1),
        (16, 22, 64, 2),
    ];
    let instances = [
        on_host(0, 1, 11, 0.0).cold(),
        on_host(0, 2, 12, 1.7946).fixed(),
        on_host(1, 3, 8, 0.0403).fixed(),
        on_host(6, 2, 2, 1.3749).with_disk(58, Some("fast")).cold(),
        on_host(6, 1, 4, 0.0).with_disk(36, Some("fast")).fixed(),
        on_host(6, 1, 10, 0.0),
        on_host(1, 4, 11, 2.8939).fixed(),
        on_host(4, 1, 2, 0.0).in_group().fixed(),
        on_host(3, 1, 11, 0.0).with_disk(1, Some("large")).fixed(),
        on_host(1, 1, 8, 0.0).fixed(),
        on_host(3, 3, 9, 2.735).fixed(),
        on_host(2, 2, 3, 1.6672).with_disk(16, Some("fast")).cold(),
        on_host(0, 4, 9, 0.0).with_disk(2, Some("fast")).fixed(),
        on_host(4, 1, 4, 0.0).pinned(),
        on_host(5, 1, 9, 0.0).in_group().fixed(),
        on_host(4, 2, 8, 0.4072).with_disk(1, Some("large")).cold(),
        on_host(5, 2, 9, 1.4058).with_disk(22, None).fixed(),
        on_host(5, 4, 9, 0.0).with_disk(15, Some("fast")).cold(),
        on_host(2, 4, 8, 3.2243).with_disk(41, None).cold(),
        on_host(1, 4, 2, 0.5989).with_disk(2, Some("fast")).fixed(),
        on_host(2, 2, 6, 1.3464).cold(),
        on_host(1, 1, 3, 0.2517).cold(),
        on_host(3, 1, 2, 0.0).with_disk(1, Some("fast")).fixed(),
        on_host(4, 1, 6, 0.0).cold(),
        on_host(2, 3, 6, 1.807).fixed(),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn mandatory_migrations_precede_balancing() {
    let plan = assert_converges(&exchange_unprofitable_after_relief());
    let first = &plan.steps[0].moves[0];
    assert!(
        matches!(first.reason, MoveReason::Overload { .. }),
        "{:?}",
        plan.steps
    );
}

/// An instance can leave the overloaded host only after a small instance frees memory on the destination.
fn relief_blocked_by_small_instance() -> Inventory {
    let hosts = [(16, 45, 64, 0), (8, 32, 64, 0), (16, 46, 64, 0)];
    let instances = [
        on_host(0, 9, 43, 5.76).fixed(),
        on_host(0, 1, 1, 0.08),
        on_host(1, 4, 1, 2.63),
        on_host(1, 12, 27, 8.27).fixed(),
        on_host(2, 21, 41, 13.0).fixed(),
    ];
    build_inventory(&hosts, &instances)
}

#[test]
fn eviction_for_mandatory_migration_need_not_cover_its_cost() {
    let plan = assert_converges(&relief_blocked_by_small_instance());
    assert_eq!(migration_count(&plan), 2, "{:?}", plan.steps);
    let last = &plan.steps.last().unwrap().moves[0];
    assert!(
        matches!(last.reason, MoveReason::Overload { .. }),
        "{:?}",
        plan.steps
    );
}
