//! Remote backup targets: S3-compatible storage and SFTP servers.
//!
//! ```text
//! STATE/backups-targets.json    the pool's targets with their secrets, and the off-site copies of its jobs
//!       backups-access/         the key, host key or CA certificate of each running ssh and restic
//! ```
//!
//! restic transfers the backups with its own backends. The agent has a small client for each protocol as well,
//! because restic cannot store the files next to a repository, and reports an unusable server only after many
//! retries and without a stable cause.

mod access;
mod access_dir;
mod error;
mod gateway;
mod lock_point;
mod management;
mod object_lock;
mod registry;
mod rules;
mod s3;
mod sftp;
mod ssh;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use api::{RemoteTargetFault, RemoteTargetSpec};
use tokio::sync::OnceCell;
use uuid::Uuid;

pub use self::access::ResticSettings;
pub use self::error::RemoteError;
pub use self::lock_point::StoredLockPoint;
pub use self::object_lock::{ListedVersion, ObjectVersion, VersionedBucket};
pub use self::registry::TargetRegistry;

use self::gateway::GatewayFiles;
use self::lock_point::LockedFiles;
use self::s3::S3Client;
use self::sftp::SftpClient;
use super::BackupError;
use super::proxy::ResticProxy;
use crate::BACKUPS_DIR;

/// Size limit for reading a file. It exceeds the largest pack that restic writes.
const FILE_BYTES_MAX: u64 = 160 << 20;
/// Limit on the entries of a listing, against a server that never ends one.
const LISTING_ENTRIES_MAX: usize = 200_000;

/// An entry of a folder on a remote target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteEntry {
    pub name: String,
    pub size: u64,
}

/// What restic may do through a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatewayMode {
    ReadOnly,
    ReadWrite,
}

#[derive(Debug)]
enum Protocol {
    S3(S3Client),
    Sftp(SftpClient),
}

/// The files of a remote target. Paths are relative to its prefix or folder.
#[derive(Debug)]
pub struct RemoteStore {
    name: String,
    protocol: Protocol,
}

impl RemoteStore {
    /// Prepares the access to a target with valid settings, without connecting.
    fn new(spec: &RemoteTargetSpec, secret: &str, access_dir: &Path) -> Result<Self, BackupError> {
        let protocol = match (&spec.s3, &spec.sftp) {
            (Some(bucket), _) => S3Client::new(bucket, secret).map(Protocol::S3),
            (None, Some(folder)) => Ok(Protocol::Sftp(SftpClient::new(folder, secret, access_dir))),
            (None, None) => Err(RemoteError::other("its kind is unknown")),
        };
        Ok(Self {
            protocol: protocol.map_err(|error| error.at(&spec.name))?,
            name: spec.name.clone(),
        })
    }

    /// Lists a folder. One that does not exist is empty, as long as the target itself exists.
    pub async fn list(&self, dir: &str) -> Result<Vec<RemoteEntry>, BackupError> {
        let result = match &self.protocol {
            Protocol::S3(client) => client.list(dir, false).await,
            Protocol::Sftp(client) => client.list(dir).await,
        };
        result.map_err(|error| error.at(&self.name))
    }

    /// Lists the files of a folder on S3 with those in its subfolders, by their file names.
    async fn list_recursively(&self, dir: &str) -> Result<Vec<RemoteEntry>, BackupError> {
        let Protocol::S3(client) = &self.protocol else {
            return self.list(dir).await;
        };
        let mut entries = client
            .list(dir, true)
            .await
            .map_err(|error| error.at(&self.name))?;
        for entry in &mut entries {
            entry.name = entry.name.rsplit('/').next().unwrap_or_default().to_owned();
        }
        Ok(entries)
    }

    /// Reads a file or a part of it. Returns `None` if it does not exist.
    pub async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Vec<u8>>, BackupError> {
        let result = match &self.protocol {
            Protocol::S3(client) => client.read(path, None, range).await,
            Protocol::Sftp(client) => client.read(path, range).await,
        };
        result.map_err(|error| error.at(&self.name))
    }

    /// Creates or replaces a file, so that readers see either all of it or none.
    pub async fn write(&self, path: &str, content: Vec<u8>) -> Result<(), BackupError> {
        let result = match &self.protocol {
            Protocol::S3(client) => client.write(path, content).await,
            Protocol::Sftp(client) => client.write(path, &content).await,
        };
        result.map_err(|error| error.during_write().at(&self.name))
    }

    /// Deletes a file.
    pub async fn delete(&self, path: &str) -> Result<(), BackupError> {
        let result = match &self.protocol {
            Protocol::S3(client) => client.delete(path).await,
            Protocol::Sftp(client) => client.delete(path).await,
        };
        result.map_err(|error| error.during_write().at(&self.name))
    }

    /// Performs each kind of operation that backups need, on a file of its own.
    async fn test(&self) -> Result<(), BackupError> {
        self.list(BACKUPS_DIR).await?;
        let id = Uuid::now_v7();
        let path = format!("{BACKUPS_DIR}/connection-test-{id}");
        self.write(&path, id.as_bytes().to_vec()).await?;
        let content = self.read(&path, None).await;
        self.delete(&path).await?;
        if content?.as_deref() == Some(id.as_bytes().as_slice()) {
            return Ok(());
        }
        let cause = "the server did not return the file that it had accepted";
        Err(RemoteError::new(RemoteTargetFault::Unknown, cause).at(&self.name))
    }
}

/// A host's folder on a remote target. The target's settings are looked up for each use, so that a new secret takes
/// effect at once.
#[derive(Debug, Clone)]
pub struct RemoteFolder {
    registry: Arc<TargetRegistry>,
    target: Uuid,
    owner: Uuid,
}

impl RemoteFolder {
    pub fn new(registry: &Arc<TargetRegistry>, target: Uuid, owner: Uuid) -> Self {
        Self {
            registry: Arc::clone(registry),
            target,
            owner,
        }
    }

    /// Returns the path of a file of this folder within its [store](Self::store).
    pub fn path(&self, name: &str) -> String {
        format!("{BACKUPS_DIR}/{}/{name}", self.owner)
    }

    pub fn store(&self) -> Result<RemoteStore, BackupError> {
        self.registry.store(self.target)
    }

    /// Reads a whole file of this folder. Returns `None` if it does not exist.
    pub async fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        self.store()?.read(&self.path(name), None).await
    }

    /// Returns what one restic process needs to reach the repository.
    pub fn restic_settings(&self) -> Result<ResticSettings, BackupError> {
        let record = self.registry.record(self.target)?;
        ResticSettings::new(&record, &self.path("repository"), self.registry.access_dir())
            .map_err(|error| error.at(&record.target.spec.name))
    }

    /// Returns whether restic can reach the repository only through a gateway.
    pub fn needs_gateway(&self) -> bool {
        let record = self.registry.record(self.target);
        record.is_ok_and(|record| record.target.spec.s3.as_ref().is_some_and(s3::has_path))
    }

    /// Serves the repository to one restic process.
    pub async fn start_gateway(&self, mode: GatewayMode) -> Result<ResticProxy, BackupError> {
        let files = match mode {
            GatewayMode::ReadOnly => GatewayFiles::ReadOnly(self.store()?),
            GatewayMode::ReadWrite => GatewayFiles::ReadWrite(self.store()?),
        };
        gateway::start(files, self.path("repository")).await
    }
}

/// Where the list of a [`LockedFolder`]'s files is.
#[derive(Debug, Clone)]
enum FileList {
    /// In the bucket. It is read once for all restic processes.
    Stored(Box<StoredLockPoint>, Arc<OnceCell<Arc<LockedFiles>>>),
    Known(Arc<LockedFiles>),
}

/// A host's folder as a fixed set of object versions. It can only be read.
#[derive(Debug, Clone)]
pub struct LockedFolder {
    folder: RemoteFolder,
    files: FileList,
}

impl LockedFolder {
    pub fn at_point(folder: RemoteFolder, point: &StoredLockPoint) -> Self {
        let files = FileList::Stored(Box::new(point.clone()), Arc::default());
        Self { folder, files }
    }

    pub fn of_files(folder: RemoteFolder, files: &BTreeSet<ObjectVersion>) -> Self {
        let files = FileList::Known(Arc::new(LockedFiles::new(files)));
        Self { folder, files }
    }

    fn bucket(&self) -> Result<VersionedBucket, BackupError> {
        self.folder.registry.bucket(self.folder.target)
    }

    /// Reads a file beside the repository. Returns `None` if it does not exist.
    pub async fn read_metadata(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let bucket = self.bucket()?;
        let files = match &self.files {
            FileList::Stored(point, _) => Arc::new(bucket.locked_metadata_files(point).await?),
            FileList::Known(files) => Arc::clone(files),
        };
        bucket.read_locked(&files, &self.folder.path(name), None).await
    }

    /// Serves the repository to one restic process.
    pub async fn start_gateway(&self) -> Result<ResticProxy, BackupError> {
        let bucket = self.bucket()?;
        let files = match &self.files {
            FileList::Stored(point, files) => {
                let read = async || bucket.locked_files(point).await.map(Arc::new);
                files.get_or_try_init(read).await?
            }
            FileList::Known(files) => files,
        };

        let files = GatewayFiles::Locked(bucket, Arc::clone(files));
        gateway::start(files, self.folder.path("repository")).await
    }
}
