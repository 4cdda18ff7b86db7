//! Requests to add and remove the storage pools that hold instance disks.

use api::{AddStorage, AttachCeph, MountShare, Storage};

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

    async fn storage_named(&self, name: String) -> Result<Storage, InstanceError> {
        let found = self.admission.storage_usage().await;
        let found = found.into_iter().find(|storage| storage.name == name);
        found.ok_or_else(|| InstanceError::StorageRemoved { name })
    }

    /// Unregisters a storage pool. Fails if an instance has a disk on it.
    pub async fn remove_storage(&self, name: &str) -> Result<(), InstanceError> {
        let remove_if_unused = |records: &InstanceRecords| {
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
            self.files.storages().remove(name)
        };
        let removed = self.registry.read(remove_if_unused).await?;
        Ok(removed.release().await?)
    }
}
