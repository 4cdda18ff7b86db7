//! Unpacks a backup into a temporary directory, to read or test it without restoring it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::storage_choice::StorageWish;
use api::{Mib, ReplicaOffer};
use uuid::Uuid;

use super::placement::usable_space;
use super::restore::parse_manifest;
use super::unpack::{BackupContents, RestoreProgress};
use super::{BackupError, BackupManager};
use crate::host::fs_usage;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::storage::disks::{Disk, DiskFile};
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
    /// The backing chain of each disk, top layer first. All layers are in the directory.
    pub disks: Vec<Vec<DiskFile>>,
}

impl UnpackedBackup {
    /// Returns the directory, which has every file of the backup. Callers may add files of their own.
    pub fn dir(&self) -> &Path {
        &self.dir.0
    }
}

#[derive(Debug)]
struct ScratchDir(PathBuf);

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
    fn create_dir(&self, storage: Option<&str>) -> Result<ScratchDir, FileError> {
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

    /// Chooses one storage for all files of a backup, as a restore would for its largest disk.
    async fn choose_scratch_storage(&self, offer: &ReplicaOffer) -> Result<Option<String>, BackupError> {
        let data = offer.files.iter().map(|file| file.size_mib).sum();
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

    /// Unpacks a backup into a new scratch directory. Dropping the future cancels it and removes the directory.
    ///
    /// Waits for a running restore or unpacking, so that each finds the space that it has checked for.
    ///
    /// # Errors
    /// Fails before writing if the data does not fit, and afterwards if a disk refers to a file outside the backup.
    pub(super) async fn unpack_to_scratch(
        &self,
        contents: BackupContents<'_>,
        progress: &Arc<RestoreProgress>,
    ) -> Result<UnpackedBackup, BackupError> {
        let _restore_guard = self.restore_lock.lock().await;
        let storage = self.choose_scratch_storage(&contents.offer).await?;

        let (scratch, chosen) = (self.scratch.clone(), storage.clone());
        let dir = spawn_blocking_thread(move || scratch.create_dir(chosen.as_deref())).await??;
        contents
            .unpack(|_| BTreeSet::from([dir.0.clone()]), progress)
            .await?;

        let offer = contents.offer;
        let unpacked = spawn_blocking_thread(move || {
            read_chains(&dir.0, &offer.sealed).map(|disks| UnpackedBackup {
                dir,
                storage,
                offer,
                disks,
            })
        });
        Ok(unpacked.await??)
    }
}

fn read_chains(dir: &Path, top_layers: &[String]) -> Result<Vec<Vec<DiskFile>>, FileError> {
    let disks = top_layers.iter().enumerate();
    disks
        .map(|(index, layer)| Disk::in_dir(dir, index).chain_of_layer(layer))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn chain_must_stay_within_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("unpacked");
        fs::create_dir(&dir).unwrap();
        for parent in [root.path(), dir.as_path()] {
            fs::write(parent.join("layer-a.raw"), [0; 512]).unwrap();
        }
        let chains_over = |backing: &str| {
            let created = Command::new("qemu-img")
                .args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b", backing])
                .arg(dir.join("layer-b.qcow2"))
                .status();
            assert!(created.unwrap().success());
            read_chains(&dir, &["layer-b.qcow2".to_owned()])
        };
        assert_eq!(chains_over("layer-a.raw").unwrap()[0].len(), 2);
        assert!(chains_over("../layer-a.raw").is_err());
        assert!(chains_over(root.path().join("layer-a.raw").to_str().unwrap()).is_err());
        assert!(read_chains(&dir, &["../layer-a.raw".to_owned()]).is_err());
    }
}
