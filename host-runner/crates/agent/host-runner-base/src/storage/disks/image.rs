//! Guest-level access to a backing chain through imago: create, resize, read, merge and commit.
//!
//! imago may panic on a file with inconsistent tables. Callers run these functions in separate tasks, so that
//! a panic fails only that task.

use std::fs::File;
use std::io;
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use imago::file::File as Storage;
use imago::format::PreallocateMode;
use imago::qcow2::Qcow2;
use imago::raw::Raw;
use imago::{FormatAccess, FormatCreateBuilder as _, Mapping, ShallowMapping};

use super::{DiskFile, LayerFormat};
use crate::sys::sparse::{ProgressCallback, SparseCopyError, write_data};

/// Cluster size of new layers, in bytes: small enough to limit write amplification for databases, and large
/// enough to keep the tables short.
const CLUSTER_SIZE: usize = 16 << 10;
/// Number of bytes copied per step.
const CHUNK_SIZE: u64 = 1 << 20;

/// An open backing chain, or part of one.
type Image = FormatAccess<Storage>;

/// Creates an empty overlay on `backing`. Syncs the file but not its directory.
pub fn create_overlay(path: &Path, backing: (&str, LayerFormat), size: u64) -> io::Result<()> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    let (name, format) = backing;
    Qcow2::<Storage>::create_builder(Storage::try_from(file.try_clone()?)?)
        .size(size)
        .cluster_size(CLUSTER_SIZE)
        .backing(name.to_owned(), format.as_str().to_owned())
        .create()?;
    file.sync_all()
}

/// Writes to a disk like a guest would.
#[cfg(test)]
pub fn write(chain: &[DiskFile], data: &[u8], offset: u64) -> io::Result<()> {
    let [top, backing @ ..] = chain else {
        return Err(io::ErrorKind::NotFound.into());
    };
    let file = File::options().read(true).write(true).open(&top.path)?;
    if top.format == LayerFormat::Raw {
        return file.write_all_at(data, offset);
    }
    let mut image = without_external_files(Qcow2::<Storage>::open_image(Storage::try_from(file)?, true)?);
    image.set_backing(Some(open(backing)?));
    let image = Image::new(image);
    image.write(data, offset)?;
    image.flush()
}

/// Grows the disk whose top layer is `path`. The added range reads as zeroes.
pub fn grow(path: &Path, size: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let image = Qcow2::<Storage>::open_image(Storage::try_from(file.try_clone()?)?, true)?;
    let image = Image::new(without_external_files(image));
    image.resize_grow(size, PreallocateMode::None)?;
    image.flush()?;
    file.sync_all()
}

/// Keeps imago from opening the backing file or an external data file named in the header.
fn without_external_files(mut image: Qcow2<Storage>) -> Qcow2<Storage> {
    image.set_data_file(None);
    image.set_backing(None);
    image
}

/// Opens a chain (top first) read-only. Anything below its last layer reads as empty.
fn open(chain: &[DiskFile]) -> io::Result<Image> {
    let mut backing = None;
    for file in chain.iter().rev() {
        let storage = Storage::try_from(File::open(&file.path)?)?;
        backing = Some(match file.format {
            LayerFormat::Raw => Image::new(Raw::open_image(storage, false)?),
            LayerFormat::Qcow2 => {
                let mut image = without_external_files(Qcow2::<Storage>::open_image(storage, false)?);
                image.set_backing(backing);
                Image::new(image)
            }
        });
    }
    backing.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Reads the guest-visible contents of a backing chain.
#[derive(Debug)]
pub struct DiskReader(Image);

impl DiskReader {
    /// Opens every layer of `chain`.
    pub fn open(chain: &[DiskFile]) -> io::Result<Self> {
        open(chain).map(Self)
    }

    /// Fills `buffer` with the data at `offset`.
    ///
    /// # Errors
    /// Returns `UnexpectedEof` if the range extends past the end of the disk.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(buffer.len() as u64);
        if end.is_none_or(|end| end > self.0.size()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.0.read(buffer, offset)
    }
}

/// Finds the ranges of a backing chain that are zeroes, without reading them.
#[derive(Debug)]
pub struct HoleFinder {
    overlays: Option<Image>,
    /// imago takes all of a raw file for data, so its holes are looked up in the file system.
    raw_base: Option<File>,
}

impl HoleFinder {
    /// Opens every layer of `chain`.
    pub fn open(chain: &[DiskFile]) -> io::Result<Self> {
        let (overlays, raw_base) = match chain {
            [overlays @ .., base] if base.format == LayerFormat::Raw => {
                (overlays, Some(File::open(&base.path)?))
            }
            overlays => (overlays, None),
        };
        let overlays = if overlays.is_empty() {
            None
        } else {
            Some(open(overlays)?)
        };
        Ok(Self { overlays, raw_base })
    }

    /// Returns the first offset in `range` at which any layer may have data, or else the range's end.
    pub fn next_data(&self, range: Range<u64>) -> io::Result<u64> {
        let in_base = self
            .raw_base
            .as_ref()
            .map(|base| rustix::fs::seek(base, rustix::fs::SeekFrom::Data(range.start)));
        let end = match in_base {
            None | Some(Err(rustix::io::Errno::NXIO)) => range.end,
            Some(Ok(data)) => data.min(range.end),
            // The file system does not report holes.
            Some(Err(_)) => range.start,
        };
        let Some(overlays) = &self.overlays else {
            return Ok(end);
        };
        let mut offset = range.start;
        while offset < end {
            match overlays.get_mapping(offset, end - offset)? {
                (Mapping::Zero { .. }, length @ 1..) => offset += length,
                _ => break,
            }
        }
        Ok(offset.min(end))
    }
}

/// Writes the guest-visible contents of `chain` to an empty raw file.
pub fn flatten(
    chain: &[DiskFile],
    target: &File,
    on_progress: ProgressCallback<'_>,
) -> Result<(), SparseCopyError> {
    let image = open(chain).map_err(SparseCopyError::Read)?;
    let size = image.size();
    target.set_len(size).map_err(SparseCopyError::Write)?;
    let mut buffer = vec![0; usize::try_from(CHUNK_SIZE).unwrap_or(1 << 20)];
    let mut offset = 0;
    while offset < size {
        let (mapping, length) = image
            .get_mapping(offset, CHUNK_SIZE.min(size - offset))
            .map_err(SparseCopyError::Read)?;
        let is_data = !matches!(mapping, Mapping::Zero { .. } | Mapping::Eof { .. });
        if is_data {
            let chunk = prefix_mut(&mut buffer, length);
            image.read(&mut *chunk, offset).map_err(SparseCopyError::Read)?;
            write_data(target, chunk, offset).map_err(SparseCopyError::Write)?;
        }
        offset += length.max(1);
        report_progress(offset, size, on_progress)?;
    }
    Ok(())
}

/// Allocation status of a disk range within a set of layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExtentStatus {
    /// Reads fall through to the layers below.
    Unallocated,
    /// Explicitly zeroed.
    Zeroes,
    Data,
}

/// Calls `visit` with the status, offset and length of each extent, ignoring layers below `image`.
fn for_each_extent(
    image: &Image,
    on_progress: ProgressCallback<'_>,
    visit: &mut dyn FnMut(ExtentStatus, u64, u64) -> Result<(), SparseCopyError>,
) -> Result<(), SparseCopyError> {
    let size = image.size();
    let mut offset = 0;
    while offset < size {
        let (status, length) =
            extent_at(image, offset, CHUNK_SIZE.min(size - offset)).map_err(SparseCopyError::Read)?;
        visit(status, offset, length)?;
        offset += length.max(1);
        report_progress(offset, size, on_progress)?;
    }
    Ok(())
}

fn extent_at(image: &Image, offset: u64, max_length: u64) -> io::Result<(ExtentStatus, u64)> {
    let (mapping, length) = image.get_shallow_mapping(offset, max_length)?;
    Ok(match mapping {
        ShallowMapping::Indirect { layer, offset, .. } => match extent_at(layer, offset, length)? {
            // The range is past the end of a shorter backing file.
            (_, 0) => (ExtentStatus::Unallocated, length),
            extent => extent,
        },
        ShallowMapping::Zero { explicit: true, .. } => (ExtentStatus::Zeroes, length),
        ShallowMapping::Zero { .. } | ShallowMapping::Eof { .. } => (ExtentStatus::Unallocated, length),
        _ => (ExtentStatus::Data, length),
    })
}

/// Merges adjacent layers into a new file at `path`, which is an overlay on `backing`.
pub fn merge(
    layers: &[DiskFile],
    backing: &[DiskFile],
    path: &Path,
    on_progress: ProgressCallback<'_>,
) -> Result<(), SparseCopyError> {
    let source = open(layers).map_err(SparseCopyError::Read)?;
    let name = backing.first().map(|file| (file.name(), file.format));
    let created = match name {
        Some((name, format)) => create_overlay(path, (&name, format), source.size()),
        None => create_standalone(path, source.size()),
    };
    created.map_err(SparseCopyError::Write)?;
    let file = File::options()
        .read(true)
        .write(true)
        .open(path)
        .map_err(SparseCopyError::Write)?;
    let target = || -> io::Result<Image> {
        let mut target = without_external_files(Qcow2::<Storage>::open_image(
            Storage::try_from(file.try_clone()?)?,
            true,
        )?);
        // A partial cluster write copies the rest of the cluster from the backing chain.
        target.set_backing(if backing.is_empty() {
            None
        } else {
            Some(open(backing)?)
        });
        Ok(Image::new(target))
    };
    let target = target().map_err(SparseCopyError::Write)?;
    let mut buffer = vec![0; usize::try_from(CHUNK_SIZE).unwrap_or(1 << 20)];
    for_each_extent(&source, on_progress, &mut |status, offset, length| match status {
        ExtentStatus::Unallocated => Ok(()),
        ExtentStatus::Zeroes => target
            .write_zeroes(offset, length)
            .map_err(SparseCopyError::Write),
        ExtentStatus::Data => {
            let chunk = prefix_mut(&mut buffer, length);
            source.read(&mut *chunk, offset).map_err(SparseCopyError::Read)?;
            target.write(&*chunk, offset).map_err(SparseCopyError::Write)
        }
    })?;
    target
        .flush()
        .and_then(|()| file.sync_all())
        .map_err(SparseCopyError::Write)
}

fn create_standalone(path: &Path, size: u64) -> io::Result<()> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    Qcow2::<Storage>::create_builder(Storage::try_from(file)?)
        .size(size)
        .cluster_size(CLUSTER_SIZE)
        .create()
}

/// Commits `overlays` into their raw base. The overlays and the guest-visible contents stay unchanged, even
/// if the commit is interrupted.
pub fn commit(
    overlays: &[DiskFile],
    base: &File,
    on_progress: ProgressCallback<'_>,
) -> Result<(), SparseCopyError> {
    let source = open(overlays).map_err(SparseCopyError::Read)?;
    let length = base.metadata().map_err(SparseCopyError::Write)?.len();
    if length < source.size() {
        base.set_len(source.size()).map_err(SparseCopyError::Write)?;
    }
    let mut buffer = vec![0; usize::try_from(CHUNK_SIZE).unwrap_or(1 << 20)];
    for_each_extent(&source, on_progress, &mut |status, offset, length| match status {
        ExtentStatus::Unallocated => Ok(()),
        ExtentStatus::Zeroes => zero_range(base, offset, length, &mut buffer).map_err(SparseCopyError::Write),
        ExtentStatus::Data => {
            let chunk = prefix_mut(&mut buffer, length);
            source.read(&mut *chunk, offset).map_err(SparseCopyError::Read)?;
            base.write_all_at(chunk, offset).map_err(SparseCopyError::Write)
        }
    })?;
    base.sync_all().map_err(SparseCopyError::Write)
}

/// Punches a hole, or writes zeroes if the file system does not support holes.
fn zero_range(file: &File, offset: u64, length: u64, buffer: &mut [u8]) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    if fallocate(file, hole, offset, length).is_ok() {
        return Ok(());
    }
    let zeroes = prefix_mut(buffer, length);
    zeroes.fill(0);
    file.write_all_at(zeroes, offset)
}

fn prefix_mut(buffer: &mut [u8], length: u64) -> &mut [u8] {
    let length = usize::try_from(length).map_or(buffer.len(), |length| length.min(buffer.len()));
    buffer.get_mut(..length).unwrap_or_default()
}

fn report_progress(offset: u64, size: u64, on_progress: ProgressCallback<'_>) -> Result<(), SparseCopyError> {
    let percent = u128::from(offset.min(size)) * 100 / u128::from(size.max(1));
    match on_progress(u8::try_from(percent).unwrap_or(100)) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(SparseCopyError::Cancelled),
    }
}
