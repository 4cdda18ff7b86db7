//! Errors of host inspection, and a bounded reader for system text files.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::sys::fs::{FileError, file_error};

/// Failure to read the host's facts or resource usage.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A kernel file or an agent state file has unexpected contents.
    #[error("cannot parse {}: expected {expected}", path.display())]
    Malformed {
        path: PathBuf,
        /// Description of the expected contents.
        expected: &'static str,
    },
}

/// Maximum number of bytes read from a file. `/proc/cpuinfo` takes about 1.5 KB per hardware thread.
const MAX_TEXT_BYTES: u64 = 4 << 20;

/// Reads a kernel or system text file, replacing invalid UTF-8.
pub fn read_text(path: &Path) -> Result<String, HostError> {
    let read = || {
        let mut bytes = Vec::new();
        File::open(path)?.take(MAX_TEXT_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().map_err(file_error("read", path))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
