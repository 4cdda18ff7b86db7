//! On-disk layout of a replica: each disk is in a directory on its storage pool, and all other files are in
//! the replica's own directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use api::ReplicaOffer;

use super::replica_metadata::{MEMORY_SIDECAR, ReplicaMetadata};
use crate::hypervisor::instance_dir::{InstanceFiles, SIDECAR_PREFIX};
use crate::state::device_name::device_name;
use crate::storage::disks::{self, Disk, DiskFile};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, sync_dir};

/// Marks a partially received file. The boot ID follows it, because a partial file left by a power failure
/// may have spurious holes and must not be resumed.
pub const PARTIAL_FILE_MARKER: &str = ".part-";

/// The directories of one replica.
#[derive(Debug, Clone)]
pub struct ReplicaLayout {
    /// The replica's own directory.
    pub dir: PathBuf,
    /// The directory of each disk.
    disk_dirs: Vec<PathBuf>,
}

impl ReplicaLayout {
    /// Finds or creates the directories for disks on `storages`, in which `None` means the replica's own
    /// directory. A disk on Ceph has no directory of its own.
    ///
    /// # Errors
    /// Fails if a storage pool is unavailable.
    pub fn create(
        files: &InstanceFiles,
        id: uuid::Uuid,
        storages: &[Option<String>],
    ) -> Result<Self, FileError> {
        let disk_dirs = storages
            .iter()
            .map(|storage| storage.as_deref().filter(|name| !files.storages().is_ceph(name)))
            .map(|storage| files.ensure_replica_disk_dir(id, storage));
        Ok(Self {
            dir: files.ensure_replica_disk_dir(id, None)?,
            disk_dirs: disk_dirs.collect::<Result<_, _>>()?,
        })
    }

    /// Returns a disk's directory. Image files go in that of the first disk.
    pub fn disk_dir(&self, index: usize) -> &Path {
        self.disk_dirs.get(index).unwrap_or(&self.dir)
    }

    /// Returns the disk at `index`.
    pub fn disk(&self, index: usize) -> Disk {
        Disk::in_dir(self.disk_dir(index), index)
    }

    /// Returns the directories that need an offered file. Disks on different storages can share a layer.
    pub fn dirs_for(&self, offer: &ReplicaOffer, name: &str) -> BTreeSet<PathBuf> {
        if !disks::is_immutable_layer(name) {
            return BTreeSet::from([self.dir.clone()]);
        }

        let dirs = disks_with_file(offer, name)
            .into_iter()
            .map(|index| self.disk_dir(index));
        dirs.map(Path::to_owned).collect()
    }

    /// Lists the offered files that are missing, each with its target directory. Files found in `local` are
    /// hard-linked instead.
    ///
    /// Lower layers come first, so a host that has a layer also has every layer below it.
    pub fn find_missing<'a>(
        &'a self,
        offer: &'a ReplicaOffer,
        local: &BTreeMap<String, PathBuf>,
    ) -> Vec<(&'a str, &'a Path)> {
        let is_missing = |name: &str, dir: &Path| {
            let path = dir.join(name);
            !path.exists()
                && !local
                    .get(name)
                    .is_some_and(|source| disks::try_hard_link(source, &path))
        };

        let mut missing = Vec::new();
        for (index, chain) in chains_by_disk(offer) {
            let (disk, dir) = (self.disk(index), self.disk_dir(index));
            let incomplete: Vec<_> = chain
                .iter()
                .take_while(|name| disk.chain_of_layer(name).is_err())
                .collect();
            let absent = incomplete.into_iter().rev().filter(|name| is_missing(name, dir));
            missing.extend(absent.map(|name| (name.as_str(), dir)));
        }

        let sidecars = offer.beside.values().filter(|name| is_missing(name, &self.dir));
        missing.extend(sidecars.map(|name| (name.as_str(), self.dir.as_path())));

        let image_dir = self.disk_dir(0);
        let image = offer.images().flat_map(|image| &image.files);
        let image = image.filter(|name| !local.contains_key(*name) && !image_dir.join(name).exists());
        missing.extend(image.map(|name| (name.as_str(), image_dir)));

        // A file needed in two directories is requested for the second one with the next offer.
        let mut requested = BTreeSet::new();
        missing.retain(|(name, _)| requested.insert(*name));
        missing
    }

    /// Creates an empty top layer over each disk's checkpoint.
    ///
    /// # Errors
    /// Fails if a layer of the checkpoint or of a snapshot is missing.
    pub fn reset_top_layers(&self, metadata: &ReplicaMetadata) -> Result<(), FileError> {
        self.needed_files(metadata)?;
        let mut layers = metadata.file_layers();
        layers.try_for_each(|(index, layers)| self.disk(index).reset_to_layer(layers))
    }

    /// Removes files that the replica no longer needs, including those in `former_dirs`, its disks' previous
    /// locations.
    pub fn prune(
        &self,
        metadata: &ReplicaMetadata,
        former_dirs: impl IntoIterator<Item = PathBuf>,
    ) -> Result<(), FileError> {
        // Fails if a retained chain cannot be read, so nothing is removed on the strength of an incomplete
        // list.
        let needed = self.needed_files(metadata)?;
        let current_dirs = self.disk_dirs.iter().chain([&self.dir]).cloned();
        for dir in current_dirs.chain(former_dirs).collect::<BTreeSet<_>>() {
            for entry in fs::read_dir(&dir).map_err(file_error("read", &dir))?.flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                let is_data = disks::is_immutable_layer(&name)
                    || name.starts_with(SIDECAR_PREFIX)
                    || name.starts_with(MEMORY_SIDECAR);
                let is_former_top = (0..self.disk_dirs.len()).any(|index| {
                    let suffix = name.strip_prefix(&device_name("disk", index));
                    self.disk_dir(index) != dir && matches!(suffix, Some(".qcow2" | ".mirror.qcow2"))
                });
                if name.contains(PARTIAL_FILE_MARKER)
                    || is_former_top
                    || (is_data && !needed.contains(&entry.path()))
                {
                    remove_file_if_exists(&entry.path())?;
                }
            }
            sync_dir(&dir)?;
        }
        Ok(())
    }

    fn needed_files(&self, metadata: &ReplicaMetadata) -> Result<BTreeSet<PathBuf>, FileError> {
        let mut needed: BTreeSet<PathBuf> = metadata
            .offer
            .beside
            .values()
            .map(|name| self.dir.join(name))
            .collect();
        for (index, layers) in metadata.retained_layers().iter().enumerate() {
            for layer in layers {
                let chain = self.disk(index).outline_of_layer(layer)?.files;
                needed.extend(chain.into_iter().map(|file: DiskFile| file.path));
            }
        }
        Ok(needed)
    }
}

/// Returns the indexes of the disks whose directory holds an offered file. An image's files go with the first disk.
pub fn disks_with_file(offer: &ReplicaOffer, name: &str) -> BTreeSet<usize> {
    let has_file = |files: &Vec<String>| files.iter().any(|file| file == name);
    let chains = chains_by_disk(offer).filter(|(_, chain)| has_file(chain));
    let mut indexes: BTreeSet<usize> = chains.map(|(index, _)| index).collect();

    if indexes.is_empty() || offer.images().any(|image| has_file(&image.files)) {
        indexes.insert(0);
    }
    indexes
}

/// Pairs each of an offer's layer chains with its disk index. For each disk, an offer lists the snapshots'
/// chains first and the checkpoint's last.
fn chains_by_disk(offer: &ReplicaOffer) -> impl Iterator<Item = (usize, &Vec<String>)> {
    let last_chain_of = |layer| {
        offer
            .chains
            .iter()
            .rposition(|chain| chain.first() == Some(layer))
    };
    let ends: Vec<Option<usize>> = offer.sealed.iter().map(last_chain_of).collect();
    offer
        .chains
        .iter()
        .enumerate()
        .filter_map(move |(position, chain)| {
            let index = ends
                .iter()
                .position(|end| end.is_some_and(|end| position <= end))?;
            Some((index, chain))
        })
}
