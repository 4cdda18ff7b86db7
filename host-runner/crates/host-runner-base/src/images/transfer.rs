//! Transfer of images between hosts. The manifest and blobs are copied verbatim, so the image has the same
//! digest on both.

use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::digest::into_io_error;
use super::manifest::{ImageManifest, check_name};
use super::verifier::BlobStatus;
use super::{ImageError, ImageRef, ImageStore};
use crate::sys::sparse;

/// How long to wait for another build to release the store's lock.
const LOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An image prepared for transfer to another host.
#[derive(Debug, Clone)]
pub struct ImageBundle {
    /// The manifest as JSON.
    pub manifest: String,
    /// Paths of the blobs. Their file names are the same in every store.
    pub files: Vec<PathBuf>,
}

impl ImageStore {
    /// Returns whether the store has an intact copy of the version with this manifest, either current or
    /// retained.
    pub fn has_version(&self, manifest: &str) -> bool {
        let Ok(manifest) = serde_json::from_str::<ImageManifest>(manifest) else {
            return false;
        };
        self.intact_version(&manifest.name, &manifest.digest()).is_some()
    }

    /// Returns the manifest and blob paths of an image.
    ///
    /// # Errors
    /// Fails if the image is missing or corrupt.
    pub fn export_bundle(&self, image: impl Into<ImageRef>) -> Result<ImageBundle, ImageError> {
        let version = self.locate(&image.into())?;
        self.verify_blobs(&version)?;
        let manifest = &version.manifest;
        let malformed =
            |err: serde_json::Error| ImageError::corrupt(&manifest.name, PathBuf::new(), err.to_string());
        Ok(ImageBundle {
            manifest: serde_json::to_string(manifest).map_err(malformed)?,
            files: manifest
                .blobs()
                .map(|blob| version.blob_dir.join(blob.digest.blob_name()))
                .collect(),
        })
    }

    /// Adds an image received from another host, verifying each blob against its digest.
    ///
    /// `received_path` maps the store path of a missing blob to the received file. An existing image of the
    /// same name stays current, and the received one becomes a retained version.
    ///
    /// # Errors
    /// Fails if a blob is missing or does not match its digest, or if the store stays busy.
    pub fn import_bundle(
        &self,
        manifest: &str,
        received_path: impl Fn(&Path) -> PathBuf,
    ) -> Result<(), ImageError> {
        let parsed: Result<ImageManifest, _> = serde_json::from_str(manifest);
        let invalid = |problem: String| ImageError::corrupt("received image", PathBuf::new(), problem);
        let manifest = parsed.map_err(|err| invalid(err.to_string()))?;
        manifest.validate(&manifest.name).map_err(invalid)?;
        check_name(&manifest.name)?;
        let started = Instant::now();
        let staging = loop {
            if self.intact_version(&manifest.name, &manifest.digest()).is_some() {
                return Ok(());
            }
            match self.stage() {
                // The other build may be large, so wait for it.
                Err(ImageError::Busy) if started.elapsed() < LOCK_WAIT_TIMEOUT => {
                    std::thread::sleep(LOCK_RETRY_INTERVAL);
                }
                staging => break staging?,
            }
        };
        for blob in manifest.blobs() {
            let stored = self.paths().blobs.join(blob.digest.blob_name());
            if matches!(
                self.verifier().check(&stored, blob)?,
                BlobStatus::Intact | BlobStatus::Pending
            ) {
                continue;
            }
            // The sender omits blobs that a retained version already has.
            let from = Some(received_path(&stored))
                .filter(|path| path.exists())
                .or_else(|| self.retained_file(blob));
            let (from, staged) = (
                from.unwrap_or_else(|| received_path(&stored)),
                staging.dir().join(blob.digest.blob_name()),
            );
            fs::hard_link(&from, &staged)
                .or_else(|_| copy_sparse(&from, &staged))
                .map_err(|err| ImageError::io("copy", &from, err))?;
            let added = staging.add_blob_with(&staged, blob.digest.algorithm(), &mut |_| {
                ControlFlow::Continue(())
            })?;
            if added != *blob {
                let problem = "a received file does not match its digest".to_owned();
                return Err(ImageError::corrupt(&manifest.name, from, problem));
            }
        }
        // Retained versions are pruned, so the tags that an instance goes through do not pile up beside its replica.
        let is_unlisted =
            api::is_pullable_image(&manifest.name) || self.lookup_blocking(&manifest.name).is_ok();
        if is_unlisted && !self.is_current(&manifest) {
            self.retain(&manifest, &staging.write_manifest(&manifest)?)?;
            return self.paths().remove_unreferenced_blobs();
        }
        staging.publish(&manifest)
    }
}

/// Copies a file across file systems, preserving holes, which make up most of a disk image.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (File::open(from)?, File::create_new(to)?);
    sparse::copy(&mut from, &mut to, &mut |_| ControlFlow::Continue(())).map_err(into_io_error)
}
