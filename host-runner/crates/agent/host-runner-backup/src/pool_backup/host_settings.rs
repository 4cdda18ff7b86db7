//! Restores the settings that each host keeps for itself.
//!
//! No new host stands for a particular lost one, so each gets those of all lost hosts. What it already has wins.

use std::path::PathBuf;

use api::planner_input::DEFAULT_STORAGE;
use api::{BackupConfig, Overcommit, Registry};

use crate::storage::pools::StorageDefinition;
use crate::{
    BackupError, BackupManager, MOUNT_LOCATIONS, ensure_is_mounted, is_bare_mount_point, with_io_timeout,
};

impl BackupManager {
    pub(super) async fn restore_storages(&self, saved: Vec<StorageDefinition>) -> Result<(), BackupError> {
        let mut causes = Vec::new();
        for definition in saved {
            let name = definition.name().to_owned();
            match Box::pin(self.restore_storage(definition)).await {
                Ok(()) => {}
                Err(error) if self.is_own_disk_full(&error.to_api()) => return Err(error),
                Err(error) => causes.push(format!("{name}: {error}")),
            }
        }

        if causes.is_empty() {
            return Ok(());
        }
        Err(BackupError::StoragesNotAdded { causes })
    }

    async fn restore_storage(&self, definition: StorageDefinition) -> Result<(), BackupError> {
        let storages = self.instances.files.storages();
        let is_known = storages.contains(definition.name());
        let is_needed = match definition {
            // A storage that could not be added has been reported already.
            StorageDefinition::Default(_) => {
                is_known && !storages.list().iter().any(|storage| storage.is_default)
            }
            // Each host gets the definitions of all, and the other hosts' disks are not missing here.
            StorageDefinition::Disk { volume, .. } => {
                !is_known && with_io_timeout(move || volume.is_present()).await?
            }
            _ => !is_known,
        };
        if !is_needed {
            return Ok(());
        }

        // Disks in a bare mount point would fill the host's own disk, and disappear when the real one is mounted.
        if let StorageDefinition::Folder(folder) = &definition {
            let path = PathBuf::from(&folder.path);
            if with_io_timeout(move || is_bare_mount_point(&path, &MOUNT_LOCATIONS)).await? {
                return Err(BackupError::NotMounted {
                    dir: folder.path.clone(),
                });
            }
        }
        storages
            .add_defined(definition)
            .await
            .map_err(|error| error.to_api())?;
        Ok(())
    }

    pub(super) fn restore_overcommit(&self, saved: Overcommit) -> Result<(), BackupError> {
        let Overcommit {
            page_sharing,
            mut thin,
        } = saved;
        let storages = self.instances.files.storages();
        thin.retain(|name, _| name == DEFAULT_STORAGE || storages.contains(name));

        self.host_info.update_overcommit(|settings| {
            thin.append(&mut settings.thin);
            settings.thin = thin;
        })?;
        // A separate change, because this host's kernel may refuse it.
        self.host_info
            .update_overcommit(|settings| settings.page_sharing |= page_sharing)?;
        Ok(())
    }

    pub(super) fn restore_registries(&self, saved: Vec<Registry>) -> Result<(), BackupError> {
        let store = self.instances.admission.images.registries();
        let known = store.list()?;
        for mut registry in saved {
            // Releases up to 0.4.0 have saved it as it was pasted.
            if let Some(text) = &mut registry.ca_certificate {
                pki::pem_repair::repair_authority(text);
            }

            let name = registry.name.clone();
            if known.iter().all(|known| known.name != name) {
                store.set(&name, Some(registry))?;
            }
        }
        Ok(())
    }

    pub(super) async fn restore_host_job(&self, saved: Option<BackupConfig>) -> Result<(), BackupError> {
        let has_target = !self.target_configs().is_empty();
        let is_elsewhere = |config: &BackupConfig| config.machine != Some(self.replication.host_id());
        let Some(config) = saved.filter(|config| !has_target && is_elsewhere(config)) else {
            return Ok(());
        };

        ensure_is_mounted(&config.destination()).await?;
        Box::pin(self.enable(config)).await
    }
}
