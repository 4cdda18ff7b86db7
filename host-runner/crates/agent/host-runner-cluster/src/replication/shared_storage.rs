//! Replication and failover of disks on shared storage.
//!
//! A replica of such a disk is a set of hard links on the same storage pool. After a host failure, the new
//! owner starts from the disks as the old owner left them, using the manifest that the old owner
//! [published](super::publisher) next to them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::{DiskSpec, Mib, ReplicaOffer, SharedFiles};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::replica_metadata::ReplicaMetadata;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::db::InstanceRecord;
use crate::state::manifest::InstanceManifest;
use crate::storage::disks::Disk;
use crate::storage::pools::instance_disk_dir;
use crate::sys::fs::{FileError, file_error};

/// Key of the [`SharedDisks`] list in an offer's `instance`. It is nested there because older agents reject
/// unknown members of the offer itself.
pub const SHARED_DISKS_KEY: &str = "shared_disks";

/// The disks of an instance that are on one storage pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedDisks {
    /// Their positions among the instance's disks.
    pub indexes: Vec<usize>,
    /// The location of their files.
    pub files: SharedFiles,
}

/// Lists the disks that another host may be able to reach through shared storage. `paths` are the offered
/// files.
pub fn find_shared_disks(
    files: &InstanceFiles,
    record: &InstanceRecord,
    paths: &BTreeMap<String, PathBuf>,
) -> Vec<SharedDisks> {
    let mut by_storage = BTreeMap::new();
    for (index, disk) in record.spec.disks.iter().enumerate() {
        let Some((storage, dir_name, dir)) = files.locate_on_storage(record.id, disk) else {
            continue;
        };
        let relative = |(name, path): (&String, &PathBuf)| {
            Some((name.clone(), path.strip_prefix(&dir).ok()?.to_str()?.to_owned()))
        };
        let group = by_storage.entry(storage).or_insert_with(|| SharedDisks {
            indexes: Vec::new(),
            files: SharedFiles {
                storage,
                folder: dir_name,
                paths: paths.iter().filter_map(relative).collect(),
            },
        });
        group.indexes.push(index);
    }
    by_storage.into_values().collect()
}

/// Reads the shared disks from an offer. Older agents name a storage pool only if all disks are on it.
pub fn offered_shared_disks(offer: &ReplicaOffer) -> Vec<SharedDisks> {
    if let Some(files) = offer.shared.clone() {
        let indexes = (0..offer.sealed.len()).collect();
        return vec![SharedDisks { indexes, files }];
    }
    let listed = offer.instance.get(SHARED_DISKS_KEY).cloned();
    listed
        .and_then(|list| serde_json::from_value(list).ok())
        .unwrap_or_default()
}

/// Writes the shared disks into an offer, in the older format if possible.
pub fn set_offered_shared_disks(offer: &mut ReplicaOffer, groups: &[SharedDisks]) {
    let Some(instance) = offer.instance.as_object_mut() else {
        return;
    };
    instance.remove(SHARED_DISKS_KEY);
    offer.shared = match groups {
        [] => None,
        [all] if all.indexes.len() == offer.sealed.len() => Some(all.files.clone()),
        partial => {
            instance.insert(SHARED_DISKS_KEY.to_owned(), serde_json::json!(partial));
            None
        }
    };
}

/// Returns the owner's directory on shared storage, or `None` if this host cannot use the pool or the name is
/// not one that an agent generates.
pub fn find_owner_dir(files: &InstanceFiles, shared: &SharedFiles) -> Option<PathBuf> {
    let (id, suffix) = shared.folder.split_at_checked(36)?;
    let is_valid_suffix = suffix.len() == 9
        && suffix.starts_with('-')
        && suffix.bytes().skip(1).all(|byte| byte.is_ascii_hexdigit());
    let is_valid = Uuid::parse_str(id).is_ok() && is_valid_suffix;
    let storage = files.shared_pool_name(shared.storage).filter(|_| is_valid)?;
    Some(instance_disk_dir(
        &files.storages().data_dir(&storage).ok()?,
        &shared.folder,
    ))
}

/// The disks that a failed owner left on shared storage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentDisks {
    /// The owner's directory for each such disk, by disk index.
    pub dirs: BTreeMap<usize, PathBuf>,
    /// Whether these are all the instance's disks, so that every write survives.
    pub is_complete: bool,
    /// Whether the replica's own disks come from its mirror instead of its checkpoint.
    pub uses_mirror: bool,
}

/// Updates `record`, which was built from a replica, with the state that its failed owner left on shared
/// storage. Blocks.
///
/// # Errors
/// Fails if a storage pool is unavailable, rather than falling back to the replica's older disks.
pub fn adopt_current_state(
    files: &InstanceFiles,
    metadata: &ReplicaMetadata,
    record: &mut InstanceRecord,
) -> Result<CurrentDisks, FileError> {
    let mut locations = Vec::new();
    for group in offered_shared_disks(&metadata.offer) {
        let found = find_owner_dir(files, &group.files).zip(files.shared_pool_name(group.files.storage));
        // Checked after the lookup, because the storage may have failed during it.
        files.check_shared_pool_available(group.files.storage)?;
        if let Some((dir, storage)) = found
            && dir.try_exists().map_err(file_error("access", &dir))?
        {
            locations.push((dir, storage));
        }
    }
    Ok(merge_current_state(record, &locations))
}

/// Merges the owner's published manifest and disk files into `record`. `locations` pairs each of the owner's
/// directories with this host's name for its storage pool.
fn merge_current_state(record: &mut InstanceRecord, locations: &[(PathBuf, String)]) -> CurrentDisks {
    let replicated = record.spec.disks.clone();
    let replicated_layer = record.container_layer();
    let published = locations
        .iter()
        .filter_map(|(dir, _)| read_published(dir, record));
    let published = published.max_by_key(|published| published.generation);
    let was_rolled_back = published.as_ref().is_some_and(|owner| {
        owner.intent.rollback_to.is_some() || owner.intent.lineage.branch() != record.intent.lineage.branch()
    });

    if let Some(published) = &published {
        record.generation = published.generation;
        record.spec.clone_from(&published.spec);
        record.macs.clone_from(&published.macs);
        record.hardware.clone_from(&published.hardware);
    }

    // The files are authoritative: the owner may have failed before publishing a change.
    let listed = record.spec.disks.len();
    let mut dirs = BTreeMap::new();
    for index in 0.. {
        let found = locations.iter().find_map(|(dir, storage)| {
            let top = Disk::in_dir(dir, index).top().ok()?;
            Some((dir, storage, Mib::floor_from_bytes(top.virtual_size)))
        });
        if index >= listed {
            let Some((_, _, size)) = found else { break };
            record.spec.disks.push(DiskSpec::new(size));
        }
        let Some(disk) = record.spec.disks.get_mut(index) else {
            break;
        };
        if let Some((dir, storage, size)) = found {
            (disk.storage, disk.size_mib) = (Some(storage.clone()), disk.size_mib.max(size));
            dirs.insert(index, dir.clone());
        } else {
            disk.storage = replicated.get(index).and_then(|disk| disk.storage.clone());
        }
    }

    if !dirs.contains_key(&0) {
        // A container's files are on the replica's first disk, and its init discards them under another name.
        record.set_container_layer(replicated_layer);
    }

    if record.spec.disks.len() > replicated.len() {
        // A new disk that is not on shared storage is recreated empty.
        record.intent.disks_before = Some(replicated);
    }

    let is_complete = !dirs.is_empty() && dirs.len() == record.spec.disks.len();
    // The published snapshots need their layers on every disk, and the replica's own disks may lack them.
    if let Some(published) = published.filter(|_| is_complete) {
        let is_present = |(index, layer): (usize, &String)| {
            (dirs.get(&index)).is_some_and(|dir| Disk::in_dir(dir, index).chain_of_layer(layer).is_ok())
        };
        record.snapshots = published.snapshots;
        record.snapshots.retain(|snapshot| {
            snapshot.is_user_snapshot() && snapshot.layers.iter().enumerate().all(is_present)
        });
        for snapshot in &mut record.snapshots {
            // Saved memory was local to the failed host.
            snapshot.info.memory_mib = None;
        }
    }
    CurrentDisks {
        dirs,
        // A rollback that the replica has not heard of has discarded writes, so the failover must start a branch.
        is_complete: is_complete && !was_rolled_back,
        uses_mirror: false,
    }
}

/// Reads the manifest in an owner's directory, if it is for this instance and no older than the replica's.
fn read_published(dir: &Path, record: &InstanceRecord) -> Option<InstanceRecord> {
    let published = InstanceManifest::read(dir)?.into_record()?;
    let is_current = (published.id, published.created_at) == (record.id, record.created_at)
        && published.generation >= record.generation
        && published.spec.disks.len() >= record.spec.disks.len();
    is_current.then_some(published)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    fn create_disk(dir: &Path, name: &str, size: Mib) {
        std::fs::File::create(dir.join(name))
            .unwrap()
            .set_len(size.bytes())
            .unwrap();
    }

    fn layout(record: &InstanceRecord) -> Vec<(u32, Option<&str>)> {
        let disks = record.spec.disks.iter();
        disks
            .map(|disk| (disk.size_mib.0, disk.storage.as_deref()))
            .collect()
    }

    #[test]
    fn unpublished_disk_changes_are_detected_from_files() {
        let nas = tempfile::tempdir().unwrap();
        create_disk(nas.path(), "disk.raw", Mib(128));
        create_disk(nas.path(), "disk-2.raw", Mib(32));
        let mut replica = record(512, 64);
        let current = merge_current_state(&mut replica, &[(nas.path().to_owned(), "nas".to_owned())]);
        assert_eq!(layout(&replica), [(128, Some("nas")), (32, Some("nas"))]);
        assert!(current.is_complete);
    }

    #[test]
    fn disks_that_were_rolled_back_since_the_replication_lack_writes() {
        let nas = tempfile::tempdir().unwrap();
        create_disk(nas.path(), "disk.raw", Mib(64));
        let replica = record(512, 64);
        let is_complete = |owner: &InstanceRecord| {
            InstanceManifest::from_record(owner).write(nas.path()).unwrap();
            let locations = [(nas.path().to_owned(), "nas".to_owned())];
            merge_current_state(&mut replica.clone(), &locations).is_complete
        };

        let mut owner = replica.clone();
        assert!(is_complete(&owner));

        let lineage = &mut owner.intent.lineage;
        lineage.record_rollback(Uuid::now_v7(), api::Timestamp::default());
        assert!(!is_complete(&owner));
    }

    #[test]
    fn container_uses_the_layer_that_its_first_disk_has() {
        for (shared_disk, layer) in [("disk.raw", "published"), ("disk-2.raw", "replicated")] {
            let nas = tempfile::tempdir().unwrap();
            let mut replica = record(512, 64);
            "nginx:1".clone_into(&mut replica.spec.image);
            replica.spec.disks.push(DiskSpec::new(Mib(32)));
            replica.set_container_layer(Some("published".to_owned()));
            InstanceManifest::from_record(&replica).write(nas.path()).unwrap();
            replica.set_container_layer(Some("replicated".to_owned()));
            create_disk(nas.path(), shared_disk, Mib(64));

            merge_current_state(&mut replica, &[(nas.path().to_owned(), "nas".to_owned())]);
            assert_eq!(replica.container_layer().as_deref(), Some(layer));
        }
    }

    #[test]
    fn published_spec_applies_and_local_disks_lose_writes() {
        let nas = tempfile::tempdir().unwrap();
        let mut replica = record(512, 64);
        let mut owner = replica.clone();
        (owner.generation, owner.spec.memory_mib) = (replica.generation + 1, Mib(1024));
        owner.spec.disks.push(DiskSpec {
            storage: Some("filer".to_owned()),
            ..DiskSpec::new(Mib(32))
        });
        InstanceManifest::from_record(&owner).write(nas.path()).unwrap();
        create_disk(nas.path(), "disk-2.raw", Mib(32));
        let current = merge_current_state(&mut replica, &[(nas.path().to_owned(), "nas".to_owned())]);
        assert_eq!(
            (replica.generation, replica.spec.memory_mib),
            (owner.generation, Mib(1024))
        );
        assert_eq!(layout(&replica), [(64, None), (32, Some("nas"))]);
        assert!(!current.is_complete);
    }
}
