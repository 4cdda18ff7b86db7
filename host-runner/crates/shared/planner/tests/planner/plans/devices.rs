//! Tests that plans never give a host more claims on a device model than it has devices.

use planner::inventory::{Activity, Device, DeviceRequirement, Inventory};
use planner::plans::{BalanceOptions, ConsolidateOptions, DrainOptions, balance, consolidate, drain};
use proptest::prelude::*;

use super::support::random::{JsonInventory, inventories};
use super::support::{apply_plan, config_with_cases, host, host_id, instance, inventory, pool};

const GPU: &str = "PCI 10de:2204";

fn gpus(count: usize) -> Vec<Device> {
    let gpu = |slot| Device {
        model: GPU.to_owned(),
        address: format!("slot-{slot}"),
    };
    (0..count).map(gpu).collect()
}

fn claims(inventory: &Inventory, host: uuid::Uuid) -> usize {
    (inventory.instances.iter())
        .filter(|instance| instance.machine == Some(host) && instance.activity == Activity::Running)
        .map(|instance| instance.needs.devices.len())
        .sum()
}

fn assert_devices_suffice(inventory: &Inventory) {
    for host in &inventory.machines {
        assert!(claims(inventory, host.id) <= host.devices.len(), "{}", host.name);
    }
}

/// Returns a pool whose first host runs two instances with a GPU each. The other hosts have `spare` GPUs.
fn two_gpu_instances(spare: [usize; 2]) -> Inventory {
    let mut inventory = inventory(
        vec![host(0, 8, 32), host(1, 32, 128), host(2, 8, 16)],
        vec![instance(0, 0, 2, 8, 0.5), instance(1, 0, 2, 8, 0.5)],
    );
    for (host, count) in inventory.machines.iter_mut().zip([2, spare[0], spare[1]]) {
        host.devices = gpus(count);
    }
    for instance in &mut inventory.instances {
        instance.needs.devices = vec![DeviceRequirement::of_model(GPU)];
    }
    inventory
}

fn check_drain(options: &DrainOptions) {
    let enough = two_gpu_instances([1, 1]);
    let after = apply_plan(&enough, &drain(&pool(&enough), host_id(0), options).unwrap());
    assert_eq!([0, 1, 2].map(|number| claims(&after, host_id(number))), [0, 1, 1]);
    let short = drain(&pool(&two_gpu_instances([1, 0])), host_id(0), options).unwrap();
    assert_eq!(short.stranded.len(), 1);
}

#[test]
fn drain_spreads_instances_over_the_free_devices() {
    check_drain(&DrainOptions::default());
}

#[cfg(feature = "optimal")]
#[test]
fn optimal_drain_spreads_instances_over_the_free_devices() {
    let mut options = DrainOptions::default();
    options.how.solver = planner::plans::Solver::Optimal;
    check_drain(&options);
}

proptest! {
    #![proptest_config(config_with_cases(32))]

    #[test]
    fn plans_never_overcommit_devices(JsonInventory(mut inventory) in inventories()) {
        for instance in inventory.instances.iter_mut().step_by(2) {
            instance.needs.devices = vec![DeviceRequirement::of_model(GPU)];
        }
        for number in 0..inventory.machines.len() {
            let in_use = claims(&inventory, inventory.machines[number].id);
            inventory.machines[number].devices = gpus(in_use + number % 2);
        }
        let before = pool(&inventory);
        for plan in [
            balance(&before, &BalanceOptions::default()),
            consolidate(&before, &ConsolidateOptions::default()),
            drain(&before, host_id(0), &DrainOptions::default()),
        ] {
            assert_devices_suffice(&apply_plan(&inventory, &plan.unwrap()));
        }
    }
}
