//! The files of an instance that is being restored. Every function here blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::begin::received_in;
use super::plan::StreamPlan;
use crate::BackupError;
use crate::compute::error::InstanceError;
use crate::hypervisor::instance_dir::{InstanceFiles, RESTORE_SOCKET_DIR};
use crate::images::ImageStore;
use crate::reading::BackupContents;
use crate::replication::ReplicationError;
use crate::state::db::InstanceRecord;
use crate::state::device_name::device_name;
use crate::storage::disks::{LayerSource, SourcedDisk, is_immutable_layer};
use crate::sys::fs::{FileError, file_error, remove_dir_if_exists, remove_file_if_exists};
use crate::sys::open_dir::OpenDir;
use crate::unpack::{Demand, Destination, PartialFile, Unpacking};

/// Disks by their names in QEMU.
type ServedDisks = BTreeMap<String, Arc<SourcedDisk>>;

/// The directories are open, because they move when the instance is deleted or replaced, and another can take their place.
#[derive(Debug)]
pub struct RestoreSite {
    pub dir: OpenDir,
    disk_dirs: Vec<OpenDir>,
    /// That of each file of the plan.
    destinations: Vec<Destination>,
    pub plan: StreamPlan,
}

fn damaged(reason: String) -> BackupError {
    BackupError::Damaged { reason }
}

impl RestoreSite {
    /// Returns `None` if nothing but the record is left of the restore `id`.
    pub fn open(
        files: &InstanceFiles,
        record: &InstanceRecord,
        id: Uuid,
    ) -> Result<Option<Self>, BackupError> {
        let dir = OpenDir::open(&files.state_dir(record.id))?;
        let Some(plan) = StreamPlan::load(dir.path())?.filter(|plan| plan.id == id) else {
            return Ok(None);
        };

        let disks = record.spec.disks.get(..plan.sealed.len()).unwrap_or_default();
        let volumes = files.volumes(record.id, disks)?;
        let disk_dirs = volumes.iter().map(|volume| OpenDir::open(volume.dir()));

        let mut destinations = Vec::new();
        for file in &plan.files {
            let volume = volumes.get(file.disk);
            let volume = volume.ok_or_else(|| damaged(format!("{} belongs to no disk", file.name)))?;
            destinations.push(Destination::new(volume.dir(), &file.name)?);
        }

        Ok(Some(Self {
            dir,
            disk_dirs: disk_dirs.collect::<Result<_, _>>()?,
            destinations,
            plan,
        }))
    }

    pub fn has_partial_files(&self) -> Result<bool, FileError> {
        let mut partial = self.destinations.iter().map(Destination::is_partial);
        partial.try_fold(false, |has_any, is_partial| Ok(has_any || is_partial?))
    }

    /// Opens the files that are not complete yet. Also returns the position of each in the plan.
    pub fn resume(
        &self,
        contents: &BackupContents,
        demand: &Arc<Demand>,
    ) -> Result<(Arc<Unpacking>, Vec<usize>), BackupError> {
        let (mut files, mut positions) = (Vec::new(), Vec::new());
        for (position, (planned, destination)) in self.plan.files.iter().zip(&self.destinations).enumerate() {
            if destination.is_partial()? {
                let source = contents.files.get(&planned.name);
                let source = source.ok_or_else(|| damaged(format!("the backup lacks {}", planned.name)))?;
                files.push(PartialFile::open(
                    destination.clone(),
                    source.clone(),
                    &planned.durable,
                )?);
                positions.push(position);
            }
        }
        Ok((Unpacking::new(files, demand), positions))
    }

    pub fn open_disks(&self, unpacking: &Arc<Unpacking>) -> Result<ServedDisks, BackupError> {
        let dirs = self.disk_dirs.iter().map(OpenDir::path);
        open_disks(self.plan.sealed.iter().zip(dirs), unpacking)
    }

    /// Gives the host the images, and removes all traces of the restore. Idempotent.
    pub fn clean_up(&self, images: &ImageStore) -> Result<(), BackupError> {
        let image_dir = self.disk_dirs.first().unwrap_or(&self.dir);
        for manifest in &self.plan.images {
            let imported = images.import_bundle(manifest, received_in(image_dir.path()));
            imported.map_err(|error| ReplicationError::from(InstanceError::from(error)))?;
        }

        for (planned, destination) in self.plan.files.iter().zip(&self.destinations) {
            if !planned.is_layer {
                remove_file_if_exists(&destination.path())?;
            }
        }
        remove_dir_if_exists(&self.dir.path().join(RESTORE_SOCKET_DIR))?;
        Ok(StreamPlan::remove(self.dir.path())?)
    }
}

/// Opens what is below each disk's top layer: the chain from its sealed layer, in its directory.
pub fn open_disks<'a>(
    sealed: impl Iterator<Item = (&'a String, impl AsRef<Path>)>,
    unpacking: &Arc<Unpacking>,
) -> Result<ServedDisks, BackupError> {
    let mut disks = BTreeMap::new();
    for (index, (layer, dir)) in sealed.enumerate() {
        let open_layer = |name: &str| match unpacking.layer(name) {
            Some(partial) => Ok(partial),
            None if is_immutable_layer(name) && !name.contains('/') => {
                Ok(Arc::new(File::open(dir.as_ref().join(name))?) as Arc<dyn LayerSource>)
            }
            None => Err(io::ErrorKind::NotFound.into()),
        };

        let disk = SourcedDisk::open(layer, &open_layer).map_err(|error| {
            let problem = unpacking.problem().map(BackupError::from);
            problem.unwrap_or_else(|| file_error("open", layer.as_ref())(error).into())
        })?;
        disks.insert(device_name("disk", index), Arc::new(disk));
    }
    Ok(disks)
}
