//! Writing an image: staged beside the store, flushed, and renamed into place, so that a crash leaves the whole image or none.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::digest::{Digest, Method, reading};
use super::manifest::{BlobRef, Manifest, check_name};
use super::{ImageError, ImageStore};

/// An image in the making. Dropping it removes what it has staged; blobs that no manifest came to name are removed when the store
/// is opened next.
pub(super) struct Staging {
    store: ImageStore,
    folder: TempDir,
    /// Only the holder writes; released when the file is closed.
    _lock: File,
}

impl ImageStore {
    /// Starts an image.
    ///
    /// # Errors
    /// `Busy` while another one is in the making, in this process or another.
    pub(super) fn stage(&self) -> Result<Staging, ImageError> {
        let lock = self.folders().lock()?;
        let parent = &self.folders().staging;
        let folder = tempfile::Builder::new()
            .prefix("build-")
            .tempdir_in(parent)
            .map_err(|err| ImageError::io("create a folder in", parent, err))?;
        Ok(Staging {
            store: self.clone(),
            folder,
            _lock: lock,
        })
    }
}

impl ImageStore {
    /// Removes an image from the list. Its content is retained until [`prune_versions`](Self::prune_versions) finds it unused.
    ///
    /// # Errors
    /// `Busy` while an image is being made, and `NotFound`.
    pub fn remove(&self, name: &str) -> Result<(), ImageError> {
        check_name(name)?;
        let _lock = self.folders().lock()?;
        self.retain_current(name)?;
        let manifest = self.folders().manifest(name);
        match fs::remove_file(&manifest) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound {
                    name: name.to_owned(),
                });
            }
            removed => removed.map_err(|err| ImageError::io("remove", &manifest, err))?,
        }
        sync_folder(&self.folders().manifests)?;
        self.folders().remove_leftovers()
    }
}

impl Staging {
    /// A folder of this build's own, on the same file system as the blobs.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Moves a file out of the build's folder into the store, flushed and read-only, by the SHA-256 of its content.
    pub(super) fn add(&self, staged: &Path) -> Result<BlobRef, ImageError> {
        self.add_as(staged, Method::Sha256, &mut |_| ControlFlow::Continue(()))
    }

    /// The same with a digest of this kind. `watch` hears how many bytes of it are read, and may end it.
    pub(super) fn add_as(
        &self,
        staged: &Path,
        method: Method,
        watch: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<BlobRef, ImageError> {
        let failed = |operation| move |err| ImageError::io(operation, staged, err);
        fs::set_permissions(staged, Permissions::from_mode(0o444)).map_err(failed("make read-only"))?;
        let file = File::open(staged).map_err(failed("open"))?;
        file.sync_all().map_err(failed("flush"))?;
        let size = file.metadata().map_err(failed("look at"))?.len();
        let digest = Digest::of(&file, method, watch).map_err(|err| failed("read")(reading(err)))?;
        let blob = BlobRef { digest, size };
        // Replaces a file of the same name, which may be a damaged one.
        let target = self.store.folders().blobs.join(blob.digest.blob_name());
        fs::rename(staged, &target).map_err(|err| ImageError::io("create", &target, err))?;
        // It was read just now, and need not be read again.
        self.store.verified().note_intact(&target);
        Ok(blob)
    }

    /// Writes a manifest into the build's folder, flushed and read-only.
    pub(super) fn write_manifest(&self, manifest: &Manifest) -> Result<PathBuf, ImageError> {
        let staged: PathBuf = self.folder().join("manifest.json");
        let failed = |operation| {
            let staged = &staged;
            move |err| ImageError::io(operation, staged, err)
        };
        let mut file = File::create(&staged).map_err(failed("create"))?;
        file.write_all(&manifest.to_bytes()).map_err(failed("write"))?;
        file.set_permissions(Permissions::from_mode(0o444))
            .map_err(failed("make read-only"))?;
        file.sync_all().map_err(failed("flush"))?;
        Ok(staged)
    }

    /// Makes the image visible. An older one of its name becomes a retained version. Its blobs must have been added.
    pub(super) fn publish(self, manifest: &Manifest) -> Result<(), ImageError> {
        check_name(&manifest.name)?;
        let staged = self.write_manifest(manifest)?;
        if !self.store.is_current(manifest) {
            self.store.retain_current(&manifest.name)?;
        }
        // The blobs' names must be on the disk before the manifest that relies on them.
        sync_folder(&self.store.folders().blobs)?;
        let target = self.store.folders().manifest(&manifest.name);
        fs::rename(&staged, &target).map_err(|err| ImageError::io("create", &target, err))?;
        sync_folder(&self.store.folders().manifests)
    }
}

pub(super) fn sync_folder(folder: &Path) -> Result<(), ImageError> {
    File::open(folder)
        .and_then(|file| file.sync_all())
        .map_err(|err| ImageError::io("flush", folder, err))
}
