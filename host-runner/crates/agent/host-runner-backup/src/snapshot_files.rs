//! Lists a repository's backups without restic, every run of which spends half a second on deriving its key.
//!
//! A snapshot is an immutable file that is named by its ID. So the names tell whether a listing is still complete.

use std::collections::BTreeSet;
use std::{fs, io};

use super::restic::{RepositoryLocation, ResticRepository, StoredBackup};
use super::{BackupError, with_io_timeout};
use crate::sys::fs::file_error;

impl ResticRepository {
    /// Lists the backups, newest first, after `written` was added to those that are `known`. restic is asked only if
    /// something else has changed too, as when another host writes to the repository.
    pub async fn stored_backups_after(
        &self,
        known: Vec<StoredBackup>,
        written: StoredBackup,
    ) -> Result<Vec<StoredBackup>, BackupError> {
        match extend_listing(known, written, self.snapshot_names().await?) {
            Some(backups) => Ok(backups),
            None => self.stored_backups().await,
        }
    }

    async fn snapshot_names(&self) -> Result<BTreeSet<String>, BackupError> {
        match &self.location {
            RepositoryLocation::Directory(repository) => {
                let dir = repository.join("snapshots");
                let read = move || {
                    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
                    let names: io::Result<BTreeSet<String>> =
                        fs::read_dir(&dir).and_then(|entries| entries.map(|entry| entry.map(name)).collect());
                    names.map_err(file_error("read", &dir))
                };
                Ok(with_io_timeout(read).await??)
            }
            RepositoryLocation::Host(remote) => remote.file_names("snapshots").await,
            RepositoryLocation::Remote(folder) => {
                let entries = folder.store()?.list(&folder.path("repository/snapshots")).await?;
                Ok(entries.into_iter().map(|entry| entry.name).collect())
            }
            RepositoryLocation::Locked(_) => Err(BackupError::LockPointReadOnly),
        }
    }
}

/// Returns `known` with `written`, unless the snapshot files have other `names` than exactly these backups.
fn extend_listing(
    mut known: Vec<StoredBackup>,
    written: StoredBackup,
    mut names: BTreeSet<String>,
) -> Option<Vec<StoredBackup>> {
    if !known.iter().all(|backup| names.remove(&backup.id)) {
        return None;
    }

    // restic 0.14 reports only the start of the ID.
    let id = names.pop_first()?;
    if !names.is_empty() || written.id.is_empty() || !id.starts_with(&written.id) {
        return None;
    }

    known.push(StoredBackup { id, ..written });
    api::sort_backups(&mut known, StoredBackup::order);
    Some(known)
}

#[cfg(test)]
mod tests {
    use api::Timestamp;
    use uuid::Uuid;

    use super::*;
    use crate::restic::RetentionOwner;

    fn backup(id: &str, taken_ms: i64) -> StoredBackup {
        StoredBackup {
            id: id.to_owned(),
            original: None,
            owner: RetentionOwner::Manual,
            instance: Uuid::nil(),
            name: "web".to_owned(),
            taken_at: Timestamp::from_unix_ms(taken_ms).unwrap(),
            stamp: None,
        }
    }

    #[test]
    fn listing_is_extended_only_if_nothing_else_has_changed() {
        let extend = |reported_id: &str, names: &[&str]| {
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            extend_listing(vec![backup("aa11", 1)], backup(reported_id, 2), names)
        };

        for reported_id in ["bb", "bb22"] {
            let expected = vec![backup("bb22", 2), backup("aa11", 1)];
            assert_eq!(extend(reported_id, &["aa11", "bb22"]), Some(expected));
        }
        assert_eq!(extend("bb", &["aa11", "bb22", "cc33"]), None, "one was added");
        assert_eq!(extend("bb", &["bb22"]), None, "one was removed");
        assert_eq!(extend("bb", &["aa11", "cc33"]), None, "the new one is missing");
        assert_eq!(extend("", &["aa11", "bb22"]), None, "restic has named none");
    }
}
