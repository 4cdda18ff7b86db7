//! Seeded synthetic pools for benchmarks: four host sizes and mixed instance sizes, with a tenth of the
//! instances in anti-affinity groups.

use planner::inventory::{
    Affinity, AffinityKind, AffinityTarget, DiskRequirement, Host, Instance, Inventory, Requirements, Storage,
};
use planner::{ImageAvailability, ImageState, Mib};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

pub const INSTANCES_PER_HOST: usize = 10;

const IMAGES: [&str; 3] = ["debian-13", "tiny-linux", "windows-2025"];
const SITES: [&str; 4] = ["north", "south", "east", "west"];

/// Generates `hosts` hosts and ten times as many unplaced instances, enough to use just over half the
/// capacity.
pub fn inventory(hosts: usize, seed: u64) -> Inventory {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut inventory = Inventory::empty();
    inventory.machines = (0..hosts).map(|number| random_host(number, &mut rng)).collect();
    inventory.instances = (0..hosts * INSTANCES_PER_HOST)
        .map(|number| random_instance(number, &mut rng))
        .collect();
    inventory
}

fn random_host(number: usize, rng: &mut ChaCha8Rng) -> Host {
    let (threads, memory_gib, disk_gib) = [
        (16, 64, 1_000),
        (32, 128, 2_000),
        (64, 256, 4_000),
        (96, 384, 8_000),
    ][rng.random_range(0..4)];
    let mut host = Host::new(
        id(1, number),
        format!("machine-{number}"),
        threads,
        Mib(memory_gib * 1024),
    );
    host.reserved.memory_mib = Mib(2_048);
    host.instance_overhead_mib = Mib(64);
    host.overcommit.cpu = Some(4.0);
    host.storages = vec![Storage::new("local", Mib(disk_gib * 1024))];
    host.hardware = Some(["zen2", "zen3", "zen4"][rng.random_range(0..3)].into());
    host.site = Some(SITES[rng.random_range(0..4)].into());
    if rng.random_bool(0.3) {
        host.tags.push("ssd".into());
    }
    host.images = IMAGES
        .iter()
        .take(rng.random_range(2..=3))
        .map(|name| ImageAvailability {
            name: (*name).into(),
            state: ImageState::Ready,
        })
        .collect();
    host
}

fn random_instance(number: usize, rng: &mut ChaCha8Rng) -> Instance {
    let vcpus = [1, 2, 2, 4, 4, 8][rng.random_range(0..6)];
    let memory_gib = vcpus * [1, 2, 4][rng.random_range(0..3)];
    let mut needs = Requirements::new(vcpus, Mib(memory_gib * 1024));
    needs.disks = vec![DiskRequirement {
        size_mib: Mib([10, 20, 50, 100][rng.random_range(0..4)] * 1024),
        storage: None,
        may_leave: false,
    }];
    needs.image = Some(IMAGES[rng.random_range(0..3)].into());
    let mut add_affinity = |kind, target| {
        needs.affinities.push(Affinity {
            kind,
            target,
            hard: true,
        });
    };
    if rng.random_bool(0.05) {
        add_affinity(AffinityKind::Together, AffinityTarget::Tag { name: "ssd".into() });
    }
    if rng.random_bool(0.05) {
        let name = SITES[rng.random_range(0..4)].to_owned();
        add_affinity(AffinityKind::Together, AffinityTarget::Site { name });
    }
    if number.is_multiple_of(INSTANCES_PER_HOST) {
        // Anti-affinity groups of three.
        let name = format!("group-{}", number / (3 * INSTANCES_PER_HOST));
        add_affinity(AffinityKind::Apart, AffinityTarget::Group { name: name.clone() });
        needs.group = Some(name);
    }
    Instance {
        id: id(2, number),
        name: format!("instance-{number}"),
        machine: None,
        activity: planner::inventory::Activity::Running,
        needs,
        usage: None,
        moved_at_s: None,
    }
}

fn id(kind: u128, number: usize) -> Uuid {
    Uuid::from_u128((kind << 64) | number as u128)
}
