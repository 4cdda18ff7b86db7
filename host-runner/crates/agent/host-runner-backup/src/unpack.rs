//! Extracts the files of a backup directly to their destination, as sparse files.
//!
//! `restic restore` writes out every zero of a sparse disk (`--sparse` exists only since 0.15), so each file
//! is streamed through `restic dump` instead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::ReplicaOffer;

use super::BackupError;
use super::restic::{BackupFile, ResticRepository};
use crate::replication::BACKUP_METADATA_FILE;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, file_error};
use crate::sys::sparse;

const BUFFER_BYTES: usize = 1 << 20;

/// Progress of the running restore.
#[derive(Debug, Default)]
pub struct RestoreProgress {
    done_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

impl RestoreProgress {
    pub fn reset(&self, total_bytes: u64) {
        self.done_bytes.store(0, Ordering::Relaxed);
        self.total_bytes.store(total_bytes, Ordering::Relaxed);
    }

    /// Reports a step that is measured in percent instead of bytes.
    pub fn set_percent(&self, percent: u8) {
        self.done_bytes.store(percent.into(), Ordering::Relaxed);
        self.total_bytes.store(100, Ordering::Relaxed);
    }

    /// Returns `None` until the total size is known.
    pub fn percent(&self) -> Option<u8> {
        let done = self.done_bytes.load(Ordering::Relaxed).saturating_mul(100);
        let percent = done.checked_div(self.total_bytes.load(Ordering::Relaxed))?;
        u8::try_from(percent.min(100)).ok()
    }
}

/// The table of contents of one backup.
pub struct BackupContents<'a> {
    repository: &'a ResticRepository,
    backup: &'a str,
    /// Keyed by file name; the original directories are irrelevant.
    files: BTreeMap<String, BackupFile>,
    pub offer: ReplicaOffer,
}

impl<'a> BackupContents<'a> {
    pub async fn read(repository: &'a ResticRepository, backup: &'a str) -> Result<Self, BackupError> {
        match Self::read_once(repository, backup).await {
            Err(error) if may_be_repacked(&error) => Self::read_once(repository, backup).await,
            result => result,
        }
    }

    async fn read_once(repository: &'a ResticRepository, backup: &'a str) -> Result<Self, BackupError> {
        let by_name =
            |file: BackupFile| Some((Path::new(&file.path).file_name()?.to_str()?.to_owned(), file));
        let files = repository.list_files(backup).await?.into_iter();
        let mut files: BTreeMap<String, BackupFile> = files.filter_map(by_name).collect();
        let manifest = files
            .remove(BACKUP_METADATA_FILE)
            .ok_or_else(|| BackupError::NoSuchBackup {
                backup: backup.to_owned(),
            })?;
        Ok(Self {
            repository,
            backup,
            files,
            offer: repository.read_json(backup, &manifest.path).await?,
        })
    }

    /// Writes each file to the directories that `dirs_for` returns for its name.
    pub async fn unpack(
        &self,
        dirs_for: impl Fn(&str) -> BTreeSet<PathBuf>,
        progress: &Arc<RestoreProgress>,
    ) -> Result<(), BackupError> {
        let mut targets = Vec::new();
        for (name, file) in &self.files {
            targets.extend(dirs_for(name).into_iter().map(|dir| (file, dir.join(name))));
        }

        progress.reset(targets.iter().map(|(file, _)| file.size).sum());
        for (file, target) in targets {
            let done_bytes = progress.done_bytes.load(Ordering::Relaxed);
            let unpack = || self.unpack_file(file, target.clone(), Arc::clone(progress));
            match unpack().await {
                Err(error) if may_be_repacked(&error) => {
                    std::fs::remove_file(&target).map_err(file_error("remove", &target))?;
                    progress.done_bytes.store(done_bytes, Ordering::Relaxed);
                    unpack().await?;
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn unpack_file(
        &self,
        file: &BackupFile,
        target: PathBuf,
        progress: Arc<RestoreProgress>,
    ) -> Result<(), BackupError> {
        let mut restic = self.repository.dump(self.backup, &file.path).await?;
        let stdout = restic.take_stdout()?;
        let writer = spawn_blocking_thread(move || write_sparse(stdout, &target, &progress));
        let length = restic.unless_stalled(writer).await???;
        restic.wait_for_success().await?;
        if length == file.size {
            return Ok(());
        }
        Err(BackupError::Damaged {
            reason: format!("{} has {length} of {} bytes", file.path, file.size),
        })
    }
}

/// Returns whether a second attempt may succeed. Reads take no lock, so another host may prune meanwhile and move data
/// to new packs, which only a new restic process knows.
fn may_be_repacked(error: &BackupError) -> bool {
    let patterns = ["no such file", "does not exist", "not found", "Not Found"];
    matches!(error, BackupError::Restic { reason } if patterns.iter().any(|pattern| reason.contains(pattern)))
}

/// Copies a stream into a new file, leaving holes for zeroes. Returns its length.
fn write_sparse(mut source: impl Read, path: &Path, progress: &RestoreProgress) -> Result<u64, FileError> {
    let mut write = || -> io::Result<u64> {
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        let (mut buffer, mut length) = (vec![0; BUFFER_BYTES], 0);
        loop {
            let count = match source.read(&mut buffer) {
                Ok(0) => break,
                Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
                count => count?,
            };
            sparse::write_data(&file, &buffer[..count], length)?;
            length += count as u64;
            progress.done_bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
        file.set_len(length)?;
        file.sync_all()?;
        Ok(length)
    };
    write().map_err(file_error("write", path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn sparse_write_leaves_holes_and_preserves_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        let mut content = vec![0; 16 << 20];
        content[5 << 20] = 7;
        let progress = RestoreProgress::default();
        progress.reset(32 << 20);
        assert_eq!(
            write_sparse(content.as_slice(), &path, &progress).unwrap(),
            16 << 20
        );
        assert!(std::fs::read(&path).unwrap() == content);
        assert!(path.metadata().unwrap().blocks() * 512 < 1 << 20);
        assert_eq!(progress.percent(), Some(50));
    }
}
