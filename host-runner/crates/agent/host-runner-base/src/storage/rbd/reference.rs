//! The file that stands for an RBD image in an instance directory, and the record of its owner in Ceph.
//!
//! Several directories can refer to one image: the instance's, a replica's, an orphan's and that of a
//! migration's source. The one whose token is in the image's metadata owns it. Tokens are random and never
//! leave their file, so a reference that was sent to another host owns nothing.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::storage::rbd_image::RbdImage;
use crate::sys::fs::{FileError, file_error};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

/// File name suffix of a reference.
pub const SUFFIX: &str = ".rbd";
/// File name suffix of a reference whose image is being created. No other directory knows of that image.
pub const PARTIAL_SUFFIX: &str = ".rbd.new";
const IMAGE_PREFIX: &str = "millpond-disk-";
pub const OWNER_KEY: &str = "millpond.owner";

/// The contents of a reference file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageReference {
    /// Storage ID.
    pub storage: Uuid,
    pub image: String,
    /// Absent if this directory never claimed the image, or has given it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Uuid>,
}

impl ImageReference {
    /// Returns a reference to an image that does not exist yet.
    pub fn generate(storage: Uuid) -> Self {
        Self {
            storage,
            image: format!("{IMAGE_PREFIX}{}", Uuid::now_v7()),
            token: Some(new_token()),
        }
    }

    pub fn load(path: &Path) -> Result<Self, FileError> {
        let loaded = state_file(path).load()?;
        let reference = loaded.ok_or_else(|| file_error("use", path)(io::ErrorKind::NotFound.into()))?;
        reference.check_name(path).map(|()| reference)
    }

    pub fn save(&self, path: &Path) -> Result<(), FileError> {
        self.check_name(path)?;
        state_file(path).save(self)
    }

    /// Rejects names that the agent would not generate. They may come from another host, and the pool may
    /// hold images of other systems.
    fn check_name(&self, path: &Path) -> Result<(), FileError> {
        if self.image.strip_prefix(IMAGE_PREFIX).is_some_and(is_uuid) {
            return Ok(());
        }
        let message = format!("{:?} is not the name of a disk's RBD image", self.image);
        Err(file_error("use", path)(io::Error::new(
            io::ErrorKind::InvalidData,
            message,
        )))
    }

    /// Returns whether the image's metadata names this reference as its owner.
    pub fn owns(&self, image: &RbdImage) -> Result<bool, FileError> {
        let Some(token) = self.token else {
            return Ok(false);
        };
        Ok(ImageOwner::read(image)?.is_some_and(|owner| owner.token == token))
    }
}

fn state_file(path: &Path) -> StateFile<ImageReference> {
    let remedy = "restore the instance from a backup, or delete it";
    StateFile::declare(
        path.to_owned(),
        1,
        OnCorruption::Fail { remedy },
        BackupClass::InstanceData,
    )
}

pub fn new_token() -> Uuid {
    Uuid::from_u128(rand::random())
}

/// Returns whether `text` is a UUID in its canonical form.
pub fn is_uuid(text: &str) -> bool {
    Uuid::parse_str(text).is_ok_and(|uuid| uuid.to_string() == text)
}

/// Returns the paths of the references in `dir`, including partial ones.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let entries = match std::fs::read_dir(dir) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let paths = entries.map_err(file_error("read", dir))?.into_iter();
    let is_reference = |path: &PathBuf| is_partial(path) || path.to_string_lossy().ends_with(SUFFIX);
    Ok(paths.map(|entry| entry.path()).filter(is_reference).collect())
}

pub fn is_partial(path: &Path) -> bool {
    path.to_string_lossy().ends_with(PARTIAL_SUFFIX)
}

/// The owner of an image, as recorded in its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageOwner {
    /// The instance's ownership epoch at the time of the claim; 0 for the image's creator.
    pub epoch: u32,
    pub token: Uuid,
}

impl ImageOwner {
    pub fn read(image: &RbdImage) -> Result<Option<Self>, FileError> {
        let text = image.metadata()?.remove(OWNER_KEY);
        let owner = text.map(|text| serde_json::from_str(&text)).transpose();
        owner.map_err(|err| image.error("read the owner of", io::Error::other(err)))
    }

    pub fn write(self, image: &RbdImage) -> Result<(), FileError> {
        image.set_metadata(OWNER_KEY, &serde_json::json!(self).to_string())
    }
}
