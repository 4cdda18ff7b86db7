//! What a restore has yet to do for its instance. It is stored in the instance's directory, and so stays with the disks.

use std::ops::Range;
use std::path::Path;

use api::Timestamp;
use rustic_core::TreeId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::restore_queue::RestoreSource;
use crate::sys::fs::{FileError, remove_file_if_exists};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "restore.json";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StreamPlan {
    /// As in the instance's intent.
    pub id: Uuid,
    /// Identifies the backup in any repository.
    pub tree: TreeId,
    pub copy: BackupCopy,
    /// The layer below each disk's top layer.
    pub sealed: Vec<String>,
    pub files: Vec<PlannedFile>,
    /// The manifests of the images that the host gets at the end.
    pub images: Vec<String>,
}

/// The copy of the backup that is being read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupCopy {
    pub source: RestoreSource,
    /// restic snapshot ID.
    pub backup: String,
    /// `None` if the repository cannot be written to.
    pub hold: Option<Hold>,
}

/// The latest [hold](crate::reading::BlobReader::hold).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Hold {
    pub snapshot: String,
    pub taken_at: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlannedFile {
    pub name: String,
    /// The index of the disk in whose directory it is.
    pub disk: usize,
    /// False for the disk of an image that no layer of the instance is based on.
    pub is_layer: bool,
    /// The indexes of its blobs that are on disk for good.
    pub durable: Vec<Range<usize>>,
}

impl StreamPlan {
    pub fn load(instance_dir: &Path) -> Result<Option<Self>, FileError> {
        Self::file(instance_dir).load()
    }

    pub fn save(&self, instance_dir: &Path) -> Result<(), FileError> {
        Self::file(instance_dir).save_with_version(self)
    }

    pub fn remove(instance_dir: &Path) -> Result<(), FileError> {
        remove_file_if_exists(Self::file(instance_dir).path())
    }

    fn file(instance_dir: &Path) -> StateFile<Self> {
        let remedy = "the restore cannot continue; restore the backup again";
        StateFile::declare(
            instance_dir.join(FILE_NAME),
            1,
            OnCorruption::Fail { remedy },
            BackupClass::InstanceData,
        )
    }
}
