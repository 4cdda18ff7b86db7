//! Describes storage pools by the requests that add them, so that a new host can add them again.

use std::fs;

use api::{AddStorage, AttachCeph, MountShare};
use serde::{Deserialize, Serialize};

use super::{StorageConfig, StorageError, StoragePools};
use crate::storage::physical::DiskVolume;
use crate::sys::fs::{FileError, file_error};

/// The request that adds a storage pool, with its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StorageDefinition {
    Folder(AddStorage),
    Share(MountShare),
    Ceph(AttachCeph),
    /// Applies only to the host that has the disk.
    Disk {
        name: String,
        volume: DiskVolume,
    },
    /// Makes the storage pool of this name, which an earlier definition adds, the default.
    Default(String),
}

impl StorageDefinition {
    pub fn name(&self) -> &str {
        match self {
            Self::Folder(AddStorage { name, .. })
            | Self::Share(MountShare { name, .. })
            | Self::Ceph(AttachCeph { name, .. }) => name.as_deref().unwrap_or_default(),
            Self::Disk { name, .. } | Self::Default(name) => name,
        }
    }
}

impl StoragePools {
    /// Describes all storage pools, available or not.
    #[doc(hidden)]
    pub fn definitions(&self) -> Result<Vec<StorageDefinition>, FileError> {
        let entries = self.entries();
        let configs = || entries.iter().map(|entry| &entry.config);

        let default = configs().find(|config| config.is_default);
        let default = default.map(|config| Ok(StorageDefinition::Default(config.name.clone())));
        configs()
            .map(|config| self.definition(config))
            .chain(default)
            .collect()
    }

    fn definition(&self, config: &StorageConfig) -> Result<StorageDefinition, FileError> {
        if let Some(volume) = config.disk {
            let name = config.name.clone();
            return Ok(StorageDefinition::Disk { name, volume });
        }

        let name = Some(config.name.clone());
        let secret_path = self.secret_path(config);
        let read_secret = || fs::read_to_string(&secret_path).map_err(file_error("read", &secret_path));

        Ok(match (&config.ceph, &config.share) {
            (Some(pool), _) => StorageDefinition::Ceph(AttachCeph {
                name,
                monitors: pool.monitors.iter().map(ToString::to_string).collect(),
                pool: pool.pool.clone(),
                user: Some(pool.user.clone()),
                key: Some(read_secret()?),
                ..AttachCeph::default()
            }),
            (None, Some(share)) => StorageDefinition::Share(share.to_request(name, read_secret)?),
            (None, None) => StorageDefinition::Folder(AddStorage {
                path: config.path.display().to_string(),
                name,
            }),
        })
    }

    /// Verifies and adds a storage pool, and returns its name.
    #[doc(hidden)]
    pub async fn add_defined(&self, definition: StorageDefinition) -> Result<String, StorageError> {
        match definition {
            StorageDefinition::Folder(request) => self.add(request).await,
            StorageDefinition::Share(request) => self.mount_share(request).await,
            StorageDefinition::Ceph(request) => self.attach_ceph(request).await,
            StorageDefinition::Disk { name, volume } => self.attach_volume(volume, name).await,
            StorageDefinition::Default(name) => self.set_default(Some(&name)).map(|()| name),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::storage::share::Share;

    #[test]
    fn share_is_described_by_the_request_that_added_it() {
        for request in [
            json!({"protocol": "nfs", "server": "nas", "share": "/", "version": "4.2"}),
            json!({"protocol": "smb", "server": "nas", "share": "vms"}),
            json!({"protocol": "smb", "server": "nas", "share": "vms", "user": "LAB\\mei", "password": " a=b, "}),
        ] {
            let request: MountShare = serde_json::from_value(request).unwrap();
            let (share, credentials) = Share::from_request(&request).unwrap();

            let read = || credentials.map(|text| text.expose().to_owned()).ok_or("no file");
            assert_eq!(share.to_request(None, read), Ok(request));
        }
    }
}
