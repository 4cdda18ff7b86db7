//! The files beside a repository with which a recovery key opens it.
//!
//! `password.age` belongs to the repository's owner. A host that has left the pool goes on writing it for its own key,
//! so the pool also stores the password of another host's repository in a [key file](key_file_name), which no owner
//! overwrites. A key file is removed only by a host that knows its key to be replaced.

use std::collections::BTreeSet;
use std::fs;

use age::x25519::Recipient;
use sha2::{Digest as _, Sha256};

use super::target::{BackupTarget, OWNER_FILE, PASSWORD_FILE};
use super::{BackupError, BackupManager, lock, recovery_key, with_io_timeout};
use crate::host::hex;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists};

/// Returns the name of the file that has the password for one key. It does not reveal the public key, with which
/// anyone who can write to the target could forge the pool's settings.
pub fn key_file_name(key: &Recipient) -> String {
    let mut fingerprint = hex(&Sha256::digest(key.to_string()));
    fingerprint.truncate(16);
    format!("password-{fingerprint}.age")
}

impl BackupManager {
    /// Writes the files with which the holder of a recovery key finds and opens this host's repository.
    pub(crate) async fn write_own_recovery_files(
        &self,
        target: &BackupTarget,
        public_key: &str,
    ) -> Result<(), BackupError> {
        let password = lock(&self.settings).password.clone();
        let encrypted = recovery_key::encrypt(password.as_bytes(), &recovery_key::parse_public(public_key)?)?;
        let owner = serde_json::to_vec_pretty(&self.owner());
        let owner = owner.map_err(|error| BackupError::RecoveryKey(error.to_string()))?;

        self.write_metadata_files(target, vec![(PASSWORD_FILE, encrypted), (OWNER_FILE, owner)])
            .await?;

        // The others have written a key file if this host was away while the key was replaced.
        self.remove_replaced_key_files(target).await
    }

    /// Removes the key files of the keys that the pool has replaced. Call it once the present key opens the repository.
    pub(crate) async fn remove_replaced_key_files(&self, target: &BackupTarget) -> Result<(), BackupError> {
        let Some(rotation) = self.jobs().key_rotation else {
            return Ok(());
        };
        let replaced: BTreeSet<String> = rotation
            .replaced_keys
            .iter()
            .filter(|key| **key != rotation.recovery_key)
            .filter_map(|key| recovery_key::parse_public(key).ok())
            .map(|key| key_file_name(&key))
            .collect();

        match target {
            BackupTarget::Directory(dir) => {
                let dir = dir.clone();
                let remove = move || -> Result<(), FileError> {
                    for entry in fs::read_dir(&dir).map_err(file_error("read", &dir))?.flatten() {
                        if entry
                            .file_name()
                            .to_str()
                            .is_some_and(|name| replaced.contains(name))
                        {
                            remove_file_if_exists(&entry.path())?;
                        }
                    }
                    Ok(())
                };
                Ok(with_io_timeout(remove).await??)
            }
            BackupTarget::Remote { target, owner } => {
                let folder = self.remote_folder(*target, *owner);
                let store = folder.store()?;
                for entry in store.list(folder.path("").trim_end_matches('/')).await? {
                    if replaced.contains(&entry.name) {
                        store.delete(&folder.path(&entry.name)).await?;
                    }
                }
                Ok(())
            }
            BackupTarget::Host { .. } | BackupTarget::Locked { .. } => Ok(()),
        }
    }

    /// Returns the password in the key file of a private key, or `None` if the repository has no such file.
    pub(crate) async fn password_in_key_file(
        &self,
        target: &BackupTarget,
        private_key: &str,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        let Some(key) = recovery_key::public_half(private_key) else {
            return Ok(None);
        };

        let encrypted = self.read_metadata_file(target, &key_file_name(&key)).await?;
        Ok(encrypted.and_then(|encrypted| recovery_key::decrypt(&encrypted, private_key).ok()))
    }
}
