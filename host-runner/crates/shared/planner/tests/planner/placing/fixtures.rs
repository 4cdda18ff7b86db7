//! Fixtures and proptest strategies. Value ranges are small, so that rules interact often.

use planner::inventory::{
    Activity, Affinity, AffinityKind, AffinityTarget, DiskRequirement, Host, HostState, Instance, Inventory,
    Requirements, Storage,
};
use planner::state::{HostIndex, InstanceIndex};
use planner::{HypervisorKind, ImageAvailability, ImageState, Mib, Pool};
use proptest::prelude::*;
use uuid::Uuid;

pub fn host_id(number: usize) -> Uuid {
    Uuid::from_u128(0x1_0000 + number as u128)
}

pub fn instance_id(number: usize) -> Uuid {
    Uuid::from_u128(0x2_0000 + number as u128)
}

#[expect(clippy::expect_used, reason = "test indices are small")]
pub fn host_index(number: usize) -> HostIndex {
    HostIndex(u32::try_from(number).expect("the index fits in a u32"))
}

#[expect(clippy::expect_used, reason = "test indices are small")]
pub fn instance_index(number: usize) -> InstanceIndex {
    InstanceIndex(u32::try_from(number).expect("the index fits in a u32"))
}

#[expect(clippy::expect_used, reason = "test inventories are valid")]
pub fn pool_of(inventory: &Inventory) -> Pool {
    Pool::new(inventory, inventory.taken_at_s).expect("the test inventory is valid")
}

/// Returns a host with 8 threads, 16 GiB of memory and 100 GiB of disk space.
pub fn host(number: usize) -> Host {
    let mut host = Host::new(host_id(number), format!("m{number}"), 8, Mib(16 * 1024));
    host.storages = vec![Storage::new("local", Mib(100 * 1024))];
    host.images = vec![ImageAvailability {
        name: "debian".into(),
        state: ImageState::Ready,
    }];
    host
}

/// Returns a running, unplaced instance.
pub fn instance(number: usize, needs: Requirements) -> Instance {
    Instance {
        id: instance_id(number),
        name: format!("i{number}"),
        machine: None,
        activity: Activity::Running,
        needs,
        usage: None,
        moved_at_s: None,
    }
}

pub fn gib(size: u32) -> Mib {
    Mib(size * 1024)
}

pub fn hard_rule(kind: AffinityKind, target: AffinityTarget) -> Affinity {
    Affinity {
        kind,
        target,
        hard: true,
    }
}

fn any_name(names: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(names).prop_map(str::to_owned)
}

const SITES: &[&str] = &["north", "south"];
const TAGS: &[&str] = &["ssd", "gpu"];
const GROUPS: &[&str] = &["web", "db"];
const STORAGES: &[&str] = &["local", "fast"];

pub fn any_host(number: usize) -> impl Strategy<Value = Host> {
    let kind = (
        prop::sample::select(vec![
            HostState::Ready,
            HostState::Ready,
            HostState::Ready,
            HostState::Draining,
            HostState::Unreachable,
            HostState::Asleep,
        ]),
        prop::option::of(any_name(SITES)),
        prop::sample::subsequence(TAGS, 0..=2),
        prop::option::of(any_name(&["zen3", "zen4"])),
        prop::sample::select(vec![
            Some(ImageState::Ready),
            Some(ImageState::Ready),
            Some(ImageState::Corrupt),
            None,
        ]),
        prop::bool::weighted(0.9),
    );
    let size = (
        1_u32..12,
        1_u32..24,
        0_u32..3,
        prop::sample::select(vec![None, Some(0.5), Some(1.0), Some(4.0)]),
        prop::sample::select(vec![0.5, 1.0, 1.5]),
        0_u32..200,
        prop::sample::subsequence(STORAGES, 0..=2),
        1_u32..60,
    );
    (kind, size).prop_map(
        move |(
            (state, site, tags, hardware, image, has_hypervisor),
            (threads, memory, reserved, cpu, overcommit, overhead, storages, disk),
        )| {
            let mut generated = host(number);
            generated.state = state;
            generated.site = site;
            generated.tags = tags.into_iter().map(str::to_owned).collect();
            generated.hardware = hardware;
            generated.images.retain_mut(|stored| match image {
                Some(state) => {
                    stored.state = state;
                    true
                }
                None => false,
            });
            if !has_hypervisor {
                generated.engines.clear();
            }
            generated.threads = threads;
            generated.memory_mib = gib(memory);
            generated.reserved.memory_mib = gib(reserved.min(memory));
            generated.reserved.threads = f64::from(threads) / 4.0;
            generated.overcommit.cpu = cpu;
            generated.overcommit.memory = overcommit;
            generated.instance_overhead_mib = Mib(overhead);
            generated.storages = storages
                .into_iter()
                .map(|name| Storage::new(name, gib(disk)))
                .collect();
            generated
        },
    )
}

fn any_affinity(instances: usize) -> impl Strategy<Value = Affinity> {
    let target = prop_oneof![
        (0..instances.max(1)).prop_map(|number| AffinityTarget::Instance {
            id: instance_id(number)
        }),
        any_name(GROUPS).prop_map(|name| AffinityTarget::Group { name }),
        any_name(TAGS).prop_map(|name| AffinityTarget::Tag { name }),
        any_name(SITES).prop_map(|name| AffinityTarget::Site { name }),
    ];
    let kind = prop::sample::select(vec![AffinityKind::Together, AffinityKind::Apart]);
    (kind, target, any::<bool>()).prop_map(|(kind, target, hard)| Affinity { kind, target, hard })
}

pub fn any_needs(hosts: usize, instances: usize) -> impl Strategy<Value = Requirements> {
    let size = (1_u32..6, 1_u32..10);
    let disks = prop::collection::vec((0_u32..30, prop::option::weighted(0.3, any_name(STORAGES))), 0..3);
    let kind = (
        prop::option::weighted(0.5, Just("debian".to_owned())),
        prop::option::weighted(0.5, Just(HypervisorKind::Qemu)),
        prop::option::weighted(0.2, any_name(&["zen3", "zen4"])),
        prop::option::weighted(0.5, any_name(GROUPS)),
        prop::collection::vec(any_affinity(instances), 0..3),
        prop::option::weighted(0.2, 0..hosts.max(1)),
        prop::option::weighted(0.1, 0..hosts.max(1)),
    );
    (size, disks, kind).prop_map(
        move |((vcpus, memory), disks, (image, hypervisor, hardware, group, affinities, hint, pin))| {
            let mut needs = Requirements::new(vcpus, gib(memory));
            needs.disks = disks
                .into_iter()
                .map(|(size, storage)| DiskRequirement {
                    size_mib: gib(size),
                    storage,
                    may_leave: false,
                })
                .collect();
            needs.image = image;
            needs.engine = hypervisor;
            needs.hardware = hardware;
            needs.group = group;
            needs.affinities = affinities;
            needs.hint = hint.filter(|_| hosts > 0).map(host_id);
            needs.pin = pin.filter(|_| hosts > 0).map(host_id);
            needs
        },
    )
}

/// Generates an inventory with arbitrary placements, which may violate capacity limits and rules.
pub fn any_inventory(hosts_max: usize, instances_max: usize) -> impl Strategy<Value = Inventory> {
    (1..=hosts_max, 1..=instances_max).prop_flat_map(|(hosts, instances)| {
        let all: Vec<_> = (0..hosts).map(any_host).collect();
        let any_instance = (
            any_needs(hosts, instances),
            prop::option::weighted(0.6, 0..hosts),
            prop::bool::weighted(0.8),
        );
        (all, prop::collection::vec(any_instance, instances)).prop_map(|(hosts, instances)| {
            let mut inventory = Inventory::empty();
            inventory.machines = hosts;
            inventory.instances = instances
                .into_iter()
                .enumerate()
                .map(|(number, (needs, host_number, running))| Instance {
                    machine: host_number.map(host_id),
                    activity: if running {
                        Activity::Running
                    } else {
                        Activity::Stopped
                    },
                    ..instance(number, needs)
                })
                .collect();
            inventory
        })
    })
}
