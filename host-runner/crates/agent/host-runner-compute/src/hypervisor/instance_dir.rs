//! On-disk layout of instances: disks and the guest lock in the state directory, sockets in the runtime
//! directory.
//!
//! A new instance's files are staged in `ID.new` and renamed to `ID` once the database has the instance. The
//! lock file is created last and marks the files as complete. Disks on a storage pool are in a separate
//! directory there, whose name is recorded in `elsewhere.json`. A disk on Ceph is a reference file in the
//! instance directory.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use api::{DiskSpec, Mib};
use uuid::Uuid;

use super::firmware_state::FirmwareState;
use crate::images::BootFiles;
use crate::state::device_name::device_name;
use crate::storage::disks::{self, Disk};
use crate::storage::file_volume::FileVolume;
use crate::storage::pools::{StoragePools, StorageStatus, instance_disk_dir};
use crate::storage::rbd::{self, RbdStorage, RbdVolume, RemovalQueue};
use crate::storage::volume::{Volume, VolumeContents};
use crate::sys::fs::{
    FileError, create_private_dir, file_error, remove_dir_if_exists, remove_file_if_exists, rename, sync_dir,
    write_atomic,
};
use crate::sys::lockfile;
use crate::sys::sparse::ProgressCallback;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// Directory for replicas of other hosts' instances, next to the `instances` directory.
pub const REPLICAS_DIR: &str = "copies";
/// Name prefix of the non-disk files in a replica, such as UEFI variables and guest memory.
pub const SIDECAR_PREFIX: &str = "beside-";
/// File name of the console password in the instance directory.
pub const CONSOLE_PASSWORD_FILE: &str = "console-password";
/// File name of the seed disk in the instance directory.
pub const SEED_DISK_FILE: &str = "first-boot.img";
/// The name of [`InstanceFiles::restore_socket_dir`].
pub const RESTORE_SOCKET_DIR: &str = "restore-socket";
/// Maps each storage pool to the name of the instance's directory on that pool.
const POOL_DIRS_FILE: &str = "elsewhere.json";
/// File in the instance directory that the hypervisor process keeps locked.
const LOCK_FILE: &str = "guest.lock";
/// Directory of the recycle bin, inside the `instances` directory.
const RECYCLE_BIN_DIR: &str = "deleted";
/// Suffix of a directory whose instance may not be in the database yet.
const STAGING_SUFFIX: &str = ".new";

/// Space usage of a file system that holds instance disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Size of the file system.
    pub total: Mib,
    /// Current free space.
    pub available: Mib,
    /// Space used by a replica that is about to become the instance's disks.
    pub reclaimable: Mib,
    /// Space used by instance disks, which is the part of their allocation that is no longer free.
    pub occupied: Mib,
    /// The administrator's limit on the total allocation, or `None` for no limit.
    pub allocatable: Option<Mib>,
}

/// A disk to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewDisk {
    pub size: Mib,
    /// Storage pool to create the disk on, or `None` for the instance directory.
    pub storage: Option<String>,
    pub source: NewDiskSource,
}

/// Initial contents of a new disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewDiskSource {
    /// All zeroes.
    Blank,
    /// An image's raw disk file, which is no larger than the new disk.
    Image(PathBuf),
    /// A snapshot of another instance's disk with the same index, on the same storage.
    Snapshot {
        /// The directory of that disk's volume.
        dir: PathBuf,
        layer: String,
    },
    /// An image that has not been downloaded yet.
    PendingImage,
}

/// The snapshot whose UEFI variables and TPM state a clone inherits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloneSource {
    pub instance: Uuid,
    pub snapshot: Uuid,
    /// Whether the clone keeps the console password and the seed disk. With a new one, cloud-init sets it up anew.
    pub has_same_login: bool,
}

/// The disks of a new instance, in order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewDisks {
    disks: Vec<NewDisk>,
    clone_source: Option<CloneSource>,
}

impl NewDisks {
    /// Describes the disks of an instance that boots from an image. The first is initialized from the image's
    /// disk, if there is one; the rest are blank.
    pub fn from_image(disks: &[DiskSpec], boot: Option<&BootFiles>) -> Self {
        let base = boot.and_then(|boot| boot.disk.as_ref());
        let base = base.map(|disk| NewDiskSource::Image(disk.path.clone()));
        Self::with_sources(disks, base)
    }

    /// Describes disks that are initialized from `sources`, in order. Any remaining disks are blank.
    pub fn with_sources(disks: &[DiskSpec], sources: impl IntoIterator<Item = NewDiskSource>) -> Self {
        let mut sources = sources.into_iter();
        let disk = |disk: &DiskSpec| NewDisk {
            size: disk.size_mib,
            storage: disk.storage.clone(),
            source: sources.next().unwrap_or(NewDiskSource::Blank),
        };
        Self {
            disks: disks.iter().map(disk).collect(),
            clone_source: None,
        }
    }

    /// Initializes the disks at the given indexes from these image files instead.
    #[must_use]
    pub fn with_images(mut self, images: &BTreeMap<usize, PathBuf>) -> Self {
        for (index, disk) in self.disks.iter_mut().enumerate() {
            if let Some(image) = images.get(&index) {
                disk.source = NewDiskSource::Image(image.clone());
            }
        }
        self
    }

    /// Returns the storage pool of the first disk that is on one.
    pub fn first_storage_pool(&self) -> Option<&str> {
        self.disks.iter().find_map(|disk| disk.storage.as_deref())
    }

    /// Makes the new instance a clone of `source`.
    #[must_use]
    pub fn cloned_from(self, source: CloneSource) -> Self {
        Self {
            clone_source: Some(source),
            ..self
        }
    }

    /// Returns whether all disks can be created instantly. That is not true of a disk based on an image,
    /// which must be read first, and copied if its blocks cannot be shared.
    pub fn are_instant(&self) -> bool {
        let is_instant =
            |disk: &NewDisk| matches!(disk.source, NewDiskSource::Blank | NewDiskSource::Snapshot { .. });
        self.disks.iter().all(is_instant)
    }
}

/// Locates, creates and removes the files of instances.
#[derive(Debug, Clone)]
pub struct InstanceFiles {
    state: PathBuf,
    runtime: PathBuf,
    storages: Arc<StoragePools>,
    /// The last measured space that the instances' images use, by ID of the Ceph storage.
    rbd_usage: Arc<Mutex<BTreeMap<Uuid, Mib>>>,
}

/// Returns the name of a snapshot's guest memory file in an instance directory.
pub fn memory_file_name(snapshot: Uuid) -> String {
    format!("memory-{snapshot}")
}

/// Returns the name of a snapshot's guest memory file in a replica.
pub fn replica_memory_file_name(snapshot: Uuid) -> String {
    format!("{SIDECAR_PREFIX}{snapshot}")
}

impl InstanceFiles {
    /// Opens the `instances` subdirectory of both directories, creating it with mode 0700 if necessary.
    pub fn open(state_dir: &Path, runtime_dir: &Path) -> Result<Self, FileError> {
        let files = Self {
            state: state_dir.join("instances"),
            runtime: runtime_dir.join("instances"),
            storages: Arc::default(),
            rbd_usage: Arc::default(),
        };
        for dir in [&files.state, &files.runtime] {
            create_private_dir(dir)?;
        }
        Ok(files)
    }

    /// Returns the layout for guests that are not instances, whose directories are in `state`.
    #[must_use]
    pub fn sandbox(&self, state: PathBuf) -> Self {
        Self {
            state,
            // No longer than `instances`, for which the length of socket paths is checked.
            runtime: self.runtime.with_file_name("sandbox"),
            storages: Arc::default(),
            rbd_usage: Arc::default(),
        }
    }

    /// Adds support for disks on these storage pools.
    #[must_use]
    pub fn with_storages(self, storages: Arc<StoragePools>) -> Self {
        Self { storages, ..self }
    }

    /// Returns the host's additional storage pools.
    pub fn storages(&self) -> &Arc<StoragePools> {
        &self.storages
    }

    /// Checks that the storage pools of these disks are available. Pools that have been removed from the host
    /// are ignored.
    pub fn check_pools_available(&self, disks: &[DiskSpec]) -> Result<(), FileError> {
        let pools = self.storages.list();
        let find_pool = |name: &str| pools.iter().find(|storage| storage.name == name);
        let mut used_pools = disks
            .iter()
            .filter_map(|disk| disk.storage.as_deref().and_then(find_pool));
        used_pools.try_for_each(StorageStatus::ensure_available)
    }

    /// Returns the path and free bytes of the fullest file system that holds one of the instance's disks. An
    /// unavailable pool counts as having no free space.
    pub fn least_free_space(&self, id: Uuid) -> (PathBuf, u64) {
        let dir = self.state_dir(id);
        // So does a file system that cannot be queried.
        let free = rustix::fs::statvfs(&dir).map_or(0, |stats| stats.f_bavail.saturating_mul(stats.f_frsize));
        let names = read_pool_dir_names(&dir).unwrap_or_default();
        let pools = self.storages.list().into_iter();
        let used_pools = pools.filter(|storage| names.contains_key(&storage.name));
        let used_pools = used_pools.map(|storage| {
            let free = storage
                .ensure_available()
                .map_or(0, |()| storage.space.available.bytes());
            (storage.path, free)
        });
        used_pools
            .chain([(dir, free)])
            .min_by_key(|(_, free)| *free)
            .unwrap_or_default()
    }

    /// Returns the parent of all instance directories.
    pub fn instances_dir(&self) -> PathBuf {
        self.state.clone()
    }

    /// Returns the agent's state directory.
    pub fn agent_state_dir(&self) -> &Path {
        self.state.parent().unwrap_or(&self.state)
    }

    pub(crate) fn recycle_bin_dir(&self) -> PathBuf {
        self.state.join(RECYCLE_BIN_DIR)
    }

    /// Returns the directory for the instance's persistent files.
    pub fn state_dir(&self, id: Uuid) -> PathBuf {
        self.state.join(id.to_string())
    }

    /// Returns the directory of the socket at which the agent serves the instance's disks during their restore.
    pub fn restore_socket_dir(&self, id: Uuid) -> PathBuf {
        self.state_dir(id).join(RESTORE_SOCKET_DIR)
    }

    /// Returns the parent of all replica directories.
    pub fn replicas_dir(&self) -> PathBuf {
        self.state.with_file_name(REPLICAS_DIR)
    }

    /// Returns the directory for a replica of another host's instance.
    pub fn replica_dir(&self, id: Uuid) -> PathBuf {
        self.replicas_dir().join(id.to_string())
    }

    /// Returns the directory for the sockets and logs of the instance's running guest.
    pub fn runtime_dir(&self, id: Uuid) -> PathBuf {
        self.runtime.join(id.to_string())
    }

    /// Returns the instance's disks, on any kind of storage.
    ///
    /// # Errors
    /// Fails if a disk is on an unavailable file system.
    pub fn volumes(&self, id: Uuid, disks: &[DiskSpec]) -> Result<Vec<Arc<dyn Volume>>, FileError> {
        let numbered = disks.iter().enumerate();
        numbered
            .map(|(index, disk)| self.volume(id, index, disk))
            .collect()
    }

    /// Returns the instance's disk at `index` on the storage that `disk` names. Fails like
    /// [`volumes`](Self::volumes).
    pub fn volume(&self, id: Uuid, index: usize, disk: &DiskSpec) -> Result<Arc<dyn Volume>, FileError> {
        let (dir, storage) = (self.state_dir(id), disk.storage.as_deref());
        self.volume_in(&dir, index, storage, || self.resolve_disk_dir(&dir, storage))
    }

    /// Like [`volume`](Self::volume), but prepares the storage for a disk that is about to be created.
    pub fn ensure_volume(
        &self,
        id: Uuid,
        index: usize,
        disk: &DiskSpec,
    ) -> Result<Arc<dyn Volume>, FileError> {
        let (dir, storage) = (self.state_dir(id), disk.storage.as_deref());
        self.volume_in(&dir, index, storage, || self.ensure_disk_dir(id, &dir, storage))
    }

    /// Chooses the kind of volume for a disk of the instance directory `dir`.
    fn volume_in(
        &self,
        dir: &Path,
        index: usize,
        storage: Option<&str>,
        disk_dir: impl FnOnce() -> Result<PathBuf, FileError>,
    ) -> Result<Arc<dyn Volume>, FileError> {
        if let Some(volume) = storage.and_then(|storage| self.rbd_volume(dir, index, storage)) {
            return Ok(Arc::new(volume));
        }
        let pool = storage.map(|name| (name.to_owned(), Arc::clone(&self.storages)));
        Ok(Arc::new(FileVolume::new(disk_dir()?, index, pool)))
    }

    /// Returns a disk of the instance or replica directory `dir`, or `None` unless `storage` is on Ceph.
    pub fn rbd_volume(&self, dir: &Path, index: usize, storage: &str) -> Option<RbdVolume> {
        let storage = self
            .rbd_storages()
            .into_iter()
            .find(|found| found.name == storage)?;
        Some(RbdVolume::new(
            dir.to_owned(),
            index,
            storage,
            self.rbd_removals(),
        ))
    }

    /// Returns those of the instance's disks that are on Ceph, with their indexes. Does no I/O.
    pub fn rbd_volumes(&self, id: Uuid, disks: &[DiskSpec]) -> Vec<(usize, RbdVolume)> {
        let locate = |(index, disk): (usize, &DiskSpec)| {
            let storage = disk.storage.as_deref()?;
            Some((index, self.rbd_volume(&self.state_dir(id), index, storage)?))
        };
        disks.iter().enumerate().filter_map(locate).collect()
    }

    /// Returns the host's Ceph storages, available or not.
    pub fn rbd_storages(&self) -> Vec<RbdStorage> {
        self.storages
            .list()
            .iter()
            .filter_map(RbdStorage::from_status)
            .collect()
    }

    pub fn rbd_removals(&self) -> RemovalQueue {
        RemovalQueue::new(self.agent_state_dir())
    }

    /// Measures the space that the instances use on each available Ceph storage. Blocks.
    pub fn measure_rbd_usage(&self) {
        let entries = std::fs::read_dir(&self.state).into_iter().flatten().flatten();
        let dirs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        let measure = |storage: &RbdStorage| {
            let occupied = storage.measure_occupied(&dirs);
            let occupied = occupied.inspect_err(|error| tracing::debug!(%error, "cannot measure RBD images"));
            Some((storage.id, occupied.ok()?))
        };
        let mut storages = self.rbd_storages();
        storages.retain(|storage| storage.problem.is_none());
        let usage = storages.iter().filter_map(measure).collect();
        *self.rbd_usage.lock().unwrap_or_else(PoisonError::into_inner) = usage;
    }

    /// Returns the status of each storage pool, with the space that the instances occupy on it.
    pub fn storage_statuses(&self) -> Vec<StorageStatus> {
        let mut statuses = self.storages.list();
        let rbd_usage = self.rbd_usage.lock().unwrap_or_else(PoisonError::into_inner);
        for status in &mut statuses {
            status.space.occupied = rbd_usage
                .get(&status.id)
                .copied()
                .unwrap_or(status.space.occupied);
        }
        statuses
    }

    /// Returns the instance's disks as chains of layer files.
    ///
    /// # Errors
    /// Fails if a disk is on Ceph or on an unavailable storage pool.
    pub fn disks(&self, id: Uuid, disks: &[DiskSpec]) -> Result<Vec<Disk>, FileError> {
        let numbered = disks.iter().enumerate();
        numbered.map(|(index, disk)| self.disk(id, index, disk)).collect()
    }

    /// Returns the instance's disk at `index`. Fails like [`disks`](Self::disks).
    pub fn disk(&self, id: Uuid, index: usize, disk: &DiskSpec) -> Result<Disk, FileError> {
        let disk_dir = self.resolve_disk_dir(&self.state_dir(id), disk.storage.as_deref())?;
        Ok(Disk::in_dir(&disk_dir, index))
    }

    /// Returns the directory on `storage` that holds the disks of the instance directory `dir`, or `dir`
    /// itself for `None`.
    pub(crate) fn resolve_disk_dir(&self, dir: &Path, storage: Option<&str>) -> Result<PathBuf, FileError> {
        let Some(storage) = storage else {
            return Ok(dir.to_owned());
        };
        let pool_root = self.storages.data_dir(storage)?;
        let name = read_pool_dir_names(dir)?.remove(storage).ok_or_else(|| {
            let message = format!("{POOL_DIRS_FILE} has no entry for the disks on storage {storage}");
            file_error("use", dir)(io::Error::new(io::ErrorKind::NotFound, message))
        })?;
        Ok(instance_disk_dir(&pool_root, &name))
    }

    /// Like [`resolve_disk_dir`](Self::resolve_disk_dir), but creates the directory if necessary. Its name is
    /// recorded first, so that removing `dir` always finds it.
    pub(crate) fn ensure_disk_dir(
        &self,
        id: Uuid,
        dir: &Path,
        storage: Option<&str>,
    ) -> Result<PathBuf, FileError> {
        if let Some(storage) = storage {
            // A storage without directories must not be recorded.
            self.storages.data_dir(storage)?;
            let mut names = read_pool_dir_names(dir)?;
            if !names.contains_key(storage) {
                // The suffix avoids a clash with an earlier instance of the same id in the recycle bin.
                names.insert(storage.to_owned(), format!("{id}-{:08x}", rand::random::<u32>()));
                pool_dirs_file(dir).save(&names)?;
            }
        }
        let disk_dir = self.resolve_disk_dir(dir, storage)?;
        create_private_dir(&disk_dir)?;
        crate::sys::mounts::disable_copy_on_write(&disk_dir);
        Ok(disk_dir)
    }

    /// Removes what the instance directory `dir` has on a storage pool that holds none of its disks. Files on a pool
    /// that has been removed from the host are left in place.
    pub(crate) fn remove_disk_dir(&self, dir: &Path, storage: &str) -> Result<(), FileError> {
        let mut names = read_pool_dir_names(dir)?;
        let Some(name) = names.remove(storage) else {
            return Ok(());
        };
        if self.storages.contains(storage) {
            remove_dir_if_exists(&instance_disk_dir(&self.storages.data_dir(storage)?, &name))?;
        }
        pool_dirs_file(dir).save(&names)
    }

    /// For a disk on a storage pool, returns the pool's id and the name and path of the instance's directory
    /// on it.
    pub fn locate_on_storage(&self, id: Uuid, disk: &DiskSpec) -> Option<(Uuid, String, PathBuf)> {
        let name = disk.storage.as_deref()?;
        let pool = self.storages.list().into_iter().find(|pool| pool.name == name)?;
        let dir_name = read_pool_dir_names(&self.state_dir(id)).ok()?.remove(name)?;
        let path = instance_disk_dir(&self.storages.data_dir(name).ok()?, &dir_name);
        Some((pool.id, dir_name, path))
    }

    /// Returns this host's name for a shared storage pool, or `None` if the pool is unknown or unavailable
    /// here.
    pub fn shared_pool_name(&self, id: Uuid) -> Option<String> {
        let pool = self.storages.list().into_iter().find(|pool| pool.id == id)?;
        pool.ensure_available().ok().map(|()| pool.name)
    }

    /// Checks that a shared storage pool is available. Succeeds if this host does not have the pool.
    pub fn check_shared_pool_available(&self, id: Uuid) -> Result<(), FileError> {
        let pool = self.storages.list().into_iter().find(|pool| pool.id == id);
        pool.map_or(Ok(()), |pool| pool.ensure_available())
    }

    /// Returns the directory that holds the disks of the replica in `dir`.
    ///
    /// # Errors
    /// Fails if they are on an unavailable storage pool.
    pub fn replica_disk_dir(&self, dir: &Path) -> Result<PathBuf, FileError> {
        self.resolve_disk_dir(dir, replica_storage_pool(dir).as_deref())
    }

    /// Returns a replica's directory on `storage`, or its own directory for `None`, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the storage pool is unavailable.
    pub fn ensure_replica_disk_dir(&self, id: Uuid, storage: Option<&str>) -> Result<PathBuf, FileError> {
        let dir = self.replica_dir(id);
        create_private_dir(&dir)?;
        self.ensure_disk_dir(id, &dir, storage)
    }

    /// Removes an instance directory together with its directories on storage pools, and queues the RBD images
    /// that it owns for removal. Succeeds if it does not exist.
    ///
    /// # Errors
    /// Fails without removing anything if one of the pools is unavailable.
    pub fn remove_instance_dir(&self, dir: &Path) -> Result<(), FileError> {
        let names = read_pool_dir_names(dir).unwrap_or_default();
        // Files on a pool that has been removed from the host are left in place.
        let known = names
            .iter()
            .filter(|(storage, _)| self.storages.contains(storage));
        let disk_dirs: Result<Vec<PathBuf>, FileError> = known
            .map(|(storage, name)| Ok(instance_disk_dir(&self.storages.data_dir(storage)?, name)))
            .collect();
        disk_dirs?
            .iter()
            .try_for_each(|disk_dir| remove_dir_if_exists(disk_dir))?;
        self.rbd_removals().push_all(dir)?;
        remove_dir_if_exists(dir)
    }

    /// Returns the path of a snapshot's guest memory file.
    pub fn memory_path(&self, id: Uuid, snapshot: Uuid) -> PathBuf {
        self.state_dir(id).join(memory_file_name(snapshot))
    }

    /// Removes saved guest memory. If it arrived with a migration, it also has its replica name.
    pub fn remove_memory(&self, id: Uuid, snapshot: Uuid) -> Result<(), FileError> {
        remove_file_if_exists(&self.state_dir(id).join(replica_memory_file_name(snapshot)))?;
        remove_file_if_exists(&self.memory_path(id, snapshot))
    }

    /// Returns the path of the file that the hypervisor process keeps locked while it runs. The file contains
    /// its PID.
    pub fn lock_path(&self, id: Uuid) -> PathBuf {
        self.state_dir(id).join(LOCK_FILE)
    }

    /// Durably creates the staging directory of a new instance, before the instance is added to the database.
    ///
    /// Blank and cloned disks are created here. If a disk is based on an image, which can take minutes to
    /// read, only the empty directory is created; it shows [`provision`](Self::provision) that the disks
    /// never existed, as opposed to having been deleted. No guest boots from a staging directory, so one left
    /// by a killed agent holds no user data and is recreated.
    ///
    /// Leaves nothing behind on failure.
    pub fn stage(&self, id: Uuid, disks: &NewDisks) -> Result<(), FileError> {
        let dir = self.staging_dir(id);
        let result = self
            .remove_instance_dir(&dir)
            .and_then(|()| {
                if disks.are_instant() {
                    self.populate(id, &dir, disks, &mut ignore_progress)
                } else {
                    create_private_dir(&dir)
                }
            })
            .and_then(|()| sync_dir(&self.state));
        if result.is_err() {
            self.unstage(id);
        }
        result
    }

    /// Like [`stage`](Self::stage), but renames a directory that already has the instance's complete disks.
    pub(crate) fn stage_from(&self, id: Uuid, from: &Path) -> Result<(), FileError> {
        let (staged, lock) = (self.staging_dir(id), from.join(LOCK_FILE));
        self.remove_instance_dir(&staged)?;
        open_private_file(&lock).map_err(file_error("create", &lock))?;
        sync_dir(from)?;
        rename(from, &staged)?;
        sync_dir(&self.state)
    }

    /// Undoes [`stage`](Self::stage).
    pub fn unstage(&self, id: Uuid) {
        if let Err(error) = self.remove_instance_dir(&self.staging_dir(id)) {
            // The next agent removes them at startup.
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot remove staged files");
        }
    }

    /// Completes the files of an instance that is in the database: finishes and renames the staging
    /// directory, and creates whatever is missing. Existing disks are kept but must match the record. A
    /// missing directory is an error if the instance has disks, because a blank replacement would hide the
    /// data loss.
    ///
    /// `on_progress` receives the progress of copying the image's disk and can cancel it. The next call then
    /// restarts the copy.
    pub fn provision(
        &self,
        id: Uuid,
        disks: &NewDisks,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let (dir, staged) = (self.state_dir(id), self.staging_dir(id));
        if dir.exists() {
            return self.populate(id, &dir, disks, on_progress);
        }
        if !staged.exists() && !disks.disks.is_empty() {
            let message = "the directory and the instance's disks are missing; restore the directory or delete the instance";
            return Err(file_error("use", &dir)(io::Error::new(
                io::ErrorKind::NotFound,
                message,
            )));
        }
        self.populate(id, &staged, disks, on_progress)?;
        std::fs::rename(&staged, &dir).map_err(file_error("rename", &staged))?;
        sync_dir(&self.state)
    }

    /// Grows a disk to the size in `disk`, or creates it if it does not exist. The added space reads as
    /// zeroes. No guest may have the disk open.
    pub fn grow_or_create_disk(&self, id: Uuid, index: usize, disk: &DiskSpec) -> Result<(), FileError> {
        let (volume, size) = (self.ensure_volume(id, index, disk)?, disk.size_mib.bytes());
        if volume.exists() {
            volume.grow(size)
        } else {
            volume.create(size, &VolumeContents::Blank, &mut ignore_progress)
        }
    }

    /// Durably creates `dir` with its disks and lock file. Existing files are kept.
    fn populate(
        &self,
        id: Uuid,
        dir: &Path,
        disks: &NewDisks,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        create_private_dir(dir)?;
        if let Some(source) = disks.clone_source {
            let source_dir = self.state_dir(source.instance);
            FirmwareState::read_for_snapshot(&source_dir, source.snapshot)?.write(dir)?;

            for name in [CONSOLE_PASSWORD_FILE, SEED_DISK_FILE] {
                if source.has_same_login
                    && let Ok(content) = std::fs::read(source_dir.join(name))
                {
                    write_atomic(&dir.join(name), &content)?;
                }
            }
        }
        for (index, disk) in disks.disks.iter().enumerate() {
            let storage = disk.storage.as_deref();
            let volume = self.volume_in(dir, index, storage, || self.ensure_disk_dir(id, dir, storage))?;
            create_disk(volume.as_ref(), index, disk, on_progress)?;
        }
        // The lock file is created last, because it marks the files as complete.
        let path = dir.join(LOCK_FILE);
        let lock = open_private_file(&path).map_err(file_error("create", &path))?;
        lock.sync_all().map_err(file_error("write", &path))?;
        sync_dir(dir)
    }

    /// Checks that each disk is complete and no smaller than recorded, so that a guest never boots from the
    /// wrong disk.
    pub fn check_disks(&self, id: Uuid, disks: &[DiskSpec]) -> Result<(), FileError> {
        let volumes = self.volumes(id, disks)?;
        let mut pairs = volumes.iter().zip(disks).enumerate();
        pairs.try_for_each(|(index, (volume, disk))| check_disk_size(volume.as_ref(), index, disk.size_mib))
    }

    fn staging_dir(&self, id: Uuid) -> PathBuf {
        self.state.join(format!("{id}{STAGING_SUFFIX}"))
    }

    /// Returns the instance directory for `id` if it exists. For an id that is not in the database, that
    /// directory is a stray.
    pub fn stray_dir(&self, id: Uuid) -> Option<PathBuf> {
        Some(self.state_dir(id)).filter(|dir| dir.exists())
    }

    /// Returns whether a process holds the instance's lock. If that cannot be determined, the guest is
    /// assumed to be running.
    pub fn may_be_running(&self, id: Uuid) -> bool {
        lockfile::is_held(&self.lock_path(id)).unwrap_or_else(|err| err.kind() != io::ErrorKind::NotFound)
    }

    /// Returns the instances whose guests may be running, including those that are not in the database.
    pub fn running_instances(&self) -> Result<Vec<Uuid>, FileError> {
        let mut running = Vec::new();
        for entry in std::fs::read_dir(&self.state).map_err(file_error("read", &self.state))? {
            let name = entry.map_err(file_error("read", &self.state))?.file_name();
            let id = name.to_str().and_then(|name| Uuid::parse_str(name).ok());
            running.extend(id.filter(|id| self.may_be_running(*id)));
        }
        Ok(running)
    }

    /// Returns whether the staging directory is complete and only needs to be renamed.
    pub fn is_staged(&self, id: Uuid) -> bool {
        self.staging_dir(id).join(LOCK_FILE).exists()
    }

    /// Returns whether [`provision`](Self::provision) has completed.
    pub fn is_provisioned(&self, id: Uuid) -> bool {
        self.lock_path(id).exists()
    }

    /// Returns how much of their allocation the instance's disks in the state directory use, including
    /// incomplete disks.
    pub(crate) fn disk_usage(&self, id: Uuid) -> Mib {
        let dirs = [self.state_dir(id), self.staging_dir(id)];
        dirs.iter().map(|dir| disks::top_layer_usage(dir)).sum()
    }

    /// Returns the space that removing `dir` would free.
    pub(crate) fn occupied_in(dir: &Path) -> Mib {
        Mib::floor_from_bytes(disks::exclusive_bytes(dir))
    }

    /// Measures the state directory's file system. The caller adds the space that disks occupy on it.
    pub fn disk_space(&self, allocatable: Option<Mib>) -> Result<DiskSpace, FileError> {
        let stats = rustix::fs::statvfs(&self.state)
            .map_err(|err| file_error("get the free space of", &self.state)(err.into()))?;
        let size = |blocks: u64| Mib::floor_from_bytes(blocks.saturating_mul(stats.f_frsize));
        Ok(DiskSpace {
            total: size(stats.f_blocks),
            available: size(stats.f_bavail),
            reclaimable: Mib::ZERO,
            occupied: Mib::ZERO,
            allocatable,
        })
    }

    /// Renames a directory with complete disks to become the instance's directory.
    ///
    /// # Errors
    /// Fails if the instance already has a non-empty directory.
    pub fn adopt(&self, from: &Path, id: Uuid) -> Result<(), FileError> {
        let path = from.join(LOCK_FILE);
        open_private_file(&path).map_err(file_error("create", &path))?;
        sync_dir(from)?;
        let instance_dir = self.state_dir(id);
        // The rename never replaces a non-empty directory.
        std::fs::rename(from, &instance_dir).map_err(file_error("rename", from))?;
        sync_dir(&self.state)
    }

    /// Undoes [`adopt`](Self::adopt). Idempotent.
    pub fn undo_adopt(&self, id: Uuid, to: &Path) -> Result<(), FileError> {
        if !self.state_dir(id).exists() && to.exists() {
            return Ok(());
        }
        rename(&self.state_dir(id), to)?;
        sync_dir(&self.state)
    }

    /// Transfers the files of instance `from` to instance `to`, unless `to` already has a directory.
    pub fn reassign(&self, from: Uuid, to: Uuid) -> Result<(), FileError> {
        self.remove_runtime(from)?;
        if self.state_dir(to).exists() {
            return Ok(());
        }
        rename(&self.state_dir(from), &self.state_dir(to))?;
        sync_dir(&self.state)
    }

    /// Removes all of the instance's files. Succeeds if there are none.
    pub fn remove(&self, id: Uuid) -> Result<(), FileError> {
        remove_dir_if_exists(&self.runtime_dir(id))?;
        for dir in [self.state_dir(id), self.staging_dir(id)] {
            match self.remove_instance_dir(&dir) {
                Err(error) if error.unavailable_storage().is_some() => {
                    tracing::warn!(instance = %id, %error, "leaving files on an unavailable storage pool");
                    self.rbd_removals().push_all(&dir)?;
                    remove_dir_if_exists(&dir)?;
                }
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Like [`remove`](Self::remove), for an instance that has migrated away. Its RBD images stay, even if the
    /// destination has yet to claim them.
    pub fn remove_migrated(&self, id: Uuid) -> Result<(), FileError> {
        rbd::disown_all(&self.state_dir(id))?;
        self.remove(id)
    }

    /// Removes the instance's runtime directory. Succeeds if it does not exist.
    pub fn remove_runtime(&self, id: Uuid) -> Result<(), FileError> {
        remove_dir_if_exists(&self.runtime_dir(id))
    }

    /// Removes the temporary hard links to disk layers that a killed agent left in `dir` and on the available
    /// storage pools.
    fn remove_stale_links(&self, dir: &Path) {
        disks::remove_stale_pins(dir);
        for disk_dir in self.pool_dirs(dir).values() {
            disks::remove_stale_pins(disk_dir);
        }
    }

    /// Returns the instance's directory on each available storage pool, keyed by pool name.
    pub fn pool_dirs(&self, dir: &Path) -> BTreeMap<String, PathBuf> {
        let names = read_pool_dir_names(dir).unwrap_or_default().into_iter();
        let available = names.filter_map(|(storage, name)| {
            let disk_dir = instance_disk_dir(&self.storages.data_dir(&storage).ok()?, &name);
            Some((storage, disk_dir))
        });
        available.collect()
    }

    /// Returns the space that the instance uses on each available storage pool, keyed by pool name.
    pub fn occupied_on_pools(&self, dir: &Path) -> BTreeMap<String, Mib> {
        let dirs = self.pool_dirs(dir).into_iter();
        dirs.map(|(storage, disk_dir)| (storage, Self::occupied_in(&disk_dir)))
            .collect()
    }

    /// Cleans up after unfinished creations and returns the stray directories: those that belong to no
    /// instance in the database.
    ///
    /// Normal operation never produces a stray, because a directory gets its final name after the instance is
    /// recorded and is removed before the record is. A stray therefore means that the database lost data, and
    /// it may contain a user's disk. It is left untouched, and creating an instance with its id is refused.
    pub fn scan_for_strays(&self, known: impl Fn(Uuid) -> bool) -> Result<Vec<PathBuf>, FileError> {
        let mut strays = Vec::new();
        for entry in std::fs::read_dir(&self.state).map_err(file_error("read", &self.state))? {
            let entry = entry.map_err(file_error("read", &self.state))?;
            let name = entry.file_name();
            let name = name.to_str().unwrap_or_default();
            let staged = name
                .strip_suffix(STAGING_SUFFIX)
                .and_then(|id| Uuid::parse_str(id).ok());
            let known = Uuid::parse_str(name).ok().or(staged).is_some_and(&known);
            match staged {
                None if known => self.remove_stale_links(&entry.path()),
                _ if known || name == RECYCLE_BIN_DIR => {}
                Some(id) => self.unstage(id),
                None => strays.push(entry.path()),
            }
        }
        Ok(strays)
    }
}

/// Returns the storage pool that holds the disks of the replica in `dir`, or `None` if they are in `dir`
/// itself.
pub fn replica_storage_pool(dir: &Path) -> Option<String> {
    read_pool_dir_names(dir).ok()?.into_keys().next()
}

/// Reads the names of the instance's directories on storage pools, keyed by pool name.
fn read_pool_dir_names(dir: &Path) -> Result<BTreeMap<String, String>, FileError> {
    Ok(pool_dirs_file(dir).load()?.unwrap_or_default())
}

fn pool_dirs_file(dir: &Path) -> StateFile<BTreeMap<String, String>> {
    let remedy = r#"rewrite it as {"STORAGE": "DIRECTORY"}, naming the instance's directory under millpond/instances on each storage"#;
    StateFile::declare(
        dir.join(POOL_DIRS_FILE),
        1,
        OnCorruption::Fail { remedy },
        BackupClass::InstanceData,
    )
}

/// Creates a disk unless it exists, in which case it must be large enough.
fn create_disk(
    volume: &dyn Volume,
    index: usize,
    disk: &NewDisk,
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    if volume.exists() {
        return check_disk_size(volume, index, disk.size);
    }
    let contents = match disk.source.clone() {
        NewDiskSource::Blank => VolumeContents::Blank,
        NewDiskSource::Image(base) => VolumeContents::Image(base),
        NewDiskSource::Snapshot { dir, layer } => VolumeContents::Snapshot { dir, layer },
        NewDiskSource::PendingImage => {
            let cause = io::Error::other("its image has not been downloaded yet");
            return Err(file_error("create a disk in", volume.dir())(cause));
        }
    };
    volume.create(disk.size.bytes(), &contents, on_progress)
}

/// Progress callback that never cancels.
fn ignore_progress(_percent: u8) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn check_disk_size(volume: &dyn Volume, index: usize, expected_size: Mib) -> Result<(), FileError> {
    let (size, expected) = (volume.size()?, expected_size.bytes());
    // A larger disk is fine: the agent may have exited between growing it and recording the new size.
    if size >= expected {
        return Ok(());
    }
    let message = format!(
        "it has {size} bytes, but the instance database expects {expected}; restore the correct disk or delete the instance"
    );
    let top = volume.backend()?.files().first().map(|top| top.path.clone());
    let path = top.unwrap_or_else(|| volume.dir().join(device_name("disk", index)));
    Err(file_error("use", &path)(io::Error::new(
        io::ErrorKind::InvalidData,
        message,
    )))
}

fn open_private_file(path: &Path) -> io::Result<std::fs::File> {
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
    use crate::storage::file_volume::{partial_disk_path, raw_disk_path};

    fn files() -> (tempfile::TempDir, InstanceFiles) {
        let dir = tempfile::tempdir().unwrap();
        let files = InstanceFiles::open(&dir.path().join("state"), &dir.path().join("run")).unwrap();
        (dir, files)
    }

    /// Describes a single blank disk.
    fn blank(mib: u32) -> NewDisks {
        NewDisks::with_sources(&[DiskSpec::new(Mib(mib))], [])
    }

    /// Returns the path of the instance's first disk, as a raw file.
    fn raw_path(files: &InstanceFiles, id: Uuid) -> PathBuf {
        raw_disk_path(&files.state_dir(id), 0)
    }

    fn only_disk(files: &InstanceFiles, id: Uuid) -> Disk {
        Disk::in_dir(&files.state_dir(id), 0)
    }

    /// Returns the disk's contents as a guest would read them.
    fn guest_view(files: &InstanceFiles, id: Uuid) -> Vec<u8> {
        let flattened = tempfile::NamedTempFile::new().unwrap();
        let chain = only_disk(files, id).chain().unwrap();
        Disk::flatten(&chain, flattened.path(), &mut ignore_progress).unwrap();
        std::fs::read(flattened.path()).unwrap()
    }

    #[test]
    fn missing_directory_is_recreated_only_without_disks() {
        let (_dir, files) = files();
        let (diskless, with_disk) = (Uuid::now_v7(), Uuid::now_v7());
        files
            .provision(diskless, &NewDisks::default(), &mut ignore_progress)
            .unwrap();
        assert!(files.is_provisioned(diskless));
        let error = files
            .provision(with_disk, &blank(1), &mut ignore_progress)
            .unwrap_err()
            .to_api();
        assert!(error.message.contains("missing"), "{error}");
        assert!(!files.state_dir(with_disk).exists());
    }

    #[test]
    fn new_disk_is_full_size_and_sparse() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(100)).unwrap();
        files.provision(id, &blank(100), &mut ignore_progress).unwrap();
        assert!(files.is_provisioned(id));
        assert_eq!(
            only_disk(&files, id).top().unwrap().virtual_size,
            Mib(100).bytes()
        );
        assert_eq!(files.disk_usage(id), Mib::ZERO);
    }

    #[test]
    fn disk_starts_from_image_and_is_independent() {
        let (dir, files) = files();
        let base = dir.path().join("base");
        std::fs::write(&base, b"root file system").unwrap();
        let disk = NewDisks::with_sources(&[DiskSpec::new(Mib(2))], [NewDiskSource::Image(base.clone())]);
        let id = Uuid::now_v7();
        files.stage(id, &disk).unwrap();
        files.provision(id, &disk, &mut ignore_progress).unwrap();
        let contents = guest_view(&files, id);
        assert!(contents.starts_with(b"root file system\0") && contents.len() == 2 << 20);
        let top = only_disk(&files, id).top().unwrap().path;
        assert!(
            top.starts_with(files.state_dir(id)),
            "the guest writes to its own file"
        );
        // The instance keeps its disk when the image is removed.
        std::fs::remove_file(base).unwrap();
        assert!(guest_view(&files, id) == contents);
    }

    #[test]
    fn provision_copies_image_and_restarts_interrupted_copy() {
        let (_dir, files) = files();
        // A hard link to the image is impossible across file systems, which forces a copy.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let base = dir.path().join("base");
        std::fs::write(&base, vec![7; 3 << 20]).unwrap();
        let (disk, id) = (
            NewDisks::with_sources(&[DiskSpec::new(Mib(4))], [NewDiskSource::Image(base.clone())]),
            Uuid::now_v7(),
        );
        files.stage(id, &disk).unwrap();
        assert_eq!((files.is_staged(id), files.disk_usage(id)), (false, Mib::ZERO));
        // Simulate an agent that was killed during the copy.
        std::fs::write(partial_disk_path(&files.staging_dir(id), 0), vec![9; 1 << 20]).unwrap();
        assert_eq!(files.disk_usage(id), Mib(1));

        std::fs::rename(&base, dir.path().join("away")).unwrap();
        assert!(files.provision(id, &disk, &mut ignore_progress).is_err());
        assert_eq!(files.disk_usage(id), Mib::ZERO, "the partial disk is removed");
        std::fs::rename(dir.path().join("away"), &base).unwrap();

        let mut reported = Vec::new();
        let cancelled = files.provision(id, &disk, &mut |percent| {
            reported.push(percent);
            ControlFlow::Break(())
        });
        assert!(cancelled.is_err());
        assert_eq!(reported, [33]);
        assert!(!files.is_provisioned(id));
        files.provision(id, &disk, &mut ignore_progress).unwrap();
        let contents = std::fs::read(raw_path(&files, id)).unwrap();
        assert!(
            contents[..3 << 20].iter().all(|byte| *byte == 7)
                && contents[3 << 20..].iter().all(|byte| *byte == 0)
        );
    }

    #[test]
    fn provisioning_twice_preserves_disk_contents() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(1)).unwrap();
        files.provision(id, &blank(1), &mut ignore_progress).unwrap();
        let disk = std::fs::File::options()
            .write(true)
            .open(raw_path(&files, id))
            .unwrap();
        std::os::unix::fs::FileExt::write_all_at(&disk, b"precious", 0).unwrap();
        files.provision(id, &blank(1), &mut ignore_progress).unwrap();
        assert!(
            std::fs::read(raw_path(&files, id))
                .unwrap()
                .starts_with(b"precious")
        );
        files.check_disks(id, &[DiskSpec::new(Mib(1))]).unwrap();
    }

    #[test]
    fn disk_grows_sparsely_and_never_shrinks() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        files.stage(id, &blank(2)).unwrap();
        files.provision(id, &blank(2), &mut ignore_progress).unwrap();
        std::fs::write(raw_path(&files, id), vec![7; 2 << 20]).unwrap();
        for size in [Mib(4), Mib(3)] {
            files.grow_or_create_disk(id, 0, &DiskSpec::new(size)).unwrap();
            files.grow_or_create_disk(id, 1, &DiskSpec::new(Mib(1))).unwrap();
            let disk = std::fs::read(raw_path(&files, id)).unwrap();
            assert!(disk.len() == 4 << 20 && disk[(2 << 20) - 1..][..2] == [7, 0]);
        }
        files.check_disks(id, &[DiskSpec::new(Mib(3))]).unwrap();
        assert!(
            files.check_disks(id, &[DiskSpec::new(Mib(5))]).is_err(),
            "a disk that is too small is rejected"
        );
        assert_eq!(
            std::fs::metadata(raw_disk_path(&files.state_dir(id), 1))
                .unwrap()
                .len(),
            1 << 20
        );
    }

    #[test]
    fn staged_files_are_renamed_into_place() {
        let (_dir, files) = files();
        let id = Uuid::now_v7();
        // Simulate an agent that was killed while staging.
        std::fs::create_dir(files.staging_dir(id)).unwrap();
        std::fs::write(raw_disk_path(&files.staging_dir(id), 0), "").unwrap();
        files.stage(id, &blank(1)).unwrap();
        assert_eq!((files.stray_dir(id), files.is_provisioned(id)), (None, false));
        files.provision(id, &blank(1), &mut ignore_progress).unwrap();
        assert!(files.is_provisioned(id));
        files.check_disks(id, &[DiskSpec::new(Mib(1))]).unwrap();
        assert!(!files.staging_dir(id).exists());
    }

    #[test]
    fn partial_disk_is_recreated_and_short_disk_rejected() {
        let (_dir, files) = files();
        let (partial, short) = (Uuid::now_v7(), Uuid::now_v7());
        for (id, name) in [(partial, "disk.raw.new"), (short, "disk.raw")] {
            std::fs::create_dir(files.state_dir(id)).unwrap();
            std::fs::write(files.state_dir(id).join(name), "").unwrap();
        }
        files.provision(partial, &blank(1), &mut ignore_progress).unwrap();
        files.check_disks(partial, &[DiskSpec::new(Mib(1))]).unwrap();
        let error = files
            .provision(short, &blank(1), &mut ignore_progress)
            .unwrap_err()
            .to_api();
        assert!(error.message.contains("0 bytes"), "{error}");
        assert!(!files.is_provisioned(short));
    }

    #[test]
    fn stray_directories_are_reported_and_kept() {
        let (_dir, files) = files();
        let (known, stray) = (Uuid::now_v7(), Uuid::now_v7());
        files
            .provision(known, &NewDisks::default(), &mut ignore_progress)
            .unwrap();
        files
            .provision(stray, &NewDisks::default(), &mut ignore_progress)
            .unwrap();
        assert_eq!(
            files.scan_for_strays(|id| id == known).unwrap(),
            [files.state_dir(stray)]
        );
        assert!(files.is_provisioned(stray));
    }

    #[test]
    fn staging_directory_is_removed_unless_instance_is_known() {
        let (_dir, files) = files();
        let (known, unknown) = (Uuid::now_v7(), Uuid::now_v7());
        for id in [known, unknown] {
            files.stage(id, &blank(1)).unwrap();
        }
        assert_eq!(
            files.scan_for_strays(|id| id == known).unwrap(),
            Vec::<PathBuf>::new()
        );
        assert!(files.staging_dir(known).exists() && !files.staging_dir(unknown).exists());
    }
}
