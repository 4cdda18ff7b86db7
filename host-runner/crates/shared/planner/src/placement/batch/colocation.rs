//! Groups a batch into units that must share a host (union-find over hard affinity rules) and detects rules
//! that contradict each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::Pool;
use crate::inventory::AffinityKind;
use crate::state::{InstanceIndex, ResolvedTarget};

/// Placement rules that no pool could satisfy. Instances are identified by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS, thiserror::Error)]
#[serde(tag = "contradiction", rename_all = "snake_case")]
pub enum RuleConflict {
    /// Two instances must share a host, directly or transitively, but also have an anti-affinity rule.
    #[error("{one} and {other} must share a host, but {one} has anti-affinity with {other}")]
    TogetherAndApart {
        /// The instance with the anti-affinity rule.
        one: String,
        /// The target of that rule.
        other: String,
    },
    /// Two instances must share a host but are pinned to different hosts.
    #[error("{one} and {other} must share a host, but are pinned to different hosts")]
    TiedToTwo {
        /// The first instance.
        one: String,
        /// The second instance.
        other: String,
    },
}

/// Partitions the instances into units that must share a host. Units and their members are in instance order.
///
/// # Errors
/// Fails if the rules within a unit conflict.
pub(super) fn colocation_units(
    pool: &Pool,
    instances: &[InstanceIndex],
) -> Result<Vec<Vec<InstanceIndex>>, RuleConflict> {
    let positions: BTreeMap<InstanceIndex, usize> = instances.iter().copied().zip(0..).collect();
    let mut parents: Vec<usize> = (0..instances.len()).collect();
    for (instance, position) in &positions {
        for affinity in pool.instance(*instance).asked.hard_affinities() {
            if let (AffinityKind::Together, ResolvedTarget::Instance(id)) = (affinity.kind, affinity.target)
                && let Some(other) = pool.instance_by_id(id).and_then(|other| positions.get(&other))
            {
                union_sets(&mut parents, *position, *other);
            }
        }
    }
    let mut units: BTreeMap<usize, Vec<InstanceIndex>> = BTreeMap::new();
    for (instance, position) in &positions {
        units
            .entry(find_root(&parents, *position))
            .or_default()
            .push(*instance);
    }
    let units: Vec<_> = units.into_values().collect();
    units.iter().try_for_each(|unit| check_conflicts(pool, unit))?;
    Ok(units)
}

fn find_root(parents: &[usize], position: usize) -> usize {
    let mut current = position;
    // Terminates because every parent is a smaller position or the node itself.
    while let Some(next) = parents.get(current).copied().filter(|next| *next < current) {
        current = next;
    }
    current
}

fn union_sets(parents: &mut [usize], left: usize, right: usize) {
    let (left, right) = (find_root(parents, left), find_root(parents, right));
    if let Some(parent) = parents.get_mut(left.max(right)) {
        *parent = left.min(right);
    }
}

fn check_conflicts(pool: &Pool, unit: &[InstanceIndex]) -> Result<(), RuleConflict> {
    let name = |instance: InstanceIndex| (*pool.instance(instance).name).to_owned();
    let mut pinned: Option<(InstanceIndex, uuid::Uuid)> = None;
    for instance in unit {
        let spec = &pool.instance(*instance).asked;
        if let Some(pin) = spec.pin {
            match pinned {
                Some((previous, id)) if id != pin.id => {
                    return Err(RuleConflict::TiedToTwo {
                        one: name(previous),
                        other: name(*instance),
                    });
                }
                Some(_) | None => pinned = Some((*instance, pin.id)),
            }
        }
        for affinity in spec.hard_affinities() {
            if affinity.kind != AffinityKind::Apart {
                continue;
            }
            let conflicting = unit.iter().find(|other| {
                let entry = pool.instance(**other);
                let is_target = match affinity.target {
                    ResolvedTarget::Instance(id) => entry.id == id,
                    ResolvedTarget::Group(group) => entry.asked.group == Some(group),
                    ResolvedTarget::Tag(_) | ResolvedTarget::Site(_) => false,
                };
                is_target && *other != instance
            });
            if let Some(conflicting) = conflicting {
                return Err(RuleConflict::TogetherAndApart {
                    one: name(*instance),
                    other: name(*conflicting),
                });
            }
        }
    }
    Ok(())
}
