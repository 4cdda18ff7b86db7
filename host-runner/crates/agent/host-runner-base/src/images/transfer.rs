//! Transfer of images between hosts. The manifest and blobs are copied verbatim, so the image has the same
//! digest on both.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use super::locations::{self, Location, link_or_copy};
use super::manifest::{BlobRef, ImageManifest, check_name};
use super::verifier::BlobStatus;
use super::{ImageError, ImageRef, ImageStore};

/// Whether a version that arrives becomes the one that its name stands for on this host. If not, it is retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Listing {
    /// It comes with an instance.
    UnlessTaken,
    /// It replaces the version with this digest, but none that has been added since.
    InPlaceOf(Option<String>),
    Never,
    /// It comes without its disk, so it only starts an instance that has its own.
    ForStart,
}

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
            files: manifest.blobs().map(|blob| version.blob_path(blob)).collect(),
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
        self.receive(&parse_received(manifest)?, &Listing::UnlessTaken, &received_path)
    }

    /// Like [`import_bundle`](Self::import_bundle), but without the image's disk. The version serves only
    /// [starts](ImageRef::for_start) until it is imported whole.
    pub fn import_for_start(
        &self,
        manifest: &str,
        received_path: impl Fn(&Path) -> PathBuf,
    ) -> Result<(), ImageError> {
        self.receive(&parse_received(manifest)?, &Listing::ForStart, &received_path)
    }

    /// Returns the path that the disk of the image with this manifest has in the store, if it has one.
    pub fn disk_path(&self, manifest: &str) -> Option<PathBuf> {
        let disk = parse_received(manifest).ok()?.disk?;
        Some(self.paths().blobs.join(disk.digest.blob_name()))
    }

    pub(super) fn receive(
        &self,
        manifest: &ImageManifest,
        listing: &Listing,
        received_path: &dyn Fn(&Path) -> PathBuf,
    ) -> Result<(), ImageError> {
        let is_complete = || {
            let is_here = self.intact_version(&manifest.name, &manifest.digest()).is_some();
            is_here && (!matches!(listing, Listing::InPlaceOf(_)) || self.is_listed_intact(manifest))
        };
        if is_complete() {
            return Ok(());
        }
        let lock = self.paths().wait_for_lock()?;
        if is_complete() {
            return Ok(());
        }

        let is_for_start = *listing == Listing::ForStart;
        let blobs =
            || (manifest.blobs()).filter(|blob| !is_for_start || manifest.disk.as_ref() != Some(*blob));

        let mut sources = Vec::new();
        for blob in blobs() {
            if !self.has_blob(blob)? {
                // The sender omits blobs that a retained version already has.
                let received = received_path(&self.paths().blobs.join(blob.digest.blob_name()));
                let retained = (!received.exists()).then(|| self.retained_file(blob));
                sources.push((blob, retained.flatten().unwrap_or(received)));
            }
        }

        let staging = self.stage_in(self.location_for(&sources)?, lock)?;
        for (blob, from) in sources {
            let staged = staging.dir().join(blob.digest.blob_name());
            link_or_copy(&from, &staged).map_err(|err| ImageError::io("copy", &from, err))?;

            let added = staging.add_blob_with(&staged, blob.digest.algorithm(), &mut |_| {
                ControlFlow::Continue(())
            })?;
            if added != *blob {
                let problem = "a received file does not match its digest".to_owned();
                return Err(ImageError::corrupt(&manifest.name, from, problem));
            }
        }

        if (self.is_current(manifest) && !is_for_start) || self.may_list(&manifest.name, listing) {
            return staging.publish(manifest);
        }
        self.retain(manifest, blobs(), &staging.write_manifest(manifest)?)?;
        self.paths().collect_garbage()
    }

    fn is_listed_intact(&self, manifest: &ImageManifest) -> bool {
        self.is_current(manifest) && self.lookup_blocking(&manifest.name).is_ok()
    }

    pub(super) fn has_blob(&self, blob: &BlobRef) -> Result<bool, ImageError> {
        let path = locations::resolve(self.paths().blobs.join(blob.digest.blob_name()));
        let status = self.verifier().check(&path, blob)?;
        Ok(matches!(status, BlobStatus::Intact | BlobStatus::Pending))
    }

    /// Files that were downloaded to one of the store's locations stay there.
    fn location_for(&self, sources: &[(&BlobRef, PathBuf)]) -> Result<Location, ImageError> {
        let has_download = |location: &Location| {
            sources
                .iter()
                .any(|(_, path)| path.starts_with(location.downloads()))
        };
        if let Some(location) = self.paths().locations().into_iter().find(has_download) {
            return Ok(location);
        }

        let bytes = sources.iter().map(|(_, path)| locations::data_bytes(path)).sum();
        // A replica or a restore must not fail for want of a place for its image.
        match self.paths().choose_location(bytes, &[]) {
            Err(ImageError::StorageUnavailable { .. }) => Ok(self.paths().home()),
            chosen => chosen,
        }
    }

    /// The caller must hold the lock.
    fn may_list(&self, name: &str, listing: &Listing) -> bool {
        let current = self.lookup_blocking(name).ok().map(|(boot, _)| boot.digest);
        match listing {
            // Retained versions are pruned, so the tags that an instance goes through do not pile up beside its replica.
            Listing::UnlessTaken => current.is_none() && !api::is_pullable_image(name),
            Listing::InPlaceOf(replaced) => current
                .is_none_or(|current| Some(&current) == replaced.as_ref() && !self.is_added(name, &current)),
            Listing::Never | Listing::ForStart => false,
        }
    }
}

/// Parses and validates a manifest from another host.
pub(super) fn parse_received(manifest: &str) -> Result<ImageManifest, ImageError> {
    let invalid = |problem: String| ImageError::corrupt("received image", PathBuf::new(), problem);

    let manifest: ImageManifest = serde_json::from_str(manifest).map_err(|err| invalid(err.to_string()))?;
    manifest.validate(&manifest.name).map_err(invalid)?;
    check_name(&manifest.name)?;
    Ok(manifest)
}
