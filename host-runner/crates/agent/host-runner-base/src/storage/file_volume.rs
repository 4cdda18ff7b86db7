//! Volumes on a file system: each is a chain of layer files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::{ApiError, ErrorCode};

use super::disks::{Disk, DiskFile};
use super::pools::StoragePools;
use super::volume::{DiskBackend, LiveSnapshot, PinnedVolume, RunningGuest, Volume, VolumeContents};
use crate::state::device_name::device_name;
use crate::sys::fs::{FileError, file_error, remove_file_if_exists, rename, sync_dir};
use crate::sys::process_stat::has_file_open;
use crate::sys::sparse::{self, ProgressCallback, SparseCopyError};

/// `statfs` magic numbers of SMB 1, and of its later versions.
const SMB_FILE_SYSTEMS: [i128; 2] = [0xFF53_4D42, 0xFE53_4D42];

/// A disk in a directory of the host or of a storage pool.
#[derive(Debug)]
pub struct FileVolume {
    dir: PathBuf,
    index: usize,
    disk: Disk,
    /// The name of the storage pool that holds `dir`, if any, and where to look it up.
    pool: Option<(String, Arc<StoragePools>)>,
}

impl FileVolume {
    /// Returns the disk with the zero-based `index` in `dir`.
    pub fn new(dir: PathBuf, index: usize, pool: Option<(String, Arc<StoragePools>)>) -> Self {
        Self {
            disk: Disk::in_dir(&dir, index),
            dir,
            index,
            pool,
        }
    }

    /// Returns whether a file in the volume's directory can be replaced while it is open. Adding a layer and merging
    /// layers both do that.
    fn can_replace_open_files(&self) -> bool {
        let status = rustix::fs::statfs(&self.dir);
        !status.is_ok_and(|status| SMB_FILE_SYSTEMS.contains(&i128::from(status.f_type)))
    }

    fn live_snapshot_error(&self) -> FileError {
        let remedy = "stop the instance first, or keep its disks on another type of storage, such as NFS";
        let message = format!(
            "a disk on an SMB share cannot be snapshotted, backed up, replicated or moved while its instance runs; {remedy}"
        );
        let error = ApiError::new(ErrorCode::StorageUnfit, message)
            .with("path", self.dir.display().to_string())
            .with("why", "smb_in_use")
            .with("remedy", remedy);
        file_error("take a snapshot in", &self.dir)(io::Error::other(error))
    }

    /// Creates the disk as one raw file that starts with the contents of `base`.
    fn create_raw(
        &self,
        size: u64,
        base: Option<&Path>,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let partial = partial_disk_path(&self.dir, self.index);
        let written = write_raw(&partial, size, base, on_progress);
        if written.is_err() {
            // The partial file may be what filled the file system, and a retry starts from scratch anyway.
            let _removed = std::fs::remove_file(&partial);
        }
        written?;
        rename(&partial, &raw_disk_path(&self.dir, self.index))?;
        sync_dir(&self.dir)
    }
}

impl Volume for FileVolume {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn exists(&self) -> bool {
        self.disk.exists()
    }

    fn create(
        &self,
        size: u64,
        contents: &VolumeContents,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        match contents {
            VolumeContents::Blank => self.create_raw(size, None, on_progress),
            VolumeContents::Snapshot { dir, layer } => {
                (self.disk).create_from_snapshot(&Disk::in_dir(dir, self.index), layer, size)
            }
            VolumeContents::Image(base) => {
                // All layers of a backing chain must be on the same storage pool.
                let base = match &self.pool {
                    Some((name, pools)) => pools.ensure_image(name, base, on_progress)?,
                    None => base.clone(),
                };
                // With reflinks, a standalone raw file is just as quick to create and faster to use than an
                // overlay.
                if !supports_reflink(&self.dir, &base) && self.disk.create_from_image(&base, size)? {
                    return Ok(());
                }
                self.create_raw(size, Some(&base), on_progress)
            }
        }
    }

    fn size(&self) -> Result<u64, FileError> {
        Ok(self
            .disk
            .outline()?
            .files
            .first()
            .map_or(0, |top| top.virtual_size))
    }

    fn backend(&self) -> Result<DiskBackend, FileError> {
        Ok(self.disk.outline()?.into())
    }

    /// Every change to the files is atomic, and they belong to one instance directory.
    fn prepare_for_guest(&self) -> Result<(), FileError> {
        Ok(())
    }

    fn is_open_in(&self, guest: RunningGuest) -> bool {
        self.disk.top().is_ok_and(|top| is_open(Some(guest), &top))
    }

    fn grow(&self, size: u64) -> Result<(), FileError> {
        self.disk.grow(size)
    }

    fn snapshot(&self, guest: Option<RunningGuest>) -> Result<(String, Option<LiveSnapshot>), FileError> {
        let chain = self.disk.chain()?;
        // Reuse an overlay that a crashed agent created before the guest switched to it.
        if let [top, layer, ..] = chain.as_slice()
            && is_open(guest, layer)
            && !is_open(guest, top)
        {
            return Ok((layer.name(), Some(LiveSnapshot::Overlay(top.clone()))));
        }
        let is_in_use = chain.first().is_some_and(|top| is_open(guest, top));
        if is_in_use && !self.can_replace_open_files() {
            return Err(self.live_snapshot_error());
        }
        let layer = self.disk.freeze_top()?;
        let top = self.disk.top()?;
        Ok((layer, is_in_use.then_some(LiveSnapshot::Overlay(top))))
    }

    fn delete_snapshot(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError> {
        self.disk.release_layer(layer, retained)
    }

    fn roll_back(&self, layer: &str, retained: &BTreeSet<String>) -> Result<(), FileError> {
        self.disk.roll_back(layer, retained)
    }

    fn may_be_rolled_back_to(&self, layer: &str) -> bool {
        self.disk.is_backed_by(layer)
    }

    fn compact(
        &self,
        retained: &BTreeSet<String>,
        offline: bool,
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool, FileError> {
        if !offline && !self.can_replace_open_files() {
            return Ok(false);
        }
        self.disk.compact(retained, offline, on_progress)
    }

    fn pin(&self, layer: Option<&str>) -> Result<PinnedVolume, FileError> {
        self.disk.pin(layer).map(PinnedVolume::from)
    }

    fn remove(&self, snapshots: &BTreeSet<String>) -> Result<(), FileError> {
        remove_file_if_exists(&partial_disk_path(&self.dir, self.index))?;
        self.disk.remove(snapshots)
    }
}

/// Returns whether the guest has the layer open. If that cannot be determined, assumes that it does.
fn is_open(guest: Option<RunningGuest>, file: &DiskFile) -> bool {
    guest.is_some_and(|guest| has_file_open(guest.pid, &file.path) != Some(false))
}

/// Returns the path of a disk that has no backing layers.
pub fn raw_disk_path(dir: &Path, index: usize) -> PathBuf {
    dir.join(format!("{}.raw", device_name("disk", index)))
}

/// Returns the path of a raw disk while it is being written.
pub fn partial_disk_path(dir: &Path, index: usize) -> PathBuf {
    raw_disk_path(dir, index).with_extension("raw.new")
}

/// Writes a disk's initial contents and flushes them.
fn write_raw(
    path: &Path,
    size: u64,
    base: Option<&Path>,
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    // Truncating discards any data from an interrupted copy, which would show through the holes.
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    let mut file = file.map_err(file_error("create", path))?;
    if let Some(base) = base {
        let mut from = File::open(base).map_err(file_error("open", base))?;
        sparse::copy(&mut from, &mut file, on_progress).map_err(|err| match err {
            SparseCopyError::Read(err) => file_error("read", base)(err),
            SparseCopyError::Write(err) => file_error("write", path)(err),
            SparseCopyError::Cancelled => file_error("write", path)(io::ErrorKind::Interrupted.into()),
        })?;
    }
    file.set_len(size).map_err(file_error("resize", path))?;
    file.sync_all().map_err(file_error("write", path))
}

/// Returns whether a file in `dir` can be a reflink of `base`.
fn supports_reflink(dir: &Path, base: &Path) -> bool {
    let try_reflink = || -> io::Result<bool> {
        let probe = tempfile::tempfile_in(dir)?;
        Ok(sparse::reflink(&File::open(base)?, &probe))
    };
    try_reflink().unwrap_or(false)
}
