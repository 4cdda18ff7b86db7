//! Volumes on Ceph: each is one RBD image, and its snapshots are that image's snapshots.
//!
//! The instance directory holds only a reference to the image. See [`reference`] for which directory may use
//! an image that several refer to, and decision 39 for the reasons.

mod base_images;
mod container_label;
mod fencing;
mod reference;
mod removal_queue;
mod storage;
mod transfer;

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use api::{ApiError, ErrorCode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::container_label::ContainerLabel;
use self::reference::{ImageOwner, ImageReference};
pub use self::removal_queue::RemovalQueue;
pub use self::storage::RbdStorage;
use super::disks::PinnedChain;
use super::rbd_image::RbdImage;
use super::volume::{DiskBackend, LiveSnapshot, PinnedVolume, RunningGuest, Volume, VolumeContents};
use crate::state::device_name::device_name;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};
use crate::sys::sparse::ProgressCallback;
use crate::sys::steady_clock::file_expiry_time;

/// Stands for an image's current contents among the layers of a replica's checkpoint. It names no snapshot.
pub const CURRENT_LAYER: &str = "layer-current.rbd";
/// Prefix of the agent's keys in an image's metadata.
const METADATA_PREFIX: &str = "millpond.";
/// Metadata key that holds a [`PendingRollback`].
const ROLLBACK_KEY: &str = "millpond.rollback";
/// Name prefix of the snapshot that keeps an image's contents stable while they are read.
const READ_SNAPSHOT_PREFIX: &str = "reading-";
/// Age at which such a snapshot is taken for the leftover of a killed agent.
const READ_SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Free space that the local copy of an image leaves, because running guests take priority.
const COPY_FREE_BYTES_MIN: u64 = 512 << 20;

/// A rollback in progress. The image is a mix of two states until it completes, so the record is kept in
/// Ceph, where a host that takes the image over finds it too.
#[derive(Debug, Serialize, Deserialize)]
struct PendingRollback {
    snapshot: String,
    /// The size to restore afterwards, in bytes.
    size: u64,
}

impl PendingRollback {
    fn read(image: &RbdImage) -> Result<Option<Self>, FileError> {
        let text = image.metadata()?.remove(ROLLBACK_KEY);
        let pending = text.map(|text| serde_json::from_str(&text)).transpose();
        pending.map_err(|err| image.error("inspect", io::Error::other(err)))
    }

    fn complete(&self, image: &RbdImage) -> Result<(), FileError> {
        image.roll_back(&self.snapshot)?;
        image.grow(self.size)?;
        image.remove_metadata(ROLLBACK_KEY)
    }
}

/// A disk on a Ceph storage.
#[derive(Debug, Clone)]
pub struct RbdVolume {
    dir: PathBuf,
    index: usize,
    storage: RbdStorage,
    removals: RemovalQueue,
}

impl RbdVolume {
    /// Returns the disk with the zero-based `index` of the instance directory `dir`.
    pub fn new(dir: PathBuf, index: usize, storage: RbdStorage, removals: RemovalQueue) -> Self {
        Self {
            dir,
            index,
            storage,
            removals,
        }
    }

    fn path_with(&self, suffix: &str) -> PathBuf {
        let disk = device_name("disk", self.index);
        self.dir.join(format!("{disk}.{}{suffix}", self.storage.id))
    }

    fn path(&self) -> PathBuf {
        self.path_with(reference::SUFFIX)
    }

    fn reference(&self) -> Result<ImageReference, FileError> {
        ImageReference::load(&self.path())
    }

    pub fn storage(&self) -> &RbdStorage {
        &self.storage
    }

    pub fn image_name(&self) -> Result<String, FileError> {
        Ok(self.reference()?.image)
    }

    /// Returns the image, whoever owns it. Fails if the storage is unavailable.
    pub fn image(&self) -> Result<RbdImage, FileError> {
        self.storage.image(&self.image_name()?)
    }

    pub fn is_owner(&self) -> Result<bool, FileError> {
        self.reference()?.owns(&self.image()?)
    }

    /// Returns the image if this directory owns it.
    fn owned_image(&self) -> Result<RbdImage, FileError> {
        let image = self.image()?;
        if self.is_owner()? {
            Ok(image)
        } else {
            Err(not_owner(&image))
        }
    }

    /// Like [`owned_image`](Self::owned_image), but first completes an interrupted rollback.
    fn consistent_image(&self) -> Result<RbdImage, FileError> {
        let image = self.owned_image()?;
        if let Some(rollback) = PendingRollback::read(&image)? {
            rollback.complete(&image)?;
        }
        Ok(image)
    }

    /// Makes the volume refer to an existing image, without claiming it. Does not contact Ceph.
    pub fn link(&self, image: &str) -> Result<(), FileError> {
        if self.image_name().is_ok_and(|current| current == image) {
            return Ok(());
        }
        self.removals.push(&self.path())?;
        let reference = ImageReference {
            storage: self.storage.id,
            image: image.to_owned(),
            token: None,
        };
        reference.save(&self.path())
    }

    /// Makes this directory the image's owner, unless it was claimed in a later epoch. Idempotent.
    ///
    /// This neither stops the previous owner's guest nor arbitrates between concurrent claims.
    pub fn claim(&self, epoch: u32) -> Result<(), FileError> {
        let (mut reference, image) = (self.reference()?, self.image()?);
        let token = *reference.token.get_or_insert_with(reference::new_token);
        match ImageOwner::read(&image)? {
            Some(owner) if owner.token == token && owner.epoch >= epoch => return Ok(()),
            Some(owner) if owner.epoch > epoch => return Err(not_owner(&image)),
            _ => {}
        }
        self.removals.prepare()?;
        reference.save(&self.path())?;
        ImageOwner { epoch, token }.write(&image)
    }

    /// Gives up any claim, so that removing the directory leaves the image. Does not contact Ceph.
    pub fn disown(&self) -> Result<(), FileError> {
        disown_reference(&self.path())
    }

    /// Like [`create`](Volume::create), but uploads a raw file whose contents no other volume shares.
    pub fn import(&self, raw: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        self.create_with(|image| image.import(raw, on_progress))
    }

    /// Has `fill` create a new image, and makes that the volume. The reference is written first, so that an
    /// interrupted attempt's image can be found and removed.
    fn create_with(&self, fill: impl FnOnce(&RbdImage) -> Result<(), FileError>) -> Result<(), FileError> {
        let reference = ImageReference::generate(self.storage.id);
        let image = self.storage.image(&reference.image)?;
        let partial = self.path_with(reference::PARTIAL_SUFFIX);
        self.removals.prepare()?;
        self.removals.push(&partial)?;
        reference.save(&partial)?;
        let owner = reference.token.map(|token| ImageOwner { epoch: 0, token });
        let created = fill(&image).and_then(|()| owner.map_or(Ok(()), |owner| owner.write(&image)));
        if let Err(error) = created {
            self.removals.push(&partial)?;
            return Err(error);
        }
        self.removals.push(&self.path())?;
        rename(&partial, &self.path())?;
        sync_dir(&self.dir)
    }

    /// Returns the owned image and the size of its snapshot `layer`.
    fn find_snapshot(&self, layer: &str) -> Result<(RbdImage, u64), FileError> {
        let image = self.owned_image()?;
        let Some(size) = image.snapshots()?.remove(layer) else {
            let cause = io::Error::new(io::ErrorKind::NotFound, format!("it has no snapshot {layer}"));
            return Err(image.error("use", cause));
        };
        Ok((image, size))
    }
}

impl Volume for RbdVolume {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn exists(&self) -> bool {
        self.path().exists()
    }

    fn create(
        &self,
        size: u64,
        contents: &VolumeContents,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        self.create_with(|image| match contents {
            VolumeContents::Blank => image.create(size),
            VolumeContents::Image(raw) => {
                base_images::create_clone(image, raw, on_progress)?;
                image.grow(size)
            }
            VolumeContents::Snapshot { dir, layer } => {
                let source = Self {
                    dir: dir.clone(),
                    ..self.clone()
                };
                image.create_clone(&source.owned_image()?, layer)?;
                let inherited = image.metadata()?.into_keys();
                for key in inherited.filter(|key| key.starts_with(METADATA_PREFIX)) {
                    image.remove_metadata(&key)?;
                }
                image.grow(size)
            }
        })
    }

    fn size(&self) -> Result<u64, FileError> {
        self.image()?.size()
    }

    fn backend(&self) -> Result<DiskBackend, FileError> {
        self.image().map(DiskBackend::Rbd)
    }

    fn prepare_for_guest(&self) -> Result<(), FileError> {
        self.consistent_image().map(drop)
    }

    fn is_open_in(&self, guest: RunningGuest) -> bool {
        guest.has_block_node
    }

    fn grow(&self, size: u64) -> Result<(), FileError> {
        self.owned_image()?.grow(size)
    }

    fn snapshot(&self, guest: Option<RunningGuest>) -> Result<(String, Option<LiveSnapshot>), FileError> {
        let layer = format!("layer-{}{}", Uuid::now_v7(), reference::SUFFIX);
        if guest.is_some_and(|guest| self.is_open_in(guest)) {
            // QEMU takes it, in one transaction with the snapshots of the other disks.
            self.owned_image()?;
            return Ok((layer.clone(), Some(LiveSnapshot::Internal(layer))));
        }
        self.consistent_image()?.create_snapshot(&layer)?;
        Ok((layer, None))
    }

    fn checkpoint(&self, _guest: Option<RunningGuest>) -> Result<(String, Option<LiveSnapshot>), FileError> {
        // The other host uses the image itself, and a snapshot would only slow the guest's writes.
        Ok((CURRENT_LAYER.to_owned(), None))
    }

    fn delete_snapshot(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError> {
        // The owner may still need the snapshot.
        if !is_snapshot_name(layer) || retained.contains(layer) || !self.is_owner()? {
            return Ok(());
        }
        self.consistent_image()?.remove_snapshot(layer)
    }

    fn prepare_rollback(&self, layer: &str) -> Result<(), FileError> {
        let (image, _) = self.find_snapshot(layer)?;
        let interrupted = PendingRollback::read(&image)?;
        let rollback = PendingRollback {
            snapshot: layer.to_owned(),
            size: interrupted.map_or_else(|| image.size(), |rollback| Ok(rollback.size))?,
        };
        image.set_metadata(ROLLBACK_KEY, &serde_json::json!(rollback).to_string())
    }

    fn roll_back(&self, layer: &str, _retained: &BTreeSet<String>) -> Result<(), FileError> {
        self.prepare_rollback(layer)?;
        self.consistent_image().map(drop)
    }

    fn may_be_rolled_back_to(&self, layer: &str) -> bool {
        match self.image().and_then(|image| PendingRollback::read(&image)) {
            Ok(pending) => pending.is_some_and(|rollback| rollback.snapshot == layer),
            Err(error) => error.unavailable_storage().is_some(),
        }
    }

    /// Removes the snapshots that were taken but never recorded.
    fn compact(
        &self,
        retained: &BTreeSet<String>,
        _offline: bool,
        _on_progress: ProgressCallback<'_>,
    ) -> Result<bool, FileError> {
        // List first: a snapshot that a later owner has taken is then either not listed, or not ours to remove.
        let (names, now) = (
            self.image()?.snapshots()?.into_keys(),
            file_expiry_time(READ_SNAPSHOT_AGE_MAX),
        );
        for name in names.filter(|name| is_leftover(name, retained, now)) {
            self.consistent_image()?.remove_snapshot(&name)?;
        }
        Ok(false)
    }

    fn pin(&self, layer: Option<&str>) -> Result<PinnedVolume, FileError> {
        let (image, size) = if let Some(layer) = layer {
            self.find_snapshot(layer)?
        } else {
            let image = self.consistent_image()?;
            let size = image.size()?;
            (image, size)
        };
        let (pin, raw) = PinnedChain::for_raw_copy(&self.dir, size)?;
        let layer = layer.map(str::to_owned);
        let fetch = move |on_progress: ProgressCallback<'_>| {
            remove_file_if_exists(&raw)?;
            let mut is_full = false;
            let on_progress = &mut |percent| {
                is_full = free_bytes(&raw).is_some_and(|free| free < COPY_FREE_BYTES_MIN);
                if is_full {
                    ControlFlow::Break(())
                } else {
                    on_progress(percent)
                }
            };
            let exported = match &layer {
                Some(layer) => image.export(layer, &raw, on_progress),
                None => export_current(&image, &raw, on_progress),
            };
            if is_full {
                return Err(file_error("write", &raw)(io::ErrorKind::StorageFull.into()));
            }
            exported
        };
        Ok(PinnedVolume::remote(pin, Box::new(fetch)))
    }

    fn remove(&self, _snapshots: &BTreeSet<String>) -> Result<(), FileError> {
        self.removals.push(&self.path_with(reference::PARTIAL_SUFFIX))?;
        self.removals.push(&self.path())
    }
}

/// Gives up all claims of an instance directory whose instance now belongs to another host.
pub fn disown_all(dir: &Path) -> Result<(), FileError> {
    let mut paths = reference::list(dir)?;
    paths.retain(|path| !reference::is_partial(path));
    paths.iter().try_for_each(|path| disown_reference(path))
}

fn disown_reference(path: &Path) -> Result<(), FileError> {
    let mut reference = ImageReference::load(path)?;
    match reference.token.take() {
        Some(_) => reference.save(path),
        None => Ok(()),
    }
}

/// Returns whether a snapshot's layer name is that of an RBD snapshot, as opposed to a file.
pub fn is_snapshot_name(layer: &str) -> bool {
    let id = layer.strip_prefix("layer-");
    id.and_then(|id| id.strip_suffix(reference::SUFFIX))
        .is_some_and(reference::is_uuid)
}

/// Returns whether the agent took the snapshot `name` and has no further use for it.
fn is_leftover(name: &str, retained: &BTreeSet<String>, now: SystemTime) -> bool {
    let read_age = || {
        let id = Uuid::parse_str(name.strip_prefix(READ_SNAPSHOT_PREFIX)?).ok()?;
        let taken_at = Duration::from_secs(id.get_timestamp()?.to_unix().0);
        now.duration_since(SystemTime::UNIX_EPOCH)
            .ok()?
            .checked_sub(taken_at)
    };
    (is_snapshot_name(name) && !retained.contains(name))
        || read_age().is_some_and(|age| age > READ_SNAPSHOT_AGE_MAX)
}

/// Exports the current contents through a temporary snapshot, because a guest may start meanwhile.
fn export_current(image: &RbdImage, raw: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
    let snapshot = format!("{READ_SNAPSHOT_PREFIX}{}", Uuid::now_v7());
    image.create_snapshot(&snapshot)?;
    let exported = image.export(&snapshot, raw, on_progress);
    if let Err(error) = image.remove_snapshot(&snapshot) {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "cannot remove a temporary RBD snapshot"
        );
    }
    exported
}

fn free_bytes(file: &Path) -> Option<u64> {
    let stats = rustix::fs::statvfs(file.parent()?).ok()?;
    Some(stats.f_bavail.saturating_mul(stats.f_frsize))
}

fn not_owner(image: &RbdImage) -> FileError {
    let message = format!(
        "the disk on storage {} (RBD image {}) now belongs to another instance or host",
        image.storage, image.name
    );
    let remedy = "use the instance that took the disk over; deleting this one leaves the disk intact";
    let error = ApiError::new(ErrorCode::MayRunElsewhere, message).with("remedy", remedy);
    image.error("use", io::Error::new(io::ErrorKind::PermissionDenied, error))
}
