//! Single-file format for a full snapshot. The client opens the file, because the sandboxed VMM may be unable
//! to create one.
//!
//! ```text
//! the pages that the state lists, concatenated
//! the state, in the state file format
//! 8 bytes: length of the state, little-endian
//! ```

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use microvm_api::SnapshotInfo;

use super::{PageRun, RestoreError, SaveError, VmShape, VmState, VmStateError, pages, state_file};
use crate::memory::GuestMemory;

/// Size of the trailing length field.
const TRAILER_SIZE: u64 = 8;
/// Maximum size of the state, including its header.
const STATE_MAX: u64 = state_file::BODY_MAX + 64;

fn file_error(operation: &'static str, path: &Path) -> impl Fn(io::Error) -> VmStateError {
    move |err| VmStateError::File {
        operation,
        path: path.to_owned(),
        err,
    }
}

/// Writes a snapshot to an empty file and syncs it. An interrupted write leaves no trailer, so the file is
/// rejected on restore.
pub fn write(mut file: &File, state: &VmState, memory: &GuestMemory) -> Result<SnapshotInfo, SaveError> {
    let write_error = file_error("write", Path::new("the attached file"));
    let checksum = pages::write(memory, &state.runs, file).map_err(&write_error)?;
    let encoded_state = state_file::encode(state, checksum)?;
    let length = (encoded_state.len() as u64).to_le_bytes();
    file.write_all(&encoded_state)
        .and_then(|()| file.write_all(&length))
        .and_then(|()| file.sync_all())
        .map_err(&write_error)?;
    let bytes: u64 = state.runs.iter().map(PageRun::bytes).sum();
    Ok(SnapshotInfo {
        directory: PathBuf::new(),
        incremental: false,
        memory_mib: u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX),
    })
}

/// Loads a snapshot into fresh guest memory. `path` is used only in error messages.
pub fn read(
    file: &File,
    path: &Path,
    shape: &VmShape,
    memory: &GuestMemory,
) -> Result<VmState, RestoreError> {
    let truncated = || RestoreError::StateFile {
        path: path.to_owned(),
        err: state_file::StateFileError::Truncated,
    };
    let read_error = file_error("read", path);
    let total = file.metadata().map_err(&read_error)?.len();
    let end = total.checked_sub(TRAILER_SIZE).ok_or_else(truncated)?;
    let mut length = [0; 8];
    file.read_exact_at(&mut length, end).map_err(&read_error)?;
    let length = u64::from_le_bytes(length);
    let start = end
        .checked_sub(length)
        .filter(|_| length <= STATE_MAX)
        .ok_or_else(truncated)?;
    let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut bytes, start).map_err(&read_error)?;
    let io_error = |err| state_file::StateFileError::Io {
        path: path.to_owned(),
        err,
    };
    let contents = state_file::parse(bytes.as_slice(), io_error).map_err(|err| RestoreError::StateFile {
        path: path.to_owned(),
        err,
    })?;
    if contents.state.parent.is_some() {
        return Err(RestoreError::BrokenChain {
            path: path.to_owned(),
        });
    }
    super::check_shape(&contents.state, shape, path)?;
    super::read_pages(file, start, path, path, &contents, memory)?;
    Ok(contents.state)
}
