//! The files of an instance: its disks and its lock in the state directory, its sockets in the runtime directory.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{DiskSpec, Mib};
use uuid::Uuid;

use crate::device_name::device_name;
use crate::disks::{self, Disk};
use crate::files::{FileError, failed, private_dir, remove_dir, remove_if_there, rename, sync_dir};
use crate::images::BootFiles;
use crate::lock;
use crate::sparse::{self, CopyError, Watch};
use crate::state_file::{OnCorruption, StateFile};
use crate::storages::{SeenStorage, Storages, of_instance};

/// The variables of UEFI firmware, such as which system on the disks it starts, in the instance's folder: a clone begins with them, too.
pub const UEFI_VARIABLES: &str = "uefi-variables.raw";
/// Where copies of other machines' instances are, beside the folder of all instances.
pub const COPIES: &str = "copies";
/// Begins the names of files that hold what lies beside an instance's disks, where they are copied.
pub const BESIDE: &str = "beside-";
/// Names the folders that the instance's disks have on other storages, by storage.
const ELSEWHERE: &str = "elsewhere.json";
/// What the guest's process holds locked, in the instance's folder.
const LOCK_FILE: &str = "guest.lock";
/// Where deleted instances wait, among the instances' folders.
const DELETED: &str = "deleted";
/// Ends the name of a folder whose instance may not be written down yet, and of a disk that may not be whole.
const STAGED: &str = ".new";

/// The file system that holds the instances' disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Its size.
    pub total: Mib,
    /// What is free on it now.
    pub available: Mib,
    /// What deleted instances occupy of it, which is given back as soon as somebody needs it.
    pub deleted: Mib,
    /// What the instances' disks occupy of it now: promised space that is no longer free.
    pub occupied: Mib,
    /// The most that the machine's owner offers to instances; `None` for all of it.
    pub offered: Option<Mib>,
}

/// A disk of an instance to come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewDisk {
    /// Its size.
    pub size: Mib,
    /// The storage that it is on; `None` for the instance's own folder.
    pub storage: Option<String>,
    /// What it begins with.
    pub beginning: Beginning,
}

/// What a disk begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Beginning {
    /// Nothing but zeroes.
    Blank,
    /// An image's disk, which is raw and at most as large.
    Disk(PathBuf),
    /// A sealed file of another instance's disk.
    Snapshot {
        /// That disk.
        of: Disk,
        /// The file's name.
        sealed: String,
    },
    /// The disk of an image that is not there yet.
    Awaited,
}

/// All disks of an instance to come, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewDisks {
    disks: Vec<NewDisk>,
    /// The instance whose UEFI variables the new one begins with.
    like: Option<Uuid>,
}

impl NewDisks {
    /// Those of an instance that boots from an image: the first begins with the image's, where it has one, and the others are blank.
    pub fn of(disks: &[DiskSpec], boot: Option<&BootFiles>) -> Self {
        let base = boot.and_then(|boot| boot.disk.as_ref());
        let base = base.map(|disk| Beginning::Disk(disk.path.clone()));
        Self::beginning(disks, base)
    }

    /// Disks of which the first ones begin like this, and the others are blank.
    pub fn beginning(disks: &[DiskSpec], beginnings: impl IntoIterator<Item = Beginning>) -> Self {
        let mut beginnings = beginnings.into_iter();
        let disk = |disk: &DiskSpec| NewDisk {
            size: disk.size_mib,
            storage: disk.storage.clone(),
            beginning: beginnings.next().unwrap_or(Beginning::Blank),
        };
        Self {
            disks: disks.iter().map(disk).collect(),
            like: None,
        }
    }

    /// The first storage beside the machine's own that has one of them.
    pub fn storage(&self) -> Option<&str> {
        self.disks.iter().find_map(|disk| disk.storage.as_deref())
    }

    /// Those of an instance that is made like another one.
    #[must_use]
    pub fn like(self, other: Uuid) -> Self {
        Self {
            like: Some(other),
            ..self
        }
    }

    /// Whether nobody has to wait for their content: it may be an image's, which has to be read first, and copied where it cannot be shared.
    pub fn are_there_at_once(&self) -> bool {
        let is_at_once =
            |disk: &NewDisk| matches!(disk.beginning, Beginning::Blank | Beginning::Snapshot { .. });
        self.disks.iter().all(is_at_once)
    }
}

/// Where the instances' files are.
#[derive(Debug, Clone)]
pub struct InstanceFiles {
    state: PathBuf,
    runtime: PathBuf,
    storages: Arc<Storages>,
}

/// The file with a guest's memory in an instance's folder.
pub fn memory_file(snapshot: Uuid) -> String {
    format!("memory-{snapshot}")
}

/// The same in a copy.
pub fn sent_memory(snapshot: Uuid) -> String {
    format!("{BESIDE}{snapshot}")
}

impl InstanceFiles {
    /// The folders `instances` in both directories; they are made where they are missing, for the agent's user alone.
    pub fn open(state_dir: &Path, runtime_dir: &Path) -> Result<Self, FileError> {
        let files = Self {
            state: state_dir.join("instances"),
            runtime: runtime_dir.join("instances"),
            storages: Arc::default(),
        };
        for dir in [&files.state, &files.runtime] {
            private_dir(dir)?;
        }
        Ok(files)
    }

    /// The same, for instances that may have disks on other storages.
    #[must_use]
    pub fn with_storages(self, storages: Arc<Storages>) -> Self {
        Self { storages, ..self }
    }

    /// The storages beside the machine's own.
    pub fn storages(&self) -> &Arc<Storages> {
        &self.storages
    }

    /// Whether all storages with these disks can be used now; those that were given up count as if they could.
    ///
    /// # Errors
    /// The first that cannot.
    pub fn are_within_reach(&self, disks: &[DiskSpec]) -> Result<(), FileError> {
        let seen = self.storages.list();
        let named = |name: &str| seen.iter().find(|storage| storage.name == name);
        let mut there = disks
            .iter()
            .filter_map(|disk| disk.storage.as_deref().and_then(named));
        there.try_for_each(SeenStorage::is_there)
    }

    /// The file system with the least room of those that hold an instance's disks: where it is, and what is free, in bytes. One that cannot be used now has
    /// none.
    pub fn tightest(&self, id: Uuid) -> (PathBuf, u64) {
        let dir = self.state_dir(id);
        // What cannot be measured has no room either.
        let free = rustix::fs::statvfs(&dir).map_or(0, |stats| stats.f_bavail.saturating_mul(stats.f_frsize));
        let names = elsewhere(&dir).unwrap_or_default();
        let seen = self.storages.list().into_iter();
        let others = seen.filter(|storage| names.contains_key(&storage.name));
        let others = others.map(|storage| {
            let free = storage.is_there().map_or(0, |()| storage.space.available.bytes());
            (storage.path, free)
        });
        others
            .chain([(dir, free)])
            .min_by_key(|(_, free)| *free)
            .unwrap_or_default()
    }

    /// The folder of all instances' folders.
    pub(crate) fn instances_dir(&self) -> PathBuf {
        self.state.clone()
    }

    /// The state directory, which that is in.
    pub(crate) fn machine_dir(&self) -> &Path {
        self.state.parent().unwrap_or(&self.state)
    }

    /// The folder of deleted instances.
    pub(crate) fn deleted_dir(&self) -> PathBuf {
        self.state.join(DELETED)
    }

    /// The instance's folder for what lasts.
    pub fn state_dir(&self, id: Uuid) -> PathBuf {
        self.state.join(id.to_string())
    }

    /// The folder of all copies of other machines' instances.
    pub(crate) fn copies_dir(&self) -> PathBuf {
        self.state.with_file_name(COPIES)
    }

    /// The folder that a copy of another machine's instance has.
    pub fn copy_dir(&self, id: Uuid) -> PathBuf {
        self.copies_dir().join(id.to_string())
    }

    /// The instance's folder for what a running guest needs.
    pub fn runtime_dir(&self, id: Uuid) -> PathBuf {
        self.runtime.join(id.to_string())
    }

    /// An instance's own disks.
    ///
    /// # Errors
    /// Where one is on a storage that cannot be used now.
    pub fn disks(&self, id: Uuid, disks: &[DiskSpec]) -> Result<Vec<Disk>, FileError> {
        let numbered = disks.iter().enumerate();
        numbered.map(|(index, disk)| self.disk(id, index, disk)).collect()
    }

    /// One of them.
    ///
    /// # Errors
    /// As [`disks`](Self::disks).
    pub fn disk(&self, id: Uuid, index: usize, disk: &DiskSpec) -> Result<Disk, FileError> {
        let folder = self.folder_of(&self.state_dir(id), disk.storage.as_deref())?;
        Ok(Disk::in_folder(&folder, index))
    }

    /// The folder that has the disks on a storage of the instance whose own folder this is.
    fn folder_of(&self, dir: &Path, storage: Option<&str>) -> Result<PathBuf, FileError> {
        let Some(storage) = storage else {
            return Ok(dir.to_owned());
        };
        let there = self.storages.folder(storage)?;
        let name = elsewhere(dir)?.remove(storage).ok_or_else(|| {
            let lost = format!("nothing in {ELSEWHERE} says where its disks on {storage} are");
            failed("use", dir)(io::Error::new(io::ErrorKind::NotFound, lost))
        })?;
        Ok(of_instance(&there, &name))
    }

    /// The same, which is made where it is missing. Its name is written down before it is there: whoever removes the one folder finds the other.
    fn make_folder(&self, id: Uuid, dir: &Path, storage: Option<&str>) -> Result<PathBuf, FileError> {
        if let Some(storage) = storage {
            let mut names = elsewhere(dir)?;
            if !names.contains_key(storage) {
                // Another instance may have had the id before, and be among the deleted ones.
                names.insert(storage.to_owned(), format!("{id}-{:08x}", rand::random::<u32>()));
                elsewhere_file(dir).save(&names)?;
            }
        }
        let folder = self.folder_of(dir, storage)?;
        private_dir(&folder)?;
        Ok(folder)
    }

    /// For a disk that is on a storage: the storage's id, and the name and path of the instance's folder there.
    pub(crate) fn locate_on_storage(&self, id: Uuid, disk: &DiskSpec) -> Option<(Uuid, String, PathBuf)> {
        let name = disk.storage.as_deref()?;
        let seen = self.storages.list().into_iter().find(|seen| seen.name == name)?;
        let folder = elsewhere(&self.state_dir(id)).ok()?.remove(name)?;
        let whole = of_instance(&self.storages.folder(name).ok()?, &folder);
        Some((seen.id, folder, whole))
    }

    /// What this machine calls a storage that another one has, too; `None` where it does not have it, or cannot use it now.
    pub(crate) fn storage_called(&self, id: Uuid) -> Option<String> {
        let seen = self.storages.list().into_iter().find(|seen| seen.id == id)?;
        seen.is_there().ok().map(|()| seen.name)
    }

    /// Whether this machine can use a storage that another one has, too, or does not have it.
    ///
    /// # Errors
    /// It has it, and cannot use it now.
    pub(crate) fn is_within_reach(&self, id: Uuid) -> Result<(), FileError> {
        let seen = self.storages.list().into_iter().find(|seen| seen.id == id);
        seen.map_or(Ok(()), |seen| seen.is_there())
    }

    /// The folder with the disks of a copy, whose own folder this is.
    ///
    /// # Errors
    /// They are on a storage that cannot be used now.
    pub(crate) fn disks_of_copy(&self, dir: &Path) -> Result<PathBuf, FileError> {
        self.folder_of(dir, storage_of_copy(dir).as_deref())
    }

    /// Has the disks of a copy be on a storage, which is there.
    ///
    /// # Errors
    /// Their folder cannot be made.
    pub(crate) fn put_copy_on(&self, id: Uuid, storage: &str) -> Result<(), FileError> {
        self.make_folder(id, &self.copy_dir(id), Some(storage)).map(drop)
    }

    /// A replica's folder on a storage, or its own folder for `None`. It is created if it is missing.
    ///
    /// # Errors
    /// The storage cannot be used now.
    pub(crate) fn replica_folder(&self, id: Uuid, storage: Option<&str>) -> Result<PathBuf, FileError> {
        let dir = self.copy_dir(id);
        private_dir(&dir)?;
        self.make_folder(id, &dir, storage)
    }

    /// Removes an instance's folder, and those that its disks have elsewhere; none there is no error.
    ///
    /// # Errors
    /// Where a file cannot be removed, and where a storage with one of its disks cannot be used now: then nothing of it goes.
    pub(crate) fn remove_folder(&self, dir: &Path) -> Result<(), FileError> {
        let names = elsewhere(dir).unwrap_or_default();
        // What is on a storage that was given up is left there.
        let known = names.iter().filter(|(storage, _)| self.storages.has(storage));
        let folders: Result<Vec<PathBuf>, FileError> = known
            .map(|(storage, name)| Ok(of_instance(&self.storages.folder(storage)?, name)))
            .collect();
        folders?.iter().try_for_each(|folder| remove_dir(folder))?;
        remove_dir(dir)
    }

    /// The guest's memory in one of an instance's snapshots.
    pub fn memory(&self, id: Uuid, snapshot: Uuid) -> PathBuf {
        self.state_dir(id).join(memory_file(snapshot))
    }

    /// Removes the memory that a guest has come with, by both names that it has here.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_memory(&self, id: Uuid, memory: Uuid) -> Result<(), FileError> {
        remove_if_there(&self.state_dir(id).join(sent_memory(memory)))?;
        remove_if_there(&self.memory(id, memory))
    }

    /// The file that the guest's process holds locked as long as it lives. It also says the process's number.
    pub fn lock(&self, id: Uuid) -> PathBuf {
        self.state_dir(id).join(LOCK_FILE)
    }

    /// Makes what a new instance's files need beside their place, and on disk, before the ledger knows of it: all of them, where the
    /// disk is blank or another one's snapshot; where it begins with an image's, which may take minutes to read, only their folder, which tells
    /// [`make`](Self::make) that none of them has ever been there. Nobody's disk is in such a folder, since no guest boots from
    /// there; one that a killed agent left behind is made anew.
    ///
    /// Leaves nothing behind when it fails.
    pub fn stage(&self, id: Uuid, disks: &NewDisks) -> Result<(), FileError> {
        let dir = self.staged_dir(id);
        let staged = self
            .remove_folder(&dir)
            .and_then(|()| {
                if disks.are_there_at_once() {
                    self.fill(id, &dir, disks, &mut unwatched)
                } else {
                    private_dir(&dir)
                }
            })
            .and_then(|()| sync_dir(&self.state));
        if staged.is_err() {
            self.unstage(id);
        }
        staged
    }

    /// Removes what [`stage`](Self::stage) has made.
    pub fn unstage(&self, id: Uuid) {
        if let Err(error) = self.remove_folder(&self.staged_dir(id)) {
            // The next agent sweeps it away.
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "files are left behind");
        }
    }

    /// Puts the files of an instance that the ledger knows in their place: staged ones by completing and renaming them, missing ones
    /// by making them. What is there is kept, and must be as the ledger says. A folder that has gone with its disk is an error: a
    /// blank disk in its place would hide the loss.
    ///
    /// `watch` hears of the copying of the image's disk, and may break it off; the next call begins it anew.
    pub fn make(&self, id: Uuid, disks: &NewDisks, watch: Watch<'_>) -> Result<(), FileError> {
        let (dir, staged) = (self.state_dir(id), self.staged_dir(id));
        if dir.exists() {
            return self.fill(id, &dir, disks, watch);
        }
        if !staged.exists() && !disks.disks.is_empty() {
            let lost = "it is gone, and the instance's disk with it; put it back, or delete the instance";
            return Err(failed("use", &dir)(io::Error::new(io::ErrorKind::NotFound, lost)));
        }
        self.fill(id, &staged, disks, watch)?;
        std::fs::rename(&staged, &dir).map_err(failed("put in place", &staged))?;
        sync_dir(&self.state)
    }

    /// Makes a disk larger where it is smaller than this, or makes it where there is none. What is added reads as zeroes. No guest may have it.
    pub fn fit_disk(&self, id: Uuid, index: usize, disk: &DiskSpec) -> Result<(), FileError> {
        let dir = self.make_folder(id, &self.state_dir(id), disk.storage.as_deref())?;
        let own = Disk::in_folder(&dir, index);
        if own.is_there() {
            return own.grow(disk.size_mib.bytes());
        }
        let blank = NewDisk {
            size: disk.size_mib,
            storage: disk.storage.clone(),
            beginning: Beginning::Blank,
        };
        self.make_disk(&dir, index, &blank, &mut unwatched)
    }

    /// Makes a folder with the disks and the lock, all of it on disk; what is there already is kept.
    fn fill(&self, id: Uuid, dir: &Path, disks: &NewDisks, watch: Watch<'_>) -> Result<(), FileError> {
        private_dir(dir)?;
        if let Some(other) = disks.like {
            let (from, to) = (
                self.state_dir(other).join(UEFI_VARIABLES),
                dir.join(UEFI_VARIABLES),
            );
            if from.exists() && !to.exists() {
                std::fs::copy(&from, &to).map_err(failed("copy", &from))?;
            }
        }
        for (index, disk) in disks.disks.iter().enumerate() {
            let folder = self.make_folder(id, dir, disk.storage.as_deref())?;
            self.make_disk(&folder, index, disk, watch)?;
        }
        // The lock is made last: it is what tells complete files from half-made ones.
        let path = dir.join(LOCK_FILE);
        let lock = private_file(&path).map_err(failed("make", &path))?;
        lock.sync_all().map_err(failed("write", &path))?;
        sync_dir(dir)
    }

    /// Makes a disk: it appears under its name by renaming, with its content and its length, or not at all.
    fn make_disk(&self, dir: &Path, index: usize, disk: &NewDisk, watch: Watch<'_>) -> Result<(), FileError> {
        let own = Disk::in_folder(dir, index);
        if own.is_there() {
            return has_size(&own, disk.size);
        }
        let mut disk = disk.clone();
        match &disk.beginning {
            Beginning::Snapshot { of, sealed } => return own.begin_as(of, sealed, disk.size.bytes()),
            Beginning::Disk(base) => {
                // A chain never leaves its storage.
                let base = match &disk.storage {
                    Some(storage) => self.storages.image(storage, base, watch)?,
                    None => base.clone(),
                };
                // A file system that shares blocks gives each its own raw file at once, which is the quicker one to use.
                if !shares_blocks(dir, &base) && own.begin_over(&base, disk.size.bytes())? {
                    return Ok(());
                }
                disk.beginning = Beginning::Disk(base);
            }
            Beginning::Blank | Beginning::Awaited => {}
        }
        let path = raw_disk(dir, index);
        let half = half_disk(dir, index);
        let written = write_disk(&half, &disk, watch);
        if written.is_err() {
            // It may be what has filled the file system, and whoever tries again begins anew.
            let _gone = std::fs::remove_file(&half);
        }
        written?;
        std::fs::rename(&half, &path).map_err(failed("put in place", &half))?;
        sync_dir(dir)
    }

    /// An instance's disks must be there, all files of them, and as large as the ledger says: a guest that boots from others would take them for its
    /// own.
    pub fn check_disks(&self, id: Uuid, disks: &[DiskSpec]) -> Result<(), FileError> {
        let own = self.disks(id, disks)?;
        own.iter()
            .zip(disks)
            .try_for_each(|(own, disk)| has_size(own, disk.size_mib))
    }

    /// The folder in which a create makes an instance's files.
    fn staged_dir(&self, id: Uuid) -> PathBuf {
        self.state.join(format!("{id}{STAGED}"))
    }

    /// The folder that has the id although the ledger does not know it.
    pub fn stray(&self, id: Uuid) -> Option<PathBuf> {
        Some(self.state_dir(id)).filter(|dir| dir.exists())
    }

    /// Whether a process holds the instance's lock, so that its guest may be alive. What cannot be told counts as alive.
    pub fn may_be_alive(&self, id: Uuid) -> bool {
        lock::is_held(&self.lock(id)).unwrap_or_else(|err| err.kind() != io::ErrorKind::NotFound)
    }

    /// The instances whose guests may be alive, whether or not the ledger knows them.
    pub fn live(&self) -> Result<Vec<Uuid>, FileError> {
        let mut live = Vec::new();
        for entry in std::fs::read_dir(&self.state).map_err(failed("read", &self.state))? {
            let name = entry.map_err(failed("read", &self.state))?.file_name();
            let id = name.to_str().and_then(|name| Uuid::parse_str(name).ok());
            live.extend(id.filter(|id| self.may_be_alive(*id)));
        }
        Ok(live)
    }

    /// Whether the files are whole, and wait for their place.
    pub fn are_staged(&self, id: Uuid) -> bool {
        self.staged_dir(id).join(LOCK_FILE).exists()
    }

    /// Whether [`make`](Self::make) has completed.
    pub fn are_ready(&self, id: Uuid) -> bool {
        self.lock(id).exists()
    }

    /// What the instance's disks beside the machine's own files have of the room that they were promised, whether or not they are whole.
    fn disks_filled(&self, id: Uuid) -> Mib {
        let folders = [self.state_dir(id), self.staged_dir(id)];
        folders.iter().map(|dir| disks::filled(dir)).sum()
    }

    /// What is given back when a folder goes.
    pub(crate) fn occupied_in(dir: &Path) -> Mib {
        Mib::floor_from_bytes(disks::occupied(dir))
    }

    fn occupied_by_deleted(&self) -> Mib {
        let entries = std::fs::read_dir(self.deleted_dir())
            .into_iter()
            .flatten()
            .flatten();
        entries.map(|entry| Self::occupied_in(&entry.path())).sum()
    }

    /// The file system that holds the disks, and what those of `instances` occupy on it.
    pub fn space(&self, instances: &[Uuid], offered: Option<Mib>) -> Result<DiskSpace, FileError> {
        let stats =
            rustix::fs::statvfs(&self.state).map_err(|err| failed("measure", &self.state)(err.into()))?;
        let size = |blocks: u64| Mib::floor_from_bytes(blocks.saturating_mul(stats.f_frsize));
        Ok(DiskSpace {
            total: size(stats.f_blocks),
            available: size(stats.f_bavail),
            deleted: self.occupied_by_deleted(),
            occupied: instances.iter().map(|id| self.disks_filled(*id)).sum(),
            offered,
        })
    }

    /// Makes a folder with whole disks the instance's own.
    ///
    /// # Errors
    /// It cannot be moved, or something is in its place.
    pub fn adopt(&self, from: &Path, id: Uuid) -> Result<(), FileError> {
        let path = from.join(LOCK_FILE);
        private_file(&path).map_err(failed("make", &path))?;
        sync_dir(from)?;
        let own = self.state_dir(id);
        // One that is there already, and not empty, stays.
        std::fs::rename(from, &own).map_err(failed("put in place", from))?;
        sync_dir(&self.state)
    }

    /// Undoes [`adopt`](Self::adopt); done already is as good.
    ///
    /// # Errors
    /// It cannot be moved.
    pub fn give_back(&self, id: Uuid, to: &Path) -> Result<(), FileError> {
        if !self.state_dir(id).exists() && to.exists() {
            return Ok(());
        }
        rename(&self.state_dir(id), to)?;
        sync_dir(&self.state)
    }

    /// Has an instance's files be another one's.
    ///
    /// # Errors
    /// They cannot be moved.
    pub fn pass_on(&self, from: Uuid, to: Uuid) -> Result<(), FileError> {
        self.remove_runtime(from)?;
        if self.state_dir(to).exists() {
            return Ok(());
        }
        rename(&self.state_dir(from), &self.state_dir(to))?;
        sync_dir(&self.state)
    }

    /// Removes all of the instance's files; none there is no error.
    pub fn remove(&self, id: Uuid) -> Result<(), FileError> {
        remove_dir(&self.runtime_dir(id))?;
        for dir in [self.state_dir(id), self.staged_dir(id)] {
            match self.remove_folder(&dir) {
                Err(error) if error.lost().is_some() => {
                    tracing::warn!(instance = %id, %error, "what is on a lost storage stays there");
                    remove_dir(&dir)?;
                }
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Removes what a running guest needed; none there is no error.
    pub fn remove_runtime(&self, id: Uuid) -> Result<(), FileError> {
        remove_dir(&self.runtime_dir(id))
    }

    /// Removes what an agent that was killed had lent of an instance's disks, as far as their storages can be used now.
    fn take_back_all(&self, dir: &Path) {
        disks::take_back_all(dir);
        for folder in self.folders_elsewhere(dir).values() {
            disks::take_back_all(folder);
        }
    }

    /// The folders that an instance's disks have on other storages, as far as those can be used now, by storage.
    pub(crate) fn folders_elsewhere(&self, dir: &Path) -> BTreeMap<String, PathBuf> {
        let names = elsewhere(dir).unwrap_or_default().into_iter();
        let there = names.filter_map(|(storage, name)| {
            let folder = of_instance(&self.storages.folder(&storage).ok()?, &name);
            Some((storage, folder))
        });
        there.collect()
    }

    /// What the disks in an instance's folder occupy on other storages, by storage.
    pub(crate) fn occupied_elsewhere(&self, dir: &Path) -> BTreeMap<String, Mib> {
        let folders = self.folders_elsewhere(dir).into_iter();
        folders
            .map(|(storage, folder)| (storage, Self::occupied_in(&folder)))
            .collect()
    }

    /// Sweeps away what unfinished creates have left, and tells the folders that no instance of the ledger belongs to. Nothing makes
    /// any: an instance's folder gets its name after the instance is written down, and goes before it is forgotten. So a stray means a lost ledger, and it may hold somebody's disk: it is left
    /// alone, and a create over it is refused.
    pub fn strays(&self, known: impl Fn(Uuid) -> bool) -> Result<Vec<PathBuf>, FileError> {
        let mut strays = Vec::new();
        for entry in std::fs::read_dir(&self.state).map_err(failed("read", &self.state))? {
            let entry = entry.map_err(failed("read", &self.state))?;
            let name = entry.file_name();
            let name = name.to_str().unwrap_or_default();
            let staged = name.strip_suffix(STAGED).and_then(|id| Uuid::parse_str(id).ok());
            let known = Uuid::parse_str(name).ok().or(staged).is_some_and(&known);
            match staged {
                None if known => self.take_back_all(&entry.path()),
                _ if known || name == DELETED => {}
                Some(id) => self.unstage(id),
                None => strays.push(entry.path()),
            }
        }
        Ok(strays)
    }
}

/// The storage with the disks of a copy, whose own folder this is; `None` where they are in that.
pub(crate) fn storage_of_copy(dir: &Path) -> Option<String> {
    elsewhere(dir).ok()?.into_keys().next()
}

/// The names of the folders that disks have on other storages, of the instance whose own folder this is.
fn elsewhere(dir: &Path) -> Result<BTreeMap<String, String>, FileError> {
    Ok(elsewhere_file(dir).load()?.unwrap_or_default())
}

fn elsewhere_file(dir: &Path) -> StateFile<BTreeMap<String, String>> {
    let remedy = r#"rewrite it as {"STORAGE": "FOLDER"}, with the instance's folder in millpond/instances on each storage"#;
    StateFile::new(dir.join(ELSEWHERE), 1, OnCorruption::Fail { remedy })
}

/// Writes the disk's content, all of it on disk.
fn write_disk(path: &Path, disk: &NewDisk, watch: Watch<'_>) -> Result<(), FileError> {
    let mut file = private_file(path).map_err(failed("make", path))?;
    if disk.beginning == Beginning::Awaited {
        return Err(failed("begin", path)(io::Error::other(
            "its image is not there yet",
        )));
    }
    if let Beginning::Disk(base) = &disk.beginning {
        // What a copy that broke off has left is no hole.
        file.set_len(0).map_err(failed("empty", path))?;
        let mut from = std::fs::File::open(base).map_err(failed("open", base))?;
        sparse::copy(&mut from, &mut file, watch).map_err(|err| match err {
            CopyError::Read(err) => failed("read", base)(err),
            CopyError::Write(err) => failed("write", path)(err),
            CopyError::BrokenOff => failed("write", path)(io::ErrorKind::Interrupted.into()),
        })?;
    }
    file.set_len(disk.size.bytes()).map_err(failed("size", path))?;
    file.sync_all().map_err(failed("write", path))
}

/// The disk of an instance in this folder, where nothing lies below it.
fn raw_disk(dir: &Path, index: usize) -> PathBuf {
    dir.join(format!("{}.raw", device_name("disk", index)))
}

/// The same while it is made.
fn half_disk(dir: &Path, index: usize) -> PathBuf {
    let mut half = raw_disk(dir, index).into_os_string();
    half.push(STAGED);
    half.into()
}

/// Lets every copy go on to its end.
fn unwatched(_percent: u8) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

/// Whether a file in the folder can have its blocks from the other one.
fn shares_blocks(dir: &Path, base: &Path) -> bool {
    let shared = || -> io::Result<bool> {
        let probe = tempfile::tempfile_in(dir)?;
        Ok(sparse::share(&std::fs::File::open(base)?, &probe))
    };
    shared().unwrap_or(false)
}

fn has_size(own: &Disk, disk: Mib) -> Result<(), FileError> {
    let chain = own.chain()?;
    // One that is larger has grown, and the agent ended before the ledger knew.
    let Some(top) = chain.first().filter(|top| top.bytes < disk.bytes()) else {
        return Ok(());
    };
    let wrong = format!(
        "it has {} bytes, and the ledger says {}; put the right disk there, or delete the instance",
        top.bytes,
        disk.bytes()
    );
    Err(failed("use", &top.path)(io::Error::new(
        io::ErrorKind::InvalidData,
        wrong,
    )))
}

fn private_file(path: &Path) -> io::Result<std::fs::File> {
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> (tempfile::TempDir, InstanceFiles) {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        (dir, files)
    }

    /// One disk that begins with nothing.
    fn blank(mib: u32) -> NewDisks {
        NewDisks::beginning(&[DiskSpec::new(Mib(mib))], [])
    }

    /// A disk that nothing lies below.
    fn raw(files: &InstanceFiles, id: Uuid) -> PathBuf {
        raw_disk(&files.state_dir(id), 0)
    }

    fn only_disk(files: &InstanceFiles, id: Uuid) -> Disk {
        Disk::in_folder(&files.state_dir(id), 0)
    }

    /// What a guest sees of the disk.
    fn seen(files: &InstanceFiles, id: Uuid) -> Vec<u8> {
        let whole = tempfile::NamedTempFile::new().unwrap();
        let chain = only_disk(files, id).chain().unwrap();
        Disk::flatten(&chain, whole.path(), &mut unwatched).unwrap();
        std::fs::read(whole.path()).unwrap()
    }

    #[test]
    fn a_lost_folder_is_made_again_only_where_no_disk_went_with_it() {
        let (_dir, files) = files();
        let (without, with) = (Uuid::now_v7(), Uuid::now_v7());
        files.make(without, &NewDisks::default(), &mut unwatched).unwrap();
        assert!(files.are_ready(without));
        let error = files.make(with, &blank(1), &mut unwatched).unwrap_err().to_api();
        assert!(error.message.contains("gone"), "{error}");
        assert!(!files.state_dir(with).exists());
    }

    #[test]
    fn a_disk_has_its_size_and_occupies_nothing_yet() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(100)).unwrap();
        files.make(id, &blank(100), &mut unwatched).unwrap();
        assert!(files.are_ready(id));
        assert_eq!(only_disk(&files, id).top().unwrap().bytes, Mib(100).bytes());
        assert_eq!(files.disks_filled(id), Mib::ZERO);
    }

    #[test]
    fn a_disk_begins_with_that_of_the_image_and_the_image_keeps_its_own() {
        let (dir, files) = files();
        let base = dir.path().join("base");
        std::fs::write(&base, b"root file system").unwrap();
        let disk = NewDisks::beginning(&[DiskSpec::new(Mib(2))], [Beginning::Disk(base.clone())]);
        let id = Uuid::now_v7();
        files.stage(id, &disk).unwrap();
        files.make(id, &disk, &mut unwatched).unwrap();
        let own = seen(&files, id);
        assert!(own.starts_with(b"root file system\0") && own.len() == 2 << 20);
        let top = only_disk(&files, id).top().unwrap().path;
        assert!(
            top.starts_with(files.state_dir(id)),
            "the guest writes to a file of its own"
        );
        // The image can go, and the instance keeps its disk.
        std::fs::remove_file(base).unwrap();
        assert!(seen(&files, id) == own);
    }

    #[test]
    fn only_the_making_copies_an_images_disk_and_one_that_was_broken_off_begins_anew() {
        let (_dir, files) = files();
        // On another file system there is no second name for it.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let base = dir.path().join("base");
        std::fs::write(&base, vec![7; 3 << 20]).unwrap();
        let (disk, id) = (
            NewDisks::beginning(&[DiskSpec::new(Mib(4))], [Beginning::Disk(base.clone())]),
            Uuid::now_v7(),
        );
        files.stage(id, &disk).unwrap();
        assert_eq!((files.are_staged(id), files.disks_filled(id)), (false, Mib::ZERO));
        // An agent that was killed in the middle of its copy.
        std::fs::write(half_disk(&files.staged_dir(id), 0), vec![9; 1 << 20]).unwrap();
        assert_eq!(files.disks_filled(id), Mib(1));

        std::fs::rename(&base, dir.path().join("away")).unwrap();
        assert!(files.make(id, &disk, &mut unwatched).is_err());
        assert_eq!(
            files.disks_filled(id),
            Mib::ZERO,
            "a half disk gives its room back"
        );
        std::fs::rename(dir.path().join("away"), &base).unwrap();

        let mut heard = Vec::new();
        let broken = files.make(id, &disk, &mut |percent| {
            heard.push(percent);
            ControlFlow::Break(())
        });
        assert!(broken.is_err());
        assert_eq!(heard, [33]);
        assert!(!files.are_ready(id));
        files.make(id, &disk, &mut unwatched).unwrap();
        let own = std::fs::read(raw(&files, id)).unwrap();
        assert!(own[..3 << 20].iter().all(|byte| *byte == 7) && own[3 << 20..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn making_twice_keeps_what_is_on_the_disk() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(1)).unwrap();
        files.make(id, &blank(1), &mut unwatched).unwrap();
        let disk = std::fs::File::options()
            .write(true)
            .open(raw(&files, id))
            .unwrap();
        std::os::unix::fs::FileExt::write_all_at(&disk, b"precious", 0).unwrap();
        files.make(id, &blank(1), &mut unwatched).unwrap();
        assert!(std::fs::read(raw(&files, id)).unwrap().starts_with(b"precious"));
        files.check_disks(id, &[DiskSpec::new(Mib(1))]).unwrap();
    }

    #[test]
    fn a_disk_grows_with_a_hole_and_never_shrinks() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(2)).unwrap();
        files.make(id, &blank(2), &mut unwatched).unwrap();
        std::fs::write(raw(&files, id), vec![7; 2 << 20]).unwrap();
        for size in [Mib(4), Mib(3)] {
            files.fit_disk(id, 0, &DiskSpec::new(size)).unwrap();
            files.fit_disk(id, 1, &DiskSpec::new(Mib(1))).unwrap();
            let disk = std::fs::read(raw(&files, id)).unwrap();
            assert!(disk.len() == 4 << 20 && disk[(2 << 20) - 1..][..2] == [7, 0]);
        }
        files.check_disks(id, &[DiskSpec::new(Mib(3))]).unwrap();
        assert!(
            files.check_disks(id, &[DiskSpec::new(Mib(5))]).is_err(),
            "a shorter one is lost"
        );
        assert_eq!(
            std::fs::metadata(raw_disk(&files.state_dir(id), 1))
                .unwrap()
                .len(),
            1 << 20
        );
    }

    #[test]
    fn staged_files_take_their_place_whole() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        // What an agent left that was killed in between.
        std::fs::create_dir(files.staged_dir(id)).unwrap();
        std::fs::write(raw_disk(&files.staged_dir(id), 0), "").unwrap();
        files.stage(id, &blank(1)).unwrap();
        assert_eq!((files.stray(id), files.are_ready(id)), (None, false));
        files.make(id, &blank(1), &mut unwatched).unwrap();
        assert!(files.are_ready(id));
        files.check_disks(id, &[DiskSpec::new(Mib(1))]).unwrap();
        assert!(!files.staged_dir(id).exists());
    }

    #[test]
    fn a_disk_that_was_made_and_not_sized_is_made_again_and_one_of_another_length_is_an_error() {
        let (_dir, files) = files();
        let (half, other) = (Uuid::now_v7(), Uuid::now_v7());
        for (id, name) in [(half, "disk.raw.new"), (other, "disk.raw")] {
            std::fs::create_dir(files.state_dir(id)).unwrap();
            std::fs::write(files.state_dir(id).join(name), "").unwrap();
        }
        files.make(half, &blank(1), &mut unwatched).unwrap();
        files.check_disks(half, &[DiskSpec::new(Mib(1))]).unwrap();
        let error = files.make(other, &blank(1), &mut unwatched).unwrap_err().to_api();
        assert!(error.message.contains("0 bytes"), "{error}");
        assert!(!files.are_ready(other));
    }

    #[test]
    fn folders_that_nobody_knows_are_found_and_left_alone() {
        let (_dir, files) = files();
        let (known, stray) = (Uuid::now_v7(), Uuid::now_v7());
        files.make(known, &NewDisks::default(), &mut unwatched).unwrap();
        files.make(stray, &NewDisks::default(), &mut unwatched).unwrap();
        assert_eq!(files.strays(|id| id == known).unwrap(), [files.state_dir(stray)]);
        assert!(files.are_ready(stray));
    }

    #[test]
    fn what_an_unfinished_create_left_is_swept_unless_the_ledger_knows_it() {
        let (_dir, files) = files();
        let (known, unknown) = (Uuid::now_v7(), Uuid::now_v7());
        for id in [known, unknown] {
            files.stage(id, &blank(1)).unwrap();
        }
        assert_eq!(files.strays(|id| id == known).unwrap(), Vec::<PathBuf>::new());
        assert!(files.staged_dir(known).exists() && !files.staged_dir(unknown).exists());
    }
}
