//! The private files that hold the cephx keys and SMB credentials of storage pools.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;
use uuid::Uuid;

use crate::sys::fs::{FileError, create_private_dir, file_error, remove_file_if_exists, write_atomic};

const SECRETS_DIR: &str = "storage-secrets";
const TEMPORARY_SUFFIX: &str = ".tmp";

#[derive(Debug, Clone, Default)]
pub struct SecretStore {
    dir: PathBuf,
}

impl SecretStore {
    /// Opens the store, and removes the temporary files of an agent that was killed.
    pub fn open(state_dir: &Path) -> Self {
        let dir = state_dir.join(SECRETS_DIR);
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().ends_with(TEMPORARY_SUFFIX) {
                Self::remove(&entry.path());
            }
        }
        Self { dir }
    }

    /// The name includes the user, so that saving the list of storage pools switches user and key at once.
    pub fn ceph_key(&self, storage: Uuid, user: &str) -> PathBuf {
        self.dir.join(format!("{storage}.{user}.key"))
    }

    pub fn share_credentials(&self, storage: Uuid) -> PathBuf {
        self.dir.join(format!("{storage}.credentials"))
    }

    /// Writes a secret that has yet to be verified. The file is removed on drop.
    pub fn stage(&self, secret: &str) -> Result<NamedTempFile, FileError> {
        create_private_dir(&self.dir)?;
        let file = tempfile::Builder::new()
            .suffix(TEMPORARY_SUFFIX)
            .tempfile_in(&self.dir);
        let written = file.and_then(|mut file| file.write_all(secret.as_bytes()).map(|()| file));
        written.map_err(file_error("write to", &self.dir))
    }

    pub fn save(&self, path: &Path, secret: &str) -> Result<(), FileError> {
        create_private_dir(&self.dir)?;
        write_atomic(path, secret.as_bytes())
    }

    pub fn remove(path: &Path) {
        if let Err(error) = remove_file_if_exists(path) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot remove the secret of a storage pool");
        }
    }
}
