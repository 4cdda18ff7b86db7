//! Plans how instances, replicas and deleted instances leave some of a host's storages. Pure.

use api::storage_choice::{StorageChooser, StorageWish, display_name};
use api::{
    DeletedInstance, EvacuationAction, EvacuationStep, HostSnapshot, Instance, InstanceSpec, Mib,
    StoredReplica,
};
use planner::inventory::Mobility;
use pool_ops::inventory::{host_ids, instance_entry};
use uuid::Uuid;

use crate::cluster::view::Placer;

/// Returns the indexes and sizes of an instance's disks on these storages.
pub fn disks_on(spec: &InstanceSpec, storages: &[String]) -> Vec<(u32, Mib)> {
    let disks = (0..).zip(&spec.disks);
    let affected =
        disks.filter(|(_, disk)| disk.storage.as_ref().is_some_and(|name| storages.contains(name)));
    affected.map(|(index, disk)| (index, disk.size_mib)).collect()
}

/// Plans the evacuation of `storages` on `host`, which is among the pool's `snapshots`. A `deleted` instance that fits
/// nowhere gets no step.
pub fn plan(
    host: &HostSnapshot,
    replicas: &[StoredReplica],
    deleted: &[DeletedInstance],
    storages: &[String],
    snapshots: &[HostSnapshot],
) -> Vec<EvacuationStep> {
    // They stay in the list, or else the local disk would inherit the role of a default among them.
    let mut all = host.usage.storages.clone();
    for storage in &mut all {
        storage.is_evacuated |= storages.contains(&storage.name);
    }

    // A move copies the whole disk, so thin provisioning does not help it.
    let local_disk = host
        .usage
        .disk_free_mib
        .min(host.usage.disk_available_mib.unwrap_or(host.usage.disk_free_mib));
    let mut chooser = StorageChooser::with_space(local_disk, &all, |storage| {
        storage.free_mib.min(storage.available_mib)
    });
    let mut placer = Placer::new(snapshots, |other| other.host.id != host.host.id);

    // The disk may not last, so whatever has no replica leaves first.
    let mut instances: Vec<_> = host
        .instances
        .iter()
        .filter(|instance| !disks_on(&instance.spec, storages).is_empty())
        .collect();
    instances.sort_by_key(|instance| instance.copy.is_some());

    let mut steps = Vec::new();
    for instance in instances {
        let sizes: Vec<_> = disks_on(&instance.spec, storages)
            .into_iter()
            .map(|(_, size)| size)
            .collect();
        let action = match (take_room(&mut chooser, &sizes), &mut placer) {
            (Some(storages), _) => EvacuationAction::MoveDisks { storages },
            (None, Ok(placer)) if snapshots.len() > 1 => migrate(instance, host, snapshots, placer),
            (None, _) => stranded("no other storage of this host has room; add one, or another host"),
        };
        steps.push(step(instance.id, &instance.spec.name, &sizes, action));
    }

    for replica in replicas {
        let disks = replica.spec.disks.iter().zip(&replica.storages);
        let sizes: Vec<_> = disks
            .filter(|(_, name)| storages.contains(name))
            .map(|(disk, _)| disk.size_mib)
            .collect();
        if sizes.is_empty() {
            continue;
        }

        let has_owner = snapshots.iter().any(|snapshot| {
            snapshot
                .instances
                .iter()
                .any(|instance| instance.id == replica.id)
        });
        let action = if !has_owner {
            stranded(
                "no reachable host has the instance of this replica; start its host, or promote the replica",
            )
        } else if let Some(storages) = take_room(&mut chooser, &sizes) {
            EvacuationAction::MoveReplica { storages }
        } else {
            stranded(
                "no other storage of this host has room for this replica; replicate the instance to another host",
            )
        };
        steps.push(step(replica.id, &replica.spec.name, &sizes, action));
    }

    // They come last, so that they take neither room nor a failing disk's remaining time from what is in use.
    for entry in deleted {
        let disks = disks_on(&entry.spec, storages).into_iter();
        let sizes: Vec<_> = disks.map(|(_, size)| size).collect();
        if let Some(storages) = take_room(&mut chooser, &sizes) {
            let action = EvacuationAction::MoveDeleted { storages };
            steps.push(step(entry.id, &entry.spec.name, &sizes, action));
        }
    }
    steps
}

fn step(instance: Uuid, name: &str, sizes: &[Mib], action: EvacuationAction) -> EvacuationStep {
    EvacuationStep {
        instance,
        name: name.to_owned(),
        size_mib: sizes.iter().copied().sum(),
        action,
    }
}

fn stranded(reason: &str) -> EvacuationAction {
    let reason = reason.to_owned();
    EvacuationAction::Stranded { reason }
}

/// Takes the space for all disks and names their storages, or takes none.
fn take_room(chooser: &mut StorageChooser, sizes: &[Mib]) -> Option<Vec<String>> {
    let wishes: Vec<_> = sizes
        .iter()
        .map(|size| (*size, StorageWish::Preferred(None)))
        .collect();
    let mut trial = chooser.clone();
    let choices = trial.assign(&wishes);
    if !choices.iter().all(|choice| choice.has_room) {
        return None;
    }

    *chooser = trial;
    Some(
        choices
            .iter()
            .map(|choice| display_name(choice.storage.as_deref()).to_owned())
            .collect(),
    )
}

fn migrate(
    instance: &Instance,
    host: &HostSnapshot,
    snapshots: &[HostSnapshot],
    placer: &mut Placer<'_>,
) -> EvacuationAction {
    let mut needs = instance_entry(instance, host.host.id, Some(&host.usage), &host_ids(snapshots)).needs;
    if needs.mobility == Mobility::Fixed {
        return stranded("no other storage of this host has room, and the instance is tied to the host");
    }
    if !instance.wanted_running {
        needs.memory_mib = Mib::ZERO;
    }

    // The model has the instance on this host already, so its future self needs another ID.
    let future_id = Uuid::from_u128(!instance.id.as_u128());

    // A migration to the replica's host would leave the new replica on the disk that is being emptied.
    let replica_host = instance.copy.as_ref().map(|replication| replication.machine);
    let is_third =
        |other: &HostSnapshot| other.host.id != host.host.id && Some(other.host.id) != replica_host;
    let third_host = replica_host.and_then(|_| {
        let mut placer = Placer::new(snapshots, is_third).ok()?;
        placer.place(future_id, &instance.spec.name, &needs).ok()
    });
    if let Some(host) = third_host {
        placer.add(future_id, &instance.spec.name, &needs, host);
        return EvacuationAction::Migrate { host };
    }

    match placer.place(future_id, &instance.spec.name, &needs) {
        Ok(host) => EvacuationAction::Migrate { host },
        Err(error) => stranded(&format!(
            "no other storage of this host has room, and {}",
            error.message
        )),
    }
}
