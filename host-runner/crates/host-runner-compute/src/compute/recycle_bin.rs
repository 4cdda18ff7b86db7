//! Recycle bin: retains the disks and manifest of a deleted instance for seven days, so that it can be
//! restored.
//!
//! The bin is a directory next to the instance directories. It is on the same file system, so deleting and
//! restoring are renames. Admission counts the space in the bin as free, so entries are purged early when that
//! space is needed: the oldest of the group that occupies the most, so that one user cannot push out the others' entries.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{DeletedInstance, Mib, Timestamp};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::compute::start_checks::AdmissionController;
use crate::hypervisor::instance_dir::{DiskSpace, InstanceFiles};
use crate::state::manifest::InstanceManifest;
use crate::storage::pools::StorageStatus;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;
use crate::sys::fs::{FileError, create_private_dir, file_error, rename, sync_dir};
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::{expiry_time, untrusted_jump_ms};

/// [`RETENTION_PERIOD`] in days.
#[doc(hidden)]
pub const RETENTION_DAYS: u32 = 7;
/// How long a deleted instance is retained, unless its space is needed.
pub const RETENTION_PERIOD: Duration = Duration::from_secs(RETENTION_DAYS as u64 * 24 * 60 * 60);
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// Free space to maintain: about what guests can write to a fast disk within [`PURGE_INTERVAL`]. Capped at 5%
/// of a small file system.
const FREE_SPACE_MARGIN: Mib = Mib(2048);
/// How far a deletion time may lie in the future before it is corrected.
const FUTURE_TOLERANCE_MS: i64 = 60_000;
/// How long the summary of the entries is trusted, in case someone edits the directory.
const SURVEY_LIFETIME: Duration = Duration::from_secs(3600);
/// Limit on the entries of one placement group, whose user could otherwise add any number.
const GROUP_ENTRIES_MAX: usize = 200;
/// Suffix of a directory that is being purged.
const PURGING_SUFFIX: &str = ".going";

/// Returns the deletion time. An entry without one never expires and is only purged for space.
fn deleted_at(manifest: &InstanceManifest) -> Timestamp {
    manifest.deleted_at.unwrap_or_else(clock::now)
}

/// Returns the end of the entry's retention period.
pub fn expires_at(manifest: &InstanceManifest) -> Timestamp {
    let retention_ms = i64::try_from(RETENTION_PERIOD.as_millis()).unwrap_or(i64::MAX);
    let deleted_at = deleted_at(manifest);
    Timestamp::from_unix_ms(deleted_at.unix_ms().saturating_add(retention_ms)).unwrap_or(deleted_at)
}

/// The host's deleted instances that can still be restored.
#[derive(Debug)]
pub struct RecycleBin {
    files: InstanceFiles,
    root: PathBuf,
    /// Held while an entry is renamed, so that a restore cannot race with a purge.
    /// It has the summary of the entries, unless one was added or changed since.
    rename_lock: Mutex<Option<Survey>>,
}

/// What an idle pass needs to know of the entries, so that it does not read them.
#[derive(Debug, Clone, Copy)]
struct Survey {
    taken_at: Instant,
    /// `None` if there are no entries.
    first_expiry: Option<Timestamp>,
    last_deletion: Option<Timestamp>,
    has_full_group: bool,
}

impl RecycleBin {
    /// Opens the recycle bin and completes any purge that a previous agent left unfinished. The bin's
    /// directory exists only while it has entries.
    pub fn open(files: &InstanceFiles) -> Result<Self, FileError> {
        let bin = Self {
            files: files.clone(),
            root: files.recycle_bin_dir(),
            rename_lock: Mutex::default(),
        };
        for entry in bin.entries()? {
            if entry.to_string_lossy().ends_with(PURGING_SUFFIX)
                && let Err(error) = files.remove_instance_dir(&entry)
            {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot finish purging a deleted instance"
                );
            }
        }
        Ok(bin)
    }

    fn lock_renames(&self) -> MutexGuard<'_, Option<Survey>> {
        let mut guard = self.rename_lock.lock().unwrap_or_else(PoisonError::into_inner);
        *guard = None;
        guard
    }

    fn survey(&self) -> Result<Survey, FileError> {
        let mut cached = self.rename_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(survey) = cached.filter(|survey| survey.taken_at.elapsed() < SURVEY_LIFETIME) {
            return Ok(survey);
        }
        let manifests = self.manifests()?;
        let mut counts = BTreeMap::<&str, usize>::new();
        for group in manifests
            .iter()
            .filter_map(|manifest| manifest.spec.placement.group.as_deref())
        {
            *counts.entry(group).or_default() += 1;
        }
        Ok(*cached.insert(Survey {
            taken_at: Instant::now(),
            first_expiry: manifests.iter().map(expires_at).min(),
            last_deletion: manifests.iter().filter_map(|manifest| manifest.deleted_at).max(),
            has_full_group: counts.values().any(|count| *count > GROUP_ENTRIES_MAX),
        }))
    }

    fn entries(&self) -> Result<Vec<PathBuf>, FileError> {
        let read_error = || file_error("read", &self.root);
        match std::fs::read_dir(&self.root) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries
                .map_err(read_error())?
                .map(|entry| Ok(entry.map_err(read_error())?.path()))
                .collect(),
        }
    }

    fn entry_dir(&self, id: Uuid) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// Puts the files of an instance in the bin. Its guest must have exited. Idempotent, so a failed call can
    /// be retried.
    ///
    /// An instance without files gets no entry. If the disk is too full to write the manifest, the instance
    /// is purged immediately.
    pub fn insert(&self, manifest: &InstanceManifest) -> Result<(), FileError> {
        let id = manifest.id;
        self.files.remove_runtime(id)?;
        if self.files.is_provisioned(id) {
            match manifest.write(&self.files.state_dir(id)) {
                Err(error) if error.is_disk_full() => {
                    tracing::info!(instance = %id, "disk is full; purging the deleted instance immediately");
                    return self.files.remove(id);
                }
                result => result?,
            }
            let _guard = self.lock_renames();
            create_private_dir(&self.root)?;
            // Remove any earlier entry with the same id.
            self.files.remove_instance_dir(&self.entry_dir(id))?;
            rename(&self.files.state_dir(id), &self.entry_dir(id))?;
            sync_dir(&self.root)?;
        }
        // Remove any incomplete files.
        self.files.remove(id)
    }

    /// Lists the deleted instances, most recently deleted first. Entries with an unreadable manifest are
    /// skipped.
    pub fn list(&self) -> Result<Vec<DeletedInstance>, FileError> {
        let mut entries: Vec<_> = self
            .manifests()?
            .into_iter()
            .map(|entry| self.to_api(entry))
            .collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.deleted_at.unix_ms()));
        Ok(entries)
    }

    fn manifests(&self) -> Result<Vec<InstanceManifest>, FileError> {
        let read = |dir: PathBuf| InstanceManifest::read(&dir);
        Ok(self.entries()?.into_iter().filter_map(read).collect())
    }

    fn to_api(&self, manifest: InstanceManifest) -> DeletedInstance {
        DeletedInstance {
            id: manifest.id,
            kept_until: expires_at(&manifest),
            occupied_mib: InstanceFiles::occupied_in(&self.entry_dir(manifest.id)),
            deleted_at: deleted_at(&manifest),
            wanted_running: manifest.was_running(),
            spec: manifest.spec,
        }
    }

    /// Returns the manifest of a deleted instance.
    pub fn get(&self, id: Uuid) -> Option<InstanceManifest> {
        InstanceManifest::read(&self.entry_dir(id))
    }

    /// Returns an entry's files to the instance directory. The caller then adds the instance to the database.
    ///
    /// # Errors
    /// Fails if the entry has been purged or cannot be renamed.
    pub fn restore(&self, id: Uuid) -> Result<(), FileError> {
        {
            let _guard = self.lock_renames();
            rename(&self.entry_dir(id), &self.files.state_dir(id))?;
        }
        self.remove_root_if_empty();
        sync_dir(&self.files.instances_dir())
    }

    /// Undoes [`restore`](Self::restore). A failure is only logged.
    pub fn undo_restore(&self, id: Uuid) {
        let _guard = self.lock_renames();
        let renamed = create_private_dir(&self.root)
            .and_then(|()| rename(&self.files.state_dir(id), &self.entry_dir(id)));
        if let Err(error) = renamed {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot return a deleted instance to the recycle bin");
        }
    }

    /// Puts a stray instance directory in the bin, and returns whether it was accepted.
    ///
    /// A directory ends up here if the agent exited during a restore, or if the database lost the instance
    /// and a conflict prevents adding it again.
    pub fn adopt_stray(&self, stray: &Path) -> bool {
        let Some(mut manifest) = InstanceManifest::read(stray) else {
            return false;
        };
        if self.files.state_dir(manifest.id) != stray || self.entry_dir(manifest.id).exists() {
            return false;
        }
        if manifest.deleted_at.is_none() {
            manifest.deleted_at = Some(clock::now());
            if manifest.write(stray).is_err() {
                return false;
            }
        }
        self.undo_restore(manifest.id);
        true
    }

    /// Returns the space that an entry occupies on each storage pool.
    pub fn occupied_on_pools(&self, id: Uuid) -> BTreeMap<String, Mib> {
        self.files.occupied_on_pools(&self.entry_dir(id))
    }

    /// Permanently removes an entry. Succeeds if it does not exist.
    pub fn purge(&self, id: Uuid) -> Result<(), FileError> {
        let purging = self.root.join(format!("{id}{PURGING_SUFFIX}"));
        self.get(id).map_or(Ok(()), |manifest| {
            self.files.check_pools_available(&manifest.spec.disks)
        })?;
        {
            let _guard = self.lock_renames();
            match std::fs::rename(self.entry_dir(id), &purging) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
                renamed => renamed.map_err(file_error("remove", &self.entry_dir(id)))?,
            }
        }
        self.files.remove_instance_dir(&purging)?;
        self.remove_root_if_empty();
        Ok(())
    }

    /// Removes the bin's directory if it is empty.
    fn remove_root_if_empty(&self) {
        let _guard = self.lock_renames();
        let _removed = std::fs::remove_dir(&self.root);
    }

    /// Purges expired entries and those beyond their group's limit, then further ones until `needed` plus the free space margin is
    /// available.
    pub fn reclaim(&self, needed: Mib, space: DiskSpace, now: Timestamp) -> Result<(), FileError> {
        let (mut missing, survey) = (shortfall(needed, space), self.survey()?);
        if missing == Mib::ZERO
            && !survey.has_full_group
            && survey.first_expiry.is_none_or(|first| first > now)
        {
            return Ok(());
        }
        let (mut counts, mut kept) = (BTreeMap::<String, usize>::new(), Vec::new());
        let mut purge = |entry: &DeletedInstance, reason: &str| {
            tracing::info!(instance = %entry.id, name = entry.spec.name, reason, "purging deleted instance");
            self.purge(entry.id)?;
            missing = missing.saturating_sub(entry.occupied_mib);
            Ok::<_, FileError>(missing)
        };
        let mut still_missing = shortfall(needed, space);
        for entry in self.list()? {
            let count = entry.spec.placement.group.clone().map_or(0, |group| {
                *counts.entry(group).and_modify(|count| *count += 1).or_insert(1)
            });
            if self.files.check_pools_available(&entry.spec.disks).is_err() {
                continue;
            }
            if entry.kept_until <= now {
                still_missing = purge(&entry, "retention period expired")?;
            } else if count > GROUP_ENTRIES_MAX {
                still_missing = purge(&entry, "its group has too many")?;
            } else {
                kept.push(entry);
            }
        }
        while still_missing > Mib::ZERO
            && let Some(entry) = take_next_to_purge(&mut kept, |entry| entry.occupied_mib)
        {
            still_missing = purge(&entry, "disk space needed")?;
        }
        Ok(())
    }
}

/// Removes the oldest entry of the group that occupies the most. `entries` has the newest first.
fn take_next_to_purge(
    entries: &mut Vec<DeletedInstance>,
    size: impl Fn(&DeletedInstance) -> Mib,
) -> Option<DeletedInstance> {
    // By group: its size, and the position of its oldest entry.
    let mut groups = BTreeMap::<Option<&str>, (Mib, usize)>::new();
    for (position, entry) in entries.iter().enumerate() {
        let group = groups
            .entry(entry.spec.placement.group.as_deref())
            .or_insert((Mib::ZERO, position));
        *group = (group.0.saturating_add(size(entry)), position);
    }
    let (_, position) = groups.into_values().max()?;
    Some(entries.remove(position))
}

impl RecycleBin {
    /// Dates the entries that were deleted while the clock was ahead to `now`, in their order. They would otherwise
    /// outlast all later ones.
    fn redate_future_entries(&self, now: Timestamp) -> Result<(), FileError> {
        let is_in_future = |at: Timestamp| at.unix_ms() - now.unix_ms() > FUTURE_TOLERANCE_MS;
        if !self.survey()?.last_deletion.is_some_and(is_in_future) {
            return Ok(());
        }
        let _guard = self.lock_renames();
        let mut manifests = self.manifests()?;
        manifests.retain(|manifest| manifest.deleted_at.is_some_and(is_in_future));
        manifests.sort_by_key(|manifest| manifest.deleted_at);
        let mut at = now;
        for mut manifest in manifests {
            at = at.next();
            manifest.deleted_at = Some(at);
            manifest.write(&self.entry_dir(manifest.id))?;
        }
        Ok(())
    }

    /// Purges entries with a disk on the storage pool `storage` until the pool has its free space
    /// margin.
    ///
    /// # Errors
    /// Fails if the pool is unavailable or a file cannot be removed.
    pub fn reclaim_on_pool(&self, storage: &str) -> Result<(), FileError> {
        let mut deleted = self.list()?;
        deleted.retain(|deleted| deleted.spec.disk_mib_on(Some(storage)) > Mib::ZERO);
        while let Some(oldest) =
            take_next_to_purge(&mut deleted, |entry| entry.spec.disk_mib_on(Some(storage)))
        {
            let space = self.files.storages().measure(storage)?;
            if space.available >= free_space_margin(space.total) {
                break;
            }
            tracing::info!(instance = %oldest.id, name = oldest.spec.name, storage, "purging deleted instance to free space on its storage pool");
            self.purge(oldest.id)?;
        }
        Ok(())
    }
}

/// Returns the free space to maintain on a file system of size `total`.
fn free_space_margin(total: Mib) -> Mib {
    FREE_SPACE_MARGIN.min(Mib(total.0 / 20))
}

/// Returns how much space must be freed. Space that is allocated to disks but not yet written is not needed
/// yet, so it does not count.
fn shortfall(needed: Mib, space: DiskSpace) -> Mib {
    needed
        .saturating_add(free_space_margin(space.total))
        .saturating_sub(space.available)
}

/// Calls [`reclaim_space`] every two seconds until `cancel` fires.
pub async fn run_purge_loop(
    recycle_bin: Arc<RecycleBin>,
    admission: Arc<AdmissionController>,
    cancel: CancellationToken,
) {
    let mut schedule = Periodic::fixed_rate(PURGE_INTERVAL, &cancel);
    while schedule.next_pass().await {
        reclaim_space(&recycle_bin, &admission, Mib::ZERO).await;
    }
}

/// Purges expired entries, and further entries if a file system is nearly full or lacks the `needed` space
/// that is about to be written. Failures are logged and retried on the next call.
pub async fn reclaim_space(recycle_bin: &Arc<RecycleBin>, admission: &AdmissionController, needed: Mib) {
    if !recycle_bin.root.exists() {
        return;
    }
    let files = admission.files.clone();
    let measured =
        async { Ok::<_, InstanceError>(tokio::task::spawn_blocking(move || files.disk_space(None)).await??) };
    let result = match measured.await {
        Ok(space) => {
            let recycle_bin = Arc::clone(recycle_bin);
            let work = move || {
                recycle_bin.reclaim(needed, space, expiry_time(RETENTION_PERIOD))?;
                if untrusted_jump_ms() == 0 {
                    recycle_bin.redate_future_entries(clock::now())?;
                }
                let pools = recycle_bin.files.storages().list();
                // Use the last observed status, to avoid touching a pool that has just become unreachable.
                let is_full = |storage: &&StorageStatus| {
                    storage.space.available < free_space_margin(storage.space.total)
                };
                // Ceph reports freed space only later, so purging until there is enough would purge everything.
                let mut pools = pools
                    .iter()
                    .filter(|storage| storage.problem.is_none() && storage.ceph().is_none())
                    .filter(is_full);
                pools.try_for_each(|storage| recycle_bin.reclaim_on_pool(&storage.name))
            };
            match spawn_blocking_thread(work).await {
                Ok(result) => result.map_err(InstanceError::from),
                Err(error) => Err(error.into()),
            }
        }
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot reclaim space from the recycle bin"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::record;

    const DAY_MS: i64 = 24 * 60 * 60 * 1000;

    fn open_bin() -> (tempfile::TempDir, InstanceFiles, RecycleBin) {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        let bin = RecycleBin::open(&files).unwrap();
        (dir, files, bin)
    }

    /// Creates an instance, writes to its disk, and deletes it as of `days` days ago.
    fn delete(files: &InstanceFiles, bin: &RecycleBin, name: &str, days: i64) -> Uuid {
        let mut record = record(16, 4);
        name.clone_into(&mut record.spec.name);
        let disks = crate::hypervisor::instance_dir::NewDisks::from_image(&record.spec.disks, None);
        files.stage(record.id, &disks).unwrap();
        files
            .provision(record.id, &disks, &mut |_| std::ops::ControlFlow::Continue(()))
            .unwrap();
        let disk = std::fs::File::options()
            .write(true)
            .open(files.state_dir(record.id).join("disk.raw"))
            .unwrap();
        std::os::unix::fs::FileExt::write_all_at(&disk, &vec![7; 2 << 20], 0).unwrap();
        let mut manifest = InstanceManifest::for_deleted(&record);
        manifest.deleted_at = Timestamp::from_unix_ms(clock::now().unix_ms() - days * DAY_MS);
        bin.insert(&manifest).unwrap();
        // An interrupted deletion is retried.
        bin.insert(&manifest).unwrap();
        record.id
    }

    fn names(bin: &RecycleBin) -> Vec<String> {
        bin.list()
            .unwrap()
            .into_iter()
            .map(|entry| entry.spec.name)
            .collect()
    }

    fn space(available: Mib) -> DiskSpace {
        DiskSpace {
            total: Mib(100),
            available,
            reclaimable: Mib::ZERO,
            occupied: Mib::ZERO,
            allocatable: None,
        }
    }

    #[test]
    fn restore_preserves_disk_contents() {
        let (_dir, files, bin) = open_bin();
        let id = delete(&files, &bin, "web-1", 0);
        assert_eq!(names(&bin), ["web-1"]);
        assert!(!files.is_provisioned(id));
        assert!(bin.list().unwrap()[0].occupied_mib >= Mib(2));

        bin.restore(id).unwrap();
        assert!(files.is_provisioned(id));
        assert_eq!(
            std::fs::read(files.state_dir(id).join("disk.raw")).unwrap()[..3],
            [7, 7, 7]
        );
        assert_eq!(names(&bin), Vec::<String>::new());
        assert!(bin.restore(id).is_err(), "an entry can be restored only once");
    }

    #[test]
    fn interrupted_restore_returns_to_recycle_bin() {
        let (_dir, files, bin) = open_bin();
        let id = delete(&files, &bin, "web-1", 0);
        bin.restore(id).unwrap();
        let strays = files.scan_for_strays(|_| false).unwrap();
        assert_eq!(strays, [files.state_dir(id)]);
        assert!(bin.adopt_stray(&strays[0]));
        assert_eq!(names(&bin), ["web-1"]);
        // A conflicting instance that was never deleted is adopted too, and gets the full seven days
        // regardless of its age.
        bin.restore(id).unwrap();
        let mut conflicting = record(16, 4);
        conflicting.id = id;
        InstanceManifest::from_record(&conflicting)
            .write(&strays[0])
            .unwrap();
        assert!(bin.adopt_stray(&strays[0]));
        bin.reclaim(Mib::ZERO, space(Mib(90)), clock::now()).unwrap();
        assert_eq!(bin.list().unwrap().len(), 1);
        // A directory without a manifest is of unknown origin and is left alone.
        let other = files.state_dir(Uuid::now_v7());
        std::fs::create_dir(&other).unwrap();
        assert!(!bin.adopt_stray(&other));
        assert!(other.exists());
    }

    #[test]
    fn purges_expired_entries_then_oldest_as_needed() {
        let (_dir, files, bin) = open_bin();
        for (name, days) in [("today", 0), ("on-monday", 3), ("last-week", 8), ("yesterday", 1)] {
            delete(&files, &bin, name, days);
        }
        assert_eq!(names(&bin), ["today", "yesterday", "on-monday", "last-week"]);
        // 20 MiB needed plus a margin of 5 MiB fits exactly.
        bin.reclaim(Mib(20), space(Mib(25)), clock::now()).unwrap();
        assert_eq!(names(&bin), ["today", "yesterday", "on-monday"]);
        bin.reclaim(Mib(20), space(Mib(24)), clock::now()).unwrap();
        assert_eq!(names(&bin), ["today", "yesterday"]);
        bin.reclaim(Mib(20), space(Mib::ZERO), clock::now()).unwrap();
        assert_eq!(names(&bin), Vec::<String>::new());
        assert!(!files.recycle_bin_dir().exists());
    }

    #[test]
    fn entries_from_the_future_keep_their_order_and_expire_a_week_after_the_correction() {
        let (_dir, files, bin) = open_bin();
        for (name, days) in [("second", -366), ("earlier", 1), ("first", -365)] {
            delete(&files, &bin, name, days);
        }
        let now = clock::now();
        bin.redate_future_entries(now).unwrap();
        let names_after = |ms| {
            let then = Timestamp::from_unix_ms(now.unix_ms() + ms).unwrap();
            bin.reclaim(Mib::ZERO, space(Mib(90)), then).unwrap();
            names(&bin)
        };
        assert_eq!(names_after(7 * DAY_MS), ["second", "first"]);
        assert!(names_after(7 * DAY_MS + 2).is_empty());
    }
}
