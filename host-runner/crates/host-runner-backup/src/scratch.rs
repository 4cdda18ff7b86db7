//! Unpacks a backup into a temporary directory, to read or test it without restoring it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{Mib, ReplicaOffer};
use uuid::Uuid;

use super::placement::StorageCandidate;
use super::unpack::{BackupContents, RestoreProgress};
use super::{BackupError, BackupManager};
use crate::host::fs_usage;
use crate::storage::disks::{Disk, DiskFile};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, create_private_dir, remove_dir_if_exists};

const SCRATCH_DIR: &str = "backups-scratch";

/// A backup in a scratch directory, which is removed on drop.
#[derive(Debug)]
pub struct UnpackedBackup {
    dir: ScratchDir,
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

/// Removes what the agent's previous run had unpacked.
pub fn remove_leftovers(state_dir: &Path) {
    remove_or_log(&state_dir.join(SCRATCH_DIR));
}

fn remove_or_log(dir: &Path) {
    if let Err(error) = remove_dir_if_exists(dir) {
        tracing::warn!(%error, "cannot remove an unpacked backup");
    }
}

impl BackupManager {
    /// Checks that `needed` can be written to a scratch directory without touching the host's reserve.
    pub(super) fn check_scratch_space(&self, needed: Mib) -> Result<(), BackupError> {
        let usable = fs_usage(&self.state_dir)
            .map(|usage| StorageCandidate::new(None, usage.total, usage.available).usable);
        match usable {
            Ok(free) if needed > free => Err(BackupError::InsufficientScratchSpace { needed, free }),
            _ => Ok(()),
        }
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
        self.check_scratch_space(contents.offer.files.iter().map(|file| file.size_mib).sum())?;
        let dir = ScratchDir(self.state_dir.join(SCRATCH_DIR).join(Uuid::now_v7().to_string()));
        create_private_dir(&dir.0)?;
        contents.unpack(&dir.0, &dir.0, progress).await?;
        let offer = contents.offer;
        let unpacked = spawn_blocking_thread(move || {
            read_chains(&dir.0, &offer.sealed).map(|disks| UnpackedBackup { dir, offer, disks })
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
