//! Builds the planner's inventory from what the hosts report.

use std::collections::BTreeMap;

use api::planner_input::{
    DEFAULT_STORAGE, bind_to_ceph, placed_instance, reachable_host, without_image_requirement,
};
use api::{HostInfo, HostSnapshot, HostUsage, Image, Instance, Timestamp};
use planner::inventory::{self, HostState, Inventory};
use uuid::Uuid;

/// Returns the inventory of these hosts, in their order and under their own IDs, without usage history.
pub fn from_snapshots<'a>(
    snapshots: impl IntoIterator<Item = &'a HostSnapshot>,
    now: Timestamp,
    mut name_of: impl FnMut(&HostSnapshot) -> String,
) -> Inventory {
    let snapshots: Vec<&HostSnapshot> = snapshots.into_iter().collect();
    let ids = host_ids(snapshots.iter().copied());
    let hosts = snapshots.iter().map(|snapshot| {
        let catalogue = snapshot.catalogue.iter().map(|image| &image.name);
        let on_peers = snapshot.peer_images.iter().map(|peer| &peer.image.name);
        let obtainable: Vec<String> = catalogue
            .chain(&snapshot.makes)
            .chain(on_peers)
            .cloned()
            .collect();
        let (info, usage) = (&snapshot.host, Some(&snapshot.usage));
        host_entry(
            info.id,
            &name_of(snapshot),
            info,
            usage,
            &snapshot.images,
            &obtainable,
        )
    });
    let reported =
        (snapshots.iter()).flat_map(|host| host.instances.iter().map(move |instance| (host, instance)));
    let instances = deduplicate_instances(reported)
        .map(|(snapshot, instance)| instance_entry(instance, snapshot.host.id, Some(&snapshot.usage), &ids));
    Inventory {
        version: 1,
        taken_at_s: now.unix_ms().div_euclid(1000),
        machines: hosts.collect(),
        instances: instances.collect(),
        ..Inventory::empty()
    }
}

/// Returns the entry of a host that has reported. `obtainable` names the images that it can download or build.
pub fn host_entry(
    id: Uuid,
    name: &str,
    info: &HostInfo,
    usage: Option<&HostUsage>,
    images: &[Image],
    obtainable: &[String],
) -> inventory::Host {
    let mut host = reachable_host(id, name, info, usage, images, obtainable);
    host.site = info.pool.as_ref().and_then(|pool| pool.site.clone());
    if info.draining == Some(true) {
        host.state = HostState::Draining;
    }
    host
}

/// Returns the entry of an instance on `host`. `host_ids` maps agent IDs to the inventory's.
pub fn instance_entry(
    instance: &Instance,
    host: Uuid,
    host_usage: Option<&HostUsage>,
    host_ids: &BTreeMap<Uuid, Uuid>,
) -> inventory::Instance {
    let storages = host_usage.map(|usage| usage.storages.as_slice());
    let storages = storages.unwrap_or_default();
    let mut entry = placed_instance(instance, host, host_ids, None);

    // The planner would otherwise choose for these disks, and count their space on the wrong storage.
    if storages
        .iter()
        .any(|storage| storage.is_local || storage.is_default)
    {
        for disk in &mut entry.needs.disks {
            disk.storage.get_or_insert_with(|| DEFAULT_STORAGE.to_owned());
        }
    }

    without_image_requirement(bind_to_ceph(entry, storages))
}

/// Returns the inventory in which the hosts that pass `is_closed` accept no instances.
pub fn close_hosts(mut inventory: Inventory, is_closed: impl Fn(Uuid) -> bool) -> Inventory {
    for host in &mut inventory.machines {
        if host.state == HostState::Ready && is_closed(host.id) {
            host.state = HostState::Draining;
        }
    }
    inventory
}

/// Maps each host's ID to itself, as [`from_snapshots`] does.
pub fn host_ids<'a>(snapshots: impl IntoIterator<Item = &'a HostSnapshot>) -> BTreeMap<Uuid, Uuid> {
    let ids = snapshots.into_iter().map(|snapshot| snapshot.host.id);
    ids.map(|id| (id, id)).collect()
}

/// Returns each instance once, with its host, ordered by ID. At the end of a migration both hosts report the
/// instance; the one with the higher migration count wins.
pub fn deduplicate_instances<'a, M: Copy>(
    reported: impl Iterator<Item = (M, &'a Instance)>,
) -> impl Iterator<Item = (M, &'a Instance)> {
    let mut by_id = BTreeMap::new();
    for (host, instance) in reported {
        let latest = by_id.entry(instance.id).or_insert((host, instance));
        if latest.1.moves < instance.moves {
            *latest = (host, instance);
        }
    }
    by_id.into_values()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn instance_reported_twice_belongs_to_migration_destination() {
        let instance = |id: u128, migration_count: u32| -> Instance {
            serde_json::from_value(json!({
                "id": Uuid::from_u128(id), "generation": 1, "state": "running", "wanted_running": true, "created_at": "2026-01-01T00:00:00Z", "ports": [],
                "spec": {"name": "web-1", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128}, "moves": migration_count,
            }))
            .unwrap()
        };
        let (atlas, borea) = (Uuid::nil(), Uuid::max());
        let (on_source, on_destination, other) = (instance(1, 0), instance(1, 1), instance(2, 0));
        let mut reported = [(atlas, &on_source), (borea, &on_destination), (atlas, &other)];
        for _either_order in 0..2 {
            let hosts: Vec<Uuid> = deduplicate_instances(reported.into_iter())
                .map(|(host, _)| host)
                .collect();
            assert_eq!(hosts, [borea, atlas]);
            reported.reverse();
        }
    }
}
