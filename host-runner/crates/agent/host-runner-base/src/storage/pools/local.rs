//! Finds the storage pools on this host's own disks without the agent, for the image store.

use std::path::{Path, PathBuf};

use super::{CONFIG_FILE, StorageConfig, layout};
use crate::sys::mounts;

/// A storage pool that is mounted, and that no other computer serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalStorage {
    pub name: String,
    /// Millpond's directory on it.
    pub data_dir: PathBuf,
    pub is_default: bool,
    pub is_evacuated: bool,
    /// Whether it has other free space than the state directory.
    pub has_own_space: bool,
}

/// The storage pools that can hold data for this host alone.
#[derive(Debug, Default)]
pub struct LocalStorages {
    pub available: Vec<LocalStorage>,
    /// The name of the default storage pool, if it should be among them but is not mounted.
    pub missing_default: Option<String>,
}

impl LocalStorages {
    /// Reads the list that the agent keeps. Never touches a file server, and so cannot hang.
    pub fn find(state_dir: &Path) -> Self {
        // The agent reports a damaged file.
        let file = std::fs::read(state_dir.join(CONFIG_FILE)).unwrap_or_default();
        let configs: Vec<StorageConfig> = serde_json::from_slice(&file).unwrap_or_default();

        let mut storages = Self::default();
        for config in configs {
            let mount = mounts::containing(&config.path).filter(|mount| !mount.is_remote());
            let Some(mount) = mount.filter(|_| config.share.is_none() && config.ceph.is_none()) else {
                continue;
            };

            if layout::has_marker(&config.path, config.id) {
                storages.available.push(LocalStorage {
                    data_dir: layout::data_dir(&config.path),
                    has_own_space: layout::local_space(state_dir) != Some(mount.space_id()),
                    name: config.name,
                    is_default: config.is_default,
                    is_evacuated: config.is_evacuated,
                });
            } else if config.is_default && !config.is_evacuated {
                storages.missing_default = Some(config.name);
            }
        }
        storages
    }
}
