//! Temporary directories, and the unpacking of a backup into one, to test it without restoring it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::storage_choice::StorageWish;
use api::{Mib, ReplicaOffer};
use uuid::Uuid;

use super::placement::usable_space;
use super::reading::{BackupContents, BackupFile};
use super::restore::parse_manifest;
use super::stream::{files_for_start, runs_on_qemu};
use super::unpack::{Destination, RestoreProgress, Unpacking};
use super::{BackupError, BackupManager};
use crate::host::fs_usage;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, create_private_dir, remove_dir_if_exists};

/// In the state directory.
const SCRATCH_DIR: &str = "backups-scratch";
/// On a storage, with a directory for each host that has it.
const STORAGE_SCRATCH_DIR: &str = "scratch";

/// A backup in a scratch directory, which is removed on drop.
#[derive(Debug)]
pub struct UnpackedBackup {
    dir: ScratchDir,
    /// The storage that has the directory.
    storage: Option<String>,
    pub offer: ReplicaOffer,
    /// The layers, if they are fetched only as far as they are read.
    pub on_demand: Option<Arc<Unpacking>>,
}

impl UnpackedBackup {
    /// Returns the directory, which has the files of the backup. Callers may add files of their own.
    pub fn dir(&self) -> &Path {
        &self.dir.0
    }
}

/// Removed on drop.
#[derive(Debug)]
pub struct ScratchDir(PathBuf);

impl ScratchDir {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.0);
        // Deleting large files can take seconds.
        drop(spawn_blocking_thread(move || remove_or_log(&dir)));
    }
}

/// The scratch directories on the local disk and on the storages.
#[derive(Debug, Clone)]
pub struct ScratchSpace {
    files: InstanceFiles,
    host: Uuid,
    /// Names the directories of this run of the agent, so that all others are leftovers.
    run: Uuid,
}

impl ScratchSpace {
    /// Also starts removing what earlier runs have left.
    pub fn open(files: &InstanceFiles, host: Uuid) -> Self {
        let space = Self {
            files: files.clone(),
            host,
            run: Uuid::now_v7(),
        };
        space.remove_leftovers(None);

        // A storage can hang.
        for storage in files.storages().list() {
            let space = space.clone();
            drop(spawn_blocking_thread(move || {
                space.remove_leftovers(Some(&storage.name));
            }));
        }
        space
    }

    fn root(&self, storage: Option<&str>) -> Result<PathBuf, FileError> {
        let Some(storage) = storage else {
            return Ok(self.files.agent_state_dir().join(SCRATCH_DIR));
        };

        let data_dir = self.files.storages().data_dir(storage)?;
        Ok(data_dir.join(STORAGE_SCRATCH_DIR).join(self.host.to_string()))
    }

    /// Blocks.
    fn remove_leftovers(&self, storage: Option<&str>) {
        let entries = self.root(storage).ok().and_then(|root| fs::read_dir(root).ok());
        for entry in entries.into_iter().flatten().flatten() {
            if !entry
                .file_name()
                .to_string_lossy()
                .starts_with(&self.run.to_string())
            {
                remove_or_log(&entry.path());
            }
        }
    }

    /// Blocks.
    pub fn create_dir(&self, storage: Option<&str>) -> Result<ScratchDir, FileError> {
        // The storage may have been unavailable at startup.
        self.remove_leftovers(storage);

        let dir = self
            .root(storage)?
            .join(format!("{}-{}", self.run, Uuid::now_v7()));
        create_private_dir(&dir)?;
        Ok(ScratchDir(dir))
    }
}

fn remove_or_log(dir: &Path) {
    if let Err(error) = remove_dir_if_exists(dir) {
        tracing::warn!(%error, "cannot remove an unpacked backup");
    }
}

impl BackupManager {
    /// Checks that the storage of an unpacked backup has space beyond its reserve.
    pub(super) fn check_scratch_space(&self, unpacked: &UnpackedBackup) -> Result<(), BackupError> {
        let free = match &unpacked.storage {
            None => fs_usage(&self.state_dir)
                .ok()
                .map(|usage| usable_space(usage.total, usage.available)),
            Some(name) => {
                let mut storages = self.instances.files.storages().list().into_iter();
                let storage = storages.find(|storage| storage.name == *name);
                storage.map(|storage| usable_space(storage.space.total, storage.space.available))
            }
        };

        match free {
            Some(free @ Mib::ZERO) => Err(BackupError::InsufficientScratchSpace { needed: Mib(1), free }),
            _ => Ok(()),
        }
    }

    /// Chooses one storage for `data` from a backup, as a restore would for its largest disk.
    async fn choose_scratch_storage(
        &self,
        offer: &ReplicaOffer,
        data: Mib,
    ) -> Result<Option<String>, BackupError> {
        let disks = parse_manifest(offer)?.spec.disks;
        let largest = disks.iter().max_by_key(|disk| disk.size_mib);
        let wish = StorageWish::Preferred(largest.and_then(|disk| disk.storage.as_deref()));

        self.restore_space()
            .await?
            .take(data, data, wish)
            .map_err(|error| match error {
                BackupError::InsufficientSpace { needed, free, .. } => {
                    BackupError::InsufficientScratchSpace { needed, free }
                }
                error => error,
            })
    }

    /// Unpacks what a guest needs to start into a new scratch directory. Dropping the future cancels it and removes the
    /// directory.
    ///
    /// Waits for a running restore or unpacking, so that each finds the space that it has checked for.
    ///
    /// # Errors
    /// Fails before writing if the data does not fit.
    pub(super) async fn unpack_to_scratch(
        &self,
        contents: BackupContents,
        progress: &RestoreProgress,
    ) -> Result<UnpackedBackup, BackupError> {
        let _restore_guard = self.restore_lock.lock().await;
        let manifest = parse_manifest(&contents.offer)?;
        let is_on_demand = runs_on_qemu(&manifest);

        let for_start = files_for_start(&contents, &manifest, &self.instances.admission.images);
        let is_needed = |name: &String| !is_on_demand || for_start.contains(name);
        let (first, later): (Vec<_>, Vec<_>) =
            (contents.files.clone().into_iter()).partition(|(name, _)| is_needed(name));

        let needed = contents.offer.files.iter().filter(|file| is_needed(&file.name));
        let data = needed.map(|file| file.size_mib).sum();
        let storage = self.choose_scratch_storage(&contents.offer, data).await?;

        let (scratch, chosen) = (self.scratch.clone(), storage.clone());
        let prepare = move || {
            let dir = scratch.create_dir(chosen.as_deref())?;
            let place = |files: Vec<(String, BackupFile)>| -> Result<Vec<_>, FileError> {
                let with_destination =
                    |(name, source): (String, _)| Ok((Destination::new(&dir.0, &name)?, source));
                files.into_iter().map(with_destination).collect()
            };
            let (first, later) = (place(first)?, place(later)?);
            Ok::<_, FileError>((dir, first, later))
        };
        let (dir, first, later) = spawn_blocking_thread(prepare).await??;

        let demand = &self.streams.demand;
        Unpacking::create(first, demand).await?.complete(progress).await?;
        let later = Unpacking::create(later, demand).await?;
        later.fetch_headers().await?;

        Ok(UnpackedBackup {
            dir,
            storage,
            offer: contents.offer,
            on_demand: is_on_demand.then_some(later),
        })
    }
}
