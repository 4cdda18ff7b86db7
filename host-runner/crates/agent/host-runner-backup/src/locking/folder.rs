//! Decides what goes into the next lock point of a folder. An intruder must not get a damaged state renewed in the
//! place of a sound one.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use api::{BackupDestination, LockedBackup, RemoteTarget, Timestamp};
use uuid::Uuid;

use super::capture::{CapturedFolder, capture};
use super::own_files::Origin;
use super::progress::{LockProgress, newest_per_instance};
use super::survey::{FolderSurvey, METADATA_FILES, folder_of, survey};
use crate::diagnostics::RepositoryFileKind;
use crate::host::revision;
use crate::remote::{LockedFolder, ObjectVersion, VersionedBucket};
use crate::restic::{RepositoryLocation, ResticRepository};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::fs::{create_private_dir, write_json};
use crate::target::BackupTarget;
use crate::{BackupError, BackupManager, lock, restic_cache};

impl BackupManager {
    /// Gives the present state of a host's folder a lock point.
    ///
    /// # Errors
    /// Also fails, after it has locked all that it can, if the folder was tampered with.
    pub(super) async fn lock_folder(
        &self,
        target: &RemoteTarget,
        bucket: &VersionedBucket,
        owner: Uuid,
        (time, until): (Timestamp, Timestamp),
        progress: &mut LockProgress,
    ) -> Result<(), BackupError> {
        let cache = self.capture_cache(target, owner);
        let previous = read_cache(cache.clone()).await?;
        progress.backups.insert(owner, previous.backups.clone());

        // While a host is up, it alone removes backups from its repository.
        let knows_removals = owner == self.replication.host_id() && progress.has_locked_own_folder;

        let Some(mut found) = self
            .survey_and_repair(target, bucket, owner, &previous, progress)
            .await?
        else {
            return self
                .ensure_folder_was_unused(target, bucket, owner, &previous, time)
                .await;
        };
        let files = u32::try_from(found.files.len()).unwrap_or(u32::MAX);
        progress.listed_files = progress.listed_files.saturating_add(files);

        // A prune and an intruder both delete files. Only after the intruder does the rest fail a check, and the
        // deleted files then stay in the lock point, because new backups may refer to them too.
        let mut vanished: Vec<_> = previous.files.intersection(&found.hidden).cloned().collect();
        vanished.retain(|file| file.path.contains("/repository/"));
        let is_first = previous.files.is_empty();
        let needs_check = is_first || !vanished.is_empty();
        let lacks_backups = knows_removals && self.locks.has_foreign_removal(&vanished);
        let is_complete = if needs_check && !lacks_backups {
            self.passes_check(target.id, owner, &found).await
        } else {
            Ok(!lacks_backups)
        };

        // A check that cannot run accuses nobody. It must not stop the locking either, because an intruder can cause it.
        let is_incomplete = !matches!(is_complete, Ok(true));
        if is_incomplete {
            reinstate(&mut found.files, vanished);
        }

        let mut current = capture(bucket, owner, found.files, &previous, (time, until)).await?;

        // Nothing makes up for what a first lock point lacks, so it vouches for no backup, and the next is checked too.
        if !(is_first && is_incomplete) {
            if current != previous || current.backups.is_empty() {
                self.list_locked_backups(target.id, owner, &mut current).await;
                progress.backups.insert(owner, current.backups.clone());
            }
            if current != previous {
                write_cache(cache, current).await?;
            }
        }

        if found.is_overwritten || !is_complete? {
            return Err(BackupError::LockedRepositoryAltered {
                target: target.spec.name.clone(),
                host: self.replication.host_name(owner),
            });
        }
        progress.has_locked_own_folder |= owner == self.replication.host_id();
        Ok(())
    }

    /// Fails if a folder without a repository had one that is still locked. Most hosts have none on an unused target.
    async fn ensure_folder_was_unused(
        &self,
        target: &RemoteTarget,
        bucket: &VersionedBucket,
        owner: Uuid,
        previous: &CapturedFolder,
        time: Timestamp,
    ) -> Result<(), BackupError> {
        let mut until = previous.locked_until;

        // A restored pool, or a host that has just begun to stand in, remembers no lock point.
        if until < time && self.has_restore_points(owner, &BackupDestination::remote(target.id)) {
            let points = bucket.lock_points().await?.into_iter();
            let own = points.filter(|point| point.info.host == owner);
            until = own
                .map(|point| point.info.locked_until)
                .fold(until, Timestamp::max);
        }

        if until < time {
            return Ok(());
        }
        Err(BackupError::LockedRepositoryDeleted {
            target: target.spec.name.clone(),
            host: self.replication.host_name(owner),
            until,
        })
    }

    /// Surveys a folder, with files beside the repository that are as trustworthy as this host can make them.
    async fn survey_and_repair(
        &self,
        target: &RemoteTarget,
        bucket: &VersionedBucket,
        owner: Uuid,
        previous: &CapturedFolder,
        progress: &mut LockProgress,
    ) -> Result<Option<FolderSurvey>, BackupError> {
        let Some(mut found) = survey(bucket, owner).await? else {
            return Ok(None);
        };
        let paths = METADATA_FILES.map(|name| format!("{}{name}", folder_of(owner)));
        let mut former: Vec<_> = previous
            .files
            .iter()
            .filter(|file| paths.contains(&file.path))
            .cloned()
            .collect();

        if owner == self.replication.host_id() {
            let origin = self.origin_of_own_files(target.id, bucket, &found.files).await?;
            if origin == Origin::ThisHost {
                progress.knows_own_files = true;
                return Ok(Some(found));
            }

            // Until it knows its files, this host's first write of one may be under way.
            if origin == Origin::Foreign && progress.knows_own_files {
                let cause = BackupError::RecoveryFilesAltered {
                    target: target.spec.name.clone(),
                };
                progress.repair = Some((Instant::now(), cause.to_api()));
            }
            if self.rewrite_own_files(target.id).await? {
                progress.knows_own_files = true;
                return survey(bucket, owner).await;
            }
        } else {
            // Another host may replace its files at any time, but it never deletes them.
            former.retain(|old| found.files.iter().all(|file| file.path != old.path));
        }

        former.retain(|old| found.hidden.contains(old));
        reinstate(&mut found.files, former);
        Ok(Some(found))
    }

    /// Returns the repository that some object versions make up, or `None` if the pool lacks its password.
    fn repository_of_versions(
        &self,
        target: Uuid,
        owner: Uuid,
        files: &BTreeSet<ObjectVersion>,
    ) -> Option<ResticRepository> {
        let password = if owner == self.replication.host_id() {
            lock(&self.settings).password.clone()
        } else {
            self.repository_owners().remove(&owner)??
        };

        Some(ResticRepository {
            location: RepositoryLocation::Locked(LockedFolder::of_files(
                self.remote_folder(target, owner),
                files,
            )),
            ..self.repository(&BackupTarget::Remote { target, owner }, password)
        })
    }

    /// Returns false if the backups in a folder refer to data that it lacks, and fails if that cannot be told.
    async fn passes_check(
        &self,
        target: Uuid,
        owner: Uuid,
        found: &FolderSurvey,
    ) -> Result<bool, BackupError> {
        let Some(repository) = self.repository_of_versions(target, owner, &found.files) else {
            return Ok(true);
        };

        match repository.check_integrity(None).await {
            Ok(findings) => Ok(findings.is_none()),
            // restic does not get as far as the check without the repository's key or configuration. If it can open the
            // repository, the cause is on this host, such as a lack of memory.
            Err(error @ BackupError::Restic { .. }) => {
                match repository.file_ids(RepositoryFileKind::Snapshot).await {
                    Err(BackupError::Restic { .. }) => Ok(false),
                    Ok(_) | Err(_) => Err(error),
                }
            }
            // A host can have locked files to protect without being able to make backups.
            Err(BackupError::ResticNotInstalled) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Records the newest backup of each instance in a lock point. If that fails, the earlier list still holds until its
    /// own date.
    async fn list_locked_backups(&self, target: Uuid, owner: Uuid, folder: &mut CapturedFolder) {
        let repository = self.repository_of_versions(target, owner, &folder.files);
        let Some(repository) = repository.filter(|_| folder.has_backups()) else {
            folder.backups.clear();
            return;
        };

        match repository.stored_backups().await {
            Ok(backups) => {
                folder.backups = newest_per_instance(backups.iter().map(|backup| LockedBackup {
                    instance: backup.instance,
                    taken_at: backup.taken_at,
                    locked_until: folder.locked_until,
                }));
            }
            Err(error) => tracing::warn!(%owner, %error, "cannot list the backups of a lock point"),
        }
    }

    /// Returns the file that remembers a folder's last lock point. Without it, every object is locked once more.
    fn capture_cache(&self, target: &RemoteTarget, owner: Uuid) -> PathBuf {
        let place = target
            .spec
            .s3
            .as_ref()
            .map(|s3| (&s3.endpoint, &s3.bucket, &s3.prefix));
        let name = format!("{owner}-{}.json", revision(&place).unwrap_or_default());
        self.state_dir
            .join(restic_cache::DIR)
            .join("lock-points")
            .join(name)
    }
}

/// Puts earlier versions in the place of whatever is at their paths.
fn reinstate(files: &mut BTreeSet<ObjectVersion>, earlier: Vec<ObjectVersion>) {
    let paths: BTreeSet<&str> = earlier.iter().map(|file| file.path.as_str()).collect();
    files.retain(|file| !paths.contains(file.path.as_str()));
    files.extend(earlier);
}

async fn read_cache(path: PathBuf) -> Result<CapturedFolder, BackupError> {
    let read = move || serde_json::from_slice(&std::fs::read(path).ok()?).ok();
    Ok(spawn_blocking_thread(read).await?.unwrap_or_default())
}

/// A full disk only costs requests, so it does not fail the pass.
async fn write_cache(path: PathBuf, folder: CapturedFolder) -> Result<(), BackupError> {
    let write = move || {
        path.parent().map_or(Ok(()), create_private_dir)?;
        write_json(&path, &folder)
    };
    if let Err(error) = spawn_blocking_thread(write).await? {
        tracing::warn!(%error, "cannot remember which backup files are locked");
    }
    Ok(())
}
