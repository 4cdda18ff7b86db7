//! Checks the filters against an independent reference implementation of admission, which sums directly over
//! the inventory.

use planner::inventory::{
    Activity, AffinityKind, AffinityTarget, DiskRequirement, Host, HostState, Instance, Inventory,
    Requirements, Storage,
};
use planner::placement::{PlacementRequest, collect_refusals, passes_filters};
use planner::{ImageState, Mib};
use proptest::prelude::*;

use super::fixtures::{any_inventory, gib, host, host_index, instance, instance_index, pool_of};

/// Returns the host's other instances.
fn other_instances<'a>(
    inventory: &'a Inventory,
    host: &'a Host,
    incoming: &'a Instance,
) -> impl Iterator<Item = &'a Instance> + Clone {
    inventory
        .instances
        .iter()
        .filter(|other| other.machine == Some(host.id) && other.id != incoming.id)
}

fn admits(inventory: &Inventory, host: &Host, incoming: &Instance) -> bool {
    let is_current_host = incoming.machine == Some(host.id);
    let is_schedulable = match host.state {
        HostState::Ready => true,
        HostState::Draining => is_current_host,
        HostState::Unreachable | HostState::Asleep => false,
    };
    let needs = &incoming.needs;
    let image = needs.image.as_ref().is_none_or(|name| {
        let mut images = host.images.iter();
        images.any(|stored| stored.name == *name && stored.state == ImageState::Ready)
    });
    let hypervisor = needs.engine.map_or(!host.engines.is_empty(), |hypervisor| {
        host.engines.contains(&hypervisor)
    });
    is_schedulable
        && needs.pin.is_none_or(|pin| pin == host.id)
        && (needs.hardware.is_none() || needs.hardware == host.hardware)
        && image
        && hypervisor
        && (is_current_host
            || other_instances(inventory, host, incoming).all(|other| other.name != incoming.name))
        && has_capacity(inventory, host, incoming)
        && satisfies_affinity_rules(inventory, host, incoming)
}

fn has_capacity(inventory: &Inventory, host: &Host, incoming: &Instance) -> bool {
    let running =
        other_instances(inventory, host, incoming).filter(|other| other.activity == Activity::Running);
    let with_overhead = |memory: Mib| u64::from(memory.0) + u64::from(host.instance_overhead_mib.0);
    let memory: u64 = running
        .clone()
        .map(|other| with_overhead(other.needs.memory_mib))
        .sum();
    let vcpus: u32 = running.map(|other| other.needs.vcpus).sum();
    let allocatable = f64::from(host.memory_mib.0 - host.reserved.memory_mib.0) * host.overcommit.memory;
    let limit = host
        .overcommit
        .cpu
        .map(|ratio| (f64::from(host.threads) - host.reserved.threads) * ratio);
    let can_run = incoming.activity == Activity::Stopped
        || (as_f64(memory + with_overhead(incoming.needs.memory_mib)) <= allocatable
            && limit.is_none_or(|limit| f64::from(vcpus + incoming.needs.vcpus) <= limit));
    incoming.needs.vcpus <= host.threads && can_run && disks_fit(inventory, host, incoming)
}

/// Checks the conditions that hold for any disk layout: constrained disks fit in their storage pools, and all
/// disks fit in the total capacity.
fn disks_fit(inventory: &Inventory, host: &Host, incoming: &Instance) -> bool {
    let requested: u64 = incoming
        .needs
        .disks
        .iter()
        .map(|disk| u64::from(disk.size_mib.0))
        .sum();
    if incoming.needs.disks.is_empty() {
        return true;
    }
    let existing = other_instances(inventory, host, incoming).flat_map(|other| &other.needs.disks);
    let total_on = |name: &str, disks: &mut dyn Iterator<Item = &DiskRequirement>| {
        disks
            .filter(|disk| disk.storage.as_deref() == Some(name))
            .map(|disk| u64::from(disk.size_mib.0))
            .sum::<u64>()
    };
    // A zero-size request fits even in an over-allocated storage pool.
    let fits = |storage: &Storage| {
        let requested = total_on(&storage.name, &mut incoming.needs.disks.iter());
        let existing = total_on(&storage.name, &mut existing.clone());
        requested == 0 || existing + requested <= u64::from(storage.capacity_mib.0)
    };
    let capacity: u64 = host
        .storages
        .iter()
        .map(|storage| u64::from(storage.capacity_mib.0))
        .sum();
    let allocated: u64 = existing
        .clone()
        .filter(|disk| {
            disk.storage
                .as_ref()
                .is_none_or(|name| host.storages.iter().any(|storage| storage.name == *name))
        })
        .map(|disk| u64::from(disk.size_mib.0))
        .sum();
    let each_fits = incoming
        .needs
        .disks
        .iter()
        .filter_map(|disk| disk.storage.as_ref())
        .all(|name| {
            let storage = host.storages.iter().find(|storage| storage.name == *name);
            storage.is_some_and(fits)
        });
    // With several storage pools, one may be over-allocated while another is empty; then only constrained
    // disks can be checked.
    let smallest = host
        .storages
        .iter()
        .map(|storage| u64::from(storage.capacity_mib.0))
        .min();
    let is_unambiguous = host.storages.len() <= 1 || smallest.is_some_and(|smallest| allocated <= smallest);
    each_fits && (requested == 0 || !is_unambiguous || allocated + requested <= capacity)
}

fn satisfies_affinity_rules(inventory: &Inventory, host: &Host, incoming: &Instance) -> bool {
    let placed = |other: &&Instance| other.machine.is_some() && other.id != incoming.id;
    let own_rules_hold = incoming
        .needs
        .affinities
        .iter()
        .filter(|affinity| affinity.hard)
        .all(|affinity| {
            let together = affinity.kind == AffinityKind::Together;
            match &affinity.target {
                AffinityTarget::Tag { name } => host.tags.contains(name) == together,
                AffinityTarget::Unknown => true,
                AffinityTarget::Site { name } => (host.site.as_ref() == Some(name)) == together,
                AffinityTarget::Instance { id } => {
                    let other = inventory
                        .instances
                        .iter()
                        .filter(placed)
                        .find(|other| other.id == *id);
                    other.is_none_or(|other| (other.machine == Some(host.id)) == together)
                }
                AffinityTarget::Group { name } => {
                    let mut members = inventory
                        .instances
                        .iter()
                        .filter(placed)
                        .filter(|member| member.needs.group.as_ref() == Some(name));
                    let has_member = members.clone().any(|member| member.machine == Some(host.id));
                    if together {
                        has_member || members.next().is_none()
                    } else {
                        !has_member
                    }
                }
            }
        });
    // The rules of already placed instances must still hold after the placement.
    let other_rules_hold = inventory.instances.iter().filter(placed).all(|other| {
        other
            .needs
            .affinities
            .iter()
            .filter(|affinity| affinity.hard)
            .all(|affinity| {
                let same_host = other.machine == Some(host.id);
                match (&affinity.target, affinity.kind) {
                    (AffinityTarget::Instance { id }, AffinityKind::Together) if *id == incoming.id => {
                        same_host
                    }
                    (AffinityTarget::Instance { id }, AffinityKind::Apart) if *id == incoming.id => {
                        !same_host
                    }
                    (AffinityTarget::Group { name }, kind) if incoming.needs.group.as_ref() == Some(name) => {
                        let mut members = inventory.instances.iter().filter(placed);
                        let already_satisfied = members
                            .any(|member| member.id != other.id && member.needs.group.as_ref() == Some(name));
                        match kind {
                            AffinityKind::Apart => !same_host,
                            AffinityKind::Together => same_host || already_satisfied,
                        }
                    }
                    _ => true,
                }
            })
    });
    own_rules_hold && other_rules_hold
}

#[expect(clippy::cast_precision_loss, reason = "small sizes")]
fn as_f64(mib: u64) -> f64 {
    mib as f64
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn filters_never_pass_what_reference_rejects(inventory in any_inventory(4, 8)) {
        let pool = pool_of(&inventory);
        for (position, incoming) in inventory.instances.iter().enumerate() {
            let request = PlacementRequest::of(&pool, instance_index(position));
            for (number, host) in inventory.machines.iter().enumerate() {
                let candidate = request.on(host_index(number));
                let passed = passes_filters(&candidate);
                if passed {
                    prop_assert!(
                        admits(&inventory, host, incoming),
                        "{} on {}: {:?}", incoming.name, host.name, incoming
                    );
                }
                let refusals = collect_refusals(&candidate);
                prop_assert_eq!(passed, refusals.is_empty());
                for refusal in refusals {
                    prop_assert!(!refusal.to_string().is_empty());
                }
            }
        }
    }

    #[test]
    fn filters_pass_what_reference_admits_with_one_storage(inventory in any_inventory(4, 8)) {
        let mut inventory = inventory;
        for host in &mut inventory.machines {
            host.storages.truncate(1);
        }
        let pool = pool_of(&inventory);
        for (position, incoming) in inventory.instances.iter().enumerate() {
            let request = PlacementRequest::of(&pool, instance_index(position));
            for (number, host) in inventory.machines.iter().enumerate() {
                if admits(&inventory, host, incoming) {
                    let refusals = collect_refusals(&request.on(host_index(number)));
                    prop_assert!(refusals.is_empty(), "{} on {}: {:?}", incoming.name, host.name, refusals);
                }
            }
        }
    }
}

/// With storage pools of 30 and 25 GiB, the smaller disk must not take the only one that fits the larger
/// disk.
#[test]
fn disk_fit_is_independent_of_disk_order() {
    let mut inventory = Inventory::empty();
    let mut target = host(0);
    target.storages = [("fast", 30), ("local", 25)]
        .map(|(name, capacity)| Storage::new(name, gib(capacity)))
        .into();
    inventory.machines = vec![target];
    for sizes in [[10, 30], [30, 10]] {
        let mut needs = Requirements::new(1, gib(1));
        needs.disks = sizes
            .map(|size| DiskRequirement {
                size_mib: gib(size),
                storage: None,
                may_leave: false,
            })
            .into();
        inventory.instances = vec![instance(0, needs)];
        let pool = pool_of(&inventory);
        let refusals = collect_refusals(&PlacementRequest::of(&pool, instance_index(0)).on(host_index(0)));
        assert!(refusals.is_empty(), "{refusals:?}");
    }
}

#[test]
fn name_only_storage_rejects_unconstrained_disks() {
    let mut inventory = Inventory::empty();
    let mut target = host(0);
    let nas = Storage {
        only_by_name: true,
        ..Storage::new("nas", gib(500))
    };
    target.storages = vec![Storage::new("local", gib(25)), nas];
    inventory.machines = vec![target];
    for (storage, fits) in [(None, false), (Some("nas"), true)] {
        let mut needs = Requirements::new(1, gib(1));
        needs.disks = vec![DiskRequirement {
            size_mib: gib(100),
            storage: storage.map(str::to_owned),
            may_leave: false,
        }];
        inventory.instances = vec![instance(0, needs)];
        let pool = pool_of(&inventory);
        let refusals = collect_refusals(&PlacementRequest::of(&pool, instance_index(0)).on(host_index(0)));
        assert_eq!(refusals.is_empty(), fits, "{refusals:?}");
    }
}

#[test]
fn disk_may_fall_back_when_storage_is_missing() {
    let mut inventory = Inventory::empty();
    let mut target = host(0);
    target.storages = vec![Storage::new("local", gib(25))];
    inventory.machines = vec![target];
    for (size, may_leave, fits) in [(20, false, false), (20, true, true), (30, true, false)] {
        let mut needs = Requirements::new(1, gib(1));
        needs.disks = vec![DiskRequirement {
            size_mib: gib(size),
            storage: Some("nas".to_owned()),
            may_leave,
        }];
        inventory.instances = vec![instance(0, needs)];
        let pool = pool_of(&inventory);
        let refusals = collect_refusals(&PlacementRequest::of(&pool, instance_index(0)).on(host_index(0)));
        assert_eq!(refusals.is_empty(), fits, "{refusals:?}");
    }
}

/// A disk that names a storage pool gets it, regardless of instance order.
#[test]
fn unconstrained_disk_does_not_displace_constrained_disk() {
    let mut inventory = Inventory::empty();
    let mut target = host(0);
    target.storages = [("fast", 30), ("local", 25)]
        .map(|(name, capacity)| Storage::new(name, gib(capacity)))
        .into();
    inventory.machines = vec![target];
    let with_disk = |number: usize, size: u32, storage: Option<&str>| {
        let mut needs = Requirements::new(1, gib(1));
        needs.disks = vec![DiskRequirement {
            size_mib: gib(size),
            storage: storage.map(str::to_owned),
            may_leave: false,
        }];
        Instance {
            machine: Some(inventory.machines[0].id),
            ..instance(number, needs)
        }
    };
    let instances = vec![with_disk(0, 20, None), with_disk(1, 25, Some("fast"))];
    inventory.instances = instances;
    let pool = pool_of(&inventory);
    for storage in &pool.host(host_index(0)).storages {
        assert!(storage.promised_mib <= storage.capacity_mib, "{storage:?}");
    }
}
