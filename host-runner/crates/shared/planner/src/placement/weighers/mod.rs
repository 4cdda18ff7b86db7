//! Scheduler weighers. Each computes one term of a host's score, in 0..=1, assuming the instance is placed on
//! that host. The policy supplies the weights.

mod affinity;
mod awake;
mod current_host;
mod evenness;
mod free_capacity;
mod headroom;
mod hint;
mod occupancy;
mod packing;
mod stationary;

use std::fmt;

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use super::score_inputs::{LoadBounds, LoadEstimate, ScoreInputs};

/// Identifies a scoring term. Higher values are better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum TermName {
    /// Fraction of CPU predicted to remain idle.
    CpuLeft,
    /// Fraction of memory that remains unallocated.
    MemoryLeft,
    /// Fraction of disk space that remains unallocated.
    DiskLeft,
    /// How far the host stays below the pool's mean load, in the resources that the instance uses.
    Evenness,
    /// How full the host is (bin packing).
    Packed,
    /// Whether CPU utilization stays low enough to avoid contention.
    Headroom,
    /// Whether the host is already awake.
    Awake,
    /// Whether the host is already in use, so that empty hosts stay empty.
    Empties,
    /// Whether the host matches the instance's hint.
    Hint,
    /// Fraction of soft affinity and anti-affinity rules satisfied.
    Affinity,
    /// Whether this is the instance's current host.
    Stay,
    /// Whether the host is stationary rather than portable.
    Stationary,
}

impl fmt::Display for TermName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CpuLeft => "cpu_left",
            Self::MemoryLeft => "memory_left",
            Self::DiskLeft => "disk_left",
            Self::Evenness => "evenness",
            Self::Packed => "packed",
            Self::Headroom => "headroom",
            Self::Awake => "awake",
            Self::Empties => "empties",
            Self::Hint => "hint",
            Self::Affinity => "affinity",
            Self::Stay => "stay",
            Self::Stationary => "stationary",
        })
    }
}

/// One term of a host's score.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
pub struct ScoreTerm {
    /// Term name.
    pub name: TermName,
    /// Value from 0 (worst) to 1 (best).
    pub value: f64,
    /// Normalized weight; all weights sum to 1.
    pub weight: f64,
}

/// Computes one scoring term, and the bounds on it that the tree search needs.
pub(super) struct Weigher {
    pub name: TermName,
    /// Whether the term applies to the request. For example, an instance without a hint is not penalized.
    pub applies: fn(&ScoreInputs<'_>) -> bool,
    /// The term's value for one host.
    pub value: fn(&ScoreInputs<'_>, &LoadEstimate) -> f64,
    /// Upper bound on `value` for the hosts in a bounding box, excluding preferred hosts. The search is exact
    /// only if this never underestimates, even by a rounding error.
    pub upper_bound: fn(&ScoreInputs<'_>, &LoadBounds) -> f64,
    /// Minimum rate at which the value drops below `upper_bound` with distance from the box's best corner.
    pub slope: fn(&ScoreInputs<'_>, &LoadBounds) -> Slope,
}

/// Minimum rate at which a term decreases as the loads depart from a bounding box's best corner.
#[derive(Debug, Clone, Copy)]
pub(super) enum Slope {
    /// No decrease is guaranteed.
    None,
    /// Decrease per unit of load above the box's minimum, for each resource.
    FromMin([f64; 3]),
    /// Decrease per unit of load below the box's maximum, for each resource.
    FromMax([f64; 3]),
}

pub(super) static WEIGHERS: [Weigher; 12] = [
    free_capacity::CPU,
    free_capacity::MEMORY,
    free_capacity::DISK,
    evenness::WEIGHER,
    packing::WEIGHER,
    headroom::WEIGHER,
    awake::WEIGHER,
    occupancy::WEIGHER,
    hint::WEIGHER,
    affinity::WEIGHER,
    current_host::WEIGHER,
    stationary::WEIGHER,
];
