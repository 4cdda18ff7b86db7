//! Instance disks as qcow2 backing chains: immutable layers below one writable top layer.
//!
//! ```text
//! instances/ID/disk.qcow2         top layer (disk.raw if it has no backing file; disk-2.… for the second disk)
//!              layer-UUID.qcow2   a former top layer, now frozen
//!              image-DIGEST       the disk of the instance's image
//! ```
//!
//! A snapshot is a retained immutable layer, and a clone is a new top layer over one. Neither takes longer
//! for a large disk than for a small one.
//!
//! Backing file names are relative to the layer's own directory, so the directory can be relocated and any
//! qcow2 tool can open the complete disk. Layers shared by several instances are hard links in each
//! instance's directory: the file system does the reference counting, and deleting one instance cannot affect
//! another.
//!
//! # Crash safety
//!
//! A new top layer is installed before the hypervisor writes to it. An empty overlay reads the same as its
//! backing file, so the disk is consistent after a crash at any step:
//!
//! | agent or hypervisor crashes after | state afterwards |
//! |---|---|
//! | creating the overlay | old top layer; the next freeze replaces the unused overlay |
//! | hard-linking the old top layer | the same; the extra link is removed with the instance |
//! | installing the overlay | empty new top layer over the old one, which the hypervisor may still write to |
//! | switching the hypervisor over | new top layer |

mod header;
mod image;
mod merge_policy;
mod mirror;
mod qcow2_view;
mod relocate;
mod removal;
mod restoring;
mod sourced;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use api::Mib;
use uuid::Uuid;

use self::header::Qcow2Header;
pub use self::image::{DiskReader, HoleFinder};
use self::merge_policy::Urgency;
pub use self::qcow2_view::Qcow2View;
pub use self::relocate::has_pins;
pub use self::restoring::{ChainOutline, RESTORING_PREFIX, restore_incomplete};
pub use self::sourced::SourcedDisk;
use crate::state::device_name::device_name;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};
use crate::sys::sparse::{self, ProgressCallback, SparseCopyError};

/// Maximum number of layers in a chain, which is the most that the microVM's VMM opens. Each layer slows down
/// reads that fall through to it.
pub const MAX_CHAIN_LENGTH: usize = microvm_api::BACKING_FILES_MAX + 1;
/// Layers that compaction must preserve besides the snapshots: the base and the top layer, the start of a mirror, the
/// replicated checkpoint and the next one, and the checkpoint of a backup.
const RESERVED_LAYERS: usize = 6;
const _: () = assert!(
    api::DISK_SNAPSHOTS_MAX + api::SAFETY_SNAPSHOTS_RESERVED + RESERVED_LAYERS + 4 <= MAX_CHAIN_LENGTH,
    "a chain must hold all layers that are in use at once, and a few that await compaction"
);
/// Chain length above which compaction also rewrites large layers.
const LONG_CHAIN_THRESHOLD: usize = 16;
/// File name prefixes of frozen layers and of image disks.
const IMMUTABLE_PREFIXES: [&str; 2] = ["layer-", "image-"];
/// Name prefix of the temporary directory behind a [`PinnedChain`].
pub const PIN_DIR_PREFIX: &str = "reading-";
/// File name suffix of a file that may be incomplete.
const PARTIAL_SUFFIX: &str = ".new";

/// File format of a disk layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerFormat {
    Raw,
    /// QEMU's copy-on-write format, version 3.
    Qcow2,
}

impl LayerFormat {
    /// Returns the format name used by qcow2 headers and by QEMU.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Qcow2 => "qcow2",
        }
    }

    /// Parses a name returned by [`as_str`](Self::as_str).
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Raw, Self::Qcow2]
            .into_iter()
            .find(|format| format.as_str() == name)
    }

    /// Returns the format of the immutable layer with this file name.
    pub fn of_layer(name: &str) -> Self {
        if Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "qcow2")
        {
            Self::Qcow2
        } else {
            Self::Raw
        }
    }
}

/// The contents of a layer that is not, or not completely, a local file.
pub trait LayerSource: Debug + Send + Sync {
    /// Returns the length of the layer's file.
    fn length(&self) -> io::Result<u64>;

    /// Fills `buffer` with the file's data at `offset`. What lies beyond its end reads as zeroes. Blocks.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

/// One layer of a backing chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskFile {
    pub path: PathBuf,
    pub format: LayerFormat,
    /// Size of the disk as the guest sees it, in bytes.
    pub virtual_size: u64,
}

impl DiskFile {
    /// Returns the file name without its directory.
    pub fn name(&self) -> String {
        let name = self.path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Inspects a layer. Also returns the name and format of its backing file, if it has one.
    fn read(path: PathBuf, format: LayerFormat) -> Result<(Self, Option<(String, LayerFormat)>), FileError> {
        let metadata = fs::symlink_metadata(&path).map_err(file_error("use", &path))?;
        if !metadata.is_file() {
            return Err(invalid_layer(&path, "not a regular file"));
        }
        let (virtual_size, backing) = match format {
            LayerFormat::Raw => (metadata.len(), None),
            LayerFormat::Qcow2 => {
                let header = Qcow2Header::read(&path).map_err(file_error("use", &path))?;
                (header.virtual_size, header.backing)
            }
        };
        Ok((
            Self {
                path,
                format,
                virtual_size,
            },
            backing,
        ))
    }
}

/// A backing chain that stays readable until this value is dropped. See [`Disk::pin`].
#[derive(Debug)]
pub struct PinnedChain {
    /// The layers, top first.
    pub files: Vec<DiskFile>,
    _dir: tempfile::TempDir,
}

impl PinnedChain {
    /// Reserves a place in `dir` for the raw copy of a disk of `size` bytes, and returns its path too.
    pub(super) fn for_raw_copy(dir: &Path, size: u64) -> Result<(Self, PathBuf), FileError> {
        let dir = create_pin_dir(dir)?;
        let path = dir.path().join("copy.raw");
        let files = vec![DiskFile {
            path: path.clone(),
            format: LayerFormat::Raw,
            virtual_size: size,
        }];
        Ok((Self { files, _dir: dir }, path))
    }
}

fn create_pin_dir(dir: &Path) -> Result<tempfile::TempDir, FileError> {
    let created = tempfile::Builder::new().prefix(PIN_DIR_PREFIX).tempdir_in(dir);
    created.map_err(file_error("create a directory in", dir))
}

/// Removes the pin directories that a killed agent left in an instance directory.
pub fn remove_stale_pins(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PIN_DIR_PREFIX)) {
        if let Err(error) = fs::remove_dir_all(entry.path()) {
            tracing::warn!(%error, path = %entry.path().display(), "cannot remove a stale disk pin directory");
        }
    }
}

/// One disk of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    dir: PathBuf,
    name: String,
}

fn invalid_layer(path: &Path, reason: &str) -> FileError {
    file_error("use", path)(io::Error::new(io::ErrorKind::InvalidData, reason.to_owned()))
}

impl Disk {
    /// Returns the disk with the zero-based `index` in the instance directory `dir`.
    pub fn in_dir(dir: &Path, index: usize) -> Self {
        Self {
            dir: dir.to_owned(),
            name: device_name("disk", index),
        }
    }

    fn path(&self, format: LayerFormat) -> PathBuf {
        self.dir.join(format!("{}.{}", self.name, format.as_str()))
    }

    fn format(&self) -> LayerFormat {
        // Both files exist briefly while a raw top layer is being frozen.
        if self.path(LayerFormat::Qcow2).exists() {
            LayerFormat::Qcow2
        } else {
            LayerFormat::Raw
        }
    }

    pub fn exists(&self) -> bool {
        self.path(self.format()).exists()
    }

    /// Returns the writable top layer.
    pub fn top(&self) -> Result<DiskFile, FileError> {
        let format = self.format();
        DiskFile::read(self.path(format), format).map(|(top, _)| top)
    }

    /// Returns all layers, top first.
    ///
    /// # Errors
    /// Fails if a layer is missing, is still being restored, or has a header that the agent would not have written.
    pub fn chain(&self) -> Result<Vec<DiskFile>, FileError> {
        self.outline()?.into_complete()
    }

    /// Like [`chain`](Self::chain), but starts at an immutable layer.
    pub fn chain_of_layer(&self, layer: &str) -> Result<Vec<DiskFile>, FileError> {
        self.outline_of_layer(layer)?.into_complete()
    }

    /// Returns the path of an immutable layer. Rejects names that the agent would not generate: they may come
    /// from a guest that escaped its hypervisor and rewrote a header.
    fn layer_path(&self, name: &str) -> Result<PathBuf, FileError> {
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-.".contains(character);
        let is_valid = is_immutable_layer(name) && name.chars().all(is_allowed);
        let path = self.dir.join(if is_valid { name } else { "" });
        if is_valid {
            Ok(path)
        } else {
            Err(invalid_layer(
                &path,
                "a disk layer refers to a backing file that does not belong to the disk",
            ))
        }
    }

    /// Locks the directory, so that layer names and sizes stay stable until the returned file is dropped.
    /// Hold the lock only briefly.
    fn lock_dir(&self) -> Result<File, FileError> {
        let dir = File::open(&self.dir).and_then(|dir| dir.lock().map(|()| dir));
        dir.map_err(file_error("lock", &self.dir))
    }

    /// Grows the top layer to at least `size` bytes. The added range reads as zeroes. The guest must not be
    /// running.
    pub fn grow(&self, size: u64) -> Result<(), FileError> {
        let _lock = self.lock_dir()?;
        let top = self.top()?;
        if top.virtual_size >= size {
            return Ok(());
        }
        let grown = match top.format {
            LayerFormat::Qcow2 => image::grow(&top.path, size),
            LayerFormat::Raw => File::options().write(true).open(&top.path).and_then(|disk| {
                disk.set_len(size)?;
                disk.sync_all()
            }),
        };
        grown.map_err(file_error("resize", &top.path))
    }

    /// Freezes the top layer by putting an empty overlay on it, and returns the frozen layer's name. A
    /// hypervisor that has the disk open must then switch to the overlay; the frozen layer keeps changing
    /// until it does.
    ///
    /// # Errors
    /// Fails, leaving the disk unchanged, if the chain is at its maximum length or the file system is full.
    pub fn freeze_top(&self) -> Result<String, FileError> {
        let chain = self.chain()?;
        let Some(top) = chain.first() else {
            return Err(invalid_layer(&self.dir, "the disk has no layers"));
        };
        if chain.len() >= MAX_CHAIN_LENGTH {
            return Err(invalid_layer(
                &top.path,
                "the disk has the maximum number of layers; delete snapshots",
            ));
        }
        // Flush the page cache now, while the guest runs, rather than while it waits for the switch.
        let synced = File::open(&top.path).and_then(|file| file.sync_data());
        synced.map_err(file_error("write", &top.path))?;
        let name = format!("layer-{}.{}", Uuid::now_v7(), top.format.as_str());
        let frozen_path = self.dir.join(&name);
        fs::hard_link(&top.path, &frozen_path).map_err(file_error("create the hard link", &frozen_path))?;
        let installed = self.replace_top((&name, top.format), top.virtual_size);
        if installed.is_err() {
            let _removed = fs::remove_file(&frozen_path);
        }
        installed.map(|()| name)
    }

    /// Replaces the top layer with an empty overlay on `backing`.
    fn replace_top(&self, backing: (&str, LayerFormat), size: u64) -> Result<(), FileError> {
        let top = self.path(LayerFormat::Qcow2);
        let partial = self.dir.join(format!("{}.qcow2{PARTIAL_SUFFIX}", self.name));
        let created = image::create_overlay(&partial, backing, size).map_err(file_error("create", &partial));
        // The backing file's directory entry must be durable before the overlay refers to it.
        let installed = created
            .and_then(|()| sync_dir(&self.dir))
            .and_then(|()| rename(&partial, &top));
        if installed.is_err() {
            let _removed = fs::remove_file(&partial);
        }
        installed?;
        remove_file_if_exists(&self.path(LayerFormat::Raw))?;
        sync_dir(&self.dir)
    }

    /// Replaces the disk's contents with those of an immutable layer in its directory.
    ///
    /// # Errors
    /// Fails if the layer or one of its backing files is missing, or the file system is full.
    pub fn reset_to_layer(&self, layer: &str) -> Result<(), FileError> {
        let chain = self.outline_of_layer(layer)?.files;
        let Some(first) = chain.first() else {
            return Err(invalid_layer(&self.dir, "the disk has no layers"));
        };
        self.replace_top((layer, first.format), first.virtual_size)
    }

    /// Makes this disk a copy of `source`, which is left unchanged. Immutable layers are shared through hard
    /// links and the top layer is copied, so `source` must be on the same file system and must have no
    /// writer.
    pub fn copy_from(&self, source: &Self) -> Result<(), FileError> {
        let pinned = source.pin(None)?;
        let [top, immutable @ ..] = pinned.files.as_slice() else {
            return Err(invalid_layer(&source.dir, "the disk has no layers"));
        };
        for file in immutable {
            let link_path = self.layer_path(&file.name())?;
            if !try_hard_link(&file.path, &link_path) {
                return Err(invalid_layer(&link_path, "hard-linking the layer failed"));
            }
        }
        let partial = self.dir.join(format!("{}{PARTIAL_SUFFIX}", self.name));
        let copied = copy_top(&top.path, &partial);
        let installed = copied.and_then(|()| rename(&partial, &self.path(top.format)));
        if installed.is_err() {
            let _removed = fs::remove_file(&partial);
        }
        installed?;
        if top.format == LayerFormat::Raw {
            remove_file_if_exists(&self.path(LayerFormat::Qcow2))?;
        } else {
            remove_file_if_exists(&self.path(LayerFormat::Raw))?;
        }
        sync_dir(&self.dir)
    }

    /// Creates the disk as an overlay on an image's disk, which is never modified. Returns `false` if the
    /// file system refuses a hard link to the image; the caller must then copy it.
    pub fn create_from_image(&self, base: &Path, size: u64) -> Result<bool, FileError> {
        let name = image_layer_name(base);
        let link_path = self.layer_path(&name)?;
        if !try_hard_link(base, &link_path) {
            return Ok(false);
        }
        self.replace_top((&name, LayerFormat::Raw), size).map(|()| true)
    }

    /// Creates the disk as a clone of a snapshot of `source`, no smaller than that snapshot.
    ///
    /// # Errors
    /// Fails if a layer of the snapshot no longer exists, or a hard link to it cannot be created.
    pub fn create_from_snapshot(&self, source: &Self, layer: &str, size: u64) -> Result<(), FileError> {
        // Keep compaction from merging the source's layers while their links are created.
        let lock = source.lock_dir()?;
        let chain = source.chain_of_layer(layer)?;
        for file in &chain {
            let link_path = self.dir.join(file.name());
            if !try_hard_link(&file.path, &link_path) {
                return Err(invalid_layer(&file.path, "hard-linking the layer failed"));
            }
        }
        drop(lock);
        let Some(first) = chain.first() else {
            return Err(invalid_layer(&source.dir, "the disk has no layers"));
        };
        self.replace_top((&first.name(), first.format), size.max(first.virtual_size))
    }

    /// Rolls the disk back to an immutable layer. Newer layers are deleted unless a `retained` layer depends
    /// on them. The guest must not be running.
    ///
    /// # Errors
    /// Fails if the layer no longer exists or there is no space for a new top layer.
    pub fn roll_back(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError> {
        let old_chain = self.chain()?;
        let chain = self.chain_of_layer(layer)?;
        let (Some(first), Some(top)) = (chain.first(), old_chain.first()) else {
            return Err(invalid_layer(&self.dir, "the disk has no layers"));
        };
        self.replace_top((layer, first.format), top.virtual_size.max(first.virtual_size))?;
        self.remove_unreferenced(old_chain.iter().skip(1), retained)
    }

    /// Returns whether `layer` is the direct backing file of the top layer.
    pub fn is_backed_by(&self, layer: &str) -> bool {
        let backing = self
            .chain()
            .ok()
            .and_then(|chain| chain.get(1).map(DiskFile::name));
        backing.as_deref() == Some(layer)
    }

    /// Deletes an immutable layer and its backing files, except those that the disk or a `retained` layer
    /// depends on. Can be retried after a failure.
    pub fn release_layer(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError> {
        if !self.layer_path(layer)?.exists() {
            return Ok(());
        }
        self.remove_unreferenced(self.chain_of_layer(layer)?.iter(), retained)
    }

    fn remove_unreferenced<'a>(
        &self,
        files: impl Iterator<Item = &'a DiskFile>,
        retained: &BTreeSet<String>,
    ) -> Result<(), FileError> {
        let _lock = self.lock_dir()?;
        let referenced = self.referenced_files(retained)?;
        for file in files.filter(|file| !referenced.contains(&file.name())) {
            remove_file_if_exists(&file.path)?;
        }
        sync_dir(&self.dir)
    }

    /// Returns the names of all files that the disk or a `retained` layer depends on.
    fn referenced_files(&self, retained: &BTreeSet<String>) -> Result<BTreeSet<String>, FileError> {
        let mut referenced: BTreeSet<String> = self.chain()?.iter().map(DiskFile::name).collect();
        referenced.extend(self.retained_chains(retained)?.into_iter().flatten());
        Ok(referenced)
    }

    /// Returns the file names in the backing chain of each `retained` layer.
    fn retained_chains(&self, retained: &BTreeSet<String>) -> Result<Vec<BTreeSet<String>>, FileError> {
        let mut chains = Vec::new();
        for layer in retained {
            // Skip layers of the instance's other disks that are stored in a different directory.
            if self.layer_path(layer)?.exists() {
                chains.push(self.chain_of_layer(layer)?.iter().map(DiskFile::name).collect());
            }
        }
        Ok(chains)
    }

    /// Performs one compaction step: merges layers that are no longer needed separately, to reclaim
    /// overwritten blocks and keep the chain short. Returns `true` if it merged any, in which case another
    /// call may find more.
    ///
    /// Concurrent reads stay correct, and cancelling loses no data. A running hypervisor keeps using the
    /// files it has open and gets the merged ones at its next snapshot or start. If `offline` (there is no guest), the
    /// top layer is merged too.
    ///
    /// # Errors
    /// Fails if there is no space for the merged file, or `on_progress` cancels.
    pub fn compact(
        &self,
        retained: &BTreeSet<String>,
        offline: bool,
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool, FileError> {
        let chain = self.chain()?;
        let snapshot_chains = self.retained_chains(retained)?;
        // Merging would break a snapshot that depends on the lower layer but not on the upper one.
        let is_branch_point = |upper: &DiskFile, lower: &DiskFile| {
            let mut snapshot_chains = snapshot_chains.iter();
            snapshot_chains.any(|branch| branch.contains(&lower.name()) && !branch.contains(&upper.name()))
        };
        let is_exclusive =
            |file: &DiskFile| fs::metadata(&file.path).is_ok_and(|metadata| metadata.nlink() == 1);
        let is_disposable = |file: &DiskFile| is_exclusive(file) && !retained.contains(&file.name());
        if offline
            && let [overlays @ .., raw] = chain.as_slice()
            && raw.format == LayerFormat::Raw
            && !overlays.is_empty()
            && overlays.iter().skip(1).chain([raw]).all(is_disposable)
            && !overlays.iter().any(|upper| is_branch_point(upper, raw))
        {
            self.commit(overlays, raw, on_progress)?;
            return Ok(true);
        }
        let is_long = chain.len() > LONG_CHAIN_THRESHOLD;
        let to_layer = |(index, file): (usize, &DiskFile)| merge_policy::Layer {
            used_bytes: fs::metadata(&file.path).map_or(0, |metadata| metadata.blocks().saturating_mul(512)),
            can_merge_up: index > usize::from(!offline) && file.format == LayerFormat::Qcow2
// Merging a shared layer frees no space, but keeps the chain below its maximum length.
&& (is_exclusive(file) || is_long) && !retained.contains(&file.name()) && !is_branch_point(&chain[index - 1], file),
        };
        let urgency = if is_long {
            Urgency::Shorten
        } else if offline {
            Urgency::Tidy
        } else {
            Urgency::Batch
        };
        let Some(range) = merge_policy::choose(
            &chain.iter().enumerate().map(to_layer).collect::<Vec<_>>(),
            urgency,
        ) else {
            return Ok(false);
        };
        self.merge(&chain[range.clone()], &chain[range.end..], on_progress)
            .map(|()| true)
    }

    /// Merges adjacent layers into a new file under the uppermost layer's name. A name identifies a point in
    /// time, so it stays valid when the file behind it changes.
    fn merge(
        &self,
        layers: &[DiskFile],
        backing: &[DiskFile],
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let [upper, lower @ ..] = layers else {
            return Ok(());
        };
        let partial = self.dir.join(format!("{}{PARTIAL_SUFFIX}", upper.name()));
        let merged = image::merge(layers, backing, &partial, on_progress)
            .map_err(|error| copy_error(error, upper, &partial));
        let installed = merged.and_then(|()| {
            let _lock = self.lock_dir()?;
            ensure_unchanged(upper)?;
            rename(&partial, &upper.path)?;
            sync_dir(&self.dir)?;
            lower
                .iter()
                .try_for_each(|file| remove_file_if_exists(&file.path))
        });
        if installed.is_err() {
            let _removed = fs::remove_file(&partial);
        }
        installed?;
        sync_dir(&self.dir)
    }

    /// Commits all overlays into their raw base, which then becomes the disk's only file.
    fn commit(
        &self,
        overlays: &[DiskFile],
        raw: &DiskFile,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let target = File::options().read(true).write(true).open(&raw.path);
        let target = target.map_err(file_error("open", &raw.path))?;
        image::commit(overlays, &target, on_progress).map_err(|error| copy_error(error, raw, &raw.path))?;
        let _lock = self.lock_dir()?;
        overlays.iter().try_for_each(ensure_unchanged)?;
        let top = self.path(LayerFormat::Raw);
        remove_file_if_exists(&top)?;
        fs::hard_link(&raw.path, &top).map_err(file_error("create the hard link", &top))?;
        sync_dir(&self.dir)?;
        // Removing the qcow2 top layer makes the raw file the disk.
        for file in overlays.iter().chain([raw]) {
            remove_file_if_exists(&file.path)?;
            sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Pins the disk's chain, or the chain of an immutable layer, for reading. The files get extra hard links
    /// until the result is dropped, so they are neither committed into nor removed.
    ///
    /// # Errors
    /// Fails like [`chain`](Self::chain), or if the file system is full.
    pub fn pin(&self, layer: Option<&str>) -> Result<PinnedChain, FileError> {
        let dir = create_pin_dir(&self.dir)?;
        let _lock = self.lock_dir()?;
        let mut files = match layer {
            Some(layer) => self.chain_of_layer(layer)?,
            None => self.chain()?,
        };
        for file in &mut files {
            let pinned = dir.path().join(file.name());
            if try_hard_link(&file.path, &pinned) {
                file.path = pinned;
            }
        }
        Ok(PinnedChain { files, _dir: dir })
    }

    /// Writes the guest-visible contents of `chain` to a new raw file. `on_progress` can cancel the copy.
    pub fn flatten(
        chain: &[DiskFile],
        to: &Path,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let first = chain
            .first()
            .ok_or_else(|| invalid_layer(to, "the disk has no layers"))?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(to);
        let file = file.map_err(file_error("create", to))?;
        image::flatten(chain, &file, on_progress).map_err(|error| copy_error(error, first, to))
    }
}

/// Returns the file name that an image's disk has in the directories of instances based on it.
pub fn image_layer_name(base: &Path) -> String {
    let digest = base.file_name().unwrap_or_default().to_string_lossy();
    format!("image-{}", digest.replace([':', '_'], "-"))
}

/// Returns whether `name` is the file name of an immutable layer.
pub fn is_immutable_layer(name: &str) -> bool {
    IMMUTABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn copy_top(from: &Path, to: &Path) -> Result<(), FileError> {
    let mut top = File::open(from).map_err(file_error("open", from))?;
    let mut target = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(to)
        .map_err(file_error("create", to))?;
    sparse::copy(&mut top, &mut target, &mut |_| ControlFlow::Continue(())).map_err(|error| match error {
        SparseCopyError::Read(err) => file_error("read", from)(err),
        SparseCopyError::Write(err) => file_error("write", to)(err),
        SparseCopyError::Cancelled => file_error("write", to)(io::ErrorKind::Interrupted.into()),
    })?;
    target.sync_all().map_err(file_error("write", to))
}

/// Fails if a layer was resized since it was inspected; the merge must then start again.
fn ensure_unchanged(file: &DiskFile) -> Result<(), FileError> {
    let (current, _) = DiskFile::read(file.path.clone(), file.format)?;
    if current == *file {
        return Ok(());
    }
    Err(file_error("merge", &file.path)(io::ErrorKind::Interrupted.into()))
}

fn copy_error(error: SparseCopyError, from: &DiskFile, to: &Path) -> FileError {
    match error {
        SparseCopyError::Read(err) => file_error("read", &from.path)(err),
        SparseCopyError::Write(err) => file_error("write", to)(err),
        SparseCopyError::Cancelled => file_error("write", to)(io::ErrorKind::Interrupted.into()),
    }
}

/// Returns the space used by the top layers in `dir`, including partial ones. This is the part of the disks'
/// allocation that is already consumed. Lower layers do not count, because the guest may overwrite all of
/// them.
pub fn top_layer_usage(dir: &Path) -> Mib {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let tops = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("disk"));
    let blocks = tops
        .filter_map(|entry| entry.metadata().ok())
        .map(|metadata| metadata.blocks());
    Mib::floor_from_bytes(blocks.sum::<u64>().saturating_mul(512))
}

/// Returns the space used by disk files that are not shared, which deleting `dir` would free.
pub fn exclusive_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let is_disk = |name: &str| {
        name.starts_with("disk") || name.starts_with(RESTORING_PREFIX) || is_immutable_layer(name)
    };
    let disk_files = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_disk));
    disk_files
        .filter_map(|entry| entry.metadata().ok())
        .filter(|metadata| metadata.nlink() == 1)
        .map(|metadata| metadata.blocks().saturating_mul(512))
        .sum()
}

/// Hard-links `from` to `to`. Returns whether that succeeded or `to` already exists.
pub fn try_hard_link(from: &Path, to: &Path) -> bool {
    match fs::hard_link(from, to) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => true,
        result => result
            .inspect_err(|error| tracing::debug!(%error, from = %from.display(), "cannot create a hard link"))
            .is_ok(),
    }
}

#[cfg(test)]
mod tests;
