//! The second top layer of a replica's disk, which receives a running guest's writes.
//!
//! It is separate from the disk's own top layer, so that checkpoints can come and go below that one.

use std::fs;
use std::time::SystemTime;

use super::{Disk, LayerFormat, PARTIAL_SUFFIX};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};

impl Disk {
    /// Returns the disk that shares this one's immutable layers, and has the mirror's top layer.
    #[must_use]
    pub fn mirror(&self) -> Self {
        Self {
            dir: self.dir.clone(),
            name: format!("{}.mirror", self.name),
        }
    }

    /// Makes the mirror's top layer this disk's as well. The file keeps both names until
    /// [`remove_mirror`](Self::remove_mirror), so that an interrupted takeover can be repeated.
    pub fn switch_to_mirror(&self) -> Result<(), FileError> {
        let mirror = self.mirror();
        // Fails if a layer is missing.
        mirror.chain()?;
        let partial = self.dir.join(format!("{}.qcow2{PARTIAL_SUFFIX}", self.name));
        remove_file_if_exists(&partial)?;
        fs::hard_link(mirror.path(LayerFormat::Qcow2), &partial)
            .map_err(file_error("create the hard link", &partial))?;
        rename(&partial, &self.path(LayerFormat::Qcow2))?;
        // Renaming a file onto another of its own names does nothing.
        remove_file_if_exists(&partial)?;
        sync_dir(&self.dir)
    }

    /// Removes the mirror's name for its top layer, if there is one.
    pub fn remove_mirror(&self) -> Result<(), FileError> {
        remove_file_if_exists(&self.mirror().path(LayerFormat::Qcow2))
    }

    /// Returns when the mirror last received a write.
    pub fn mirror_modified_at(&self) -> Option<SystemTime> {
        let metadata = fs::metadata(self.mirror().path(LayerFormat::Qcow2)).ok()?;
        metadata.modified().ok()
    }
}
