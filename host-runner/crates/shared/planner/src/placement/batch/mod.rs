//! All-or-nothing placement of several instances (gang scheduling).

mod colocation;
mod search;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

pub use colocation::RuleConflict;

use super::filters::passes_filters;
use super::policy::Policy;
use super::request::PlacementRequest;
use super::selection::{NoValidHost, diagnose_no_valid_host};
use crate::Pool;
use crate::state::{HostIndex, InstanceIndex};
use search::{BatchSearch, SearchOutcome};

/// An instance that does not fit once the rest of its batch is placed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct UnplacedInstance {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// Why no host accepts the instance.
    pub why: NoValidHost,
}

/// Why a batch could not be placed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS, thiserror::Error)]
#[serde(tag = "failure", rename_all = "snake_case")]
pub enum BatchFailure {
    /// The placement rules contradict each other, so no pool could satisfy them.
    #[error("conflicting placement rules: {contradiction}")]
    Contradiction {
        /// The conflicting rules.
        contradiction: RuleConflict,
    },
    /// Not all instances fit.
    #[error("{} of {asked} instances {} unschedulable: {}", unplaced.len(), verb_for_count(unplaced), format_unplaced(unplaced))]
    NoPlace {
        /// Number of instances in the batch.
        asked: u32,
        /// The instances that do not fit once the others are placed.
        unplaced: Vec<UnplacedInstance>,
        /// True if the search was exhaustive; false if it stopped at its limit and may have missed a
        /// solution.
        proven: bool,
    },
}

fn verb_for_count(unplaced: &[UnplacedInstance]) -> &'static str {
    if unplaced.len() == 1 { "is" } else { "are" }
}

fn format_unplaced(unplaced: &[UnplacedInstance]) -> String {
    let descriptions: Vec<String> = unplaced
        .iter()
        .map(|instance| format!("{}: {}", instance.name, instance.why))
        .collect();
    descriptions.join("; ")
}

/// Places all of the given unplaced instances, or none. On success, assigns them in `pool` and returns the
/// placements in request order. On failure, `pool` is unchanged.
///
/// The most constrained instances are placed first, and instances that must share a host are placed as a
/// unit. If one does not fit, the search tries other orders and finally backtracks. It is bounded and seeded
/// by the policy, so it always terminates and is deterministic, but it may miss a solution (see
/// [`BatchFailure::NoPlace`]).
///
/// # Errors
/// Fails if the placement rules conflict or some instances do not fit.
///
/// # Panics
/// Panics if an index belongs to another pool.
pub fn place_batch(
    pool: &mut Pool,
    instances: &[InstanceIndex],
    policy: &Policy,
) -> Result<Vec<(InstanceIndex, HostIndex)>, Box<BatchFailure>> {
    let pending = pending_instances(pool, instances);
    let mut search = build_search(pool, &pending, policy, false)
        .map_err(|contradiction| Box::new(BatchFailure::Contradiction { contradiction }))?;
    match search.run() {
        SearchOutcome::Placed => Ok(current_placements(pool, instances)),
        SearchOutcome::Failed { proven } => {
            let mut remaining = search.place_best_effort();
            if remaining.is_empty() {
                // The greedy pass may have found a solution that the bounded search missed.
                let is_invalid = |instance: &&InstanceIndex| !is_placement_valid(pool, **instance, policy);
                remaining.extend(pending.iter().filter(is_invalid));
                if remaining.is_empty() {
                    return Ok(current_placements(pool, instances));
                }
                for instance in &remaining {
                    pool.unassign(*instance);
                }
            }
            let unplaced = remaining
                .iter()
                .map(|instance| diagnose_unplaced(pool, *instance, policy))
                .collect();
            for instance in &pending {
                pool.unassign(*instance);
            }
            Err(Box::new(BatchFailure::NoPlace {
                asked: u32::try_from(instances.len()).unwrap_or(u32::MAX),
                unplaced,
                proven,
            }))
        }
    }
}

/// Like [`place_batch`], but also requires enough idle CPU and does not diagnose failures. On failure, `pool`
/// is unchanged.
pub(super) fn place_batch_with_cpu_check(
    pool: &mut Pool,
    instances: &[InstanceIndex],
    policy: &Policy,
) -> Option<Vec<(InstanceIndex, HostIndex)>> {
    let pending = pending_instances(pool, instances);
    let mut search = build_search(pool, &pending, policy, true).ok()?;
    match search.run() {
        SearchOutcome::Placed => Some(current_placements(pool, instances)),
        SearchOutcome::Failed { .. } => None,
    }
}

/// Returns the instances that have no host, deduplicated.
fn pending_instances(pool: &Pool, instances: &[InstanceIndex]) -> Vec<InstanceIndex> {
    let mut pending: Vec<InstanceIndex> = instances.to_vec();
    pending.retain(|instance| pool.instance(*instance).machine.is_none());
    pending.sort_unstable();
    pending.dedup();
    pending
}

fn build_search<'a>(
    pool: &'a mut Pool,
    pending: &[InstanceIndex],
    policy: &'a Policy,
    check_cpu: bool,
) -> Result<BatchSearch<'a>, RuleConflict> {
    let units = colocation::colocation_units(pool, pending)?;
    Ok(BatchSearch::new(pool, policy, units, check_cpu))
}

fn current_placements(pool: &Pool, instances: &[InstanceIndex]) -> Vec<(InstanceIndex, HostIndex)> {
    let placement = |instance: &InstanceIndex| Some((*instance, pool.instance(*instance).machine?));
    instances.iter().filter_map(placement).collect()
}

/// Returns whether a placed instance still passes the filters on its host.
fn is_placement_valid(pool: &Pool, instance: InstanceIndex, policy: &Policy) -> bool {
    let request = PlacementRequest::of(pool, instance).allow_wake(policy.may_wake);
    (pool.instance(instance).machine).is_some_and(|host| passes_filters(&request.on(host)))
}

fn diagnose_unplaced(pool: &Pool, instance: InstanceIndex, policy: &Policy) -> UnplacedInstance {
    let entry = pool.instance(instance);
    UnplacedInstance {
        instance: entry.id,
        name: (*entry.name).to_owned(),
        why: diagnose_no_valid_host(&PlacementRequest::of(pool, instance).allow_wake(policy.may_wake)),
    }
}
