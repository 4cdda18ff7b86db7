//! Images on their way to another machine: as the files that they are made of, so that both machines have the same one.

use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::digest::reading;
use super::manifest::{Manifest, check_name};
use super::verified::Finding;
use super::{ImageError, ImageRef, ImageStore};
use crate::sparse;

/// How long another image may be in the making before this one, and how often it is looked whether it is.
const OTHERS_WITHIN: Duration = Duration::from_secs(600);
const AGAIN: Duration = Duration::from_secs(1);

/// An image as another machine takes it.
#[derive(Debug, Clone)]
pub struct Portable {
    /// Its manifest.
    pub manifest: String,
    /// Its files, by the names that they have in each machine's store.
    pub files: Vec<PathBuf>,
}

impl ImageStore {
    /// Whether the version with this manifest is here and intact, as the current image or a retained one.
    pub fn has_version(&self, manifest: &str) -> bool {
        let Ok(manifest) = serde_json::from_str::<Manifest>(manifest) else {
            return false;
        };
        self.intact_version(&manifest.name, &manifest.digest()).is_some()
    }

    /// An image with all that it is made of.
    ///
    /// # Errors
    /// There is none, or it is damaged.
    pub fn portable(&self, image: impl Into<ImageRef>) -> Result<Portable, ImageError> {
        let held = self.locate(&image.into())?;
        self.check_blobs(&held)?;
        let manifest = &held.manifest;
        let malformed =
            |err: serde_json::Error| ImageError::corrupt(&manifest.name, PathBuf::new(), err.to_string());
        Ok(Portable {
            manifest: serde_json::to_string(manifest).map_err(malformed)?,
            files: manifest
                .blobs()
                .map(|blob| held.blobs.join(blob.digest.blob_name()))
                .collect(),
        })
    }

    /// Makes an image of files that another machine has sent, each compared with its digest. `sent` tells where one is that the store lacks. An image of
    /// its name that is here already stays current, and the one sent becomes a retained version.
    ///
    /// # Errors
    /// A file is missing or another one than it should be, or another image is being made.
    pub fn adopt(&self, manifest: &str, sent: impl Fn(&Path) -> PathBuf) -> Result<(), ImageError> {
        let read: Result<Manifest, _> = serde_json::from_str(manifest);
        let foreign = |problem: String| ImageError::corrupt("an image", PathBuf::new(), problem);
        let manifest = read.map_err(|err| foreign(err.to_string()))?;
        manifest.check(&manifest.name).map_err(foreign)?;
        check_name(&manifest.name)?;
        let began = Instant::now();
        let staging = loop {
            if self.intact_version(&manifest.name, &manifest.digest()).is_some() {
                return Ok(());
            }
            match self.stage() {
                // Another one is being made, and that may be a large one.
                Err(ImageError::Busy) if began.elapsed() < OTHERS_WITHIN => std::thread::sleep(AGAIN),
                staging => break staging?,
            }
        };
        for blob in manifest.blobs() {
            let stored = self.folders().blobs.join(blob.digest.blob_name());
            if matches!(
                self.verified().check(&stored, blob)?,
                Finding::Intact | Finding::Unread
            ) {
                continue;
            }
            // The sender leaves out files that a retained version has.
            let from = Some(sent(&stored))
                .filter(|path| path.exists())
                .or_else(|| self.retained_file(blob));
            let (from, staged) = (
                from.unwrap_or_else(|| sent(&stored)),
                staging.folder().join(blob.digest.blob_name()),
            );
            fs::hard_link(&from, &staged)
                .or_else(|_| copy_sparse(&from, &staged))
                .map_err(|err| ImageError::io("copy", &from, err))?;
            let added = staging.add_as(&staged, blob.digest.method(), &mut |_| ControlFlow::Continue(()))?;
            if added != *blob {
                let problem = "a file that was sent is another one than it should be".to_owned();
                return Err(ImageError::corrupt(&manifest.name, from, problem));
            }
        }
        if self.resolve_now(&manifest.name).is_ok() && !self.is_current(&manifest) {
            self.retain(&manifest, &staging.write_manifest(&manifest)?)?;
            return self.folders().remove_unnamed_blobs();
        }
        staging.publish(&manifest)
    }
}

/// Copies from another file system without filling the holes, which are most of an image's disk.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (File::open(from)?, File::create_new(to)?);
    sparse::copy(&mut from, &mut to, &mut |_| ControlFlow::Continue(())).map_err(reading)
}
