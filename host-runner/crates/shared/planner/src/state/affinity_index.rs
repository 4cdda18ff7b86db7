//! Indexes placed instances by group, affinity target and shared name, so that filters need not scan hosts.

use std::collections::{BTreeSet, HashMap};

use super::symbols::{Groups, Symbol};
use super::{HostIndex, InstanceEntry, InstanceIndex, ResolvedTarget, SharedName};
use crate::inventory::AffinityKind;

/// The placements of a set of instances, ordered by host.
#[derive(Debug, Clone, Default)]
pub struct PlacementSet {
    placements: BTreeSet<(HostIndex, InstanceIndex)>,
}

impl PlacementSet {
    /// Returns whether no instance in the set is placed.
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty()
    }

    /// Returns the number of placed instances.
    pub fn len(&self) -> usize {
        self.placements.len()
    }

    /// Returns the instances on a host, in index order.
    pub fn on(&self, host: HostIndex) -> impl Iterator<Item = InstanceIndex> {
        let range = (host, InstanceIndex(0))..=(host, InstanceIndex(u32::MAX));
        self.placements.range(range).map(|(_, instance)| *instance)
    }

    /// Returns all placements, ordered by host.
    pub fn placements(&self) -> impl Iterator<Item = (HostIndex, InstanceIndex)> {
        self.placements.iter().copied()
    }

    /// Returns whether any instance other than `except` is on the host.
    pub fn any_on(&self, host: HostIndex, except: Option<InstanceIndex>) -> bool {
        self.on(host).any(|instance| Some(instance) != except)
    }

    /// Returns whether any instance other than `except` is placed.
    pub fn any(&self, except: Option<InstanceIndex>) -> bool {
        self.placements().any(|(_, instance)| Some(instance) != except)
    }

    fn update(&mut self, host: HostIndex, instance: InstanceIndex, is_present: bool) {
        if is_present {
            self.placements.insert((host, instance));
        } else {
            self.placements.remove(&(host, instance));
        }
    }
}

/// The placed instances that have a hard rule on one target.
#[derive(Debug, Clone, Default)]
pub struct AffinityDependents {
    /// Instances that must share a host with the target.
    pub together: PlacementSet,
    /// Instances that must not share a host with the target.
    pub apart: PlacementSet,
}

/// Placements keyed by everything that a placement rule can refer to.
#[derive(Debug, Clone, Default)]
pub(super) struct AffinityIndex {
    // Never iterated, so hash order cannot affect decisions.
    groups: HashMap<Symbol<Groups>, PlacementSet>,
    dependents: HashMap<ResolvedTarget, AffinityDependents>,
    namesakes: HashMap<SharedName, PlacementSet>,
}

impl AffinityIndex {
    /// Returns the placements of a group's members, or `None` if no member was ever placed.
    pub fn group(&self, group: Symbol<Groups>) -> Option<&PlacementSet> {
        self.groups.get(&group)
    }

    /// Returns the placed instances with a hard rule on `target`.
    pub fn dependents(&self, target: ResolvedTarget) -> Option<&AffinityDependents> {
        self.dependents.get(&target)
    }

    /// Returns the placements of the instances that share a name.
    pub fn namesakes(&self, name: SharedName) -> Option<&PlacementSet> {
        self.namesakes.get(&name)
    }

    /// Records a placed instance whose name has just become shared.
    pub fn add_namesake(&mut self, name: SharedName, host: HostIndex, instance: InstanceIndex) {
        self.namesakes
            .entry(name)
            .or_default()
            .update(host, instance, true);
    }

    /// Records that an instance was assigned to or removed from a host.
    pub fn update(
        &mut self,
        entry: &InstanceEntry,
        host: HostIndex,
        instance: InstanceIndex,
        is_present: bool,
    ) {
        let spec = &entry.asked;
        if let Some(name) = entry.shared_name {
            self.namesakes
                .entry(name)
                .or_default()
                .update(host, instance, is_present);
        }
        if let Some(group) = spec.group {
            self.groups
                .entry(group)
                .or_default()
                .update(host, instance, is_present);
        }
        for affinity in spec.hard_affinities() {
            // Rules on tags and sites do not depend on other instances' placements.
            if !matches!(
                affinity.target,
                ResolvedTarget::Instance(_) | ResolvedTarget::Group(_)
            ) {
                continue;
            }
            let dependents = self.dependents.entry(affinity.target).or_default();
            match affinity.kind {
                AffinityKind::Together => dependents.together.update(host, instance, is_present),
                AffinityKind::Apart => dependents.apart.update(host, instance, is_present),
            }
        }
    }
}
