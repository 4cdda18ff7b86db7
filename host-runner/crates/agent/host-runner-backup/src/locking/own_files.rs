//! Keeps a lock point from taking over a forged password or forged settings.
//!
//! The files beside a repository are encrypted with a key that no host has, so no check would find them damaged. Their
//! writer recognizes them by their digests instead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::BackupDestination;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::survey::{METADATA_FILES, folder_of};
use crate::remote::{ObjectVersion, VersionedBucket};
use crate::{BackupError, BackupManager, configured_target, lock};

/// More than the writes of one file that can happen between its listing and its comparison.
const DIGESTS_MAX: usize = 256;

/// The digests of what this host has lately written beside its repositories, by target and file name.
#[derive(Debug, Default)]
pub struct WrittenFiles(BTreeMap<(Uuid, String), VecDeque<[u8; 32]>>);

impl WrittenFiles {
    pub fn record(&mut self, target: Uuid, name: &str, content: &[u8]) {
        let digests = self.0.entry((target, name.to_owned())).or_default();
        digests.push_front(Sha256::digest(content).into());
        digests.truncate(DIGESTS_MAX);
    }

    fn origin(&self, target: Uuid, name: &str, content: Option<&[u8]>) -> Origin {
        let Some(digests) = self.0.get(&(target, name.to_owned())) else {
            return Origin::Unknown;
        };
        match content {
            Some(content) if digests.contains(&Sha256::digest(content).into()) => Origin::ThisHost,
            Some(_) | None => Origin::Foreign,
        }
    }
}

/// Who has written a file, from the most to the least trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    ThisHost,
    /// This host has not written it since the agent started.
    Unknown,
    /// Someone else has replaced or deleted it.
    Foreign,
}

impl BackupManager {
    /// Returns the least trusted origin of the files beside this host's repository.
    pub(super) async fn origin_of_own_files(
        &self,
        target: Uuid,
        bucket: &VersionedBucket,
        files: &BTreeSet<ObjectVersion>,
    ) -> Result<Origin, BackupError> {
        let folder = folder_of(self.replication.host_id());
        let mut worst = Origin::ThisHost;

        for name in METADATA_FILES {
            let path = format!("{folder}{name}");
            let file = files.iter().find(|file| file.path == path);
            let content = match file {
                Some(file) => bucket.read(file, None).await?,
                None => None,
            };
            if file.is_some() && content.is_none() {
                // This host has replaced it since the listing, and another has cleaned up.
                worst = worst.max(Origin::Unknown);
                continue;
            }

            let origin = lock(&self.locks.written_files).origin(target, name, content.as_deref());
            worst = worst.max(origin);
        }
        Ok(worst)
    }

    /// Writes the files beside this host's repository again. Returns false if it no longer backs up to that target.
    pub(super) async fn rewrite_own_files(&self, target: Uuid) -> Result<bool, BackupError> {
        let destination = BackupDestination::remote(target);

        // Otherwise, a replaced recovery key could come back.
        let target_guard = self.target_lock.lock().await;
        let mut in_use = self.targets_in_use().into_iter();
        let Some(config) = in_use.find(|config| config.destination == destination) else {
            return Ok(false);
        };
        let folder = configured_target(&destination, self.replication.host_id());
        self.write_own_recovery_files(&folder, &config.recovery_key)
            .await?;
        drop(target_guard);

        self.pool_writer.flush(config).await?;
        Ok(true)
    }
}
