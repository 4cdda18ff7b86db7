//! Converts disks between RBD images and the layer files of a backup, which must be restorable without Ceph.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use api::{Mib, OfferedFile};
use uuid::Uuid;

use super::ceph_disks::set_offered_ceph_disks;
use super::replica_layout::ReplicaLayout;
use super::replica_store::ReplicaStore;
use super::transfer::PinnedCheckpoint;
use super::{ReplicationError, invalid_manifest};
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::storage::disks::{Disk, LayerFormat};
use crate::storage::rbd::{CURRENT_LAYER, RbdVolume};
use crate::storage::volume::Volume as _;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};
use crate::sys::sparse::ProgressCallback;

/// Temporary file for a disk whose layers are merged before the upload.
const FLATTENED_FILE: &str = "flattened.new";

/// Returns the progress of a series of `count` steps, of which the one at `position` has reached `percent`.
fn overall_percent(position: usize, count: usize, percent: u8) -> u8 {
    u8::try_from((position * 100 + usize::from(percent)) / count.max(1)).unwrap_or(100)
}

impl PinnedCheckpoint {
    /// Replaces each of the `volumes` with a local copy of its snapshot. The checkpoint must have no user
    /// snapshots, so that it has one chain per disk. Blocks.
    pub(super) fn export_ceph_disks(
        &mut self,
        volumes: &[(usize, RbdVolume)],
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), ReplicationError> {
        for (position, (index, volume)) in volumes.iter().enumerate() {
            let layer = self.offer.sealed.get(*index).ok_or_else(invalid_manifest)?;
            let pinned = volume.pin(Some(layer.as_str()))?;
            let fetched =
                pinned.fetch(&mut |percent| on_progress(overall_percent(position, volumes.len(), percent)));
            if fetched.as_ref().is_err_and(FileError::is_disk_full) {
                return Err(ReplicationError::NoSpaceForExport {
                    storage: volume.storage().name.clone(),
                });
            }
            fetched?;
            let copy = pinned.files.first().ok_or_else(invalid_manifest)?;
            let metadata = fs::metadata(&copy.path).map_err(file_error("stat", &copy.path))?;
            let name = format!("layer-{}.{}", Uuid::now_v7(), copy.format.as_str());
            let offer = &mut self.offer;
            offer.files.push(OfferedFile {
                name: name.clone(),
                size_mib: Mib::ceil_from_bytes(metadata.blocks().saturating_mul(512)),
                stamp: format!("{:x}", metadata.mtime()),
            });
            offer
                .chains
                .insert((*index).min(offer.chains.len()), vec![name.clone()]);
            if let Some(sealed) = offer.sealed.get_mut(*index) {
                sealed.clone_from(&name);
            }
            self.files.insert(name, copy.path.clone());
            self.exports.push(pinned);
        }
        set_offered_ceph_disks(&mut self.offer, &[]);
        Ok(())
    }
}

impl ReplicaStore {
    /// Uploads disks of an unpacked backup to the Ceph `storages`, by disk index, and deletes their files and
    /// the backup's snapshots. The caller must hold the replica's lock, and remove the replica after a failure.
    /// Blocks.
    pub fn upload_to_ceph(
        &self,
        files: &InstanceFiles,
        id: Uuid,
        storages: &BTreeMap<usize, String>,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), ReplicationError> {
        let mut metadata = self.get(id).ok_or(ReplicationError::NoReplica { id })?;
        let layout = ReplicaLayout::create(files, id, &metadata.storages)?;
        for (position, (index, storage)) in storages.iter().enumerate() {
            let volume = files.rbd_volume(&layout.dir, *index, storage);
            let slots = (metadata.offer.sealed.get_mut(*index)).zip(metadata.storages.get_mut(*index));
            let (volume, (layer, location)) = volume.zip(slots).ok_or_else(invalid_manifest)?;
            let on_progress = &mut |percent| on_progress(overall_percent(position, storages.len(), percent));
            upload(&layout, *index, layer, &volume, on_progress)?;
            layout.disk(*index).remove(&BTreeSet::new())?;
            (*layer, *location) = (CURRENT_LAYER.to_owned(), Some(storage.clone()));
        }
        let mut manifest = metadata.manifest().ok_or_else(invalid_manifest)?;
        manifest.snapshots.clear();
        metadata.offer.instance = serde_json::to_value(manifest).map_err(|_| invalid_manifest())?;
        self.save(id, &metadata)?;
        Ok(layout.prune(&metadata, [])?)
    }
}

fn upload(
    layout: &ReplicaLayout,
    index: usize,
    layer: &str,
    volume: &RbdVolume,
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    let chain = layout.disk(index).chain_of_layer(layer)?;
    if let [only] = chain.as_slice()
        && only.format == LayerFormat::Raw
    {
        return volume.import(&only.path, on_progress);
    }
    let flattened = layout.disk_dir(index).join(FLATTENED_FILE);
    Disk::flatten(&chain, &flattened, &mut |percent| on_progress(percent / 2))?;
    volume.import(&flattened, &mut |percent| on_progress(50 + percent / 2))?;
    remove_file_if_exists(&flattened)
}
