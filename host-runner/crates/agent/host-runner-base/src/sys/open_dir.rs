//! A handle to a directory, which follows it through renames.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use super::fs::{FileError, file_error};

/// An open directory. Its [path](Self::path) never leads to another directory that has taken its name.
#[derive(Debug)]
pub struct OpenDir {
    path: PathBuf,
    _handle: File,
}

impl OpenDir {
    pub fn open(dir: &Path) -> Result<Self, FileError> {
        let handle = File::open(dir).map_err(file_error("open", dir))?;
        Ok(Self {
            path: format!("/proc/{}/fd/{}", std::process::id(), handle.as_raw_fd()).into(),
            _handle: handle,
        })
    }

    /// Returns a path that is valid, also in child processes, as long as this value lives. It is short enough for the
    /// address of a socket.
    pub fn path(&self) -> &Path {
        &self.path
    }
}
