//! Deletes one disk from a directory that may hold others.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::{Disk, DiskFile, LayerFormat, MAX_CHAIN_LENGTH};
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, sync_dir};

impl Disk {
    /// Deletes the disk and the layers of its `snapshots`, except an image's disk that another disk in the
    /// directory is based on. Can be retried after a failure.
    pub fn remove(&self, snapshots: &BTreeSet<String>) -> Result<(), FileError> {
        let _lock = self.lock_dir()?;
        let shared = self.files_of_other_disks()?;
        let mut heads = vec![
            (self.path(LayerFormat::Qcow2), LayerFormat::Qcow2),
            (self.path(LayerFormat::Raw), LayerFormat::Raw),
        ];
        for layer in snapshots {
            let path = self.layer_path(layer)?;
            let format = path
                .extension()
                .and_then(|name| LayerFormat::from_name(name.to_str()?));
            heads.push((path, format.unwrap_or(LayerFormat::Raw)));
        }
        for head in heads {
            // From the bottom up, so that a retry still finds whatever is left.
            for path in self.remaining_chain(head).iter().rev() {
                if !shared.contains(path) {
                    remove_file_if_exists(path)?;
                }
            }
        }
        sync_dir(&self.dir)
    }

    /// Returns the paths of a chain, top first, up to and including the first layer that cannot be read.
    fn remaining_chain(&self, head: (PathBuf, LayerFormat)) -> Vec<PathBuf> {
        let backing = |(path, format): &(PathBuf, LayerFormat)| {
            let (name, format) = DiskFile::read(path.clone(), *format).ok()?.1?;
            Some((self.layer_path(&name).ok()?, format))
        };
        let layers = std::iter::successors(Some(head), backing).take(MAX_CHAIN_LENGTH);
        layers.map(|(path, _)| path).collect()
    }

    fn files_of_other_disks(&self) -> Result<BTreeSet<PathBuf>, FileError> {
        let mut files = BTreeSet::new();
        for entry in fs::read_dir(&self.dir).map_err(file_error("read", &self.dir))? {
            let entry = entry.map_err(file_error("read", &self.dir))?;
            let name = entry.file_name();
            let stem = name.to_str().and_then(|name| name.strip_suffix(".qcow2"));
            if stem.is_some_and(|stem| stem.starts_with("disk") && stem != self.name) {
                files.extend(self.remaining_chain((entry.path(), LayerFormat::Qcow2)));
            }
        }
        Ok(files)
    }
}
