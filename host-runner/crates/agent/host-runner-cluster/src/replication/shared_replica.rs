//! A *shared replica* is the disks of an instance that are all on shared storage, with what their owner publishes beside
//! them. Any host that reaches the storage can promote it, so it needs no replication.
//!
//! ```text
//! instances/ID-NUMBER/takeover/offer.json    an offer whose disks are the current ones
//!                     takeover/NAME          its sidecar and image files
//!                     successor.json         the claim of the host that has taken the disks
//! ```
//!
//! The files are in the directory of the first disk. Every function here blocks, and the storage may hang.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use api::{OwnershipClaim, ReplicaOffer, StorageKind};
use uuid::Uuid;

use super::images::CheckpointImages;
use super::replica_metadata::ReplicaMetadata;
use super::replica_placement::shared_storages;
use super::replica_store::{ReplicaStore, SIDECAR_FILES, check_names};
use super::shared_storage::{
    find_owner_dir, find_shared_disks, offered_shared_disks, set_offered_shared_disks,
};
use super::transfer::sidecar_file_name;
use super::{LocalFiles, ReplicationError};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::images::ImageStore;
use crate::state::db::InstanceRecord;
use crate::state::manifest::InstanceManifest;
use crate::storage::disks::{PIN_DIR_PREFIX, try_hard_link};
use crate::storage::pools::{StorageStatus, list_instance_disk_dirs};
use crate::storage::rbd::CURRENT_LAYER;
use crate::sys::clock::now;
use crate::sys::fs::{
    FileError, create_private_dir, file_error, remove_dir_if_exists, remove_file_if_exists, sync_dir,
    write_atomic,
};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const TAKEOVER_DIR: &str = "takeover";
const OFFER_FILE: &str = "offer.json";
const SUCCESSOR_FILE: &str = "successor.json";

/// Returns the storages of an instance's disks, if other computers may reach all of them.
pub fn shareable_storages<'a>(
    record: &InstanceRecord,
    storages: &'a [StorageStatus],
) -> Option<Vec<&'a StorageStatus>> {
    let find = |name: &String| storages.iter().find(|storage| storage.name == *name);
    let found = record
        .spec
        .disks
        .iter()
        .map(|disk| find(disk.storage.as_ref()?).filter(|storage| !storage.is_local));

    found
        .collect::<Option<Vec<_>>>()
        .filter(|found| !found.is_empty())
}

/// Returns whether another host could continue the instance from its disks, and should.
pub fn has_shared_replica(record: &InstanceRecord, storages: &[StorageStatus]) -> bool {
    let is_directory = |storage: &&StorageStatus| storage.backend.kind() != StorageKind::Ceph;
    let is_shared = shareable_storages(record, storages).is_some_and(|found| found.iter().all(is_directory));

    is_shared && record.is_resident() && record.has_own_data() && !record.is_restoring()
}

fn offer_file(owner_dir: &Path) -> StateFile<ReplicaOffer> {
    let path = owner_dir.join(TAKEOVER_DIR).join(OFFER_FILE);
    StateFile::declare(path, 1, OnCorruption::Discard, BackupClass::InstanceData)
}

fn successor_file(path: PathBuf) -> StateFile<OwnershipClaim> {
    let remedy = "remove the file if no other host runs the instance";
    StateFile::declare(path, 1, OnCorruption::Fail { remedy }, BackupClass::InstanceData)
}

/// Publishes what another host needs besides the disks in `owner_dir`, which is on `storage`.
pub fn publish(
    (files, images): (&InstanceFiles, &ImageStore),
    record: &InstanceRecord,
    host: Uuid,
    (storage, owner_dir): (&str, &Path),
) -> Result<(), FileError> {
    let dir = owner_dir.join(TAKEOVER_DIR);
    create_private_dir(&dir)?;

    let mut beside = BTreeMap::new();
    for name in SIDECAR_FILES {
        let Ok(bytes) = fs::read(files.state_dir(record.id).join(name)) else {
            continue;
        };
        let file = sidecar_file_name(&bytes);
        if !dir.join(&file).exists() {
            write_atomic(&dir.join(&file), &bytes)?;
        }
        beside.insert(name.to_owned(), file);
    }

    // The storage keeps one copy of an image's file, for as long as any instance links to it.
    let images = CheckpointImages::collect(images, record);
    for (name, stored) in images.files.iter().filter(|(name, _)| !dir.join(name).exists()) {
        let copy = (files.storages()).ensure_image(storage, stored, &mut |_| ControlFlow::Continue(()))?;
        fs::hard_link(&copy, dir.join(name)).map_err(file_error("link", &copy))?;
    }

    let manifest = serde_json::to_value(InstanceManifest::from_record(record));
    let mut offer = ReplicaOffer {
        from: host,
        taken_at: now(),
        instance: manifest.map_err(|err| file_error("serialize the manifest in", &dir)(err.into()))?,
        sealed: vec![CURRENT_LAYER.to_owned(); record.spec.disks.len()],
        chains: Vec::new(),
        files: Vec::new(),
        beside,
        image: images.current,
        snapshot_images: images.of_snapshots,
        runs_there: false,
        shared: None,
    };
    set_offered_shared_disks(&mut offer, &find_shared_disks(files, record, &BTreeMap::new()));

    // The offer comes after its files, and those of the previous one go last.
    offer_file(owner_dir).save(&offer)?;
    let names = offer.beside.values().chain(images.files.keys());
    let needed: BTreeSet<&str> = names.map(String::as_str).chain([OFFER_FILE]).collect();
    for entry in fs::read_dir(&dir).map_err(file_error("read", &dir))?.flatten() {
        if !needed.contains(entry.file_name().to_string_lossy().as_ref()) {
            remove_file_if_exists(&entry.path())?;
        }
    }
    Ok(())
}

/// Reverts [`publish`].
pub fn withdraw(owner_dir: &Path) -> Result<(), FileError> {
    remove_dir_if_exists(&owner_dir.join(TAKEOVER_DIR))
}

/// Returns the shared replicas of the instances that `is_wanted` selects, of which this host reaches every disk. Those
/// of former owners are among them.
pub fn list(files: &InstanceFiles, is_wanted: impl Fn(Uuid) -> bool) -> Vec<ReplicaMetadata> {
    let storages = files.storages().list();
    let data_dirs = storages
        .iter()
        .filter_map(|storage| files.storages().data_dir(&storage.name).ok());

    let read = |(id, owner_dir): (Uuid, PathBuf)| {
        let mut offer = offer_file(&owner_dir).load_or_log()?;
        // The disks have every write so far.
        offer.taken_at = now();

        let storages: Vec<_> = shared_storages(files, &offer)
            .ok()?
            .into_values()
            .map(Some)
            .collect();
        let metadata = ReplicaMetadata::new(offer, storages);
        let is_complete = metadata.is_shared() && metadata.storages.len() == metadata.offer.sealed.len();
        (is_complete && metadata.manifest()?.id == id).then_some(metadata)
    };
    data_dirs
        .flat_map(|data_dir| list_instance_disk_dirs(&data_dir))
        .filter(|(id, _)| is_wanted(*id))
        .filter_map(read)
        .collect()
}

impl ReplicaStore {
    /// Prepares the directory from which a shared replica is promoted. The caller must hold the replica's lock.
    pub(super) fn stage_shared(
        &self,
        id: Uuid,
        offer: &ReplicaOffer,
        storages: &[Option<String>],
        local_files: &LocalFiles,
    ) -> Result<(), ReplicationError> {
        // The names become paths below.
        let image_files = || offer.images().flat_map(|image| &image.files);
        check_names(offer.beside.values().chain(image_files()))?;
        check_names_of_sidecars(offer)?;

        let first = offered_shared_disks(offer)
            .into_iter()
            .find(|group| group.indexes.contains(&0));
        let owner_dir = first.and_then(|group| find_owner_dir(&self.files, &group.files));
        let published = owner_dir
            .ok_or(ReplicationError::NoReplica { id })?
            .join(TAKEOVER_DIR);

        let layout = self.create_empty(id, storages)?;
        for file in offer.beside.values() {
            let from = published.join(file);
            fs::copy(&from, layout.dir.join(file)).map_err(file_error("copy", &from))?;
        }

        // The import may consume the files that it is given.
        let dir = layout.disk_dir(0);
        let links = tempfile::Builder::new().prefix(PIN_DIR_PREFIX).tempdir_in(dir);
        let links = links.map_err(file_error("create a directory in", dir))?;
        for name in image_files() {
            try_hard_link(&published.join(name), &links.path().join(name));
        }
        local_files.import_image(offer, links.path())
    }
}

fn check_names_of_sidecars(offer: &ReplicaOffer) -> Result<(), ReplicationError> {
    if offer
        .beside
        .keys()
        .all(|name| SIDECAR_FILES.contains(&name.as_str()))
    {
        return Ok(());
    }
    Err(ReplicationError::MalformedOffer {
        problem: "unknown sidecar file".to_owned(),
    })
}

/// Returns the claim of the host that has taken the disks in `owner_dir`.
pub fn read_successor(owner_dir: &Path) -> Result<Option<OwnershipClaim>, FileError> {
    // An NFS client remembers that a file is absent, until it opens the directory again.
    fs::read_dir(owner_dir).map_err(file_error("read", owner_dir))?;
    successor_file(owner_dir.join(SUCCESSOR_FILE)).load()
}

/// Claims the disks in `owner_dir`, or returns the claim of another host that came first.
pub fn claim_disks(owner_dir: &Path, claim: &OwnershipClaim) -> Result<Option<OwnershipClaim>, FileError> {
    // This host's own claim is that of an attempt which a crash has ended.
    if read_successor(owner_dir)?.is_some_and(|earlier| earlier.host == claim.host) {
        release_disks(owner_dir)?;
    }

    let staged = owner_dir.join(format!("{SUCCESSOR_FILE}.{}", claim.host));
    successor_file(staged.clone()).save(claim)?;

    // Unlike a rename, a link fails if the name exists, so one host wins.
    let path = owner_dir.join(SUCCESSOR_FILE);
    let linked = fs::hard_link(&staged, &path);
    remove_file_if_exists(&staged)?;
    match linked {
        Ok(()) => sync_dir(owner_dir).map(|()| None),
        Err(err) if err.kind() == ErrorKind::AlreadyExists => {
            let winner = read_successor(owner_dir)?;
            winner.ok_or_else(|| file_error("create", &path)(err)).map(Some)
        }
        Err(err) => Err(file_error("create", &path)(err)),
    }
}

/// Reverts [`claim_disks`].
pub fn release_disks(owner_dir: &Path) -> Result<(), FileError> {
    remove_file_if_exists(&owner_dir.join(SUCCESSOR_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim_of(host: u128, epoch: u32) -> OwnershipClaim {
        OwnershipClaim {
            instance: Uuid::nil(),
            created_at: api::Timestamp::default(),
            epoch,
            host: Uuid::from_u128(host),
        }
    }

    #[test]
    fn only_one_of_several_hosts_gets_the_disks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();

        let outcomes: Vec<_> = std::thread::scope(|scope| {
            let attempts =
                [1, 2, 3, 4].map(|host| scope.spawn(move || claim_disks(path, &claim_of(host, 1))));
            attempts.map(|attempt| attempt.join().unwrap().unwrap()).into()
        });

        let winner = read_successor(path).unwrap();
        assert_eq!(outcomes.iter().filter(|outcome| outcome.is_none()).count(), 1);
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == winner).count(), 3);
    }

    #[test]
    fn host_repeats_its_interrupted_claim_and_releases_it_for_others() {
        let dir = tempfile::tempdir().unwrap();
        claim_disks(dir.path(), &claim_of(1, 1)).unwrap();

        assert_eq!(claim_disks(dir.path(), &claim_of(1, 2)).unwrap(), None);
        assert_eq!(
            claim_disks(dir.path(), &claim_of(2, 3)).unwrap(),
            Some(claim_of(1, 2))
        );

        release_disks(dir.path()).unwrap();
        assert_eq!(claim_disks(dir.path(), &claim_of(2, 3)).unwrap(), None);
    }
}
