//! Hosts as points in load space, and bounding boxes around them.

use super::HostFlags;
use crate::state::{HostEntry, HostIndex};

/// The summary of a host that the search tree stores.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct HostPoint {
    /// CPU, memory and disk load.
    pub load: [f64; 3],
    /// Load added by one thread, one MiB of memory and one MiB of disk.
    pub per_unit: [f64; 3],
    /// Hypervisor memory overhead per instance, in MiB.
    pub overhead_mib: f64,
    /// Unallocated memory, in MiB.
    pub memory_free_mib: u64,
    /// Unallocated disk space, in MiB.
    pub disk_free_mib: u64,
    /// Unallocated vCPUs.
    pub vcpus_left: u64,
    /// Hardware threads.
    pub threads: u32,
    /// The host's state and properties.
    pub marks: HostFlags,
    /// The load projected onto each of [`PROJECTION_AXES`].
    pub weighed: [f64; PROJECTION_AXES.len()],
}

/// Additional axes along which boxes are bounded, as weights of CPU, memory and disk.
///
/// In a balanced pool the hosts lie close to a plane. An axis-aligned box bounds their distance from that
/// plane poorly; one of these projections bounds it tightly.
pub const PROJECTION_AXES: [[f64; 3]; 4] = [
    [0.4, 0.4, 0.2],
    [0.6, 0.3, 0.1],
    [0.3, 0.6, 0.1],
    [0.3, 0.35, 0.35],
];

/// Projects a load onto each of [`PROJECTION_AXES`].
pub fn project_load(load: [f64; 3]) -> [f64; PROJECTION_AXES.len()] {
    let [cpu, memory, disk] = load;
    PROJECTION_AXES.map(|[cpu_weight, memory_weight, disk_weight]| {
        cpu * cpu_weight + memory * memory_weight + disk * disk_weight
    })
}

impl HostPoint {
    /// Summarizes a host.
    pub fn of(entry: &HostEntry) -> Self {
        let capacity_mib: u64 = entry.storages.iter().map(|storage| storage.capacity_mib).sum();
        let load = entry.load().dimensions();
        Self {
            load,
            weighed: project_load(load),
            per_unit: [
                load_per_unit(entry.offered_threads),
                load_per_mib(entry.memory_offered_mib),
                load_per_mib(capacity_mib),
            ],
            overhead_mib: to_f64(entry.overhead_mib),
            memory_free_mib: entry.memory_free_mib(),
            disk_free_mib: entry.disk_free_mib(),
            vcpus_left: entry
                .vcpus_max
                .map_or(u64::MAX, |limit| limit.saturating_sub(entry.vcpus_promised)),
            threads: entry.threads,
            marks: HostFlags::of(entry),
        }
    }
}

/// Returns the load that one unit adds. With zero capacity, one unit counts as full load.
fn load_per_unit(capacity: f64) -> f64 {
    if capacity > 0.0 { 1.0 / capacity } else { 1.0 }
}

fn load_per_mib(capacity_mib: u64) -> f64 {
    load_per_unit(to_f64(capacity_mib))
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a host's sizes in MiB are far below 2^52"
)]
fn to_f64(mib: u64) -> f64 {
    mib as f64
}

/// Lower and upper bounds over a set of hosts.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BoundingBox {
    /// Best case: the minimum load, projected load, per-unit load and overhead; the maximum free capacity and
    /// threads; and the union of the flags.
    pub low: HostPoint,
    /// The maximum load, projected load, per-unit load and overhead. The other fields are unused.
    pub high: HostPoint,
    /// The lowest host index in the box.
    pub first: HostIndex,
}

impl BoundingBox {
    /// Returns the box that contains only one host.
    pub fn around(host: HostIndex, point: &HostPoint) -> Self {
        Self {
            low: *point,
            high: *point,
            first: host,
        }
    }

    /// Returns the smallest box that contains both boxes.
    #[must_use]
    pub fn joined(&self, other: &Self) -> Self {
        let (mut low, mut high) = (self.low, self.high);
        min_assign(&mut low.load, &other.low.load);
        min_assign(&mut low.per_unit, &other.low.per_unit);
        min_assign(&mut low.weighed, &other.low.weighed);
        max_assign(&mut high.load, &other.high.load);
        max_assign(&mut high.per_unit, &other.high.per_unit);
        max_assign(&mut high.weighed, &other.high.weighed);
        low.overhead_mib = low.overhead_mib.min(other.low.overhead_mib);
        high.overhead_mib = high.overhead_mib.max(other.high.overhead_mib);
        low.memory_free_mib = low.memory_free_mib.max(other.low.memory_free_mib);
        low.disk_free_mib = low.disk_free_mib.max(other.low.disk_free_mib);
        low.vcpus_left = low.vcpus_left.max(other.low.vcpus_left);
        low.threads = low.threads.max(other.low.threads);
        low.marks = low.marks.with(other.low.marks);
        Self {
            low,
            high,
            first: self.first.min(other.first),
        }
    }
}

fn min_assign<const N: usize>(values: &mut [f64; N], others: &[f64; N]) {
    for (value, other) in values.iter_mut().zip(others) {
        *value = value.min(*other);
    }
}

fn max_assign<const N: usize>(values: &mut [f64; N], others: &[f64; N]) {
    for (value, other) in values.iter_mut().zip(others) {
        *value = value.max(*other);
    }
}
