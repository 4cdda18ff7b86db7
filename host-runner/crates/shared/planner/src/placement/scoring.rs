//! Host scoring: the weighted sum of all weighers, and an upper bound on it for branch-and-bound search.
//!
//! Three-element arrays are indexed CPU, memory, disk.

use super::policy::Policy;
use super::request::{HostCandidate, PlacementRequest};
use super::score_inputs::{LoadBounds, LoadEstimate, Preference, ScoreInputs};
use super::weighers::{ScoreTerm, Slope, WEIGHERS, Weigher};
use crate::inventory::{Activity, AffinityKind};
use crate::state::{
    BoundingBox, Demand, HostFlags, HostIndex, HostPoint, PROJECTION_AXES, RequestSpec, ResolvedTarget,
    project_load,
};

/// Scores hosts for one request.
pub(super) struct Scorer<'a> {
    inputs: ScoreInputs<'a>,
    /// The weighers that apply to this request, with weights normalized to sum to 1.
    weighers: Vec<(&'static Weigher, f64)>,
}

impl<'a> Scorer<'a> {
    pub fn new(request: &'a PlacementRequest<'a>, policy: &Policy) -> Self {
        let (pool, spec) = (request.pool, request.spec);
        let running = request.is_running();
        let inputs = ScoreInputs {
            request,
            requested: requested_resources(spec, request.demand, running),
            mean_load: pool.imbalance().mean().dimensions(),
            preferences: resolve_preferences(request),
            current_host: request
                .instance
                .and_then(|instance| pool.instance(instance).machine),
        };
        let weights = WEIGHERS.iter().zip(policy.weights.by_term());
        let weighers = weights.filter(|(weigher, weight)| *weight > 0.0 && (weigher.applies)(&inputs));
        let mut weighers: Vec<(&Weigher, f64)> = weighers.collect();
        let total: f64 = weighers.iter().map(|(_, weight)| weight).sum();
        for (_, weight) in &mut weighers {
            *weight /= total;
        }
        Self { inputs, weighers }
    }

    pub fn request(&self) -> &'a PlacementRequest<'a> {
        self.inputs.request
    }

    /// Estimates the host's load with the instance on it. An instance already on the host is treated as newly
    /// arriving.
    pub fn estimate(&self, candidate: &HostCandidate<'_>) -> LoadEstimate {
        let mut point = HostPoint::of(candidate.entry);
        if candidate.is_current_host
            && let Some(instance) = self.inputs.request.instance
        {
            let own = self.inputs.request.pool.instance(instance);
            let running = own.activity == Activity::Running;
            let added = added_load(
                &point,
                requested_resources(&own.asked, own.demand, running),
                running,
            );
            for (load, added) in point.load.iter_mut().zip(added) {
                *load = (*load - added).max(0.0);
            }
            if candidate.entry.instances.len() == 1 {
                point.marks = point.marks.without(HostFlags::OCCUPIED);
            }
        }
        self.estimate_new_host(candidate.host, &point)
    }

    /// Estimates the load of a host that does not have the instance yet.
    pub fn estimate_new_host(&self, host: HostIndex, point: &HostPoint) -> LoadEstimate {
        let added = added_load(point, self.inputs.requested, self.inputs.request.is_running());
        LoadEstimate {
            host,
            flags: point.marks,
            before: point.load,
            after: add_loads(point.load, added),
            added,
        }
    }

    fn load_bounds(&self, bounding_box: &BoundingBox) -> LoadBounds {
        let running = self.inputs.request.is_running();
        let added_min = added_load(&bounding_box.low, self.inputs.requested, running);
        let added_max = added_load(&bounding_box.high, self.inputs.requested, running);
        LoadBounds {
            flags: bounding_box.low.marks,
            before_min: bounding_box.low.load,
            after_min: add_loads(bounding_box.low.load, added_min),
            after_max: add_loads(bounding_box.high.load, added_max),
            added_min,
            added_max,
        }
    }

    /// Returns the weighted sum of all terms, in 0..=1.
    pub fn score(&self, estimate: &LoadEstimate) -> f64 {
        self.weighers.iter().fold(0.0, |score, (weigher, share)| {
            score + share * (weigher.value)(&self.inputs, estimate)
        })
    }

    /// Returns an upper bound on the score of any host in the box, other than preferred hosts.
    ///
    /// Terms are summed in the same order as in [`score`](Self::score), so rounding cannot make the bound too
    /// low.
    pub fn score_upper_bound(&self, bounding_box: &BoundingBox) -> f64 {
        let bounds = self.load_bounds(bounding_box);
        let (mut score, mut rising, mut falling) = (0.0, [0.0; 3], [0.0; 3]);
        for (weigher, share) in &self.weighers {
            score += share * (weigher.upper_bound)(&self.inputs, &bounds);
            let (sum, slope) = match (weigher.slope)(&self.inputs, &bounds) {
                Slope::None => continue,
                Slope::FromMin(slope) => (&mut falling, slope),
                Slope::FromMax(slope) => (&mut rising, slope),
            };
            for (sum, slope) in sum.iter_mut().zip(slope) {
                *sum += share * slope;
            }
        }
        // Tighten the bound: the box's best corner may be empty, and the projections give each host's minimum
        // distance from it.
        let (corner_min, corner_max) = (
            project_load(bounding_box.low.load),
            project_load(bounding_box.high.load),
        );
        let mut penalty: [f64; 2] = [0.0; 2];
        for (axis, direction) in PROJECTION_AXES.iter().enumerate() {
            let min_slope = |slopes: [f64; 3]| {
                let ratios = slopes.iter().zip(direction).map(|(slope, weight)| slope / weight);
                ratios.fold(f64::INFINITY, f64::min)
            };
            penalty[0] =
                penalty[0].max(min_slope(falling) * (bounding_box.low.weighed[axis] - corner_min[axis]));
            penalty[1] =
                penalty[1].max(min_slope(rising) * (corner_max[axis] - bounding_box.high.weighed[axis]));
        }
        // Leave a small margin: these sums round in a different order, and equal hosts must remain tied.
        score
            - penalty
                .iter()
                .map(|penalty| (penalty - 1e-12).max(0.0))
                .sum::<f64>()
    }

    /// Returns the applicable terms that make up the score.
    pub fn terms(&self, estimate: &LoadEstimate) -> Vec<ScoreTerm> {
        let weighers = self.weighers.iter();
        weighers
            .map(|(weigher, weight)| ScoreTerm {
                name: weigher.name,
                value: (weigher.value)(&self.inputs, estimate),
                weight: *weight,
            })
            .collect()
    }

    /// Returns the hosts that a weigher favours individually (current host, hint, soft affinity), sorted.
    /// Bounding boxes cannot account for these.
    pub fn preferred_hosts(&self) -> Vec<HostIndex> {
        let mut preferred: Vec<HostIndex> = self
            .inputs
            .current_host
            .into_iter()
            .chain(self.inputs.request.spec.hint)
            .collect();
        for preference in &self.inputs.preferences {
            match preference {
                Preference::Host(AffinityKind::Together, host) => preferred.push(*host),
                Preference::Group(AffinityKind::Together, members) => {
                    preferred.extend(members.placements().map(|(host, _)| host));
                }
                Preference::Tag(..)
                | Preference::Site(..)
                | Preference::Host(..)
                | Preference::Group(..)
                | Preference::Satisfied => {}
            }
        }
        preferred.sort_unstable();
        preferred.dedup();
        preferred
    }
}

/// Returns the load that the requested resources add to a host.
fn added_load(point: &HostPoint, requested: [f64; 3], running: bool) -> [f64; 3] {
    let [cpu, memory, disk] = requested;
    let overhead = if running { point.overhead_mib } else { 0.0 };
    let [per_thread, per_memory, per_disk] = point.per_unit;
    [
        cpu * per_thread,
        (memory + overhead) * per_memory,
        disk * per_disk,
    ]
}

/// Returns threads, MiB of memory excluding overhead, and MiB of disk.
#[expect(
    clippy::cast_precision_loss,
    reason = "an instance's sizes in MiB are far below 2^52"
)]
fn requested_resources(spec: &RequestSpec, demand: Demand, running: bool) -> [f64; 3] {
    let disk = spec.disk_mib() as f64;
    if running {
        [demand.mean, spec.memory_mib as f64, disk]
    } else {
        [0.0, 0.0, disk]
    }
}

fn add_loads(left: [f64; 3], right: [f64; 3]) -> [f64; 3] {
    [left[0] + right[0], left[1] + right[1], left[2] + right[2]]
}

fn resolve_preferences<'a>(request: &PlacementRequest<'a>) -> Vec<Preference<'a>> {
    let pool = request.pool;
    let soft = request.spec.affinities.iter().filter(|affinity| !affinity.hard);
    soft.map(|affinity| match affinity.target {
        ResolvedTarget::Tag(tag) => Preference::Tag(affinity.kind, tag),
        ResolvedTarget::Site(site) => Preference::Site(affinity.kind, site),
        ResolvedTarget::Instance(id) => pool
            .instance_by_id(id)
            .filter(|peer| Some(*peer) != request.instance)
            .and_then(|peer| pool.instance(peer).machine)
            .map_or(Preference::Satisfied, |host| {
                Preference::Host(affinity.kind, host)
            }),
        ResolvedTarget::Group(group) => pool
            .group(group)
            .filter(|members| members.any(request.instance))
            .map_or(Preference::Satisfied, |members| {
                Preference::Group(affinity.kind, members)
            }),
    })
    .collect()
}
