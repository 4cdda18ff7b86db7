//! Superseded image versions, retained for the instances that are bound to them.
//!
//! A version is a directory, `STATE/images/versions/DIGEST`, with the manifest and hard links to its blobs.
//! Replacing or removing an image always retains it, because `image import` runs without the agent and cannot
//! tell which versions are in use. The agent prunes the unused ones.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use api::{InstanceSpec, Timestamp};
use serde_json::Value;

use super::digest::Sha256Hex;
use super::manifest::{BlobRef, ImageManifest};
use super::publish::sync_dir;
use super::store::{StoredImage, file_names, read_manifest_file};
use super::verifier::BlobStatus;
use super::{ImageError, ImageStore};
use crate::state::db::{InstanceRecord, SnapshotRecord, cd_bindings};
use crate::state::manifest::InstanceManifest;

const MANIFEST_FILE: &str = "manifest.json";

/// Reference to an image by name, optionally bound to one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageRef {
    name: String,
    digest: Option<Sha256Hex>,
    /// Whether the file that an instance's disk is created from is needed too.
    needs_disk: bool,
}

fn binding(spec: &InstanceSpec, hardware: &BTreeMap<String, Value>) -> ImageRef {
    let digest = hardware
        .get(ImageRef::HARDWARE_KEY)
        .and_then(|image| image["digest"].as_str());
    ImageRef::new(&spec.image, digest)
}

impl From<&InstanceRecord> for ImageRef {
    fn from(record: &InstanceRecord) -> Self {
        binding(&record.spec, &record.hardware)
    }
}

impl From<&InstanceManifest> for ImageRef {
    fn from(manifest: &InstanceManifest) -> Self {
        binding(&manifest.spec, &manifest.hardware)
    }
}

impl ImageRef {
    /// Key of an instance's binding to a version in [`InstanceRecord::hardware`].
    pub const HARDWARE_KEY: &str = crate::state::db::IMAGE_BINDING_KEY;

    /// Refers to the version with this digest, or to the current image if the digest is absent or invalid.
    pub fn new(name: &str, digest: Option<&str>) -> Self {
        Self {
            name: name.to_owned(),
            digest: digest.and_then(|digest| digest.to_owned().try_into().ok()),
            needs_disk: true,
        }
    }

    /// Refers only to what starts an instance that has its disks. Those have their own copy of the image's disk, so
    /// the storage with that file may be unavailable.
    #[must_use]
    pub fn for_start(self) -> Self {
        Self {
            needs_disk: false,
            ..self
        }
    }

    pub(super) fn needs_disk(&self) -> bool {
        self.needs_disk
    }

    /// Returns the versions that a rollback to any of these snapshots needs.
    pub fn of_snapshots(snapshots: &[SnapshotRecord]) -> impl Iterator<Item = Self> {
        let images = snapshots
            .iter()
            .filter_map(|snapshot| snapshot.container_image.as_ref());
        images.map(|(name, binding)| Self::new(name, binding["digest"].as_str()))
    }

    /// Returns every version that an instance with these parts of a record or a manifest keeps in the store.
    pub fn kept_by(
        spec: &InstanceSpec,
        hardware: &BTreeMap<String, Value>,
        snapshots: &[SnapshotRecord],
    ) -> Vec<Self> {
        let cds = cd_bindings(hardware).into_iter();
        let cds = cds.map(|(name, digest)| Self::new(&name, Some(&digest)));
        let own = binding(spec, hardware);
        Self::of_snapshots(snapshots).chain(cds).chain([own]).collect()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the digest of the version, if the reference is bound to one.
    pub fn digest(&self) -> Option<&str> {
        self.digest.as_ref().map(Sha256Hex::as_str)
    }

    /// Returns whether this is the reference of an instance that has no image.
    pub fn is_absent(&self) -> bool {
        self.name.is_empty()
    }

    /// Returns whether the reference is bound to one version.
    pub fn is_bound(&self) -> bool {
        self.digest.is_some()
    }

    /// An unbound reference may resolve to any version of the image.
    fn may_refer_to(&self, version: &StoredImage) -> bool {
        self.name == version.manifest.name
            && self
                .digest
                .as_ref()
                .is_none_or(|digest| *digest == version.digest)
    }
}

impl<Name: AsRef<str> + ?Sized> From<&Name> for ImageRef {
    fn from(name: &Name) -> Self {
        Self::new(name.as_ref(), None)
    }
}

impl ImageStore {
    /// Finds the version that `image` refers to.
    ///
    /// Falls back to the current image if that version is missing or corrupt, so that importing the image
    /// again is always a remedy.
    pub(super) fn locate(&self, image: &ImageRef) -> Result<StoredImage, ImageError> {
        let Some(digest) = &image.digest else {
            return self.load_current(&image.name);
        };
        match self.usable_version(&image.name, digest, image.needs_disk) {
            Some(version) => Ok(version),
            None => self
                .load_current(&image.name)
                .or_else(|error| self.load_retained(digest).ok_or(error)),
        }
    }

    /// Returns whether the store has an intact copy of the very version that `image` is bound to. Blocks.
    #[doc(hidden)]
    pub fn has_bound_version(&self, image: &ImageRef) -> bool {
        let digest = image.digest.as_ref();
        digest.is_some_and(|digest| self.intact_version(&image.name, digest).is_some())
    }

    pub(super) fn intact_version(&self, name: &str, digest: &Sha256Hex) -> Option<StoredImage> {
        self.usable_version(name, digest, true)
    }

    fn usable_version(&self, name: &str, digest: &Sha256Hex, needs_disk: bool) -> Option<StoredImage> {
        let matches = |stored: &StoredImage| {
            stored.digest == *digest
                && stored.manifest.name == name
                && self.verify(stored, needs_disk).is_ok()
        };
        let current = self.load_current(name).ok().filter(matches);
        current.or_else(|| self.load_retained(digest).filter(matches))
    }

    pub(super) fn is_current(&self, manifest: &ImageManifest) -> bool {
        self.load_current(&manifest.name)
            .is_ok_and(|stored| stored.manifest == *manifest)
    }

    fn load_retained(&self, digest: &Sha256Hex) -> Option<StoredImage> {
        let blob_dir = self.paths().versions.join(digest.to_string());
        let (bytes, written_at) = read_manifest_file(&blob_dir.join(MANIFEST_FILE)).ok()?;
        let manifest: ImageManifest = serde_json::from_slice(&bytes).ok()?;
        (manifest.digest() == *digest).then(|| StoredImage {
            manifest,
            digest: digest.clone(),
            written_at,
            blob_dir,
        })
    }

    fn retained_versions(&self) -> Vec<StoredImage> {
        let names = file_names(&self.paths().versions).unwrap_or_default();
        names
            .into_iter()
            .filter_map(|name| self.load_retained(&name.try_into().ok()?))
            .collect()
    }

    /// Returns the blob paths of all intact retained versions. Blocks.
    pub fn retained_files(&self) -> Vec<PathBuf> {
        let intact = self
            .retained_versions()
            .into_iter()
            .filter(|version| self.verify_blobs(version).is_ok());
        let files = |version: StoredImage| -> Vec<PathBuf> {
            version
                .manifest
                .blobs()
                .map(|blob| version.blob_path(blob))
                .collect()
        };
        intact.flat_map(files).collect()
    }

    pub(super) fn retained_file(&self, blob: &BlobRef) -> Option<PathBuf> {
        let is_intact = |file: &PathBuf| {
            let status = self.verifier().check(file, blob);
            matches!(status, Ok(BlobStatus::Intact | BlobStatus::Pending))
        };
        let versions = self.retained_versions().into_iter();
        versions.map(|version| version.blob_path(blob)).find(is_intact)
    }

    /// Retains the current version of an image, unless it is missing or corrupt. The caller must hold the
    /// lock.
    pub(super) fn retain_current(&self, name: &str) -> Result<(), ImageError> {
        match self.load_current(name) {
            Ok(stored) if self.verify_blobs(&stored).is_ok() => self.retain(
                &stored.manifest,
                stored.manifest.blobs(),
                &self.paths().manifest_path(name),
            ),
            _ => Ok(()),
        }
    }

    /// Retains a version with these of its `blobs`, which must be in the store. The caller must hold the lock.
    pub(super) fn retain<'a>(
        &self,
        manifest: &ImageManifest,
        blobs: impl IntoIterator<Item = &'a BlobRef>,
        manifest_file: &Path,
    ) -> Result<(), ImageError> {
        let (paths, digest) = (self.paths(), manifest.digest());
        if self
            .load_retained(&digest)
            .is_some_and(|version| self.verify_blobs(&version).is_ok())
        {
            return Ok(());
        }
        let target = paths.versions.join(digest.to_string());
        let io_error = |err| ImageError::io("create", &target, err);
        let staged = tempfile::tempdir_in(&paths.staging).map_err(io_error)?;
        // A hard link preserves the manifest's mtime, which records when the version became current.
        fs::hard_link(manifest_file, staged.path().join(MANIFEST_FILE)).map_err(io_error)?;
        for blob in blobs {
            let link = staged.path().join(blob.digest.blob_name());
            // A link to a blob on a storage is linked like a blob.
            if !link.exists() {
                fs::hard_link(paths.blobs.join(blob.digest.blob_name()), link).map_err(io_error)?;
            }
        }
        sync_dir(staged.path())?;
        remove_version(&target)?;
        fs::rename(staged.path(), &target).map_err(io_error)?;
        sync_dir(&paths.versions)
    }

    /// Infers the image version of an instance that was stored without a binding. Blocks.
    ///
    /// `base` is the blob name of the base of the instance's first disk, if any. The candidates are the
    /// versions with that disk, or all versions if none has it. Picks the candidate that was current at
    /// `created_at`, or else the oldest.
    pub fn infer_version(&self, name: &str, base: Option<&str>, created_at: Timestamp) -> ImageRef {
        let mut versions = self.retained_versions();
        versions.retain(|version| version.manifest.name == name);
        versions.extend(self.load_current(name));
        versions.sort_by_key(|version| version.written_at);
        let has_base = |version: &StoredImage| {
            let disk = version.manifest.disk.as_ref();
            disk.is_some_and(|disk| Some(disk.digest.blob_name().as_str()) == base)
        };
        if versions.iter().any(has_base) {
            versions.retain(has_base);
        }
        let at_creation = versions.iter().rfind(|version| version.written_at <= created_at);
        ImageRef {
            name: name.to_owned(),
            digest: at_creation
                .or(versions.first())
                .map(|version| version.digest.clone()),
            needs_disk: true,
        }
    }

    /// Returns the retained versions that no entry of `in_use` can refer to. Blocks.
    pub fn unused_versions(&self, in_use: &[ImageRef]) -> Vec<ImageRef> {
        let versions = self.retained_versions().into_iter();
        let unused = versions.filter(|version| !in_use.iter().any(|image| image.may_refer_to(version)));
        unused
            .map(|version| ImageRef {
                name: version.manifest.name,
                digest: Some(version.digest),
                needs_disk: true,
            })
            .collect()
    }

    /// Deletes retained versions. Blocks.
    ///
    /// # Errors
    /// `Busy` during a build.
    pub fn prune_versions(&self, versions: &[ImageRef]) -> Result<(), ImageError> {
        if versions.is_empty() {
            return Ok(());
        }
        let _lock = self.paths().lock()?;
        for digest in versions.iter().filter_map(|version| version.digest.as_ref()) {
            // Rename first, so that a crash leaves only staged files, which the next start removes.
            let (from, to) = (
                self.paths().versions.join(digest.to_string()),
                self.paths().staging.join(digest.to_string()),
            );
            match fs::rename(&from, &to) {
                Err(err) if err.kind() != io::ErrorKind::NotFound => {
                    return Err(ImageError::io("remove", &from, err));
                }
                _ => {}
            }
        }
        self.paths().collect_garbage()
    }
}

fn remove_version(dir: &Path) -> Result<(), ImageError> {
    match fs::remove_dir_all(dir) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(ImageError::io("remove", dir, err)),
        _ => Ok(()),
    }
}
