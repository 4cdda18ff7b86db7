//! Affinity groups: instances that must share a host are placed and migrated as a unit.

use super::rules::MigrationRules;
use crate::Pool;
use crate::inventory::AffinityKind;
use crate::state::{HostIndex, InstanceIndex, ResolvedTarget, SavedPlacement};

/// Returns whether all `members` fit on host `to` once they have left their current hosts. Leaves the pool
/// unchanged.
pub(super) fn group_fits(
    pool: &mut Pool,
    rules: &MigrationRules,
    members: &[InstanceIndex],
    to: HostIndex,
) -> bool {
    let saved: Vec<Option<SavedPlacement>> = members
        .iter()
        .map(|instance| pool.save_placement(*instance))
        .collect();
    for instance in members {
        pool.unassign(*instance);
    }
    let all_fit = members.iter().all(|instance| {
        let fits = rules.fits(pool, *instance, to);
        if fits {
            pool.assign(*instance, to);
        }
        fits
    });
    for (instance, placement) in members.iter().zip(saved) {
        pool.restore_placement(*instance, placement);
    }
    all_fit
}

/// Returns whether a hard affinity rule ties the instance to another instance, in either direction.
pub(super) fn has_affinity(pool: &Pool, instance: InstanceIndex) -> bool {
    let entry = pool.instance(instance);
    let has_dependents = |target| {
        pool.affinity_dependents(target)
            .is_some_and(|dependents| !dependents.together.is_empty())
    };
    entry
        .asked
        .hard_affinities()
        .any(|rule| rule.kind == AffinityKind::Together)
        || has_dependents(ResolvedTarget::Instance(entry.id))
        || entry
            .asked
            .group
            .is_some_and(|group| has_dependents(ResolvedTarget::Group(group)))
}

/// Returns whether either instance has a hard affinity to the other.
pub(super) fn must_colocate(pool: &Pool, instance: InstanceIndex, other: InstanceIndex) -> bool {
    has_affinity_to(pool, instance, other) || has_affinity_to(pool, other, instance)
}

fn has_affinity_to(pool: &Pool, instance: InstanceIndex, other: InstanceIndex) -> bool {
    let other = pool.instance(other);
    pool.instance(instance).asked.hard_affinities().any(|rule| {
        rule.kind == AffinityKind::Together
            && match rule.target {
                ResolvedTarget::Instance(id) => id == other.id,
                ResolvedTarget::Group(group) => other.asked.group == Some(group),
                ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => false,
            }
    })
}
