//! Follows backing chains, also those whose layers are still being restored from a backup.
//!
//! Such a layer has [`RESTORING_PREFIX`] before its name until all of its data is durable. So nothing can take it for
//! complete: not this agent, not an older one, and not `qemu-img`. Only its header is valid from the start.

use std::io;
use std::path::PathBuf;

use api::{ApiError, ErrorCode};

use super::{Disk, DiskFile, LayerFormat, MAX_CHAIN_LENGTH, invalid_layer};
use crate::sys::fs::{FileError, file_error};

pub const RESTORING_PREFIX: &str = "restoring-";

/// Returns the refusal of an operation that needs all of an instance's data.
pub fn restore_incomplete() -> ApiError {
    let message =
        "the instance's data is still being restored from its backup; wait until the restore has ended";
    ApiError::new(ErrorCode::RestoreIncomplete, message)
}

/// A backing chain whose data may be incomplete.
#[derive(Debug)]
pub struct ChainOutline {
    /// The layers, top first, with the paths that they have once they are complete.
    pub files: Vec<DiskFile>,
    pub is_complete: bool,
}

impl ChainOutline {
    pub(super) fn into_complete(self) -> Result<Vec<DiskFile>, FileError> {
        match self.files.first() {
            Some(top) if !self.is_complete => Err(file_error("read", &top.path)(io::Error::other(
                restore_incomplete(),
            ))),
            _ => Ok(self.files),
        }
    }
}

impl Disk {
    /// Like [`chain`](Self::chain), but accepts layers that are being restored.
    pub fn outline(&self) -> Result<ChainOutline, FileError> {
        let format = self.format();
        self.read_outline(self.path(format), format)
    }

    /// Like [`outline`](Self::outline), but starts at an immutable layer.
    pub fn outline_of_layer(&self, layer: &str) -> Result<ChainOutline, FileError> {
        self.read_outline(self.layer_path(layer)?, LayerFormat::of_layer(layer))
    }

    fn read_outline(&self, top: PathBuf, format: LayerFormat) -> Result<ChainOutline, FileError> {
        let mut outline = ChainOutline {
            files: Vec::new(),
            is_complete: true,
        };

        let mut next = Some((top, format));
        while let Some((path, format)) = next {
            if outline.files.len() == MAX_CHAIN_LENGTH {
                return Err(invalid_layer(&path, "the backing chain is too long"));
            }

            // In this order, a layer that gets its final name meanwhile is found under one of the two.
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let restoring = DiskFile::read(self.dir.join(format!("{RESTORING_PREFIX}{name}")), format);
            outline.is_complete &= restoring.is_err();
            let (file, backing) = restoring.or_else(|_| DiskFile::read(path.clone(), format))?;

            outline.files.push(DiskFile { path, ..file });
            next = match backing {
                Some((name, format)) => Some((self.layer_path(&name)?, format)),
                None => None,
            };
        }
        Ok(outline)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::ops::ControlFlow;

    use super::*;

    #[test]
    fn nothing_reads_or_changes_a_chain_until_its_layers_are_restored() {
        let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (disk, other) = (Disk::in_dir(dir.path(), 0), Disk::in_dir(other_dir.path(), 0));
        let (layer, retained) = ("layer-a.raw", BTreeSet::new());
        let restoring = dir.path().join(format!("{RESTORING_PREFIX}{layer}"));
        fs::write(&restoring, vec![0; 1 << 20]).unwrap();
        disk.reset_to_layer(layer).unwrap();

        let attempts = || {
            [
                disk.pin(None).map(drop),
                disk.pin(Some(layer)).map(drop),
                other.copy_from(&disk),
                other.create_from_snapshot(&disk, layer, 0),
                disk.roll_back(layer, &retained),
                disk.freeze_top().map(drop),
                (disk.compact(&retained, true, &mut |_| ControlFlow::Continue(()))).map(drop),
            ]
        };

        assert!(!disk.outline().unwrap().is_complete);
        for attempt in attempts() {
            assert_eq!(attempt.unwrap_err().to_api().code, ErrorCode::RestoreIncomplete);
        }

        fs::rename(restoring, dir.path().join(layer)).unwrap();
        assert!(disk.outline().unwrap().is_complete);
        attempts().into_iter().for_each(Result::unwrap);
    }
}
