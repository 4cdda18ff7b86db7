//! Chooses the storage for each disk of a replica, and checks the storages that a user has chosen on another host.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::storage_choice::{StorageChooser, StorageWish, parse_name};
use api::{ApiError, DiskSpec, ErrorCode, HostSnapshot, Mib, ReplicaOffer, Storage, StorageKind};
use uuid::Uuid;

use super::ceph_disks::offered_ceph_disks;
use super::replica_metadata::ReplicaMetadata;
use super::shared_storage::offered_shared_disks;
use super::{ReplicationError, ReplicationManager, invalid_manifest};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::FileError;

/// Returns this host's storage for each offered disk that stays where it is, on shared storage or on Ceph.
///
/// # Errors
/// Fails if such a storage is unavailable, or a Ceph storage is not attached.
pub(super) fn shared_storages(
    files: &InstanceFiles,
    offer: &ReplicaOffer,
) -> Result<BTreeMap<usize, String>, FileError> {
    let mut storages = BTreeMap::new();
    for disk in offered_ceph_disks(offer) {
        storages.insert(disk.index, disk.local_storage(files)?);
    }

    for group in offered_shared_disks(offer) {
        files.check_shared_pool_available(group.files.storage)?;
        if let Some(name) = files.shared_pool_name(group.files.storage) {
            storages.extend(group.indexes.into_iter().map(|index| (index, name.clone())));
        }
    }
    Ok(storages)
}

/// What decides where the disks of a replica go.
#[derive(Debug, Default)]
struct ReplicaNeeds<'a> {
    /// The disks, with the storages that the owner has them on.
    disks: &'a [DiskSpec],
    /// The storages that leave no choice, by disk index.
    required: BTreeMap<usize, Option<&'a str>>,
    /// Where the stored replica has its disks.
    current: BTreeMap<usize, Option<&'a str>>,
}

impl ReplicaNeeds<'_> {
    /// Returns whether each disk that leaves a choice finds room.
    fn fits(&self, chooser: &StorageChooser) -> bool {
        let open = self
            .disks
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.required.contains_key(index));
        let wishes: Vec<_> = open
            .map(|(_, disk)| (disk.size_mib, StorageWish::Preferred(disk.storage.as_deref())))
            .collect();
        chooser
            .clone()
            .assign(&wishes)
            .iter()
            .all(|choice| choice.has_room)
    }

    /// Moving a disk means sending all of it again, so it stays unless it could grow to its size only elsewhere.
    fn assign(&self, chooser: &StorageChooser) -> Vec<Option<String>> {
        let assign = |stays: &dyn Fn(usize) -> bool| {
            let wishes: Vec<_> = (self.disks.iter().enumerate())
                .map(|(index, disk)| {
                    let current = self.current.get(&index).filter(|_| stays(index));
                    let wish = match self.required.get(&index).or(current) {
                        Some(storage) => StorageWish::Required(*storage),
                        None => StorageWish::Preferred(disk.storage.as_deref()),
                    };
                    (disk.size_mib, wish)
                })
                .collect();
            chooser.clone().assign(&wishes)
        };

        let unmoved = assign(&|_| true);
        let moved = assign(&|index| unmoved.get(index).is_some_and(|choice| choice.has_room));

        let choices = unmoved.into_iter().zip(moved);
        choices
            .map(|(unmoved, moved)| {
                if moved.has_room {
                    moved.storage
                } else {
                    unmoved.storage
                }
            })
            .collect()
    }
}

impl ReplicationManager {
    /// Chooses a storage for each offered disk. The choice holds for as long as the caller has the replica's lock.
    pub(super) async fn place_replica(
        &self,
        id: Uuid,
        offer: ReplicaOffer,
    ) -> Result<ReplicaMetadata, ReplicationError> {
        let files = &self.instances.files;
        let shared = shared_storages(files, &offer)?;
        let mut metadata = ReplicaMetadata::new(offer, Vec::new());
        let manifest = metadata.manifest().ok_or_else(invalid_manifest)?;

        // What has arrived so far counts as free, or else a transfer would change its storage half way.
        let store = self.replicas.clone();
        let (stored, occupied) = spawn_blocking_thread(move || (store.get(id), store.occupied(id))).await?;
        let mut chooser = self.instances.admission.storage_chooser().await?;
        for (storage, size) in occupied {
            chooser.release(storage.as_deref(), size);
        }

        // After a failover, a disk on a file server could not be mirrored back to a host that has that server too.
        if manifest
            .replication_job()
            .is_some_and(|job| job.settings.is_synchronous())
        {
            chooser = chooser.without_remote_default();
        }

        let mut needs = ReplicaNeeds {
            disks: &manifest.spec.disks,
            ..ReplicaNeeds::default()
        };
        if let Some(stored) = &stored {
            let pools = files.storages();
            let is_for_files = |name: &str| pools.contains(name) && !pools.is_ceph(name);
            let current = stored.storages.iter().map(Option::as_deref).enumerate();
            needs.current = current
                .filter(|(_, storage)| storage.is_none_or(is_for_files))
                .collect();

            // A move would interrupt a running mirror, which only an evacuation is worth.
            let is_mirrored = stored
                .mirror
                .as_ref()
                .is_some_and(|mirror| Some(mirror.id) == metadata.offered_mirror());
            if is_mirrored && !self.is_on_evacuated_storage(stored) {
                needs.required.clone_from(&needs.current);
            }
        }

        // A chosen storage that is gone or failing must not end the protection.
        let chosen = manifest.chosen_storages(self.host_id()).iter().enumerate();
        let chosen = chosen.filter_map(|(index, name)| Some((index, parse_name(name.as_deref()?))));
        let is_usable =
            |name: &str| files.storages().data_dir(name).is_ok() && !files.storages().is_evacuated(name);
        let is_migration = manifest
            .migration()
            .is_some_and(crate::state::db::MigrationState::is_active);
        needs
            .required
            .extend(chosen.filter(|(_, storage)| is_migration || storage.is_none_or(is_usable)));
        needs
            .required
            .extend(shared.iter().map(|(index, name)| (*index, Some(name.as_str()))));

        // A replica takes only what it has written, so all would pile up on one storage, and fill it in a failover.
        if stored
            .as_ref()
            .is_none_or(|stored| self.is_on_evacuated_storage(stored))
        {
            let store = self.replicas.clone();
            let plain = chooser.clone();
            let after_failover = spawn_blocking_thread(move || store.reserve_growth(plain, id)).await?;
            if needs.fits(&after_failover) {
                chooser = after_failover;
            }
        }

        metadata.storages = needs.assign(&chooser);
        metadata.storages.resize(metadata.offer.sealed.len(), None);
        Ok(metadata)
    }

    fn is_on_evacuated_storage(&self, metadata: &ReplicaMetadata) -> bool {
        let pools = self.instances.files.storages();
        metadata
            .storages
            .iter()
            .flatten()
            .any(|name| pools.is_evacuated(name))
    }

    /// Returns whether a stored replica has lost its storage, or could leave one that is being evacuated.
    pub(super) async fn must_move_replica(&self, id: Uuid, stored: &ReplicaMetadata) -> bool {
        if self.replicas.has_lost_storage(stored) {
            return true;
        }
        if !self.is_on_evacuated_storage(stored) {
            return false;
        }

        let placed = self.place_replica(id, stored.offer.clone()).await;
        placed.is_ok_and(|placed| !stored.keeps_storages_in(&placed))
    }

    /// Checks that `host` can take the instance's disks on the storages that a user has chosen.
    pub(super) async fn check_chosen_storages(
        &self,
        record: &InstanceRecord,
        host: Uuid,
        chosen: &[Option<String>],
    ) -> Result<(), ReplicationError> {
        if chosen.iter().all(Option::is_none) {
            return Ok(());
        }

        let peer = self.client(host)?.snapshot(&RequestContext::generate()).await?;
        let own = self.instances.admission.storage_usage().await;
        let Some(reason) = find_obstacle(&record.spec.disks, chosen, &own, &peer) else {
            return Ok(());
        };
        Err(storage_refusal(record, &self.host_name(host), &reason))
    }
}

pub(super) fn storage_refusal(record: &InstanceRecord, host: &str, reason: &str) -> ReplicationError {
    let message = format!(
        "cannot choose the storage of {} on {host}: {reason}",
        record.spec.name
    );
    ReplicationError::Refused(ApiError::new(ErrorCode::InvalidName, message).with("field", "storages"))
}

fn find_obstacle(
    disks: &[DiskSpec],
    chosen: &[Option<String>],
    own: &[Storage],
    peer: &HostSnapshot,
) -> Option<String> {
    let storages = &peer.usage.storages;
    for (index, name) in chosen.iter().enumerate() {
        let Some(name) = name else { continue };
        let Some(disk) = disks.get(index) else {
            return Some(format!("the instance has no disk {index}; the first disk is 0"));
        };

        let source = own
            .iter()
            .find(|storage| Some(&storage.name) == disk.storage.as_ref());
        if let Some(shared) = storages
            .iter()
            .find(|storage| Some(storage.id) == source.map(|source| source.id))
        {
            if shared.name == *name {
                continue;
            }
            return Some(format!(
                "disk {index} stays on {}, which both hosts share; use `millpondctl hardware move-disk`",
                shared.name
            ));
        }

        let Some(name) = parse_name(name) else { continue };
        let Some(target) = storages.iter().find(|storage| storage.name == name) else {
            return Some(format!("it has no storage named {name:?}"));
        };
        if let Some(problem) = &target.problem {
            return Some(format!("{name} is unavailable: {problem}"));
        }
        if target.kind == StorageKind::Ceph {
            return Some(format!("{name} is on Ceph; use `millpondctl hardware move-disk`"));
        }
    }
    None
}

impl super::ReplicaStore {
    /// Takes the space that all replicas but `except` would need in addition to grow to their size. Blocks.
    fn reserve_growth(&self, mut chooser: StorageChooser, except: Uuid) -> StorageChooser {
        for replica in self
            .list()
            .iter()
            .filter(|replica| replica.id != except && !replica.is_deleted)
        {
            for (storage, size) in self.occupied(replica.id) {
                chooser.release(storage.as_deref(), size);
            }
            for (disk, storage) in replica.spec.disks.iter().zip(&replica.storages) {
                chooser.reserve(parse_name(storage), disk.size_mib);
            }
        }
        chooser
    }

    /// Returns the space that a replica, complete or not, takes on the local disk and on each available storage. Blocks.
    pub(super) fn occupied(&self, id: Uuid) -> BTreeMap<Option<String>, Mib> {
        let dir = self.dir(id);
        let on_local_disk = Mib::floor_from_bytes(crate::storage::disks::exclusive_bytes(&dir));

        let on_pools = self.files.occupied_on_pools(&dir).into_iter();
        let on_pools = on_pools.map(|(storage, size)| (Some(storage), size));
        on_pools.chain([(None, on_local_disk)]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(local_disk: u32, ssd: u32) -> StorageChooser {
        let ssd = serde_json::json!({
            "id": Uuid::nil(), "name": "ssd", "path": "/mnt", "state": "ready", "is_local": true,
            "total_mib": ssd, "promised_mib": 0, "free_mib": ssd, "available_mib": ssd,
        });
        StorageChooser::new(Mib(local_disk), &[serde_json::from_value(ssd).unwrap()])
    }

    #[test]
    fn stored_disk_moves_only_to_where_it_can_grow() {
        let disks = [DiskSpec {
            storage: Some("ssd".to_owned()),
            ..DiskSpec::new(Mib(100))
        }];
        let needs = ReplicaNeeds {
            disks: &disks,
            current: BTreeMap::from([(0, None)]),
            ..ReplicaNeeds::default()
        };

        assert_eq!(needs.assign(&host(100, 500)), [None]);
        assert_eq!(needs.assign(&host(99, 500)), [Some("ssd".to_owned())]);
        assert_eq!(needs.assign(&host(50, 99)), [None]);
    }

    #[test]
    fn required_storage_wins_over_the_current_one_and_over_room() {
        let disks = [DiskSpec::new(Mib(100)), DiskSpec::new(Mib(100))];
        let needs = ReplicaNeeds {
            disks: &disks,
            required: BTreeMap::from([(0, Some("ssd"))]),
            current: BTreeMap::from([(0, None)]),
        };

        assert_eq!(needs.assign(&host(500, 10)), [Some("ssd".to_owned()), None]);
    }
}
