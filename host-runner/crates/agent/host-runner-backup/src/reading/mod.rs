//! Reads any part of a backup on demand, with `rustic_core`. restic itself writes, checks and prunes the repositories.

mod backend;
mod blobs;
mod file;
mod hold;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::ReplicaOffer;
use rustic_core::TreeId;
use rustic_core::repofile::Node;
use tokio::runtime::Handle;

pub use self::blobs::BlobReader;
pub use self::file::{BackupFile, Blob};
pub use self::hold::{has_hold_expired, is_hold_due};

use self::backend::from_rustic;
use self::blobs::IndexedRepository;
use super::BackupError;
use super::restic::ResticRepository;
use crate::replication::BACKUP_METADATA_FILE;
use crate::sys::blocking::spawn_blocking_thread;

/// How long a target may deliver nothing. A share whose server is off blocks a read until it is back.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const METADATA_BYTES_MAX: u64 = 32 << 20;
/// Far more than the layers, sidecars and directories of any instance.
const ENTRIES_MAX: usize = 100_000;

/// An open backup.
#[derive(Debug)]
pub struct BackupContents {
    pub reader: Arc<BlobReader>,
    /// Keyed by file name; the original directories are irrelevant.
    pub files: BTreeMap<String, BackupFile>,
    pub offer: ReplicaOffer,
    /// A digest of all that, and so the same in every copy of the backup.
    pub tree: TreeId,
}

impl BackupContents {
    /// # Errors
    /// Also fails if the repository's index lacks any of the backup's data.
    pub async fn read(repository: &ResticRepository, backup: &str) -> Result<Self, BackupError> {
        let (repository, backup, runtime) = (repository.clone(), backup.to_owned(), Handle::current());
        unless_stalled(move || Self::read_blocking(BlobReader::open(repository, runtime)?, &backup)).await
    }

    /// Finds a copy of the backup with this `tree`, which has another ID in each repository. Also returns that ID.
    pub async fn find(repository: &ResticRepository, tree: TreeId) -> Result<(Self, String), BackupError> {
        let (repository, runtime) = (repository.clone(), Handle::current());
        let find = move || {
            let reader = BlobReader::open(repository, runtime)?;
            let snapshots = reader.current().repository.get_all_snapshots();
            let mut snapshots = snapshots.map_err(from_rustic)?.into_iter();

            let found = snapshots.find(|snapshot| snapshot.tree == tree);
            let backup = found.ok_or(BackupError::NoBackups)?.id.to_hex().to_string();
            Ok((Self::read_blocking(reader, &backup)?, backup))
        };
        unless_stalled(find).await
    }

    fn read_blocking(reader: BlobReader, backup: &str) -> Result<Self, BackupError> {
        let reader = Arc::new(reader);
        let (tree, listed) = reader.with_index(|indexed| {
            let tree = indexed.snapshot(backup)?.tree;
            Ok((tree, list_files(indexed, tree)?))
        })?;
        let with_reader = |(name, blobs): (String, Vec<Blob>)| {
            let (reader, blobs) = (Arc::clone(&reader), blobs.into());
            (name, BackupFile { reader, blobs })
        };
        let mut files: BTreeMap<_, _> = listed.into_iter().map(with_reader).collect();

        let metadata = files.remove(BACKUP_METADATA_FILE);
        let metadata = metadata.filter(|file| file.size() <= METADATA_BYTES_MAX);
        let metadata = metadata.ok_or_else(|| BackupError::NoSuchBackup {
            backup: backup.to_owned(),
        })?;

        let mut json = Vec::new();
        for blob in metadata.blobs.iter() {
            json.extend_from_slice(&reader.read(blob.id)?);
        }
        let offer = serde_json::from_slice(&json).map_err(|error| BackupError::Damaged {
            reason: format!("cannot parse {BACKUP_METADATA_FILE}: {error}"),
        })?;
        Ok(Self {
            reader,
            files,
            offer,
            tree,
        })
    }
}

/// Runs blocking work on a repository.
pub async fn unless_stalled<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let result = tokio::time::timeout(STALL_TIMEOUT, spawn_blocking_thread(work)).await;
    result.map_err(|_| BackupError::TargetUnresponsive)??
}

/// Returns the name and the blobs of each regular file of a backup.
fn list_files(indexed: &IndexedRepository, root: TreeId) -> Result<Vec<(String, Vec<Blob>)>, BackupError> {
    let mut trees = vec![root];
    let (mut files, mut entries) = (Vec::new(), 0);

    while let Some(tree) = trees.pop() {
        let nodes = indexed.repository.get_tree(&tree).map_err(from_rustic)?.nodes;
        entries += nodes.len();
        if entries > ENTRIES_MAX {
            let reason = format!("the backup has more than {ENTRIES_MAX} files");
            return Err(BackupError::Damaged { reason });
        }

        for node in nodes {
            trees.extend(node.subtree);

            // The names become paths.
            let is_plain = !node.name.starts_with('.') && !node.name.contains('/');
            if node.is_file() && is_plain {
                files.push((node.name.clone(), locate_blobs(indexed, &node)?));
            }
        }
    }
    Ok(files)
}

fn locate_blobs(indexed: &IndexedRepository, file: &Node) -> Result<Vec<Blob>, BackupError> {
    let (mut blobs, mut end) = (Vec::new(), 0);
    for &id in file.content.iter().flatten() {
        let entry = indexed
            .repository
            .get_index_entry(&id)
            .map_err(|_| BackupError::Damaged {
                reason: format!("a part of {} is missing", file.name),
            })?;

        let start = end;
        end += u64::from(entry.data_length());
        blobs.push(Blob {
            id,
            range: start..end,
        });
    }

    if end != file.meta.size {
        let reason = format!("{} has {end} of {} bytes", file.name, file.meta.size);
        return Err(BackupError::Damaged { reason });
    }
    Ok(blobs)
}

#[cfg(test)]
pub mod tests;
