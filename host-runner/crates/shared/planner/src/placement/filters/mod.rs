//! Scheduler filters: the hard constraints that a host must satisfy. Each filter passes or returns a
//! [`Refusal`]. The host's own admission control makes the final decision.

mod affinity;
mod anti_affinity;
mod cpu;
mod devices;
mod disks;
mod features;
mod hardware;
mod hypervisor;
mod image;
mod memory;
mod name;
mod pin;
mod reverse_affinity;
mod sites;
mod state;
mod tags;
mod threads;
mod vcpus;

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use super::HostCandidate;
use crate::Refusal;

/// Identifies a filter by the condition it checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum FilterName {
    /// The host accepts instances.
    State,
    /// The instance is not pinned to another host.
    Pin,
    /// The host has the required hardware class.
    Hardware,
    /// The host has a working hypervisor for the instance.
    Engine,
    /// The image is available and intact.
    Image,
    /// The host is at an allowed site.
    Sites,
    /// The host has all required tags and no excluded ones.
    Tags,
    /// The host has at least as many threads as the instance has vCPUs.
    Threads,
    /// The host has enough unallocated vCPUs.
    Vcpus,
    /// The host has enough unallocated memory.
    Memory,
    /// The host has enough idle CPU for the instance's predicted demand. Only checked when simulating a
    /// failure (see [`n_plus_one`](crate::placement::n_plus_one)).
    Cpu,
    /// Every disk fits in its storage pool.
    Disks,
    /// No other instance on the host has the same name.
    Name,
    /// The instance's affinity rules are satisfied.
    Together,
    /// The instance's anti-affinity rules are satisfied.
    Apart,
    /// Other instances' rules that target this instance are satisfied.
    Neighbours,
    /// Every host failure remains recoverable. Only checked if the policy enforces N+1 redundancy (see
    /// [`Recoverability`](crate::placement::Recoverability)).
    Recovery,
    /// The host provides the features that the instance uses.
    Features,
    /// The host has a free device for each one that the instance requires.
    Devices,
}

/// A hard constraint on hosts.
#[derive(Debug, Clone, Copy)]
pub struct Filter {
    /// Filter name.
    pub name: FilterName,
    /// Checks one host, returning the reason if it is rejected.
    pub ask: fn(&HostCandidate<'_>) -> Result<(), Refusal>,
}

const fn filter(name: FilterName, check: fn(&HostCandidate<'_>) -> Result<(), Refusal>) -> Filter {
    Filter { name, ask: check }
}

/// All filters, in reporting order: the problem a user would fix first comes first.
pub const FILTERS: &[Filter] = &[
    filter(FilterName::State, state::check),
    filter(FilterName::Pin, pin::check),
    filter(FilterName::Hardware, hardware::check),
    filter(FilterName::Engine, hypervisor::check),
    filter(FilterName::Features, features::check),
    filter(FilterName::Devices, devices::check),
    filter(FilterName::Image, image::check),
    filter(FilterName::Sites, sites::check),
    filter(FilterName::Tags, tags::check),
    filter(FilterName::Threads, threads::check),
    filter(FilterName::Vcpus, vcpus::check),
    filter(FilterName::Memory, memory::check),
    filter(FilterName::Cpu, cpu::check),
    filter(FilterName::Disks, disks::check),
    filter(FilterName::Name, name::check),
    filter(FilterName::Together, affinity::check),
    filter(FilterName::Apart, anti_affinity::check),
    filter(FilterName::Neighbours, reverse_affinity::check),
];

/// Returns whether the host passes all filters. Stops at the first failure, and does not allocate for
/// instances with at most one disk and no devices or features.
pub fn passes_filters(candidate: &HostCandidate<'_>) -> bool {
    let candidate = candidate.without_details();
    FILTERS.iter().all(|filter| (filter.ask)(&candidate).is_ok())
}

/// Returns the distinct refusals of all filters, in the order of [`FILTERS`].
pub fn collect_refusals(candidate: &HostCandidate<'_>) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for refusal in FILTERS.iter().filter_map(|filter| (filter.ask)(candidate).err()) {
        // Mutual anti-affinity produces the same refusal from two filters.
        if !refusals.contains(&refusal) {
            refusals.push(refusal);
        }
    }
    refusals
}
