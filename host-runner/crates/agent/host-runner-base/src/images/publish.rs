//! Atomic publication and removal of images. Files are staged next to the store, flushed and renamed into
//! place, so a crash leaves either a complete image or none.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use tempfile::TempDir;

use super::digest::{BlobDigest, DigestAlgorithm, into_io_error};
use super::locations::{Location, work_space};
use super::manifest::{BlobRef, ImageManifest, check_name};
use super::{ImageError, ImageStore};

/// Staging area of an image build. Dropping it removes the staged files; blobs that no manifest refers to are
/// removed the next time the store is opened.
pub(super) struct StagingArea {
    store: ImageStore,
    dir: TempDir,
    location: Location,
    /// The store's write lock, released on drop.
    _lock: File,
}

impl ImageStore {
    /// Takes the write lock and creates a staging area for a new image.
    ///
    /// # Errors
    /// `Busy` if another build, in this process or another, holds the lock.
    pub(super) fn stage(&self) -> Result<StagingArea, ImageError> {
        self.stage_for(0)
    }

    /// Like [`stage`](Self::stage), on a storage that has room for `bytes`.
    pub(super) fn stage_for(&self, bytes: u64) -> Result<StagingArea, ImageError> {
        self.stage_in(self.paths().choose_location(bytes, &[])?, self.paths().lock()?)
    }

    /// Like [`stage`](Self::stage), for an image of unknown size. Never sleeps.
    pub(super) fn try_stage(&self) -> Result<StagingArea, ImageError> {
        let lock = self.paths().try_lock()?.ok_or(ImageError::Busy)?;
        self.stage_in(self.paths().choose_location(work_space(None), &[])?, lock)
    }

    pub(super) fn stage_in(&self, location: Location, lock: File) -> Result<StagingArea, ImageError> {
        let parent = &location.staging();
        let dir = tempfile::Builder::new()
            .prefix("build-")
            .tempdir_in(parent)
            .map_err(|err| ImageError::io("create a directory in", parent, err))?;
        Ok(StagingArea {
            store: self.clone(),
            dir,
            location,
            _lock: lock,
        })
    }
}

impl ImageStore {
    /// Removes an image from the list. Its content is retained until [`prune_versions`](Self::prune_versions)
    /// finds it unused.
    ///
    /// # Errors
    /// `Busy` during a build; `NotFound` if there is no such image.
    pub fn remove(&self, name: &str) -> Result<(), ImageError> {
        check_name(name)?;
        let _lock = self.paths().lock()?;
        self.remove_locked(name)
    }

    pub(super) fn remove_locked(&self, name: &str) -> Result<(), ImageError> {
        self.retain_current(name)?;
        let manifest = self.paths().manifest_path(name);
        match fs::remove_file(&manifest) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return Err(ImageError::NotFound {
                    name: name.to_owned(),
                });
            }
            removed => removed.map_err(|err| ImageError::io("remove", &manifest, err))?,
        }
        sync_dir(&self.paths().manifests)?;
        self.paths().collect_garbage()
    }
}

impl StagingArea {
    /// Returns the build's private directory, which is on the same file system as the blobs.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the store, whose blobs stay for as long as this holds its lock.
    pub(super) fn store(&self) -> &ImageStore {
        &self.store
    }

    /// Flushes a staged file, makes it read-only and renames it into the store under its SHA-256 digest.
    pub(super) fn add_blob(&self, staged: &Path) -> Result<BlobRef, ImageError> {
        self.add_blob_with(
            staged,
            DigestAlgorithm::Sha256,
            &mut |_| ControlFlow::Continue(()),
        )
    }

    /// Like [`Self::add_blob`], with a choice of digest algorithm. `on_progress` receives the number of bytes
    /// hashed and can cancel.
    pub(super) fn add_blob_with(
        &self,
        staged: &Path,
        algorithm: DigestAlgorithm,
        on_progress: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<BlobRef, ImageError> {
        let io_error = |operation| move |err| ImageError::io(operation, staged, err);
        fs::set_permissions(staged, Permissions::from_mode(0o444)).map_err(io_error("set permissions on"))?;
        let file = File::open(staged).map_err(io_error("open"))?;
        let size = file.metadata().map_err(io_error("stat"))?.len();

        // One waits for the disk and the other for the CPU, for about equally long.
        let (flushed, digest) = thread::scope(|scope| {
            let flush = scope.spawn(|| file.sync_all());
            let digest = BlobDigest::compute(&file, algorithm, on_progress);
            (flush.join().unwrap_or_else(|panic| resume_unwind(panic)), digest)
        });
        flushed.map_err(io_error("flush"))?;
        let digest = digest.map_err(|err| io_error("read")(into_io_error(err)))?;

        let blob = BlobRef { digest, size };
        // Replaces any blob of the same name, which may be corrupt.
        let target = self.location.blobs().join(blob.digest.blob_name());
        fs::rename(staged, &target).map_err(|err| ImageError::io("create", &target, err))?;
        let paths = self.store.paths();
        paths.link_blob(&target, &paths.blobs.join(blob.digest.blob_name()))?;
        // The blob was just hashed, so it needs no further verification.
        self.store.verifier().mark_intact(&target);
        Ok(blob)
    }

    /// Stages a manifest beside the others, flushed and read-only.
    pub(super) fn write_manifest(&self, manifest: &ImageManifest) -> Result<PathBuf, ImageError> {
        let staged = self.store.paths().staging.join("manifest.json");
        // A retained version may share the previous one.
        let _absent = fs::remove_file(&staged);
        let io_error = |operation| {
            let staged = &staged;
            move |err| ImageError::io(operation, staged, err)
        };
        let mut file = File::create(&staged).map_err(io_error("create"))?;
        file.write_all(&manifest.to_bytes()).map_err(io_error("write"))?;
        file.set_permissions(Permissions::from_mode(0o444))
            .map_err(io_error("set permissions on"))?;
        file.sync_all().map_err(io_error("flush"))?;
        Ok(staged)
    }

    /// Makes the image visible. An older image of the same name becomes a retained version. All blobs must
    /// have been added first.
    pub(super) fn publish(self, manifest: &ImageManifest) -> Result<(), ImageError> {
        check_name(&manifest.name)?;
        let staged = self.write_manifest(manifest)?;
        if !self.store.is_current(manifest) {
            self.store
                .check_may_add(&manifest.name, manifest.is_tiny_build())?;
            self.store.retain_current(&manifest.name)?;
        }
        if let Some(addition) = self.store.addition {
            self.store.mark_added(manifest, addition)?;
        }
        // The blobs' directory entries must be durable before the manifest that refers to them.
        sync_dir(&self.store.paths().blobs)?;
        let target = self.store.paths().manifest_path(&manifest.name);
        fs::rename(&staged, &target).map_err(|err| ImageError::io("create", &target, err))?;
        sync_dir(&self.store.paths().manifests)
    }
}

pub(super) fn sync_dir(dir: &Path) -> Result<(), ImageError> {
    File::open(dir)
        .and_then(|file| file.sync_all())
        .map_err(|err| ImageError::io("flush", dir, err))
}
