//! Tests of stale plan detection.

use planner::Mib;
use planner::inventory::{DiskRequirement, Host, HostState, Inventory, Storage};
use planner::plans::{DrainOptions, Plan, StalePlanError, drain};

use super::support::{host, host_id, instance, instance_id, inventory, pool, usage};

fn inventory_and_plan() -> (Inventory, Plan) {
    let inventory = inventory(
        vec![host(0, 8, 32), host(1, 8, 32), host(2, 8, 16)],
        vec![
            instance(0, 0, 2, 20, 0.5),
            instance(1, 1, 2, 4, 0.5),
            instance(2, 2, 2, 4, 0.5),
        ],
    );
    let plan = drain(&pool(&inventory), host_id(0), &DrainOptions::default()).unwrap();
    assert_eq!(plan.steps[0].moves[0].to, host_id(1));
    (inventory, plan)
}

#[test]
fn plan_survives_usage_and_unrelated_changes() {
    let (mut inventory, plan) = inventory_and_plan();
    inventory.version += 1;
    inventory.instances[0].usage = Some(usage(1.9));
    inventory.instances[2].machine = None;
    inventory.machines[2].state = HostState::Draining;
    assert_eq!(plan.still_valid(&pool(&inventory)), Ok(()));
}

#[test]
fn disk_capacity_may_change_while_sufficient() {
    let (mut inventory, _) = inventory_and_plan();
    let set_capacity =
        |host: &mut Host, gib: u32| host.storages = vec![Storage::new("local", Mib(gib * 1024))];
    inventory
        .machines
        .iter_mut()
        .for_each(|host| set_capacity(host, 100));
    inventory.instances[0].needs.disks = vec![DiskRequirement {
        size_mib: Mib(10 * 1024),
        storage: None,
        may_leave: false,
    }];
    let plan = drain(&pool(&inventory), host_id(0), &DrainOptions::default()).unwrap();
    set_capacity(&mut inventory.machines[0], 1);
    set_capacity(&mut inventory.machines[1], 11);
    assert_eq!(plan.still_valid(&pool(&inventory)), Ok(()));
    set_capacity(&mut inventory.machines[1], 9);
    let expected = StalePlanError::MachineOffer {
        machine: host_id(1),
        name: "machine-1".to_owned(),
    };
    assert_eq!(plan.still_valid(&pool(&inventory)), Err(expected));
}

#[test]
fn source_host_may_be_marked_draining() {
    let (mut inventory, plan) = inventory_and_plan();
    inventory.machines[0].state = HostState::Draining;
    assert_eq!(plan.still_valid(&pool(&inventory)), Ok(()));
    inventory.machines[0].state = HostState::Asleep;
    assert!(plan.still_valid(&pool(&inventory)).is_err());
}

#[test]
fn each_relevant_change_is_reported() {
    type Edit = fn(&mut Inventory);
    let name = |number: usize| format!("machine-{number}");
    let instance_name = || "instance-0".to_owned();
    let cases: [(Edit, StalePlanError); 7] = [
        (
            |pool| pool.instances[0].machine = Some(host_id(2)),
            StalePlanError::InstanceElsewhere {
                instance: instance_id(0),
                name: instance_name(),
                is: Some(name(2)),
            },
        ),
        (
            |pool| drop(pool.instances.remove(0)),
            StalePlanError::InstanceGone {
                instance: instance_id(0),
                name: instance_name(),
            },
        ),
        (
            |pool| pool.instances[0].needs.memory_mib = planner::Mib(1),
            StalePlanError::InstanceNeeds {
                instance: instance_id(0),
                name: instance_name(),
            },
        ),
        (
            |pool| pool.machines[1].state = HostState::Draining,
            StalePlanError::MachineOffer {
                machine: host_id(1),
                name: name(1),
            },
        ),
        (
            |pool| pool.machines[1].memory_mib = planner::Mib(31 * 1024),
            StalePlanError::MachineOffer {
                machine: host_id(1),
                name: name(1),
            },
        ),
        (
            |pool| pool.instances[2].machine = Some(host_id(1)),
            StalePlanError::MachineHolds {
                machine: host_id(1),
                name: name(1),
            },
        ),
        (
            |pool| {
                pool.machines.remove(1);
                pool.instances.remove(1);
            },
            StalePlanError::MachineGone {
                machine: host_id(1),
                name: name(1),
            },
        ),
    ];
    for (edit, expected) in cases {
        let (mut inventory, plan) = inventory_and_plan();
        edit(&mut inventory);
        assert_eq!(plan.still_valid(&pool(&inventory)), Err(expected));
    }
}

#[test]
fn fingerprint_ignores_unrelated_changes() {
    let (mut inventory, plan) = inventory_and_plan();
    inventory.version += 1;
    inventory.instances.reverse();
    inventory.machines[2].tags.push("new".into());
    let later = drain(&pool(&inventory), host_id(0), &DrainOptions::default()).unwrap();
    assert_eq!(later.fingerprint, plan.fingerprint);
    assert_ne!(later.version, plan.version);
}

#[test]
fn plan_round_trips_through_json() {
    let (_, plan) = inventory_and_plan();
    let json = serde_json::to_string(&plan).unwrap();
    assert_eq!(serde_json::from_str::<Plan>(&json).unwrap(), plan);
}
