//! References whose images are yet to be removed from Ceph.
//!
//! A reference enters the queue by a rename, which needs neither Ceph nor free space, and leaves it only
//! after its image is gone. No crash or outage can therefore leak an image.

use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::base_images;
use super::reference::{self, ImageReference};
use super::storage::RbdStorage;
use crate::storage::rbd_image::is_missing;
use crate::sys::fs::{FileError, create_private_dir, remove_file_if_exists, rename, sync_dir};
use crate::sys::sparse::ProgressCallback;

/// The queue's directory, in the state directory.
const QUEUE_DIR: &str = "rbd-removals";

/// A host's queue of images to remove.
#[derive(Debug, Clone)]
pub struct RemovalQueue {
    dir: PathBuf,
}

impl RemovalQueue {
    pub fn new(state_dir: &Path) -> Self {
        Self {
            dir: state_dir.join(QUEUE_DIR),
        }
    }

    /// Creates the queue's directory, which may be impossible by the time a full disk forces a deletion.
    pub(super) fn prepare(&self) -> Result<(), FileError> {
        create_private_dir(&self.dir)?;
        self.dir.parent().map_or(Ok(()), sync_dir)
    }

    /// Takes over all references in an instance directory that is about to be removed.
    pub fn push_all(&self, dir: &Path) -> Result<(), FileError> {
        reference::list(dir)?.iter().try_for_each(|path| self.push(path))
    }

    /// Takes over a reference. Succeeds if it does not exist.
    pub(super) fn push(&self, path: &Path) -> Result<(), FileError> {
        if !path.exists() || ImageReference::load(path).is_ok_and(|reference| reference.token.is_none()) {
            return remove_file_if_exists(path);
        }
        let suffix = if reference::is_partial(path) {
            reference::PARTIAL_SUFFIX
        } else {
            reference::SUFFIX
        };
        self.prepare()?;
        rename(path, &self.dir.join(format!("{}{suffix}", Uuid::now_v7())))?;
        sync_dir(&self.dir)?;
        path.parent().map_or(Ok(()), sync_dir)
    }

    /// Removes the queued images that are on these storages. An entry that fails stays for the next call; the
    /// first such error is returned.
    pub fn process(
        &self,
        storages: &[RbdStorage],
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let mut result = Ok(());
        for path in reference::list(&self.dir)? {
            if on_progress(0).is_break() {
                break;
            }
            result = result.and(process_entry(&path, storages, on_progress));
        }
        result
    }
}

fn process_entry(
    path: &Path,
    storages: &[RbdStorage],
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    let reference = ImageReference::load(path)?;
    let storage = storages.iter().find(|storage| storage.id == reference.storage);
    let Some(Ok(image)) = storage.map(|storage| storage.image(&reference.image)) else {
        // The storage is unavailable, or detached until further notice.
        return Ok(());
    };
    // The rename records the decision: after it, no host can claim the image, and a retry need not ask who
    // owns an image that is half gone.
    let condemned = image.sibling(format!("{}-deleted", image.name));
    if reference::is_partial(path) {
        base_images::upload_for(&image).remove(on_progress)?;
        image.remove(on_progress)?;
    } else {
        match reference.owns(&image) {
            Ok(true) => image.rename(&condemned)?,
            Ok(false) => return remove_file_if_exists(path),
            Err(error) if is_missing(&error) => {}
            Err(error) => return Err(error),
        }
        condemned.remove(on_progress)?;
    }
    base_images::prune(&image, on_progress)?;
    tracing::info!(
        storage = image.storage,
        image = image.name,
        "removed an RBD image"
    );
    remove_file_if_exists(path)
}
