//! The part of a failover that concerns disks on Ceph: fences their former users, and brings the replica's
//! metadata in line with the images.
//!
//! Ownership of the images changes only after the promotion is committed, in the instance's reconciler.

use std::collections::BTreeSet;

use api::{Consistency, Mib, Timestamp};
use uuid::Uuid;

use super::ceph_disks::offered_ceph_disks;
use super::replica_metadata::ReplicaMetadata;
use super::shared_storage::CurrentDisks;
use super::{ReplicationError, ReplicationManager, adoption};
use crate::state::db::{InstanceRecord, SnapshotRecord};
use crate::storage::rbd::{ContainerLabel, RbdVolume, is_snapshot_name};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::fs::FileError;

/// The state of a disk's image once no guest can change it.
#[derive(Debug)]
struct FencedImage {
    index: usize,
    size: Mib,
    /// Layer names. They sort by the time of the snapshot.
    snapshots: BTreeSet<String>,
    container: Option<ContainerLabel>,
}

impl ReplicationManager {
    /// Fences the Ceph disks of a replica that is about to become `record`, and adds them to the `current` disks.
    /// The caller must hold the replica's lock, and must then claim ownership in a later epoch than the record's.
    ///
    /// With `assigned_epoch`, HA ordered the failover, which must not take a disk from a later owner.
    ///
    /// # Errors
    /// Fails unless every former client is blocklisted.
    pub(super) async fn fence_ceph_disks(
        &self,
        record: &mut InstanceRecord,
        (metadata, current): (&ReplicaMetadata, &mut CurrentDisks),
        assigned_epoch: Option<u32>,
    ) -> Result<(), ReplicationError> {
        let disks = offered_ceph_disks(&metadata.offer);
        if disks.is_empty() {
            return Ok(());
        }

        // Fencing ends a guest that may still be running, so it must not be in vain.
        adoption::check_can_adopt(&self.instances, &self.replicas, metadata, record.clone()).await?;

        let (files, id) = (self.instances.files.clone(), record.id);
        let link = move || {
            let linked = disks.iter().map(|disk| {
                let volume = disk.link(&files, id)?;
                Ok((disk.index, volume.epochs()?, volume))
            });
            linked.collect::<Result<Vec<_>, FileError>>()
        };
        let linked = spawn_blocking_thread(link).await??;

        let replicated_epoch = record.intent.epoch;
        let known_epoch = replicated_epoch.max(assigned_epoch.unwrap_or(0));
        let mut epoch = known_epoch.max(self.claims.highest_epoch(&record.claim(self.host_id())));
        for (_, epochs, _) in &linked {
            // A later claim on the image is a takeover that the cluster store has not heard of.
            if assigned_epoch.is_some() && epochs.claimed > known_epoch {
                return Err(ReplicationError::CephTakenOver);
            }
            // Hosts that cannot reach each other thus still get distinct epochs.
            epoch = epoch.max(epochs.claimed).max(epochs.failover);
        }
        record.intent.epoch = epoch;

        // If one image cannot be fenced, the failover fails. The images keep their owner, which can start its
        // guest again.
        let fences = linked.into_iter().map(|(index, _, volume)| {
            spawn_blocking_thread(move || fence(index, &volume, epoch.saturating_add(1)))
        });

        let mut images = Vec::new();
        for fenced in futures::future::join_all(fences).await {
            images.push(fenced?.map_err(ReplicationError::CephNotFenced)?);
        }

        // The images were read after their fencing, so no guest can have changed them since.
        current.is_complete = images.len() + current.dirs.len() == record.spec.disks.len();
        merge_sizes(record, &images);
        merge_snapshots(record, &images);

        // A guest that has migrated live still has the label of its former host, and the replica knows better.
        let label = images.iter().find_map(|image| image.container.as_ref());
        if let Some(label) = label.filter(|label| label.is_current_in(replicated_epoch)) {
            label.apply(record);
        }
        Ok(())
    }
}

fn fence(index: usize, volume: &RbdVolume, epoch: u32) -> Result<FencedImage, FileError> {
    volume.fence(epoch)?;
    let image = volume.image()?;
    let snapshots = image.snapshots()?.into_keys();
    Ok(FencedImage {
        index,
        size: Mib::floor_from_bytes(image.size()?),
        snapshots: snapshots.filter(|name| is_snapshot_name(name)).collect(),
        container: if index == 0 {
            volume.container_label()?
        } else {
            None
        },
    })
}

/// The owner may have failed between resizing an image and replicating the spec, in either order.
fn merge_sizes(record: &mut InstanceRecord, images: &[FencedImage]) {
    let mut actual = record.spec.disks.clone();
    for image in images {
        if let Some((wanted, actual)) =
            (record.spec.disks.get_mut(image.index)).zip(actual.get_mut(image.index))
        {
            (wanted.size_mib, actual.size_mib) = (wanted.size_mib.max(image.size), image.size);
        }
    }
    if actual != record.spec.disks {
        record.intent.disks_before.get_or_insert(actual);
    }
}

/// Deletes the snapshots that the images no longer have, and adds those that were taken too late to be
/// replicated.
fn merge_snapshots(record: &mut InstanceRecord, images: &[FencedImage]) {
    let known: BTreeSet<String> = (record.snapshots.iter())
        .flat_map(|snapshot| snapshot.layers.clone())
        .collect();
    for snapshot in &mut record.snapshots {
        let is_gone = |image: &FencedImage| {
            (snapshot.layers.get(image.index)).is_some_and(|layer| !image.snapshots.contains(layer))
        };
        snapshot.deleting |= images.iter().any(is_gone);
    }
    let unknown: Vec<Vec<&String>> = (images.iter())
        .map(|image| image.snapshots.difference(&known).collect())
        .collect();
    // A snapshot is of use only if every disk has its part.
    let count = unknown.first().map_or(0, Vec::len);
    if images.len() < record.spec.disks.len() || unknown.iter().any(|layers| layers.len() != count) {
        return;
    }
    for position in 0..count {
        let layers = unknown.iter().filter_map(|layers| layers.get(position).copied());
        record
            .snapshots
            .push(recovered_snapshot(layers.cloned().collect()));
    }
}

fn recovered_snapshot(layers: Vec<String>) -> SnapshotRecord {
    let taken_at = || {
        let id = Uuid::parse_str(layers.first()?.strip_prefix("layer-")?.strip_suffix(".rbd")?).ok()?;
        let seconds = i64::try_from(id.get_timestamp()?.to_unix().0).ok()?;
        Timestamp::from_unix_ms(seconds.checked_mul(1000)?)
    };
    let name = format!("recovered-{:04x}", rand::random::<u16>());
    let mut snapshot = SnapshotRecord::requested(Uuid::now_v7(), name, taken_at().unwrap_or_else(now));
    (snapshot.layers, snapshot.info.consistency) = (layers, Some(Consistency::PowerCut));
    snapshot
}

#[cfg(test)]
mod tests {
    use api::DiskSpec;

    use super::*;
    use crate::state::testing::record;

    fn instance_with(sizes: &[u32], snapshots: &[&[&str]]) -> InstanceRecord {
        let mut instance = record(512, 0);
        instance.spec.disks = sizes.iter().map(|size| DiskSpec::new(Mib(*size))).collect();
        let snapshot =
            |layers: &&[&str]| recovered_snapshot(layers.iter().map(ToString::to_string).collect());
        instance.snapshots = snapshots.iter().map(snapshot).collect();
        instance
    }

    fn image(index: usize, size: u32, snapshots: &[&str]) -> FencedImage {
        FencedImage {
            index,
            size: Mib(size),
            snapshots: snapshots.iter().map(ToString::to_string).collect(),
            container: None,
        }
    }

    fn user_snapshots(record: &InstanceRecord) -> Vec<String> {
        let snapshots = record
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.is_user_snapshot());
        snapshots.map(|snapshot| snapshot.layers.join(" ")).collect()
    }

    #[test]
    fn disk_gets_the_larger_of_its_recorded_and_its_actual_size() {
        let sizes = |disks: &[DiskSpec]| disks.iter().map(|disk| disk.size_mib.0).collect::<Vec<_>>();
        let mut instance = instance_with(&[64, 64], &[]);
        merge_sizes(&mut instance, &[image(0, 128, &[])]);
        assert_eq!(sizes(&instance.spec.disks), [128, 64]);
        assert_eq!(instance.intent.disks_before, None);
        merge_sizes(&mut instance, &[image(1, 32, &[])]);
        assert_eq!(sizes(&instance.spec.disks), [128, 64]);
        assert_eq!(sizes(&instance.intent.disks_before.unwrap()), [128, 32]);
    }

    #[test]
    fn snapshots_follow_the_images() {
        let mut instance = instance_with(&[64, 64], &[&["a1", "b1"], &["a2", "b2"]]);
        merge_snapshots(
            &mut instance,
            &[image(0, 64, &["a2", "a3"]), image(1, 64, &["b1", "b2", "b3"])],
        );
        assert_eq!(user_snapshots(&instance), ["a2 b2", "a3 b3"]);
    }

    #[test]
    fn snapshot_that_a_disk_lacks_is_not_recovered() {
        for images in [
            vec![image(0, 64, &["a1"])],
            vec![image(0, 64, &["a1"]), image(1, 64, &[])],
        ] {
            let mut instance = instance_with(&[64, 64], &[]);
            merge_snapshots(&mut instance, &images);
            assert_eq!(user_snapshots(&instance), Vec::<String>::new());
        }
    }
}
