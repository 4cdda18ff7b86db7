//! Where the students' instances are, from the reports of all hosts. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::{HostSnapshot, Image, Instance, NetworkMode, Presence, RegisteredInstance, RunState, User};
use pool_ops::inventory::deduplicate_instances;
use uuid::Uuid;

use super::node_spec::{instance_name, node_name};

#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// Of the hosts that have responded.
    pub snapshots: Vec<HostSnapshot>,
    /// The instances of the other hosts.
    out_of_reach: Vec<RegisteredInstance>,
    host_names: BTreeMap<Uuid, String>,
}

/// An instance and the ID of its host.
pub type Located<'a> = (Uuid, &'a Instance);

/// Returns whether a host keeps students apart.
pub fn can_run_labs(snapshot: &HostSnapshot) -> bool {
    snapshot.host.network == NetworkMode::Pool
}

/// Returns the versions of an image that a host has, or would copy.
pub fn images_named<'a>(
    snapshots: &'a [HostSnapshot],
    host: Uuid,
    name: &'a str,
) -> impl Iterator<Item = &'a Image> {
    let snapshot = snapshots.iter().filter(move |snapshot| snapshot.host.id == host);
    let images = snapshot.flat_map(|snapshot| {
        let on_peers = snapshot.peer_images.iter().map(|offer| &offer.image);
        on_peers.chain(&snapshot.images)
    });
    images.filter(move |image| image.name == name)
}

impl Survey {
    /// `host_names` has the members of the pool.
    pub fn new(
        snapshots: Vec<HostSnapshot>,
        mut registered: Vec<RegisteredInstance>,
        host_names: BTreeMap<Uuid, String>,
    ) -> Self {
        let has_responded = |host: Uuid| snapshots.iter().any(|snapshot| snapshot.host.id == host);
        registered.retain(|entry| {
            entry.presence == Presence::Existing
                && host_names.contains_key(&entry.host)
                && !has_responded(entry.host)
        });

        Self {
            snapshots,
            out_of_reach: registered,
            host_names,
        }
    }

    pub fn host_name(&self, host: Uuid) -> String {
        self.host_names
            .get(&host)
            .cloned()
            .unwrap_or_else(|| host.to_string())
    }

    /// Returns the instances of a group, without the orphans that a failover has left.
    pub fn group(&self, group: &str) -> Vec<Located<'_>> {
        let reported = (self.snapshots.iter())
            .flat_map(|snapshot| {
                snapshot
                    .instances
                    .iter()
                    .map(|instance| (snapshot.host.id, instance))
            })
            .filter(|(_, instance)| instance.spec.placement.group.as_deref() == Some(group))
            .filter(|(_, instance)| instance.left_of.is_none());
        deduplicate_instances(reported).collect()
    }

    /// Returns a student's instances of any lab, oldest first, including those that are being deleted.
    pub fn lab_instances(&self, student: &User) -> Vec<Located<'_>> {
        let mut instances = self.group(&student.group);
        instances.retain(|(_, instance)| instance.spec.lab().is_some());
        instances
    }

    /// Returns the instances of a student's copy of one lab.
    pub fn copy(&self, student: &User, lab: &str) -> Vec<Located<'_>> {
        let mut instances = self.lab_instances(student);
        instances
            .retain(|(_, instance)| instance.spec.lab() == Some(lab) && instance.state != RunState::Deleting);
        instances
    }

    /// Returns a name that two instances of a copy have. Hosts that cannot reach each other may each have built one.
    pub fn duplicate_name(&self, student: &User, lab: &str) -> Option<&str> {
        let instances = self.copy(student, lab).into_iter();
        let mut names = instances.map(|(_, instance)| instance.spec.name.as_str());

        let mut seen = BTreeSet::new();
        names.find(|name| !seen.insert(*name))
    }

    pub fn node(&self, student: &User, lab: &str, node: &str) -> Option<Located<'_>> {
        let mut instances = self.copy(student, lab).into_iter();
        instances.find(|(_, instance)| node_name(student, &instance.spec.name) == node)
    }

    /// Returns a student's instance with this node's name, if its host has not responded.
    pub fn node_out_of_reach(&self, student: &User, node: &str) -> Option<&RegisteredInstance> {
        let name = instance_name(student, node);
        (self.out_of_reach.iter())
            .find(|entry| entry.group.as_ref() == Some(&student.group) && entry.name == name)
    }

    pub fn group_out_of_reach<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a RegisteredInstance> {
        (self.out_of_reach.iter()).filter(move |entry| entry.group.as_deref() == Some(group))
    }

    /// Returns whether an instance other than those in `except` has the name.
    pub fn is_name_taken(&self, name: &str, except: &[Uuid]) -> bool {
        let mut reported = self.snapshots.iter().flat_map(|snapshot| &snapshot.instances);
        reported.any(|instance| instance.spec.name == name && !except.contains(&instance.id))
            || self.out_of_reach.iter().any(|entry| entry.name == name)
    }
}
