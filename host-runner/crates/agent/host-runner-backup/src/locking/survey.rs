//! Finds the object versions that make up a host's folder.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::host::hex;
use crate::remote::{ListedVersion, ObjectVersion, VersionedBucket};
use crate::target::{CLUSTER_METADATA_FILE, OWNER_FILE, PASSWORD_FILE};
use crate::{BACKUPS_DIR, BackupError};

pub const METADATA_FILES: [&str; 3] = [OWNER_FILE, PASSWORD_FILE, CLUSTER_METADATA_FILE];

const LISTING_ATTEMPTS: u32 = 3;

/// The present state of a folder.
pub struct FolderSurvey {
    /// What a restore needs. For a file that was overwritten, this has its original.
    pub files: BTreeSet<ObjectVersion>,
    /// The other versions that the folder still has.
    pub hidden: BTreeSet<ObjectVersion>,
    /// Whether a file of the repository was overwritten with other content.
    pub is_overwritten: bool,
}

pub fn folder_of(owner: Uuid) -> String {
    format!("{BACKUPS_DIR}/{owner}/")
}

/// Returns whether a listing of a host's folder shows a repository.
pub fn has_repository(versions: &[ListedVersion]) -> bool {
    versions
        .iter()
        .any(|listed| listed.is_current() && listed.object.path.ends_with("/repository/config"))
}

/// Returns whether a restore needs the file at a path within a host's folder.
fn is_needed(name: &str) -> bool {
    match name.strip_prefix("repository/") {
        Some(name) => !name.starts_with("locks/"),
        None => METADATA_FILES.contains(&name),
    }
}

/// Returns the SHA-256 after which restic has named a file. Only `config` and the files beside the repository have none.
fn digest_in(path: &str) -> Option<&str> {
    path.rsplit('/').next().filter(|name| name.len() == 64)
}

/// Surveys a host's folder. Returns `None` if it has no repository.
pub async fn survey(bucket: &VersionedBucket, owner: Uuid) -> Result<Option<FolderSurvey>, BackupError> {
    let folder = folder_of(owner);
    let versions = list_consistently(bucket, &folder).await?;
    if !has_repository(&versions) {
        return Ok(None);
    }

    let mut by_path = BTreeMap::<String, Vec<ListedVersion>>::new();
    for listed in versions {
        if !listed.is_delete_marker && listed.object.path.strip_prefix(&folder).is_some_and(is_needed) {
            by_path
                .entry(listed.object.path.clone())
                .or_default()
                .push(listed);
        }
    }

    let mut survey = FolderSurvey {
        files: BTreeSet::new(),
        hidden: BTreeSet::new(),
        is_overwritten: false,
    };
    for (path, newest_first) in by_path {
        survey
            .hidden
            .extend(newest_first.iter().map(|listed| listed.object.clone()));

        let current = newest_first.iter().find(|listed| listed.is_latest);
        let (Some(current), Some(original)) = (current, newest_first.last()) else {
            continue;
        };
        let Some(digest) = digest_in(&path) else {
            survey.files.insert(current.object.clone());
            continue;
        };

        // restic never changes a file, but it may repeat an upload, which some storage gives another tag.
        survey.files.insert(original.object.clone());
        if !survey.is_overwritten && current.etag != original.etag {
            let is_other_size = current.object.size != original.object.size;
            survey.is_overwritten = is_other_size || !has_digest(bucket, &current.object, digest).await?;
        }
    }

    survey.hidden.retain(|version| !survey.files.contains(version));
    Ok(Some(survey))
}

async fn has_digest(
    bucket: &VersionedBucket,
    object: &ObjectVersion,
    digest: &str,
) -> Result<bool, BackupError> {
    let content = bucket.read(object, None).await?;
    Ok(content.is_some_and(|content| hex(&Sha256::digest(content)) == digest))
}

/// Lists a folder, which takes many requests, during which restic may be at work.
///
/// restic stores data before the index that names it, and the index before the backup, and deletes in the opposite
/// order. If the backups and the index are the same after the listing as before, it therefore has all their data.
async fn list_consistently(
    bucket: &VersionedBucket,
    folder: &str,
) -> Result<Vec<ListedVersion>, BackupError> {
    let list_references = async || {
        let mut versions = bucket
            .list_versions(&format!("{folder}repository/snapshots/"))
            .await?;
        versions.extend(
            bucket
                .list_versions(&format!("{folder}repository/index/"))
                .await?,
        );
        versions.retain(ListedVersion::is_current);
        Ok::<BTreeSet<_>, BackupError>(versions.into_iter().map(|listed| listed.object).collect())
    };

    for _ in 0..LISTING_ATTEMPTS {
        let before = list_references().await?;
        let versions = bucket.list_versions(folder).await?;
        if list_references().await? == before {
            return Ok(versions);
        }
    }
    Err(BackupError::RepositoryBusy {
        target: bucket.name().to_owned(),
    })
}
