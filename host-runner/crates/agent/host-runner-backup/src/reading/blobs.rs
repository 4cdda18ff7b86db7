//! Reads single blobs of a repository. Every function here blocks.
//!
//! Reads take no lock, because the target may be read-only and a prune must not wait for them. A prune moves blobs to
//! other packs but keeps their IDs, so a read that fails is repeated with a fresh index.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustic_core::repofile::{BlobType, SnapshotFile, SnapshotId};
use rustic_core::{
    BlobId, Credentials, DataId, IndexedFullStatus, Repository, RepositoryBackends, RepositoryOptions,
    RusticResult,
};
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;

use super::backend::{RepositoryFiles, from_rustic};
use crate::host::hex;
use crate::restic::ResticRepository;
use crate::{BackupError, lock};

/// A repository with its index as of one moment.
#[derive(Debug)]
pub(super) struct IndexedRepository {
    pub repository: Repository<IndexedFullStatus>,
    pub files: Arc<RepositoryFiles>,
}

impl IndexedRepository {
    fn open(
        location: &ResticRepository,
        credentials: &Credentials,
        runtime: &Handle,
    ) -> Result<Self, BackupError> {
        let files = Arc::new(RepositoryFiles::open(&location.location, runtime)?);
        let backends = RepositoryBackends::new(Arc::clone(&files) as _, None);

        let open =
            || Repository::new(&RepositoryOptions::default().no_cache(true), &backends)?.open(credentials);
        let opened = open().map_err(from_rustic)?;

        // A prune may replace an index file between its listing and its read.
        let indexed = opened.to_indexed().or_else(|_| open()?.to_indexed());
        Ok(Self {
            repository: indexed.map_err(from_rustic)?,
            files,
        })
    }

    /// Reads the snapshot whose ID starts with `backup`.
    pub fn snapshot(&self, backup: &str) -> Result<SnapshotFile, BackupError> {
        let mut ids = self.repository.list::<SnapshotId>().map_err(from_rustic)?;
        let id = ids.find(|id| !backup.is_empty() && id.to_hex().starts_with(backup));
        let id = id.ok_or_else(|| BackupError::NoSuchBackup {
            backup: backup.to_owned(),
        })?;
        self.repository.get_file(&id).map_err(from_rustic)
    }
}

#[derive(Debug)]
pub struct BlobReader {
    location: ResticRepository,
    runtime: Handle,
    current: Mutex<Arc<IndexedRepository>>,
    /// Held while the index is loaded again, so that the reads that have failed together load it once.
    reloading: Mutex<()>,
}

impl BlobReader {
    pub(super) fn open(location: ResticRepository, runtime: Handle) -> Result<Self, BackupError> {
        let password = Credentials::Password(location.password.clone());
        Ok(Self {
            current: Mutex::new(Arc::new(IndexedRepository::open(&location, &password, &runtime)?)),
            location,
            runtime,
            reloading: Mutex::default(),
        })
    }

    /// Runs `read`, and again with a fresh index if it fails.
    pub(super) fn with_index<T>(
        &self,
        read: impl Fn(&IndexedRepository) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let indexed = self.current();
        read(&indexed).or_else(|error| {
            tracing::debug!(%error, "loading a repository's index again");
            read(self.reload(&indexed)?.as_ref())
        })
    }

    pub(super) fn current(&self) -> Arc<IndexedRepository> {
        Arc::clone(&lock(&self.current))
    }

    fn reload(&self, stale: &Arc<IndexedRepository>) -> Result<Arc<IndexedRepository>, BackupError> {
        let _reloading = lock(&self.reloading);
        if Arc::ptr_eq(&self.current(), stale) {
            // Deriving the key from the password again would cost half a second of CPU time.
            let key = Credentials::Masterkey(stale.repository.key());
            let fresh = IndexedRepository::open(&self.location, &key, &self.runtime)?;
            *lock(&self.current) = Arc::new(fresh);
        }
        Ok(self.current())
    }

    /// Reads a blob, and verifies it against its ID as restic does.
    pub fn read(&self, id: DataId) -> Result<Bytes, BackupError> {
        let name = id.to_hex();
        let data = self.read_with(|repository| repository.cat_blob(BlobType::Data, &name))?;
        if hex(&Sha256::digest(&data)) != name.as_str() {
            return Err(BackupError::Damaged {
                reason: format!("blob {id} has other content"),
            });
        }
        Ok(data)
    }

    /// Reads a blob through the library's cache of the latest ones. Only its authentication code is verified.
    pub fn read_cached(&self, id: DataId) -> Result<Bytes, BackupError> {
        self.read_with(|repository| repository.get_blob_cached(&BlobId::from(id), BlobType::Data))
    }

    fn read_with(
        &self,
        read: impl Fn(&Repository<IndexedFullStatus>) -> RusticResult<Bytes>,
    ) -> Result<Bytes, BackupError> {
        self.with_index(|indexed| read(&indexed.repository).map_err(from_rustic))
    }
}
