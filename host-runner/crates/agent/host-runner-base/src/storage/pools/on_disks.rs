//! Storage pools on physical disks of this host.

use std::collections::BTreeSet;
use std::path::Path;

use api::planner_input::DEFAULT_STORAGE;
use api::{CreateDiskStorage, ReplaceMirrorDisk, STORAGES_MAX};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::membership::{Candidate, release_or_log};
use super::{RemovedStorage, StorageError, StoragePools, layout};
use crate::storage::physical::{self, DiskError, DiskVolume, HostStorages};
use crate::storage::share::MountPoint;
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::mounts;

/// One request at a time checks and changes disks, or two could both find the same disk unused.
static DISK_PERMIT: Semaphore = Semaphore::const_new(1);

async fn lock_disks() -> Option<SemaphorePermit<'static>> {
    DISK_PERMIT.acquire().await.ok()
}

impl StoragePools {
    /// Returns the physical disks that the system and each storage pool are on. The local disk is `default`.
    pub fn on_disks(&self) -> HostStorages {
        let mut host = HostStorages::default();
        let state_disks = mounts::disks_behind(&self.state_dir);
        host.system = &mounts::disks_behind(Path::new("/")) | &state_disks;
        host.mounted.insert(DEFAULT_STORAGE.to_owned(), state_disks);

        for entry in self.entries().iter() {
            let config = &entry.config;
            host.volumes
                .extend(config.disk.map(|volume| (config.name.clone(), volume)));

            // While it is not mounted, its path is on another disk.
            let is_mounted = entry.measurement.local_space.is_some() && entry.last_error.is_none();
            if let Some(mount) = mounts::containing(&config.path).filter(|_| is_mounted) {
                host.mounted.insert(config.name.clone(), mount.backing_disks());
            }
        }
        host
    }

    /// Erases disks, adds the result as a storage pool, and returns its name.
    pub async fn create_on_disks(&self, request: CreateDiskStorage) -> Result<String, StorageError> {
        physical::install_programs(request.disks.len() > 1).await?;
        let _permit = lock_disks().await;

        // Whatever else can refuse the request must do so before a disk is erased.
        let name = request.name;
        if self.entries().len() >= STORAGES_MAX {
            return Err(StorageError::TooMany);
        }
        if self.contains(&name) || layout::unique_name(name.clone(), &BTreeSet::new()) != name {
            return Err(StorageError::UnusableName { name });
        }

        let host = self.on_disks();
        let volume = spawn_blocking_thread(move || DiskVolume::create(&request.disks, &host)).await??;
        self.add_volume(volume, name).await
    }

    /// Adds the storage pool that an agent once created on a disk, and returns its name.
    pub async fn attach_disk(&self, disk: String) -> Result<String, StorageError> {
        let id = disk.clone();
        let is_mirror = spawn_blocking_thread(move || DiskVolume::is_mirror_half(&id)).await??;
        physical::install_programs(is_mirror).await?;
        let _permit = lock_disks().await;

        let host = self.on_disks();
        let volume = spawn_blocking_thread(move || DiskVolume::find_on(&disk, &host)).await??;
        self.add_volume(volume, "disk".to_owned()).await
    }

    /// Like [`attach_disk`](Self::attach_disk), for a volume that is known. Fails if this host lacks its disks.
    pub(super) async fn attach_volume(
        &self,
        volume: DiskVolume,
        name: String,
    ) -> Result<String, StorageError> {
        if !spawn_blocking_thread(move || volume.is_present()).await? {
            return Err(DiskError::Missing.into());
        }

        physical::install_programs(volume.mirror.is_some()).await?;
        let _permit = lock_disks().await;
        self.add_volume(volume, name).await
    }

    /// Mounts a volume and registers it. If it has been a storage pool before, it keeps its name.
    async fn add_volume(&self, volume: DiskVolume, name: String) -> Result<String, StorageError> {
        let mount_point = MountPoint::for_storage("disk", volume.uuid);
        let added = async {
            let target = mount_point.clone();
            spawn_blocking_thread(move || volume.ensure_mounted(&target)).await??;

            let path = mount_point.path().to_owned();
            let directory = self.prepare(&path, name).await;
            let directory = directory.map_err(|unfit| StorageError::Unsuitable { path, unfit })?;

            let mut candidate = Candidate::from_directory(directory, None);
            candidate.config.disk = Some(volume);
            self.register(candidate).map(|(name, _)| name)
        };

        let added = added.await;
        if added.is_err() {
            release_or_log(RemovedStorage(Some(mount_point))).await;
        }
        added
    }

    /// Replaces one half of a storage pool's mirror.
    pub async fn replace_mirror_disk(
        &self,
        name: String,
        request: ReplaceMirrorDisk,
    ) -> Result<(), StorageError> {
        physical::install_programs(true).await?;
        let _permit = lock_disks().await;

        let host = self.on_disks();
        Ok(spawn_blocking_thread(move || physical::replace_half(&name, &request, &host)).await??)
    }

    /// Returns whether a storage pool is closed to new data.
    pub fn is_evacuated(&self, name: &str) -> bool {
        self.find_config(|config| config.name == name)
            .is_some_and(|config| config.is_evacuated)
    }

    /// Closes storage pools to new data, or opens them again.
    pub fn set_evacuated(&self, names: &[String], is_evacuated: bool) -> Result<(), StorageError> {
        self.update_configs(|config| {
            if names.contains(&config.name) {
                config.is_evacuated = is_evacuated;
            }
        })
    }
}
