//! Recycle bin: retains the disks and manifest of a deleted instance for seven days, so that it can be
//! restored.
//!
//! The bin is a directory next to the instance directories. It is on the same file system, so deleting and
//! restoring are renames. Its space is not free, and nothing is purged to make room: whoever needs the space is refused,
//! and an administrator decides.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{DeletedInstance, Mib, Timestamp};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::compute::error::InstanceError;
use crate::hypervisor::instance_dir::InstanceFiles;
use crate::state::manifest::InstanceManifest;
use crate::storage::disks::Disk;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;
use crate::sys::fs::{FileError, create_private_dir, file_error, rename, sync_dir};
use crate::sys::periodic::Periodic;
use crate::sys::sparse::ProgressCallback;
use crate::sys::steady_clock::{expiry_time, untrusted_jump_ms};

/// [`RETENTION_PERIOD`] in days.
#[doc(hidden)]
pub const RETENTION_DAYS: u32 = 7;
/// How long a deleted instance is retained.
pub const RETENTION_PERIOD: Duration = Duration::from_secs(RETENTION_DAYS as u64 * 24 * 60 * 60);
const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// How far a deletion time may lie in the future before it is corrected.
const FUTURE_TOLERANCE_MS: i64 = 60_000;
/// How long the summary of the entries is trusted, in case someone edits the directory.
const SURVEY_LIFETIME: Duration = Duration::from_secs(3600);
/// Suffix of a directory that is being purged.
const PURGING_SUFFIX: &str = ".going";

/// Returns the deletion time. An entry that was deleted on a full disk has none until there is room to write it.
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
    rename_lock: Mutex<Option<Arc<Survey>>>,
    /// The entries that have an [`EntryLease`].
    leased: Mutex<BTreeSet<Uuid>>,
}

/// The sole right to restore an entry or to move its disks. A restore relies on the storages that the manifest names.
#[derive(Debug)]
pub struct EntryLease<'a> {
    bin: &'a RecycleBin,
    id: Uuid,
}

impl Drop for EntryLease<'_> {
    fn drop(&mut self) {
        self.bin.leased().remove(&self.id);
    }
}

/// What the entries of one placement group take up, on all storages of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupUsage {
    pub entries: usize,
    pub occupied: Mib,
}

/// What an idle pass and a quota check need to know of the entries, so that they do not read them.
#[derive(Debug)]
struct Survey {
    taken_at: Instant,
    /// `None` if there are no entries.
    first_expiry: Option<Timestamp>,
    last_deletion: Option<Timestamp>,
    has_undated: bool,
    entries_by_group: BTreeMap<String, Vec<Uuid>>,
}

impl RecycleBin {
    /// Opens the recycle bin and completes any purge that a previous agent left unfinished. The bin's
    /// directory exists only while it has entries.
    pub fn open(files: &InstanceFiles) -> Result<Self, FileError> {
        let bin = Self {
            files: files.clone(),
            root: files.recycle_bin_dir(),
            rename_lock: Mutex::default(),
            leased: Mutex::default(),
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

    fn lock_renames(&self) -> MutexGuard<'_, Option<Arc<Survey>>> {
        let mut guard = self.rename_lock.lock().unwrap_or_else(PoisonError::into_inner);
        *guard = None;
        guard
    }

    fn leased(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.leased.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails while the entry is being restored or moved.
    pub fn lease(&self, id: Uuid) -> Result<EntryLease<'_>, InstanceError> {
        if !self.leased().insert(id) {
            return Err(InstanceError::DeletedInstanceBusy { id });
        }
        Ok(EntryLease { bin: self, id })
    }

    fn survey(&self) -> Result<Arc<Survey>, FileError> {
        let mut cached = self.rename_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(survey) = cached
            .clone()
            .filter(|survey| survey.taken_at.elapsed() < SURVEY_LIFETIME)
        {
            return Ok(survey);
        }

        let manifests = self.manifests()?;
        let mut entries_by_group = BTreeMap::<String, Vec<Uuid>>::new();
        for manifest in &manifests {
            if let Some(group) = &manifest.spec.placement.group {
                entries_by_group
                    .entry(group.clone())
                    .or_default()
                    .push(manifest.id);
            }
        }

        let survey = Arc::new(Survey {
            taken_at: Instant::now(),
            first_expiry: manifests.iter().map(expires_at).min(),
            last_deletion: manifests.iter().filter_map(|manifest| manifest.deleted_at).max(),
            has_undated: manifests.iter().any(|manifest| manifest.deleted_at.is_none()),
            entries_by_group,
        });
        Ok(Arc::clone(cached.insert(survey)))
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
    /// An instance without files gets no entry. If the disk is too full to write the manifest, the entry keeps the one
    /// that the instance had.
    pub fn insert(&self, manifest: &InstanceManifest) -> Result<(), FileError> {
        let id = manifest.id;
        self.files.remove_runtime(id)?;
        if self.files.is_provisioned(id) {
            let dir = self.files.state_dir(id);
            match manifest.write(&dir) {
                Err(error) if error.is_disk_full() && InstanceManifest::read(&dir).is_some() => {}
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

    /// Measures the entries of a placement group. Blocks.
    pub fn usage_of_group(&self, group: &str) -> Result<GroupUsage, FileError> {
        let survey = self.survey()?;
        let entries = survey.entries_by_group.get(group).map_or(&[][..], Vec::as_slice);

        let occupied = entries.iter().flat_map(|id| {
            let local = InstanceFiles::occupied_in(&self.entry_dir(*id));
            self.occupied_on_pools(*id).into_values().chain([local])
        });
        Ok(GroupUsage {
            entries: entries.len(),
            occupied: occupied.sum(),
        })
    }

    /// Moves one disk of an entry, with its snapshots, to another storage of files. Blocks.
    ///
    /// The manifest names the source until the copy is complete, so an interruption loses nothing.
    pub fn move_disk(
        &self,
        id: Uuid,
        index: usize,
        target: Option<&str>,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), InstanceError> {
        let _lease = self.lease(id)?;
        let dir = self.entry_dir(id);
        let entry = || self.get(id).ok_or(InstanceError::NotInRecycleBin { id });

        // Under the lock, or the directory of an entry that has just been purged would be created again.
        let (before, target_dir) = {
            let _guard = self.lock_renames();
            (entry()?, self.files.ensure_disk_dir(id, &dir, target)?)
        };
        let source = match before.spec.disks.get(index) {
            Some(disk) if disk.storage.as_deref() != target => disk.storage.as_deref(),
            _ => return Ok(()),
        };

        // An interrupted move may have left layers that have been merged since.
        let from = Disk::in_dir(&self.files.resolve_disk_dir(&dir, source)?, index);
        let to = Disk::in_dir(&target_dir, index);
        evict(&before, index, target, &target_dir)?;
        if let Err(error) = from.copy_to(&to, &snapshot_layers(&before, index), on_progress) {
            // The cause of the failure says more than that of a failed cleanup.
            let _removed = self.remove_copy(&before, index, target);
            return Err(error.into());
        }

        let after = {
            let _guard = self.lock_renames();
            let mut manifest = entry()?;
            if let Some(disk) = manifest.spec.disks.get_mut(index) {
                disk.storage = target.map(str::to_owned);
            }
            manifest.write(&dir)?;
            manifest
        };
        Ok(self.remove_copy(&after, index, source)?)
    }

    /// Removes the copy of a disk from a storage other than the one that `manifest` names for it.
    fn remove_copy(
        &self,
        manifest: &InstanceManifest,
        index: usize,
        storage: Option<&str>,
    ) -> Result<(), FileError> {
        let dir = self.entry_dir(manifest.id);
        let is_used = manifest
            .spec
            .disks
            .iter()
            .any(|disk| disk.storage.as_deref() == storage);

        match storage {
            Some(name) if !is_used => self.files.remove_disk_dir(&dir, name),
            _ => evict(
                manifest,
                index,
                storage,
                &self.files.resolve_disk_dir(&dir, storage)?,
            ),
        }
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

    fn purge_expired(&self, now: Timestamp) -> Result<(), FileError> {
        if self.survey()?.first_expiry.is_none_or(|first| first > now) {
            return Ok(());
        }

        for entry in self.list()? {
            if entry.kept_until <= now && self.files.check_pools_available(&entry.spec.disks).is_ok() {
                tracing::info!(instance = %entry.id, name = entry.spec.name, "purging deleted instance");
                self.purge(entry.id)?;
            }
        }
        Ok(())
    }

    /// Begins the retention period of the entries that were deleted on a full disk, if there is room for that.
    fn date_undated_entries(&self, now: Timestamp) -> Result<(), FileError> {
        if !self.survey()?.has_undated {
            return Ok(());
        }

        let _guard = self.lock_renames();
        for mut manifest in self.manifests()? {
            if manifest.deleted_at.is_none() {
                manifest.deleted_at = Some(now);
                match manifest.write(&self.entry_dir(manifest.id)) {
                    Err(error) if error.is_disk_full() => break,
                    result => result?,
                }
            }
        }
        Ok(())
    }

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

    fn maintain(&self) -> Result<(), FileError> {
        self.purge_expired(expiry_time(RETENTION_PERIOD))?;
        self.date_undated_entries(clock::now())?;
        if untrusted_jump_ms() == 0 {
            self.redate_future_entries(clock::now())?;
        }
        Ok(())
    }
}

fn snapshot_layers(manifest: &InstanceManifest, index: usize) -> BTreeSet<String> {
    let snapshots = manifest.snapshots.iter().filter(|snapshot| !snapshot.deleting);
    snapshots
        .filter_map(|snapshot| snapshot.layers.get(index).cloned())
        .collect()
}

/// Removes a disk's files from `disk_dir`, and spares those of the disks that `manifest` has on that `storage`.
fn evict(
    manifest: &InstanceManifest,
    index: usize,
    storage: Option<&str>,
    disk_dir: &Path,
) -> Result<(), FileError> {
    let (mut remaining, mut snapshots) = (Vec::new(), BTreeSet::new());
    for (other, disk) in manifest.spec.disks.iter().enumerate() {
        if disk.storage.as_deref() == storage {
            remaining.push(Disk::in_dir(disk_dir, other));
            snapshots.extend(snapshot_layers(manifest, other));
        }
    }

    Disk::in_dir(disk_dir, index).evict(&remaining, &snapshots)
}

/// Purges the entries that are due, until `cancel` fires. Failures are logged and retried.
pub async fn run_purge_loop(recycle_bin: Arc<RecycleBin>, cancel: CancellationToken) {
    let mut schedule = Periodic::fixed_rate(PURGE_INTERVAL, &cancel);
    while schedule.next_pass().await {
        if !recycle_bin.root.exists() {
            continue;
        }

        let recycle_bin = Arc::clone(&recycle_bin);
        let result = match spawn_blocking_thread(move || recycle_bin.maintain()).await {
            Ok(result) => result.map_err(InstanceError::from),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = result {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot purge the recycle bin"
            );
        }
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

    fn purge_at(bin: &RecycleBin, now: Timestamp) {
        bin.purge_expired(now).unwrap();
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
        purge_at(&bin, clock::now());
        assert_eq!(bin.list().unwrap().len(), 1);
        // A directory without a manifest is of unknown origin and is left alone.
        let other = files.state_dir(Uuid::now_v7());
        std::fs::create_dir(&other).unwrap();
        assert!(!bin.adopt_stray(&other));
        assert!(other.exists());
    }

    #[test]
    fn purges_only_expired_entries() {
        let (_dir, files, bin) = open_bin();
        for (name, days) in [("today", 0), ("on-monday", 3), ("last-week", 8), ("yesterday", 1)] {
            delete(&files, &bin, name, days);
        }
        assert_eq!(names(&bin), ["today", "yesterday", "on-monday", "last-week"]);
        purge_at(&bin, clock::now());
        assert_eq!(names(&bin), ["today", "yesterday", "on-monday"]);

        purge_at(&bin, in_days(8));
        assert_eq!(names(&bin), Vec::<String>::new());
        assert!(!files.recycle_bin_dir().exists());
    }

    fn in_days(days: i64) -> Timestamp {
        Timestamp::from_unix_ms(clock::now().unix_ms() + days * DAY_MS).unwrap()
    }

    #[test]
    fn space_of_an_entry_is_not_free() {
        let (_dir, files, bin) = open_bin();
        delete(&files, &bin, "payroll", 0);
        assert_eq!(files.disk_space(None).unwrap().reclaimable, Mib::ZERO);
    }

    #[test]
    fn entry_from_a_full_disk_gets_its_week_once_there_is_room() {
        let (_dir, files, bin) = open_bin();
        let id = delete(&files, &bin, "payroll", 0);
        let mut manifest = bin.get(id).unwrap();
        manifest.deleted_at = None;
        manifest.write(&bin.entry_dir(id)).unwrap();

        bin.date_undated_entries(in_days(3)).unwrap();
        purge_at(&bin, in_days(9));
        assert_eq!(names(&bin), ["payroll"]);
        purge_at(&bin, in_days(11));
        assert_eq!(names(&bin), Vec::<String>::new());
    }

    #[test]
    fn group_keeps_any_number_of_entries() {
        let (_dir, files, bin) = open_bin();
        let mut manifest = bin.get(delete(&files, &bin, "payroll", 2)).unwrap();
        manifest.spec.placement.group = Some("mei".to_owned());
        for _ in 0..250 {
            manifest.id = Uuid::now_v7();
            std::fs::create_dir(bin.entry_dir(manifest.id)).unwrap();
            manifest.write(&bin.entry_dir(manifest.id)).unwrap();
        }

        bin.maintain().unwrap();

        assert_eq!(names(&bin).len(), 251);
        assert_eq!(bin.usage_of_group("mei").unwrap().entries, 250);
    }

    #[tokio::test]
    async fn moved_disk_is_restored_from_its_new_storage() {
        let (_dir, files, bin) = open_bin();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().display().to_string();
        let storage = files
            .storages()
            .add(api::AddStorage { path, name: None })
            .await
            .unwrap();
        let id = delete(&files, &bin, "payroll", 0);
        let storage_of_disk = || bin.get(id).unwrap().spec.disks[0].storage.clone();
        let mut proceed = |_| std::ops::ControlFlow::Continue(());

        let mut interrupt = |_| {
            assert!(bin.lease(id).is_err(), "a restore must wait for the move");
            std::ops::ControlFlow::Break(())
        };
        assert!(bin.move_disk(id, 0, Some(&storage), &mut interrupt).is_err());
        assert_eq!((storage_of_disk(), bin.occupied_on_pools(id).len()), (None, 0));

        bin.move_disk(id, 0, Some(&storage), &mut proceed).unwrap();
        assert_eq!(storage_of_disk(), Some(storage));
        assert!(!bin.entry_dir(id).join("disk.raw").exists());

        bin.move_disk(id, 0, None, &mut proceed).unwrap();
        assert_eq!((storage_of_disk(), bin.occupied_on_pools(id).len()), (None, 0));

        bin.restore(id).unwrap();
        let disk = std::fs::read(files.state_dir(id).join("disk.raw")).unwrap();
        assert_eq!(disk[..3], [7, 7, 7]);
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
            purge_at(&bin, then);
            names(&bin)
        };
        assert_eq!(names_after(7 * DAY_MS), ["second", "first"]);
        assert!(names_after(7 * DAY_MS + 2).is_empty());
    }
}
