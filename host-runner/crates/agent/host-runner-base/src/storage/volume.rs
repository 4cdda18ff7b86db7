//! The operations on an instance's disk that every kind of storage provides.
//!
//! All methods block, possibly for long: call them on a dedicated thread.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

use super::disks::{ChainOutline, DiskFile, PinnedChain};
use super::rbd_image::RbdImage;
use crate::sys::fs::FileError;
use crate::sys::sparse::ProgressCallback;

/// Initial contents of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeContents {
    /// All zeroes.
    Blank,
    /// An image's raw disk file, which is no larger than the volume and is named after its digest.
    Image(PathBuf),
    /// A snapshot of another instance's disk with the same index, on the same storage.
    Snapshot {
        /// The source's [`Volume::dir`].
        dir: PathBuf,
        layer: String,
    },
}

/// What a hypervisor opens for a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskBackend {
    /// A backing chain, starting with the writable top layer.
    Files(Vec<DiskFile>),
    /// The writable top layer of a chain that is being restored. The agent serves what is below it over NBD.
    Restoring(DiskFile),
    Rbd(RbdImage),
}

impl From<ChainOutline> for DiskBackend {
    fn from(outline: ChainOutline) -> Self {
        match outline.files.first() {
            Some(top) if !outline.is_complete => Self::Restoring(top.clone()),
            _ => Self::Files(outline.files),
        }
    }
}

impl DiskBackend {
    /// Returns the layer files that can be opened, top first. An RBD image has none.
    pub fn files(&self) -> &[DiskFile] {
        match self {
            Self::Files(chain) => chain,
            Self::Restoring(top) => std::slice::from_ref(top),
            Self::Rbd(_) => &[],
        }
    }
}

/// The instance's hypervisor process, which may or may not have a given volume open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningGuest {
    pub pid: u32,
    /// Whether the hypervisor reports a block node for the volume's disk.
    pub has_block_node: bool,
}

/// What the hypervisor must do to complete the snapshot of a volume that it has open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LiveSnapshot {
    /// Redirect writes to this empty overlay.
    Overlay(DiskFile),
    /// Have the storage take a snapshot with this name.
    Internal(String),
}

/// Fills the files of a [`PinnedVolume`].
type Fetch = Box<dyn Fn(ProgressCallback<'_>) -> Result<(), FileError> + Send + Sync>;

/// A volume's contents as local files, which stay readable until this value is dropped.
pub struct PinnedVolume {
    /// The layers, top first. They may not exist before [`fetch`](Self::fetch).
    pub files: Vec<DiskFile>,
    fetch: Option<Fetch>,
    _pin: PinnedChain,
}

impl PinnedVolume {
    /// Describes files that `fetch` creates in the directory of `pin`.
    pub(super) fn remote(pin: PinnedChain, fetch: Fetch) -> Self {
        Self {
            fetch: Some(fetch),
            ..pin.into()
        }
    }

    /// Returns whether the files are a copy that [`fetch`](Self::fetch) makes, rather than the volume's own.
    pub fn is_copy(&self) -> bool {
        self.fetch.is_some()
    }

    /// Makes the files readable. If the volume does not consist of files, this copies all of its data.
    pub fn fetch(&self, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        self.fetch.as_ref().map_or(Ok(()), |fetch| fetch(on_progress))
    }
}

impl From<PinnedChain> for PinnedVolume {
    fn from(pin: PinnedChain) -> Self {
        Self {
            files: pin.files.clone(),
            fetch: None,
            _pin: pin,
        }
    }
}

impl Debug for PinnedVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (f.debug_struct("PinnedVolume").field("files", &self.files)).finish_non_exhaustive()
    }
}

/// One disk of an instance on one storage, whether or not it exists yet.
///
/// A snapshot is identified by a layer name that the volume chooses. `retained` always lists the layers of
/// the snapshots that the instance keeps, on any of its disks.
pub trait Volume: Debug + Send + Sync {
    /// Returns the directory with the volume's files, or with the file that refers to it.
    fn dir(&self) -> &Path;

    fn exists(&self) -> bool;

    /// Creates the volume with at least `size` bytes. It comes to exist with its full contents, or not at
    /// all. `on_progress` can cancel the copy of an image.
    fn create(
        &self,
        size: u64,
        contents: &VolumeContents,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError>;

    /// Returns the size as the guest sees it, in bytes. Fails if any part of the volume is missing.
    fn size(&self) -> Result<u64, FileError>;

    /// Describes the volume for a hypervisor.
    fn backend(&self) -> Result<DiskBackend, FileError>;

    /// Checks that a guest on this host may write to the volume, and completes any interrupted change.
    fn prepare_for_guest(&self) -> Result<(), FileError>;

    /// Returns whether the guest has the volume open. If that cannot be determined, assumes that it does.
    fn is_open_in(&self, guest: RunningGuest) -> bool;

    /// Grows the volume to at least `size` bytes. The added range reads as zeroes. No guest may have it open.
    fn grow(&self, size: u64) -> Result<(), FileError>;

    /// Takes a snapshot and returns its layer name. If `guest` has the volume open, the snapshot is complete
    /// only once the hypervisor has performed the returned step.
    fn snapshot(&self, guest: Option<RunningGuest>) -> Result<(String, Option<LiveSnapshot>), FileError>;

    /// Like [`snapshot`](Self::snapshot), for the transfer to another host.
    fn checkpoint(&self, guest: Option<RunningGuest>) -> Result<(String, Option<LiveSnapshot>), FileError> {
        self.snapshot(guest)
    }

    /// Deletes a snapshot. Its clones are unaffected. Idempotent.
    fn delete_snapshot(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError>;

    /// Commits the volume to a rollback, which another host that takes it over then completes. Call this for all
    /// of an instance's disks before rolling any of them back.
    fn prepare_rollback(&self, _layer: &str) -> Result<(), FileError> {
        Ok(())
    }

    /// Replaces the contents with those of a snapshot, and keeps the size. No guest may have the volume open.
    fn roll_back(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError>;

    /// Returns whether a failed [`roll_back`](Self::roll_back) to `layer` may have changed the contents.
    fn may_be_rolled_back_to(&self, layer: &str) -> bool;

    /// Reclaims space that neither the volume nor a `retained` snapshot needs. Returns `true` if another call
    /// may find more. With `offline`, the caller guarantees that no guest runs.
    fn compact(
        &self,
        retained: &BTreeSet<String>,
        offline: bool,
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool, FileError>;

    /// Pins a snapshot, or else the current contents, for reading.
    fn pin(&self, layer: Option<&str>) -> Result<PinnedVolume, FileError>;

    /// Deletes the volume and its `snapshots`. Clones and the instance's other disks are unaffected.
    /// Idempotent.
    fn remove(&self, snapshots: &BTreeSet<String>) -> Result<(), FileError>;
}
