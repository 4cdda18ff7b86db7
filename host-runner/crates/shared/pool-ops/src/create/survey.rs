//! What the choice of names and hosts needs to know of a pool.

use std::collections::{BTreeMap, BTreeSet};

use api::{HostSnapshot, Timestamp};
use planner::inventory::Inventory;
use uuid::Uuid;

use crate::inventory::{from_snapshots, host_ids};

/// The state of a pool, as a client or an agent knows it.
#[derive(Debug, Clone)]
pub struct Survey {
    pub inventory: Inventory,
    /// Maps the hosts' agent IDs to those in the inventory.
    pub host_ids: BTreeMap<Uuid, Uuid>,
    /// The agent IDs of the hosts on the cluster network.
    pub networked: BTreeSet<Uuid>,
    /// The instances whose names are known to be taken. The hosts refuse the others.
    pub names: Vec<NamedInstance>,
}

/// An instance that holds a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedInstance {
    pub id: Uuid,
    pub name: String,
    /// The name of its host.
    pub host: String,
}

impl Survey {
    /// Returns the survey of the hosts that have reported. `name_of` returns what the user calls a host.
    pub fn of_snapshots<'a>(
        snapshots: impl IntoIterator<Item = &'a HostSnapshot>,
        now: Timestamp,
        name_of: impl Fn(&HostSnapshot) -> String,
    ) -> Self {
        let snapshots: Vec<&HostSnapshot> = snapshots.into_iter().collect();
        let networked = snapshots.iter().filter(|snapshot| snapshot.host.links.is_some());

        let mut names = Vec::new();
        for snapshot in &snapshots {
            let host = name_of(snapshot);
            names.extend(snapshot.instances.iter().map(|instance| NamedInstance {
                id: instance.id,
                name: instance.spec.name.clone(),
                host: host.clone(),
            }));
        }

        Self {
            networked: networked.map(|snapshot| snapshot.host.id).collect(),
            host_ids: host_ids(snapshots.iter().copied()),
            inventory: from_snapshots(snapshots, now, name_of),
            names,
        }
    }
}
