//! Records how far a copy has durably come, so that it can continue after a lost connection or a crash.

use std::path::Path;
use std::sync::mpsc;

use api::DiskSpec;
use serde::{Deserialize, Serialize};

use super::error::VmImportError;
use crate::images::StagingFile;
use crate::sys::fs::{FileError, remove_file_if_exists};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "checkpoint.json";
const FORMAT_VERSION: u32 = 1;

/// The progress of a copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Checkpoint {
    version: u32,
    /// Identifies the state of the source that the data came from.
    pub fingerprint: String,
    /// The disks that are being filled.
    pub disks: Vec<DiskSpec>,
    /// For each disk, the offset up to which it is complete and flushed.
    pub copied: Vec<u64>,
}

fn state_file(dir: &Path) -> StateFile<Checkpoint> {
    StateFile::declare(
        dir.join(FILE_NAME),
        FORMAT_VERSION,
        OnCorruption::Discard,
        BackupClass::Operation,
    )
}

impl Checkpoint {
    pub fn new(fingerprint: String, disks: Vec<DiskSpec>) -> Self {
        Self {
            version: FORMAT_VERSION,
            fingerprint,
            copied: vec![0; disks.len()],
            disks,
        }
    }

    pub fn load(dir: &Path) -> Result<Option<Self>, FileError> {
        Ok(state_file(dir)
            .load()?
            .filter(|loaded| loaded.copied.len() == loaded.disks.len()))
    }

    pub fn save(&self, dir: &Path) -> Result<(), FileError> {
        state_file(dir).save(self)
    }

    pub fn remove(dir: &Path) -> Result<(), FileError> {
        remove_file_if_exists(&dir.join(FILE_NAME))
    }

    /// Runs `copy`, which reports each offset that it has reached in `target`, the disk at `index`. Another
    /// thread flushes the data and records the offset meanwhile, so the copy does not wait for the drive.
    pub fn follow(
        &mut self,
        dir: &Path,
        (index, target): (usize, &StagingFile),
        copy: impl FnOnce(&dyn Fn(u64) -> Result<(), VmImportError>) -> Result<(), VmImportError>,
    ) -> Result<(), VmImportError> {
        let (sender, offsets) = mpsc::channel();
        std::thread::scope(|scope| {
            let flusher = scope.spawn(move || {
                while let Ok(offset) = offsets.recv() {
                    let latest = offsets.try_iter().last().unwrap_or(offset);
                    target.file().sync_data().map_err(|err| target.write_error(err))?;
                    self.copied[index] = latest;
                    self.save(dir)?;
                }
                Ok::<(), VmImportError>(())
            });
            // Sending fails only if the flusher has failed, and then its error is returned.
            let copied = copy(&|offset| sender.send(offset).map_err(|_| VmImportError::Cancelled));
            drop(sender);
            flusher
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            copied
        })
    }
}
