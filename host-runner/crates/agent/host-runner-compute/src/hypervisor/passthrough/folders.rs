//! The folders that root has made available to guests.
//!
//! Only `millpondctl folder` writes this list, directly to the state directory. The API has no route for it,
//! so a client can refer to a folder by name but can never name a host path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::{SharedFolder, SharedFolderMount};
use planner::Refusal;
use planner::inventory::HostFeature;
use serde::{Deserialize, Serialize};

use super::error::PassthroughError;
use crate::sys::fs::{FileError, file_error};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FOLDERS_FILE: &str = "shared-folders.json";
const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct FolderList {
    version: u32,
    /// Canonical paths by name.
    folders: BTreeMap<String, String>,
}

/// A folder to attach to a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestFolder {
    /// The virtiofs tag that the guest mounts.
    pub tag: String,
    /// Canonical path on the host.
    pub path: PathBuf,
    /// Whether the guest may only read.
    pub read_only: bool,
}

/// Why the list of shared folders cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// The path is not a directory, or is not UTF-8.
    #[error("cannot share {}: expected a directory whose path is UTF-8", .0.display())]
    NotADirectory(PathBuf),
    /// The folder would give a guest the disks and keys of all others.
    #[error("cannot share {}: it overlaps the agent's state directory", .0.display())]
    ExposesState(PathBuf),
    /// No folder has this name.
    #[error("no shared folder is named {0:?}; `millpondctl folder list` shows them")]
    NotFound(String),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// The shared folders of a host.
#[derive(Debug)]
pub struct SharedFolders {
    state_dir: PathBuf,
    file: StateFile<FolderList>,
}

impl SharedFolders {
    /// Refers to the list in an agent's state directory.
    pub fn new(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            file: StateFile::declare(
                state_dir.join(FOLDERS_FILE),
                FORMAT_VERSION,
                OnCorruption::SetAside,
                BackupClass::HostSpecific,
            ),
        }
    }

    fn load(&self) -> Result<BTreeMap<String, String>, FileError> {
        Ok(self.file.load()?.map(|list| list.folders).unwrap_or_default())
    }

    fn save(&self, folders: BTreeMap<String, String>) -> Result<(), FileError> {
        let version = FORMAT_VERSION;
        self.file.save(&FolderList { version, folders })
    }

    /// Returns the folders, sorted by name.
    pub fn list(&self) -> Result<Vec<SharedFolder>, FileError> {
        let folders = self.load()?.into_iter();
        Ok(folders.map(|(name, path)| SharedFolder { name, path }).collect())
    }

    /// Adds a folder, or changes its path. The caller validates the name.
    pub fn add(&self, name: &str, path: &Path) -> Result<(), FolderError> {
        let canonical = |path: &Path| path.canonicalize().map_err(file_error("find", path));
        let (path, state_dir) = (canonical(path)?, canonical(&self.state_dir)?);
        if path.starts_with(&state_dir) || state_dir.starts_with(&path) {
            return Err(FolderError::ExposesState(path));
        }
        let Some(text) = path.to_str().filter(|_| path.is_dir()) else {
            return Err(FolderError::NotADirectory(path));
        };
        let mut folders = self.load()?;
        folders.insert(name.to_owned(), text.to_owned());
        Ok(self.save(folders)?)
    }

    /// Removes a folder from the list. Running guests keep it until they exit.
    pub fn remove(&self, name: &str) -> Result<(), FolderError> {
        let mut folders = self.load()?;
        folders
            .remove(name)
            .ok_or_else(|| FolderError::NotFound(name.to_owned()))?;
        Ok(self.save(folders)?)
    }

    /// Finds the folder that a spec names.
    pub fn resolve(&self, mount: &SharedFolderMount) -> Result<GuestFolder, PassthroughError> {
        let name = mount.name.clone();
        let Some(path) = self.load()?.remove(&name).map(PathBuf::from) else {
            let feature = HostFeature::SharedFolder { name };
            return Err(PassthroughError::Refused(Refusal::FeatureMissing { feature }));
        };
        // Whoever can write to a parent directory could have replaced the folder with a symlink.
        if !path
            .canonicalize()
            .is_ok_and(|actual| actual == path && actual.is_dir())
        {
            return Err(PassthroughError::FolderMoved { name, path });
        }
        Ok(GuestFolder {
            tag: name,
            path,
            read_only: mount.read_only,
        })
    }
}
