//! A Ceph storage as a place for volumes.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use api::Mib;
use serde::Deserialize;
use uuid::Uuid;

use super::reference::{self, ImageReference};
use crate::storage::ceph::{CephError, CephPool};
use crate::storage::pools::StorageStatus;
use crate::storage::rbd_image::RbdImage;
use crate::sys::fs::{FileError, StorageUnavailable, file_error};

/// A Ceph storage and its last known availability.
#[derive(Debug, Clone)]
pub struct RbdStorage {
    pub id: Uuid,
    pub name: String,
    pub pool: CephPool,
    /// Why the storage is unavailable; `None` if it is usable.
    pub problem: Option<String>,
}

impl RbdStorage {
    /// Returns `None` for any other kind of storage.
    pub fn from_status(status: &StorageStatus) -> Option<Self> {
        status.ceph().map(|pool| Self {
            id: status.id,
            name: status.name.clone(),
            pool: pool.clone(),
            problem: status.problem.clone(),
        })
    }

    /// Returns an image of the pool. Fails at once if the storage is unavailable, where a command would hang.
    pub(super) fn image(&self, name: &str) -> Result<RbdImage, FileError> {
        let storage = self.name.clone();
        if let Some(problem) = self.problem.clone() {
            let cause = io::Error::other(StorageUnavailable { storage, problem });
            return Err(file_error("use", Path::new(&self.name))(cause));
        }
        Ok(RbdImage {
            storage,
            pool: self.pool.clone(),
            name: name.to_owned(),
        })
    }

    /// Returns how much of their allocation the images of these instance directories use.
    pub fn measure_occupied(&self, instance_dirs: &[PathBuf]) -> Result<Mib, CephError> {
        let paths = instance_dirs
            .iter()
            .flat_map(|dir| reference::list(dir).unwrap_or_default());
        let references = paths.filter_map(|path| ImageReference::load(&path).ok());
        let names: BTreeSet<String> = references
            .filter(|reference| reference.storage == self.id)
            .map(|reference| reference.image)
            .collect();
        if names.is_empty() {
            return Ok(Mib::ZERO);
        }
        let usage: PoolUsage = self.pool.rbd(["du", "--pool", &self.pool.pool]).json()?;
        Ok(usage.occupied_by(&names))
    }
}

/// The output of `rbd du`.
#[derive(Debug, Deserialize)]
struct PoolUsage {
    images: Vec<ImageUsage>,
}

/// The data that was written to an image since its previous snapshot.
#[derive(Debug, Deserialize)]
struct ImageUsage {
    name: String,
    snapshot: Option<String>,
    used_size: u64,
}

impl PoolUsage {
    /// Data that belongs to a snapshot does not count, because the guest may overwrite all of it.
    fn occupied_by(&self, names: &BTreeSet<String>) -> Mib {
        let heads = self.images.iter().filter(|image| image.snapshot.is_none());
        let own = heads.filter(|image| names.contains(&image.name));
        own.map(|image| Mib::floor_from_bytes(image.used_size)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn occupied_space_excludes_snapshots_and_foreign_images() {
        let usage = serde_json::json!({ "images": [
            { "name": "ours", "snapshot": "first", "used_size": 64 << 20 },
            { "name": "ours", "used_size": 8 << 20 },
            { "name": "theirs", "used_size": 16 << 20 },
        ]});
        let usage: PoolUsage = serde_json::from_value(usage).unwrap();
        assert_eq!(usage.occupied_by(&["ours".to_owned()].into()), Mib(8));
    }
}
