//! The second top layer of a replica's disk, which receives a running guest's writes.
//!
//! It is separate from the disk's own top layer, so that checkpoints can come and go below that one.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use super::{Disk, LayerFormat};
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
        let partial = self.mirror_link_path();
        remove_file_if_exists(&partial)?;
        fs::hard_link(mirror.path(LayerFormat::Qcow2), &partial)
            .map_err(file_error("create the hard link", &partial))?;
        rename(&partial, &self.path(LayerFormat::Qcow2))?;
        // Renaming a file onto another of its own names does nothing.
        remove_file_if_exists(&partial)?;
        sync_dir(&self.dir)
    }

    /// Returns the temporary name of the mirror's top layer. It must differ from that of a new top layer, which is
    /// truncated if a crash has left it behind.
    fn mirror_link_path(&self) -> PathBuf {
        self.dir.join(format!("{}.link", self.mirror().name))
    }

    /// Removes the mirror's names for its top layer, if there is one.
    pub fn remove_mirror(&self) -> Result<(), FileError> {
        remove_file_if_exists(&self.mirror_link_path())?;
        remove_file_if_exists(&self.mirror().path(LayerFormat::Qcow2))
    }

    /// Returns when the mirror last received a write.
    pub fn mirror_modified_at(&self) -> Option<SystemTime> {
        let metadata = fs::metadata(self.mirror().path(LayerFormat::Qcow2)).ok()?;
        metadata.modified().ok()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn takeover_can_be_repeated_after_a_crash_at_any_step() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::in_dir(dir.path(), 0);
        let file = fs::File::create(disk.path(LayerFormat::Raw)).unwrap();
        file.set_len(1 << 20).unwrap();
        let checkpoint = disk.freeze_top().unwrap();
        disk.mirror().reset_to_layer(&checkpoint).unwrap();
        // The larger size stands for what the guest has written.
        disk.mirror().grow(2 << 20).unwrap();
        fs::hard_link(disk.mirror().top().unwrap().path, disk.mirror_link_path()).unwrap();

        for _ in 0..2 {
            disk.reset_to_layer(&checkpoint).unwrap();
            disk.switch_to_mirror().unwrap();
            assert_eq!(disk.top().unwrap().virtual_size, 2 << 20);
        }
        disk.remove_mirror().unwrap();
        assert_eq!(fs::metadata(disk.top().unwrap().path).unwrap().nlink(), 1);
    }
}
