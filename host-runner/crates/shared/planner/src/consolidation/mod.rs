//! Dynamic VM consolidation: chooses migrations so that spare hosts can be suspended and no host stays
//! overloaded.
//!
//! The algorithm is deterministic and has no side effects. Both the simulator's policy and the pool's
//! power-saving plan call [`consolidate`]; restrictions other than CPU and memory come in through
//! [`Constraints`].
//!
//! An instance's demand is a mean and a standard deviation (see [`estimate_demand`]). Instances peak at
//! different times, so a host's load is the sum of their means, with the root of the sum of their variances
//! as its deviation. There are two phases:
//!
//! 1. Overload: if a host's mean load exceeds [`Parameters::hot`] of its CPU, instances migrate away until it
//!    has `relief_z` deviations of headroom.
//! 2. Underload: hosts are drained one at a time, the least efficient first and then those with the fewest
//!    instances, provided that all their instances fit on hosts that keep `pack_z` deviations of headroom.
//!
//! The gap between the thresholds provides hysteresis: the load on a packed host has to grow before the host
//! counts as overloaded. The caller enforces a cooldown after each migration through [`Instance::movable`]. A
//! suspended host is woken only to relieve an overload that no awake host can absorb.

mod demand;
mod overload;
mod trial;
mod underload;

use serde::{Deserialize, Serialize};

pub use demand::{Demand, DemandParameters, estimate_demand};

use trial::TentativePool;

/// A host's resources and availability. Hosts and instances are identified by their indices in the input
/// slices.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct HostResources {
    /// CPU capacity, in any unit common to all hosts and instances. A host without positive capacity accepts
    /// no instances.
    pub cpu: f64,
    /// Memory allocatable to the listed instances, in any common unit; infinite to ignore memory.
    pub memory: f64,
    /// Power draw at full CPU load, in watts. Hosts are ranked for efficiency by `full_watts / cpu`.
    pub full_watts: f64,
    /// Whether the host is awake rather than suspended.
    pub awake: bool,
    /// Whether the host accepts instances; false if it is draining or unreachable.
    pub open: bool,
}

/// An instance's current host and resource needs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Instance {
    /// Index of the current host. The instance is ignored if the index is out of range.
    pub machine: usize,
    /// Expected CPU demand.
    pub demand: Demand,
    /// Required memory.
    pub memory: f64,
    /// Whether the instance may be migrated; false if it is pinned or in its cooldown after a migration.
    pub movable: bool,
}

/// Overload threshold and CPU headroom for consolidation.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parameters {
    /// Mean CPU utilization above which a host is overloaded, 0..=1.
    pub hot: f64,
    /// Headroom, in standard deviations, that relief restores on an overloaded host and requires of each
    /// destination.
    pub relief_z: f64,
    /// Headroom, in standard deviations, that a host must keep when it receives instances from a drained
    /// host.
    pub pack_z: f64,
}

/// Placement restrictions beyond CPU and memory, supplied by the caller.
///
/// [`consolidate`] reports every tentative migration and every rollback, so that an implementation can
/// maintain its own totals.
pub trait Constraints {
    /// Returns whether `instance` may run on the given host after the migrations reported so far.
    fn allows(&self, instance: usize, host: usize) -> bool;

    /// Records that `instance` has migrated from `from` to `to`. A rollback is reported as the reverse
    /// migration.
    fn moved(&mut self, _instance: usize, _from: usize, _to: usize) {}
}

/// The reason for a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The source host is overloaded.
    Relieve,
    /// The source host is being drained so that it can be suspended.
    Empty,
}

/// A single migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Index of the instance.
    pub instance: usize,
    /// Index of the source host.
    pub from: usize,
    /// Index of the destination host.
    pub to: usize,
    /// The reason for the migration.
    pub reason: Reason,
}

/// Why a host could not be relieved or drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "left", rename_all = "snake_case")]
pub enum Obstacle {
    /// The host remains overloaded: its instances either cannot be migrated or fit on no other host.
    TooBusy {
        /// Index of the host.
        machine: usize,
    },
    /// The host stays awake because one of its instances cannot be migrated now.
    HeldBy {
        /// Index of the host.
        machine: usize,
        /// Index of the instance that cannot be migrated.
        instance: usize,
    },
    /// The host stays awake because one of its instances fits on no other host.
    NoRoomFor {
        /// Index of the host.
        machine: usize,
        /// Index of the instance that does not fit.
        instance: usize,
    },
}

/// The migrations and power changes chosen by [`consolidate`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The migrations, at most one per instance, in the order they were chosen. They are meant to run
    /// concurrently.
    pub moves: Vec<Move>,
    /// Hosts to wake before the migrations.
    pub wake: Vec<usize>,
    /// Hosts that can be suspended after the migrations.
    pub sleep: Vec<usize>,
    /// Hosts that could not be relieved or drained, with the reason.
    pub left: Vec<Obstacle>,
}

/// Chooses the migrations, and the hosts to wake and to suspend.
///
/// Runs in O(migrated instances × awake hosts).
pub fn consolidate(
    hosts: &[HostResources],
    instances: &[Instance],
    parameters: &Parameters,
    constraints: &mut dyn Constraints,
) -> Outcome {
    let mut pool = TentativePool::new(hosts, instances, constraints);
    let mut obstacles = Vec::new();
    let destinations = overload::relieve_overloaded_hosts(&mut pool, parameters, &mut obstacles);
    let sleep = underload::drain_spare_hosts(&mut pool, parameters, destinations, &mut obstacles);
    Outcome {
        moves: pool.moves(),
        wake: pool.woken_hosts(),
        sleep,
        left: obstacles,
    }
}
