//! Tests of consolidation plans.

use planner::Mib;
use planner::inventory::{HostState, Inventory, Mobility, Storage};
use planner::plans::{
    ConsolidateOptions, LeftOutReason, MoveReason, Plan, PowerChange, StaysAwakeReason, consolidate,
};

use super::support::{
    PlanSimulator, apply_plan, disk, host, host_id, instance, instance_id, inventory, migration_count, pool,
    unrecoverable_count, usage,
};

/// Returns three lightly loaded hosts.
fn idle_hosts() -> Inventory {
    let instances = (0..6)
        .map(|number| instance(number, number % 3, 1, 2, 0.3))
        .collect();
    inventory(vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 32)], instances)
}

fn suspended_count(plan: &Plan) -> usize {
    plan.power
        .iter()
        .filter(|change| matches!(change, PowerChange::Sleep { .. }))
        .count()
}

#[test]
fn unneeded_hosts_are_suspended() {
    let inventory = idle_hosts();
    let options = ConsolidateOptions {
        keep_recovery: false,
        ..ConsolidateOptions::default()
    };
    let plan = consolidate(&pool(&inventory), &options).unwrap();
    assert_eq!(suspended_count(&plan), 2, "{:?}", plan.left_out);
    assert_eq!(migration_count(&plan), 4);
    assert!(
        plan.steps[0]
            .moves
            .iter()
            .all(|migration| migration.reason == MoveReason::EmptyForSleep)
    );
    assert_eq!(plan.after.machines_awake, 1);
    assert!(plan.after.power_w < plan.before.power_w - 100.0);
    PlanSimulator::new(&inventory, Some(0.8))
        .execute(&plan, |count| ((0..count).collect(), (0..count).collect()));
    let second_plan = consolidate(&pool(&apply_plan(&inventory, &plan)), &options).unwrap();
    assert_eq!(migration_count(&second_plan) + suspended_count(&second_plan), 0);
}

#[test]
fn minimum_number_of_hosts_stays_awake() {
    let options = ConsolidateOptions {
        keep_recovery: false,
        awake_min: 2,
        ..ConsolidateOptions::default()
    };
    let plan = consolidate(&pool(&idle_hosts()), &options).unwrap();
    assert_eq!(plan.after.machines_awake, 2);
    assert!(plan.left_out.iter().any(|left_out| matches!(
        left_out.reason,
        LeftOutReason::StaysAwake {
            why: StaysAwakeReason::AwakeMin { machines: 2 },
            ..
        }
    )));
}

#[test]
fn fixed_instance_keeps_its_host_awake() {
    let mut inventory = idle_hosts();
    inventory.instances[0].needs.mobility = Mobility::Fixed;
    inventory.instances[1].needs.pin = Some(host_id(1));
    let options = ConsolidateOptions {
        keep_recovery: false,
        ..ConsolidateOptions::default()
    };
    let plan = consolidate(&pool(&inventory), &options).unwrap();
    assert_eq!(suspended_count(&plan), 1);
    let fixed = plan
        .left_out
        .iter()
        .find(|left_out| left_out.instance == Some(instance_id(0)));
    assert_eq!(
        fixed.map(|left_out| &left_out.reason),
        Some(&LeftOutReason::Fixed)
    );
}

#[test]
fn host_stays_awake_if_saving_is_too_small() {
    let options = ConsolidateOptions {
        keep_recovery: false,
        watts_per_minute: 10_000.0,
        ..ConsolidateOptions::default()
    };
    let plan = consolidate(&pool(&idle_hosts()), &options).unwrap();
    assert_eq!(migration_count(&plan) + suspended_count(&plan), 0);
    assert!(plan.left_out.iter().any(|left_out| matches!(
        left_out.reason,
        LeftOutReason::StaysAwake {
            why: StaysAwakeReason::SavesTooLittle { saved_w, needed_w },
            ..
        } if saved_w < needed_w
    )));
}

#[test]
fn empty_host_is_suspended_without_migrations() {
    let inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32)],
        vec![instance(0, 0, 2, 4, 1.0)],
    );
    let options = ConsolidateOptions {
        keep_recovery: false,
        ..ConsolidateOptions::default()
    };
    let plan = consolidate(&pool(&inventory), &options).unwrap();
    assert_eq!(migration_count(&plan), 0);
    assert_eq!(plan.power, [PowerChange::Sleep { machine: host_id(1) }]);
}

#[test]
fn suspended_host_is_woken_to_relieve_overload() {
    let mut inventory = inventory(
        vec![host(0, 8, 64), host(1, 8, 64)],
        (0..4).map(|number| instance(number, 0, 4, 2, 2.0)).collect(),
    );
    inventory.machines[1].state = HostState::Asleep;
    let plan = consolidate(&pool(&inventory), &ConsolidateOptions::default()).unwrap();
    assert_eq!(plan.power, [PowerChange::Wake { machine: host_id(1) }]);
    assert!(migration_count(&plan) > 0);
    assert!(matches!(
        plan.steps[0].moves[0].reason,
        MoveReason::Overload { .. }
    ));
}

#[test]
fn consolidation_preserves_recoverability() {
    let plan = consolidate(&pool(&idle_hosts()), &ConsolidateOptions::default()).unwrap();
    assert_eq!(
        plan.after.machines_awake, 2,
        "a second host must stay awake for failover"
    );
    assert_eq!(plan.after.recovery, plan.before.recovery);
    assert!(plan.left_out.iter().any(|left_out| matches!(
        left_out.reason,
        LeftOutReason::StaysAwake {
            why: StaysAwakeReason::Recovery,
            ..
        }
    )));
}

/// Instance 11's disk names no storage pool. Whether instance 15 stays recoverable depends on which storage
/// pool of its destination the disk is counted against.
#[test]
fn recoverability_is_preserved_when_a_disk_names_no_storage_pool() {
    use Mobility::{Cold, Fixed};
    let hosts = [
        (16, 35, true),
        (8, 20, true),
        (16, 39, false),
        (16, 45, true),
        (8, 26, true),
        (8, 33, false),
        (8, 30, true),
    ];
    let hosts = hosts
        .into_iter()
        .enumerate()
        .map(|(number, (threads, memory_gib, has_large_storage))| {
            let mut host = host(number, threads, memory_gib);
            host.instance_overhead_mib = Mib(64);
            host.storages.push(Storage::new("fast", Mib(100 * 1024)));
            host.storages
                .extend(has_large_storage.then(|| Storage::new("large", Mib(200 * 1024))));
            host
        });
    let instances = [
        (3, 1, Some(disk(42, Some("large"))), Fixed),
        (2, 1, Some(disk(30, Some("fast"))), Fixed),
        (1, 9, None, Fixed),
        (0, 4, None, Fixed),
        (2, 7, Some(disk(39, Some("fast"))), Fixed),
        (0, 7, None, Fixed),
        (3, 1, Some(disk(54, Some("large"))), Fixed),
        (0, 1, None, Fixed),
        (1, 2, None, Fixed),
        (1, 3, None, Fixed),
        (0, 4, None, Fixed),
        (4, 1, Some(disk(47, None)), Cold),
        (4, 1, None, Cold),
        (0, 9, None, Fixed),
        (3, 1, Some(disk(32, Some("fast"))), Fixed),
        (6, 6, Some(disk(40, Some("large"))), Cold),
        (3, 1, Some(disk(18, Some("large"))), Fixed),
        (0, 4, None, Fixed),
    ];
    let instances = instances
        .into_iter()
        .enumerate()
        .map(|(number, (host, memory_gib, disk, mobility))| {
            let mut instance = instance(number, host, 1, memory_gib, 0.0);
            instance.needs.disks.extend(disk);
            instance.needs.mobility = mobility;
            instance
        });
    let mut inventory = inventory(hosts.collect(), instances.collect());
    inventory.instances[13].needs.vcpus = 3;
    inventory.instances[13].usage = Some(usage(2.0));

    let plan = consolidate(&pool(&inventory), &ConsolidateOptions::default()).unwrap();

    assert_eq!(
        unrecoverable_count(&plan.after.recovery),
        unrecoverable_count(&plan.before.recovery)
    );
}
