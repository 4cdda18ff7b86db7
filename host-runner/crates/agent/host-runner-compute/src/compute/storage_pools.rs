//! Requests to add and remove the storage pools that hold instance disks.

use api::{AddStorage, AttachCeph, CreateDiskStorage, MountShare, ReplaceMirrorDisk, Storage};

use crate::compute::manager::{InstanceError, InstanceManager};
use crate::state::registry::InstanceRecords;
use crate::storage::pools::StorageError;

impl InstanceManager {
    /// Registers a directory as a storage pool.
    pub async fn add_storage(&self, request: AddStorage) -> Result<Storage, InstanceError> {
        let name = self.files.storages().add(request).await?;
        self.storage_named(name).await
    }

    /// Mounts a network share and registers it as a storage pool.
    pub async fn mount_share(&self, request: MountShare) -> Result<Storage, InstanceError> {
        let name = self.files.storages().mount_share(request).await?;
        self.storage_named(name).await
    }

    /// Registers an RBD pool as a storage pool.
    pub async fn attach_ceph(&self, request: AttachCeph) -> Result<Storage, InstanceError> {
        let name = self.files.storages().attach_ceph(request).await?;
        self.storage_named(name).await
    }

    /// Replaces the key of a Ceph storage pool.
    pub async fn replace_ceph_key(&self, name: String, key: &str) -> Result<Storage, InstanceError> {
        self.files.storages().replace_ceph_key(&name, key).await?;
        self.storage_named(name).await
    }

    /// Erases physical disks, and registers the result as a storage pool.
    pub async fn create_disk_storage(&self, request: CreateDiskStorage) -> Result<Storage, InstanceError> {
        let make_default = request.make_default;
        let name = self.files.storages().create_on_disks(request).await?;

        // The storage exists by now, and an error would invite a second erasure.
        if make_default && let Err(error) = self.set_default_storage(&name).await {
            tracing::warn!(storage = name, %error, "cannot make a new storage the default");
        }
        self.storage_named(name).await
    }

    /// Registers the storage pool that an agent once created on a physical disk.
    pub async fn attach_disk_storage(&self, disk: String) -> Result<Storage, InstanceError> {
        let name = self.files.storages().attach_disk(disk).await?;
        self.storage_named(name).await
    }

    /// Replaces one half of a storage pool's mirror.
    pub async fn replace_mirror_disk(
        &self,
        name: String,
        request: ReplaceMirrorDisk,
    ) -> Result<Storage, InstanceError> {
        self.files
            .storages()
            .replace_mirror_disk(name.clone(), request)
            .await?;
        self.storage_named(name).await
    }

    /// Sets the storage pool for data that names none, and returns all of them.
    pub async fn set_default_storage(&self, name: &str) -> Result<Vec<Storage>, InstanceError> {
        self.files
            .storages()
            .set_default(api::storage_choice::parse_name(name))?;
        Ok(self.admission.storage_usage().await)
    }

    async fn storage_named(&self, name: String) -> Result<Storage, InstanceError> {
        let found = self.admission.storage_usage().await;
        let found = found.into_iter().find(|storage| storage.name == name);
        found.ok_or_else(|| InstanceError::StorageRemoved { name })
    }

    /// Moves the image store's files from these storages to others.
    pub async fn move_images_off(&self, storages: Vec<String>) -> Result<(), InstanceError> {
        let images = std::sync::Arc::clone(&self.admission.images);
        Ok(crate::sys::blocking::spawn_blocking_thread(move || images.move_off(&storages)).await??)
    }

    /// Unregisters a storage pool, after moving any images off it. Fails if an instance has a disk on it.
    pub async fn remove_storage(&self, name: &str) -> Result<(), InstanceError> {
        let check_unused = |records: &InstanceRecords| {
            let users = records.values().filter(|record| {
                let mut disks = record.spec.disks.iter();
                disks.any(|disk| disk.storage.as_deref() == Some(name))
                    || (record.active_disk_move())
                        .is_some_and(|active| active.storages().any(|used| used == name))
            });
            let instances: Vec<String> = users.map(|record| record.spec.name.clone()).collect();
            if !instances.is_empty() {
                let name = name.to_owned();
                return Err(StorageError::InUse { name, instances });
            }
            Ok(())
        };
        self.registry.read(check_unused).await?;
        self.move_images_off(vec![name.to_owned()]).await?;

        let remove_if_unused = |records: &InstanceRecords| {
            check_unused(records)?;
            self.files.storages().remove(name)
        };
        let removed = self.registry.read(remove_if_unused).await?;
        Ok(removed.release().await?)
    }
}
