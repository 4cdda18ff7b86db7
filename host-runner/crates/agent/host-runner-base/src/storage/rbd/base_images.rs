//! Base images: the disk of a host's image, uploaded once per digest and shared by its clones.
//!
//! An upload gets the base's name by an atomic rename, so an image with that name is always complete. Hosts
//! need no lock: the loser of a race discards its upload, and a base that is removed before it has been cloned
//! is uploaded again.

use std::io;
use std::path::Path;

use crate::storage::disks::image_layer_name;
use crate::storage::rbd_image::{RbdImage, is_missing};
use crate::sys::fs::FileError;
use crate::sys::sparse::ProgressCallback;

const NAME_PREFIX: &str = "millpond-image-";
/// The snapshot of a base that disks are cloned from.
const SNAPSHOT: &str = "base";
/// Number of times that a missing base is put in place for one clone.
const ATTEMPTS_MAX: usize = 3;

/// Returns the temporary image to which the creation of `disk` uploads its base.
pub fn upload_for(disk: &RbdImage) -> RbdImage {
    disk.sibling(format!("{}-upload", disk.name))
}

/// Creates `disk` as a clone of the base for the image file `raw`, which is uploaded if necessary.
pub fn create_clone(disk: &RbdImage, raw: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
    let base = disk.sibling(format!("millpond-{}", image_layer_name(raw)));
    for _ in 0..ATTEMPTS_MAX {
        match disk.create_clone(&base, SNAPSHOT) {
            Err(error) if is_missing(&error) => {}
            created => return created,
        }
        if !ensure_snapshot(&base)? {
            upload(&upload_for(disk), &base, raw, on_progress)?;
            ensure_snapshot(&base)?;
        }
    }
    disk.create_clone(&base, SNAPSHOT)
}

/// Returns `false` if the base does not exist.
fn ensure_snapshot(base: &RbdImage) -> Result<bool, FileError> {
    match base.create_snapshot(SNAPSHOT) {
        Err(error) if is_missing(&error) => Ok(false),
        Err(error) if error.err.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(true),
    }
}

fn upload(
    upload: &RbdImage,
    base: &RbdImage,
    raw: &Path,
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    upload.import(raw, on_progress)?;
    match upload.rename(base) {
        Err(error) if error.err.kind() == io::ErrorKind::AlreadyExists => {
            upload.remove(&mut |_| on_progress(100))
        }
        renamed => renamed,
    }
}

/// Removes the bases without clones from the pool of `image`. A clone that appears meanwhile keeps its data.
pub fn prune(image: &RbdImage, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
    let names = image.list_pool()?.into_iter();
    for base in names.filter(|name| name.starts_with(NAME_PREFIX)) {
        let base = image.sibling(base);
        match base.has_clones() {
            Ok(true) => {}
            Err(error) if !is_missing(&error) => return Err(error),
            // Ceph lists an image whose removal was interrupted, but cannot open it.
            Ok(false) | Err(_) => base.remove(on_progress)?,
        }
    }
    Ok(())
}
