//! What the weighers compute a host's score from.
//!
//! Three-element arrays are indexed CPU, memory, disk.

use super::request::PlacementRequest;
use crate::inventory::AffinityKind;
use crate::state::{HostFlags, HostIndex, PlacementSet, Sites, Symbol, Tags};

/// A soft affinity rule, resolved once per request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Preference<'a> {
    Tag(AffinityKind, Symbol<Tags>),
    Site(AffinityKind, Symbol<Sites>),
    Host(AffinityKind, HostIndex),
    Group(AffinityKind, &'a PlacementSet),
    /// The target is not placed yet, so every host satisfies the rule.
    Satisfied,
}

/// What the weighers know of a request: everything that does not depend on the host.
pub(super) struct ScoreInputs<'a> {
    pub request: &'a PlacementRequest<'a>,
    /// Requested resources: threads, MiB of memory excluding overhead, MiB of disk.
    pub requested: [f64; 3],
    /// Mean load of the ready hosts.
    pub mean_load: [f64; 3],
    pub preferences: Vec<Preference<'a>>,
    /// The instance's current host.
    pub current_host: Option<HostIndex>,
}

/// A host's load before and after placing the instance.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoadEstimate {
    pub host: HostIndex,
    pub flags: HostFlags,
    pub before: [f64; 3],
    pub after: [f64; 3],
    /// Load added by the instance.
    pub added: [f64; 3],
}

/// Bounds on the [`LoadEstimate`] of every host in a bounding box. They do not cover preferred hosts.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoadBounds {
    pub flags: HostFlags,
    pub before_min: [f64; 3],
    pub after_min: [f64; 3],
    pub after_max: [f64; 3],
    pub added_min: [f64; 3],
    pub added_max: [f64; 3],
}
