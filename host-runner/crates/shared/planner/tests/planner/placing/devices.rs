//! Devices as countable resources, and host features.

use planner::Refusal;
use planner::inventory::{
    Activity, Device, DeviceRequirement, Host, HostFeature, Instance, Inventory, Requirements,
};
use planner::placement::{
    PlacementRequest, Policy, RecoveryStatus, choose_host, collect_refusals, n_plus_one, passes_filters,
    place_batch,
};
use proptest::prelude::*;

use super::fixtures::{gib, host, host_id, host_index, instance, instance_index, pool_of};

const GPU: &str = "PCI 10de:2204";
const STICK: &str = "USB 1a86:55d4";

/// Returns a host with devices of these models, at the addresses `slot-0` and up.
fn host_with(number: usize, models: &[&str]) -> Host {
    let mut host = host(number);
    host.devices = (models.iter().enumerate())
        .map(|(slot, model)| Device {
            model: (*model).to_owned(),
            address: format!("slot-{slot}"),
        })
        .collect();
    host
}

fn instance_with(number: usize, on: Option<usize>, devices: &[DeviceRequirement]) -> Instance {
    let mut needs = Requirements::new(1, gib(1));
    needs.devices = devices.to_vec();
    Instance {
        machine: on.map(host_id),
        ..instance(number, needs)
    }
}

fn inventory(machines: Vec<Host>, instances: Vec<Instance>) -> Inventory {
    Inventory {
        machines,
        instances,
        ..Inventory::empty()
    }
}

fn gpu() -> DeviceRequirement {
    DeviceRequirement::of_model(GPU)
}

fn refusals(inventory: &Inventory, instance: usize, host: usize) -> Vec<String> {
    let pool = pool_of(inventory);
    let request = PlacementRequest::of(&pool, instance_index(instance));
    let refusals = collect_refusals(&request.on(host_index(host)));
    refusals.iter().map(Refusal::to_string).collect()
}

#[test]
fn instance_goes_to_the_host_with_a_free_device() {
    let inventory = inventory(
        vec![
            host_with(0, &[STICK]),
            host_with(1, &[GPU]),
            host_with(2, &[GPU, GPU]),
        ],
        vec![
            instance_with(0, Some(1), &[gpu()]),
            instance_with(1, Some(2), &[gpu()]),
            instance_with(2, None, &[gpu()]),
        ],
    );
    let mut pool = pool_of(&inventory);
    pool.refresh_index();
    let request = PlacementRequest::of(&pool, instance_index(2));
    assert_eq!(choose_host(&request, &Policy::default()), Some(host_index(2)));
    assert_eq!(
        refusals(&inventory, 2, 0),
        ["host has no device PCI 10de:2204 that can be passed through"]
    );
    assert_eq!(
        refusals(&inventory, 2, 1),
        ["needs 1 of device PCI 10de:2204, 0 of 1 free"]
    );
    assert!(
        refusals(&inventory, 0, 1).is_empty(),
        "its own device does not count against it"
    );
}

#[test]
fn stopped_instance_holds_no_device_but_needs_a_host_that_has_one() {
    let mut inventory = inventory(
        vec![host_with(0, &[GPU]), host_with(1, &[])],
        vec![
            instance_with(0, Some(0), &[gpu()]),
            instance_with(1, None, &[gpu()]),
        ],
    );
    inventory.instances[0].activity = Activity::Stopped;
    assert!(refusals(&inventory, 1, 0).is_empty());
    inventory.instances[0].activity = Activity::Running;
    inventory.instances[1].activity = Activity::Stopped;
    assert!(refusals(&inventory, 1, 0).is_empty());
    assert_eq!(refusals(&inventory, 1, 1).len(), 1);
}

#[test]
fn batch_is_limited_by_the_devices_of_all_hosts() {
    for (count, fits) in [(3, true), (4, false)] {
        let hosts = vec![host_with(0, &[GPU, GPU]), host_with(1, &[]), host_with(2, &[GPU])];
        let instances = (0..count).map(|number| instance_with(number, None, &[gpu()]));
        let mut pool = pool_of(&inventory(hosts, instances.collect()));
        let all: Vec<_> = (0..count).map(instance_index).collect();
        assert_eq!(place_batch(&mut pool, &all, &Policy::default()).is_ok(), fits);
    }
}

#[test]
fn failover_needs_a_spare_device() {
    let status = |spare: &[&str]| {
        let hosts = vec![host_with(0, &[GPU]), host_with(1, spare)];
        let pool = pool_of(&inventory(hosts, vec![instance_with(0, Some(0), &[gpu()])]));
        n_plus_one(&pool, &Policy::default())
    };
    assert_eq!(status(&[GPU]), RecoveryStatus::Recoverable);
    assert!(matches!(status(&[STICK]), RecoveryStatus::Stranding { .. }));
}

#[test]
fn missing_feature_is_named_with_its_remedy() {
    let mut inventory = inventory(vec![host(0)], vec![instance_with(0, None, &[])]);
    inventory.instances[0].needs.features = vec![HostFeature::HardwareSettings, HostFeature::Tpm];
    inventory.machines[0].features = vec![HostFeature::HardwareSettings];
    assert_eq!(
        refusals(&inventory, 0, 0),
        ["needs a TPM, which the host cannot emulate: install swtpm"]
    );
    inventory.machines[0].features.push(HostFeature::Tpm);
    assert!(refusals(&inventory, 0, 0).is_empty());
}

#[test]
fn inventory_without_devices_keeps_its_released_form() {
    let plain = inventory(vec![host(0)], vec![instance_with(0, Some(0), &[])]);
    let text = serde_json::to_string(&plain).expect("an inventory serializes");
    assert!(!text.contains("devices") && !text.contains("features"), "{text}");
    assert_eq!(Inventory::from_json(&text), Ok(plain));
}

/// Reference implementation: tries every assignment of devices to requirements.
fn can_assign(required: &[DeviceRequirement], devices: &[Device]) -> bool {
    let Some((first, rest)) = required.split_first() else {
        return true;
    };
    devices.iter().enumerate().any(|(index, device)| {
        let mut others = devices.to_vec();
        others.remove(index);
        first.matches(device) && can_assign(rest, &others)
    })
}

fn any_requirement() -> impl Strategy<Value = DeviceRequirement> {
    let model = || prop::sample::select(vec![GPU, STICK]);
    let address = || (0..5_u8).prop_map(|slot| format!("slot-{slot}"));
    prop_oneof![
        3 => model().prop_map(DeviceRequirement::of_model),
        2 => address().prop_map(DeviceRequirement::at_address),
        1 => (model(), address()).prop_map(|(model, address)| DeviceRequirement {
            model: Some(model.to_owned()),
            address: Some(address),
        }),
    ]
}

proptest! {
    #[test]
    fn host_accepts_an_instance_exactly_if_an_assignment_exists(
        models in prop::collection::vec(prop::sample::select(vec![GPU, STICK]), 0..6),
        requests in prop::collection::vec(prop::collection::vec(any_requirement(), 1..3), 1..6),
    ) {
        let host = host_with(0, &models);
        let instances = requests.iter().enumerate().map(|(number, devices)| instance_with(number, None, devices));
        let mut pool = pool_of(&inventory(vec![host.clone()], instances.collect()));
        let mut accepted: Vec<DeviceRequirement> = Vec::new();
        for (number, devices) in requests.iter().enumerate() {
            let together = [accepted.as_slice(), devices.as_slice()].concat();
            let fits = passes_filters(&PlacementRequest::of(&pool, instance_index(number)).on(host_index(0)));
            prop_assert_eq!(fits, can_assign(&together, &host.devices), "{:?}", together);
            if fits {
                pool.assign(instance_index(number), host_index(0));
                accepted = together;
            }
        }
    }
}
