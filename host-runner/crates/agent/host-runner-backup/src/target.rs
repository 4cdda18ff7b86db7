//! Backup targets: a directory, another host of the pool, or a remote target. All kinds store a restic repository
//! with the same metadata files next to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::HostedRepository;
use api::client::{ClientError, RequestContext};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::proxy::RemoteRepository;
use super::remote::{LockedFolder, StoredLockPoint};
use super::{BACKUPS_DIR, BackupError, BackupManager, with_io_timeout};
use crate::replication::ReplicationError;
use crate::sys::fs::{file_error, write_atomic};
use crate::sys::mounts::disks_behind;

/// Identifies the host that owns the repository.
pub const OWNER_FILE: &str = "machine.json";
/// The repository password, encrypted with the recovery key.
pub const PASSWORD_FILE: &str = "password.age";
/// The cluster metadata, encrypted with the recovery key.
pub const CLUSTER_METADATA_FILE: &str = "pool.age";
/// Size limit for reading a metadata file. Generous, because templates can be large.
const METADATA_BYTES_MAX: u64 = 32 << 20;

/// The host that a repository belongs to, as stored in `machine.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryOwner {
    pub id: Uuid,
    /// Name of the host when the file was written.
    pub name: String,
    /// [Hash](super::proxy::hash_read_token) of the repository's read token.
    #[serde(rename = "known_by", default)]
    pub read_token_hash: String,
}

/// Where the backups of one host are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupTarget {
    /// The host's own subdirectory of a target directory.
    #[serde(rename = "folder")]
    Directory(PathBuf),
    /// Another host of the pool.
    #[serde(rename = "machine")]
    Host {
        /// The host that stores the repository.
        #[serde(rename = "holder")]
        target_host: Uuid,
        /// The host whose instances are backed up.
        owner: Uuid,
    },
    /// S3-compatible storage or an SFTP server.
    Remote {
        /// ID of the remote target.
        target: Uuid,
        /// The host whose instances are backed up.
        owner: Uuid,
    },
    /// An earlier state of a locked S3 target, which can only be read.
    Locked {
        /// ID of the remote target.
        target: Uuid,
        /// The state of the repository.
        point: Box<StoredLockPoint>,
        /// The nearest lock point whose password and settings the user's recovery key opens.
        unlocked_by: Box<StoredLockPoint>,
        /// Whether a later lock point was passed over, because the storage does not confirm its date.
        has_doubtful_successor: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetState {
    /// The target directory does not exist; its disk or share may not be mounted.
    DirectoryMissing,
    /// The target is available but has no repository.
    Empty,
    /// The target has a repository.
    Initialized,
}

/// A repository found at a location, with the contents of its metadata files.
#[derive(Debug)]
pub struct DiscoveredRepository {
    pub target: BackupTarget,
    pub owner: RepositoryOwner,
    pub encrypted_password: Vec<u8>,
}

fn read_limited(path: &Path) -> Option<Vec<u8>> {
    let length = fs::metadata(path).ok()?.len();
    (length <= METADATA_BYTES_MAX)
        .then(|| fs::read(path).ok())
        .flatten()
}

impl BackupTarget {
    /// Returns the target for host `owner` within a directory that the user chose.
    pub fn in_dir(dir: &Path, owner: Uuid) -> Self {
        Self::Directory(dir.join(BACKUPS_DIR).join(owner.to_string()))
    }

    /// Returns the host whose backups it stores.
    pub fn owner(&self) -> Option<Uuid> {
        match self {
            Self::Directory(dir) => dir.file_name()?.to_str()?.parse().ok(),
            Self::Host { owner, .. } | Self::Remote { owner, .. } => Some(*owner),
            Self::Locked { point, .. } => Some(point.info.host),
        }
    }

    /// Returns the ID of its remote target, if it is on one.
    pub fn remote_target(&self) -> Option<Uuid> {
        match self {
            Self::Remote { target, .. } | Self::Locked { target, .. } => Some(*target),
            Self::Directory(_) | Self::Host { .. } => None,
        }
    }
}

impl BackupManager {
    /// Returns whether a target is known to share a physical disk with the state directory or with an instance.
    pub(super) async fn is_on_own_disk(&self, target: &BackupTarget) -> bool {
        let BackupTarget::Directory(path) = target else {
            return false;
        };

        let storages = self.instances.admission.storage_usage().await.into_iter();
        let in_use = storages.filter(|storage| storage.is_local && storage.promised_mib > api::Mib::ZERO);
        let mut dirs: Vec<PathBuf> = in_use.map(|storage| storage.path.into()).collect();
        dirs.push(self.state_dir.clone());

        let path = path.clone();
        let shares_a_disk = move || {
            let target = disks_behind(&path);
            dirs.iter().any(|dir| !disks_behind(dir).is_disjoint(&target))
        };
        with_io_timeout(shares_a_disk).await.unwrap_or(false)
    }

    /// Checks whether a target is available and has a repository.
    ///
    /// # Errors
    /// Fails if the target does not respond, or if the target host is not on the cluster network.
    pub(super) async fn probe_target(&self, target: &BackupTarget) -> Result<TargetState, BackupError> {
        match target {
            BackupTarget::Directory(path) => {
                let path = path.clone();
                let probe = move || {
                    // The directory that the user chose, two levels above the host's own subdirectory.
                    let root = path.parent().and_then(Path::parent);
                    match root {
                        Some(root) if root.is_dir() => {
                            if path.join("repository/config").exists() {
                                TargetState::Initialized
                            } else {
                                TargetState::Empty
                            }
                        }
                        _ => TargetState::DirectoryMissing,
                    }
                };
                with_io_timeout(probe).await
            }
            BackupTarget::Remote { target, owner } => {
                let config = self
                    .remote_folder(*target, *owner)
                    .read("repository/config")
                    .await?;
                if config.is_none() {
                    // On a locked target, that may be an attack, which must not wait for the next upkeep.
                    self.locks.note_write(*target, *owner);
                }
                Ok(config.map_or(TargetState::Empty, |_| TargetState::Initialized))
            }
            BackupTarget::Locked { target, point, .. } => {
                let owner = self
                    .locked_folder(*target, point)
                    .read_metadata(OWNER_FILE)
                    .await?;
                Ok(owner.map_or(TargetState::Empty, |_| TargetState::Initialized))
            }
            BackupTarget::Host { target_host, owner } => {
                let repositories = self.repositories_on_host(*target_host).await?;
                let is_initialized = repositories
                    .iter()
                    .any(|hosted| hosted.machine == *owner && hosted.has_begun);
                Ok(if is_initialized {
                    TargetState::Initialized
                } else {
                    TargetState::Empty
                })
            }
        }
    }

    /// Lists the repositories that another host stores.
    pub(super) async fn repositories_on_host(
        &self,
        target_host: Uuid,
    ) -> Result<Vec<HostedRepository>, BackupError> {
        let client = self.replication.client(target_host)?;
        let result = client.hosted_repositories(&RequestContext::generate()).await;
        result.map_err(map_client_error)
    }

    /// Writes metadata files next to the repository.
    pub(super) async fn write_metadata_files(
        &self,
        target: &BackupTarget,
        files: Vec<(&str, Vec<u8>)>,
    ) -> Result<(), BackupError> {
        match target {
            BackupTarget::Directory(path) => {
                let files: Vec<_> = files
                    .into_iter()
                    .map(|(name, content)| (path.join(name), content))
                    .collect();
                let written = with_io_timeout(move || {
                    files
                        .iter()
                        .try_for_each(|(path, content)| write_atomic(path, content))
                });
                Ok(written.await??)
            }
            BackupTarget::Remote { target, owner } => {
                let folder = self.remote_folder(*target, *owner);
                let store = folder.store()?;
                for (name, content) in files {
                    self.locks.note_content(*target, name, &content);
                    store.write(&folder.path(name), content).await?;
                }
                self.locks.note_write(*target, *owner);
                Ok(())
            }
            BackupTarget::Locked { .. } => Err(BackupError::LockPointReadOnly),
            BackupTarget::Host { target_host, .. } => {
                let client = self.replication.client(*target_host)?;
                for (name, content) in files {
                    let context = RequestContext::generate();
                    let result = client
                        .upload_backup_metadata(&context, name, content.into())
                        .await;
                    result.map_err(map_client_error)?;
                }
                Ok(())
            }
        }
    }

    /// Reads a file next to a repository in a folder or on a remote target. Returns `None` for any other target.
    pub(super) async fn read_metadata_file(
        &self,
        target: &BackupTarget,
        name: &str,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        match target {
            BackupTarget::Directory(dir) => {
                let path = dir.join(name);
                with_io_timeout(move || read_limited(&path)).await
            }
            BackupTarget::Remote { target, owner } => self.remote_folder(*target, *owner).read(name).await,
            BackupTarget::Host { .. } | BackupTarget::Locked { .. } => Ok(None),
        }
    }

    /// Reads the encrypted cluster metadata stored next to a repository, if there is any.
    pub(super) async fn read_cluster_metadata(
        &self,
        target: &BackupTarget,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        match target {
            BackupTarget::Directory(_) | BackupTarget::Remote { .. } => {
                self.read_metadata_file(target, CLUSTER_METADATA_FILE).await
            }
            BackupTarget::Locked {
                target, unlocked_by, ..
            } => {
                let folder = self.locked_folder(*target, unlocked_by);
                folder.read_metadata(CLUSTER_METADATA_FILE).await
            }
            BackupTarget::Host { target_host, owner } => {
                let client = self.replication.client(*target_host)?;
                let encoded = client
                    .backup_cluster_metadata(&RequestContext::generate(), *owner)
                    .await;
                let encoded = encoded.map_err(map_client_error)?;
                Ok(encoded.and_then(|encoded| STANDARD.decode(encoded).ok()))
            }
        }
    }

    /// Finds the repositories of all hosts at a location.
    pub(super) async fn discover_repositories(
        &self,
        location: SearchLocation,
    ) -> Result<Vec<DiscoveredRepository>, BackupError> {
        let target_host = match location {
            SearchLocation::Host(target_host) if target_host != self.replication.host_id() => target_host,
            SearchLocation::Host(_) => return discover_in_dir(self.hosted.root().to_owned()).await,
            SearchLocation::Directory(dir) => return discover_in_dir(dir).await,
            SearchLocation::Remote(target) => return self.discover_on_remote(target).await,
        };
        let discovered = self
            .repositories_on_host(target_host)
            .await?
            .into_iter()
            .filter_map(|hosted| {
                let owner = STANDARD.decode(hosted.owner?).ok()?;
                Some(DiscoveredRepository {
                    target: BackupTarget::Host {
                        target_host,
                        owner: hosted.machine,
                    },
                    // Do not trust the ID in the owner file: a host must not be able to pass its backups off as
                    // another host's.
                    owner: RepositoryOwner {
                        id: hosted.machine,
                        ..serde_json::from_slice(&owner).ok()?
                    },
                    encrypted_password: STANDARD.decode(hosted.password?).ok()?,
                })
            });
        Ok(discovered.collect())
    }

    async fn discover_on_remote(&self, target: Uuid) -> Result<Vec<DiscoveredRepository>, BackupError> {
        let (store, mut discovered) = (self.targets.store(target)?, Vec::new());
        let entries = store.list(BACKUPS_DIR).await?;
        let hosts: Vec<Uuid> = entries
            .iter()
            .filter_map(|entry| entry.name.parse().ok())
            .collect();
        for id in hosts {
            let folder = self.remote_folder(target, id);
            let owner = store.read(&folder.path(OWNER_FILE), None).await?;
            let password = store.read(&folder.path(PASSWORD_FILE), None).await?;
            let owner: Option<RepositoryOwner> = owner.and_then(|owner| serde_json::from_slice(&owner).ok());
            if let (Some(owner), Some(encrypted_password)) = (owner, password) {
                discovered.push(DiscoveredRepository {
                    target: BackupTarget::Remote { target, owner: id },
                    owner: RepositoryOwner { id, ..owner },
                    encrypted_password,
                });
            }
        }
        Ok(discovered)
    }

    pub(super) fn locked_folder(&self, target: Uuid, point: &StoredLockPoint) -> LockedFolder {
        LockedFolder::at_point(self.remote_folder(target, point.info.host), point)
    }

    /// Returns a handle to a repository on another host.
    pub(super) fn remote_repository(
        &self,
        target_host: Uuid,
        owner: Uuid,
        password: &str,
    ) -> RemoteRepository {
        RemoteRepository::new(Arc::clone(&self.replication), target_host, owner, password)
    }
}

/// Where to search for repositories.
#[derive(Debug)]
pub enum SearchLocation {
    /// A directory that the user specified.
    Directory(PathBuf),
    /// The repositories that a host stores for others. This may be the local host.
    Host(Uuid),
    /// A remote target.
    Remote(Uuid),
}

async fn discover_in_dir(dir: PathBuf) -> Result<Vec<DiscoveredRepository>, BackupError> {
    let discovered = with_io_timeout(move || {
        // Accept both the target directory and the `millpond-backups` directory inside it.
        let is_backups_dir = dir.file_name().is_some_and(|name| name == BACKUPS_DIR);
        let backups_dir = if is_backups_dir {
            dir.clone()
        } else {
            dir.join(BACKUPS_DIR)
        };
        if !dir.is_dir() {
            let dir = dir.display().to_string();
            return Err(BackupError::DirectoryNotFound { dir });
        }
        if !backups_dir.is_dir() {
            return Err(BackupError::NoBackups);
        }
        let entries = fs::read_dir(&backups_dir).map_err(file_error("read", &backups_dir))?;
        let discover = |entry: fs::DirEntry| {
            let host_dir = entry.path();
            Some(DiscoveredRepository {
                owner: serde_json::from_slice(&read_limited(&host_dir.join(OWNER_FILE))?).ok()?,
                encrypted_password: read_limited(&host_dir.join(PASSWORD_FILE))?,
                target: BackupTarget::Directory(host_dir),
            })
        };
        Ok(entries.flatten().filter_map(discover).collect())
    });
    discovered.await?
}

fn map_client_error(error: ClientError) -> BackupError {
    ReplicationError::from(error).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_and_empty_directories_yield_different_errors() {
        let root = tempfile::tempdir().unwrap();
        let error = async |dir: &Path| discover_in_dir(dir.to_owned()).await.unwrap_err();
        let missing = error(&root.path().join("disk")).await;
        assert!(
            matches!(missing, BackupError::DirectoryNotFound { .. }),
            "{missing}"
        );
        let empty = error(root.path()).await;
        assert!(matches!(empty, BackupError::NoBackups), "{empty}");
        let backups_dir = root.path().join(BACKUPS_DIR);
        fs::create_dir(&backups_dir).unwrap();
        for dir in [root.path(), &backups_dir] {
            assert!(discover_in_dir(dir.to_owned()).await.unwrap().is_empty());
        }
    }
}
