//! Locks a state of a host's folder, and records it in a lock point.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::Retry;
use api::{LockedBackup, Timestamp};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::period::DAY_MS;
use crate::BackupError;
use crate::remote::{ObjectVersion, VersionedBucket};

pub const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The client does not repeat a request that has timed out, and one among many thousands would undo the pass.
const RETAIN_RETRY: Retry = Retry::attempts(3, Duration::from_secs(1));

/// The last lock point that this host has made of a folder.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CapturedFolder {
    pub taken_at: Timestamp,
    pub locked_until: Timestamp,
    pub files: BTreeSet<ObjectVersion>,
    /// The newest backup of each instance.
    pub backups: Vec<LockedBackup>,
}

impl CapturedFolder {
    pub fn has_backups(&self) -> bool {
        self.files
            .iter()
            .any(|file| file.path.contains("/repository/snapshots/"))
    }
}

/// Makes sure that `files` have a lock point that lasts until `until`. Returns it with the `backups` of the `previous`
/// one.
pub async fn capture(
    bucket: &VersionedBucket,
    owner: Uuid,
    files: BTreeSet<ObjectVersion>,
    previous: &CapturedFolder,
    (time, until): (Timestamp, Timestamp),
) -> Result<CapturedFolder, BackupError> {
    // A daily lock point tells the other hosts that this folder is looked after.
    let is_long_enough = previous.locked_until >= until;
    let is_recent = (0..DAY_MS).contains(&(time.unix_ms() - previous.taken_at.unix_ms()));
    if is_long_enough && is_recent && files == previous.files {
        return Ok(previous.clone());
    }

    // Old data is extended too: a new backup refers to it.
    let mut unlocked: Vec<ObjectVersion> = files.iter().cloned().collect();
    unlocked.retain(|file| !(is_long_enough && previous.files.contains(file)));
    futures::stream::iter(unlocked)
        .map(|file| async move { RETAIN_RETRY.run(|| bucket.retain(&file, until), |_| true).await })
        .buffer_unordered(CONCURRENT_REQUESTS_MAX)
        .try_collect::<()>()
        .await?;

    // Last, so that a lock point never names a version that is not locked.
    let taken_at = bucket.write_lock_point(owner, &files, until).await?;
    Ok(CapturedFolder {
        taken_at,
        locked_until: until,
        files,
        backups: previous.backups.clone(),
    })
}
