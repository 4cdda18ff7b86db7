//! Frees the space of what restic has pruned. In a bucket with versioning, a deletion only hides an object.
//!
//! The storage decides what is still locked: everything that is hidden is offered for deletion.

use api::Timestamp;
use futures::{StreamExt as _, TryStreamExt as _};
use uuid::Uuid;

use super::capture::CONCURRENT_REQUESTS_MAX;
use super::survey::{folder_of, has_repository};
use crate::BackupError;
use crate::remote::{ListedVersion, VersionedBucket};

/// Deletes the hidden versions in a host's folder whose locks have ended, and its expired lock points.
pub async fn clean_up(bucket: &VersionedBucket, owner: Uuid, time: Timestamp) -> Result<(), BackupError> {
    let mut versions = bucket.list_versions(&folder_of(owner)).await?;

    // If someone has deleted the repository, the hidden versions are all that is left of it.
    if !has_repository(&versions) {
        return Ok(());
    }

    // First, so that no lock point outlives its data.
    for point in bucket.lock_points().await? {
        if point.info.host == owner && point.info.locked_until < time {
            bucket.delete(&point.object).await?;
        }
    }

    versions.retain(|listed| !listed.is_current());
    versions.sort_by(|first, second| first.object.path.cmp(&second.object.path));
    let by_path = versions.chunk_by(|first, second| first.object.path == second.object.path);
    let by_path: Vec<Vec<ListedVersion>> = by_path.map(<[_]>::to_vec).collect();

    futures::stream::iter(by_path)
        .map(|hidden| delete_hidden(bucket, hidden))
        .buffer_unordered(CONCURRENT_REQUESTS_MAX)
        .try_collect()
        .await
}

/// Deletes the hidden versions and the delete markers of one object.
async fn delete_hidden(bucket: &VersionedBucket, hidden: Vec<ListedVersion>) -> Result<(), BackupError> {
    let (markers, versions): (Vec<_>, Vec<_>) =
        hidden.into_iter().partition(|listed| listed.is_delete_marker);

    let mut is_any_left = false;
    for listed in versions {
        is_any_left |= !bucket.delete(&listed.object).await?;
    }

    // Without its marker, a pruned file that is still locked would be back in the repository.
    if !is_any_left {
        for marker in markers {
            bucket.delete(&marker.object).await?;
        }
    }
    Ok(())
}
