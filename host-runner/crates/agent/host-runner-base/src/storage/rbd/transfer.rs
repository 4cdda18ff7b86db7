//! Copies whole disks to and from RBD images, without a temporary file.

use std::io::{self, Read as _, Write};
use std::path::Path;
use std::process::Stdio;

use super::{RbdVolume, export_current};
use crate::storage::ceph::CephError;
use crate::storage::disks::{DiskFile, DiskReader, HoleFinder};
use crate::storage::rbd_image::{KillOnDrop, RbdImage};
use crate::sys::fs::FileError;
use crate::sys::sparse::ProgressCallback;

/// The size of an RBD object.
const CHUNK_BYTES: usize = 4 << 20;

/// Fills a buffer with the data at an offset, or returns `false` for a hole. Offsets are consecutive.
type ReadChunk<'a> = &'a mut dyn FnMut(&mut [u8], u64) -> io::Result<bool>;

impl RbdVolume {
    /// Writes the contents to a new, sparse raw file.
    pub fn export_to(&self, raw: &Path, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        export_current(&self.consistent_image()?, raw, on_progress)
    }

    /// Creates the volume with the contents of a backing chain that has no writer.
    pub fn import_chain(
        &self,
        chain: &[DiskFile],
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), FileError> {
        let size = chain.first().map_or(0, |top| top.virtual_size);
        self.create_with(|image| {
            let opened = DiskReader::open(chain).and_then(|reader| Ok((reader, HoleFinder::open(chain)?)));
            let (reader, holes) = opened.map_err(|err| image.error("upload", err))?;
            let mut read = |chunk: &mut [u8], offset: u64| {
                let end = offset + chunk.len() as u64;
                if holes.next_data(offset..end)? == end {
                    return Ok(false);
                }
                reader.read_at(chunk, offset).map(|()| true)
            };
            upload(image, size, &mut read, on_progress)
        })
    }

    /// Creates the volume with the contents of one on another Ceph storage that has no writer.
    pub fn import_volume(&self, source: &Self, on_progress: ProgressCallback<'_>) -> Result<(), FileError> {
        let source = source.consistent_image()?;
        let (size, spec) = (source.size()?, source.pool.image(&source.name));
        let mut command = source
            .pool
            .rbd(["export", "--no-progress", &spec, "-"])
            .into_command();
        let spawned = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = KillOnDrop(spawned.map_err(|err| source.error("download", err))?);
        let mut read = |chunk: &mut [u8], _offset: u64| {
            let pipe = child.0.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
            pipe.read_exact(chunk).map(|()| true)
        };
        self.create_with(|image| upload(image, size, &mut read, on_progress))
    }
}

/// Creates an image and fills it through `rbd import-diff`, which unlike `rbd import` can skip holes in a stream.
fn upload(
    image: &RbdImage,
    size: u64,
    read: ReadChunk<'_>,
    on_progress: ProgressCallback<'_>,
) -> Result<(), FileError> {
    image.create(size)?;
    let (spec, io_error) = (image.pool.image(&image.name), |err| image.error("upload", err));
    let mut command = image
        .pool
        .rbd(["import-diff", "--no-progress", "-", &spec])
        .into_command();
    // A pipe that nobody reads could block the process.
    let mut log = tempfile::tempfile().map_err(io_error)?;
    let command = command.stdin(Stdio::piped()).stdout(Stdio::null());
    let spawned = command.stderr(log.try_clone().map_err(io_error)?).spawn();
    let mut child = KillOnDrop(spawned.map_err(io_error)?);
    let pipe = child
        .0
        .stdin
        .take()
        .ok_or_else(|| io::ErrorKind::BrokenPipe.into());
    let written = pipe.and_then(|mut pipe| write_diff(&mut pipe, size, read, on_progress));
    // If the process has exited, its own message says why.
    if written
        .as_ref()
        .is_err_and(|err| err.kind() != io::ErrorKind::BrokenPipe)
    {
        return written.map_err(io_error);
    }
    let status = child.0.wait().map_err(io_error)?;
    if status.success() {
        return written.map_err(io_error);
    }
    let mut stderr = Vec::new();
    io::Seek::rewind(&mut log)
        .and_then(|()| log.read_to_end(&mut stderr))
        .map_err(io_error)?;
    let error = CephError::from_exit(format!("upload {}", image.name), status, &stderr);
    Err(image.error("upload", io::Error::other(error.to_api())))
}

/// Writes a disk's data in version 1 of the diff format. Source: Ceph's `doc/dev/rbd-diff.rst`.
fn write_diff(
    to: &mut impl Write,
    size: u64,
    read: ReadChunk<'_>,
    on_progress: ProgressCallback<'_>,
) -> io::Result<()> {
    to.write_all(&[b"rbd diff v1\ns".as_slice(), &size.to_le_bytes()].concat())?;
    let (mut buffer, zeroes) = (vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]);
    for offset in (0..size).step_by(CHUNK_BYTES) {
        buffer.truncate(usize::try_from(size - offset).unwrap_or(CHUNK_BYTES));
        if read(&mut buffer, offset)? && !zeroes.starts_with(&buffer) {
            let length = buffer.len() as u64;
            to.write_all(&[b"w".as_slice(), &offset.to_le_bytes(), &length.to_le_bytes()].concat())?;
            to.write_all(&buffer)?;
        }
        if on_progress(u8::try_from(offset.saturating_mul(100) / size).unwrap_or(100)).is_break() {
            return Err(io::ErrorKind::Interrupted.into());
        }
    }
    to.write_all(b"e")
}
