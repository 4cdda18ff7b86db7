//! Confirms that repository files are damaged, and quarantines them.
//!
//! restic deduplicates against its index without reading the data, so a damaged pack spoils every later
//! backup until it is removed. `restic repair packs` exists only since 0.17; removing the file and rebuilding
//! the index works with every version. The files are kept for manual salvage.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use sha2::{Digest as _, Sha256};

use super::BackupError;
use super::diagnostics::{DamageEvidence, RepositoryFileKind, ResticDiagnostics};
use super::restic::{RepositoryLocation, ResticRepository};
use crate::host::hex;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{FileError, create_private_dir, file_error, rename};

/// The directory for damaged files, next to `repository`.
const QUARANTINE_DIR: &str = "damaged";
/// Time limit for reading or quarantining one file, allowing for a slow or failing disk.
const FILE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// A file in a repository. Its ID is the SHA-256 of its content.
#[derive(Debug, Clone)]
pub struct RepositoryFile {
    kind: RepositoryFileKind,
    pub id: String,
}

impl RepositoryFile {
    /// Returns the path relative to the repository.
    fn path(&self) -> String {
        match self.kind {
            RepositoryFileKind::Pack => format!("data/{}/{}", self.id.get(..2).unwrap_or_default(), self.id),
            RepositoryFileKind::Snapshot => format!("snapshots/{}", self.id),
        }
    }

    fn local_path(&self, repository: &Path) -> PathBuf {
        repository.join(self.path())
    }

    fn rest_path(&self) -> String {
        match self.kind {
            RepositoryFileKind::Pack => format!("data/{}", self.id),
            RepositoryFileKind::Snapshot => format!("snapshots/{}", self.id),
        }
    }
}

impl ResticRepository {
    /// Returns the suspects of a check that exist and are really damaged. A dropped connection during the check must not cost a good file.
    pub async fn confirm_damage(
        &self,
        findings: &ResticDiagnostics,
    ) -> Result<Vec<RepositoryFile>, BackupError> {
        let mut damaged = Vec::new();
        for kind in [RepositoryFileKind::Pack, RepositoryFileKind::Snapshot] {
            let suspects = findings
                .suspects
                .iter()
                .filter(|((of_kind, _), _)| *of_kind == kind);
            let suspects: Vec<(String, DamageEvidence)> = suspects
                .map(|((_, id), evidence)| (id.clone(), *evidence))
                .collect();
            if suspects.is_empty() {
                continue;
            }
            for id in self.file_ids(kind).await? {
                let matching = suspects.iter().filter(|(prefix, _)| id.starts_with(prefix));
                let Some(evidence) = matching.map(|(_, evidence)| *evidence).max() else {
                    continue;
                };
                let file = RepositoryFile { kind, id };
                if evidence == DamageEvidence::BadContent || !self.matches_its_id(&file).await? {
                    damaged.push(file);
                }
            }
        }
        Ok(damaged)
    }

    async fn matches_its_id(&self, file: &RepositoryFile) -> Result<bool, BackupError> {
        let digest = match &self.location {
            RepositoryLocation::Directory(repository) => {
                let path = file.local_path(repository);
                match within_timeout(move || sha256_of(&path)).await? {
                    // A bad sector.
                    Err(error) if Errno::from_io_error(&error.err) == Some(Errno::IO) => return Ok(false),
                    digest => digest?,
                }
            }
            RepositoryLocation::Host(remote) => remote.sha256_of(&file.rest_path()).await?,
            RepositoryLocation::Remote(folder) => {
                let content = folder.read(&format!("repository/{}", file.path())).await?;
                hex(&Sha256::digest(content.unwrap_or_default()))
            }
            RepositoryLocation::Locked(_) => return Err(BackupError::LockPointReadOnly),
        };
        Ok(digest == file.id)
    }

    /// Takes a file out of the repository. The index must be rebuilt afterwards.
    pub async fn quarantine(&self, file: &RepositoryFile) -> Result<(), BackupError> {
        tracing::warn!(
            file = file.rest_path(),
            "quarantining a damaged file of the backup repository"
        );
        match &self.location {
            RepositoryLocation::Directory(repository) => {
                let (path, repository) = (file.local_path(repository), repository.clone());
                Ok(within_timeout(move || move_to_quarantine(&repository, &path)).await??)
            }
            RepositoryLocation::Host(remote) => remote.quarantine(&file.rest_path()).await,
            RepositoryLocation::Remote(folder) => {
                let (store, path) = (
                    folder.store()?,
                    folder.path(&format!("repository/{}", file.path())),
                );
                if let Some(content) = store.read(&path, None).await? {
                    store
                        .write(&folder.path(&format!("{QUARANTINE_DIR}/{}", file.id)), content)
                        .await?;
                }
                store.delete(&path).await
            }
            RepositoryLocation::Locked(_) => Err(BackupError::LockPointReadOnly),
        }
    }
}

/// Renames `file` from a repository into the quarantine directory next to it.
pub fn move_to_quarantine(repository: &Path, file: &Path) -> Result<(), FileError> {
    let dir = repository.with_file_name(QUARANTINE_DIR);
    create_private_dir(&dir)?;
    rename(file, &dir.join(file.file_name().unwrap_or_default()))
}

fn sha256_of(path: &Path) -> Result<String, FileError> {
    let digest = || -> io::Result<String> {
        let (mut file, mut digest) = (File::open(path)?, Sha256::new());
        let mut buffer = vec![0; 1 << 20];
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(hex(&digest.finalize())),
                count => digest.update(&buffer[..count]),
            }
        }
    };
    digest().map_err(file_error("read", path))
}

async fn within_timeout<T: Send + 'static>(
    operation: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackupError> {
    let result = tokio::time::timeout(FILE_TIMEOUT, spawn_blocking_thread(operation)).await;
    Ok(result.map_err(|_| BackupError::TargetUnresponsive)??)
}
