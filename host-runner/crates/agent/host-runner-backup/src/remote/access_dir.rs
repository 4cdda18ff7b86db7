//! Temporary directories for the keys and certificates with which a process reaches a target.

use std::path::Path;

use tempfile::TempDir;

use crate::sys::fs::{FileError, create_private_dir, file_error};

/// Creates a directory below `access_dir` that is removed when it is dropped.
pub fn private_dir(access_dir: &Path) -> Result<TempDir, FileError> {
    create_private_dir(access_dir)?;
    tempfile::tempdir_in(access_dir).map_err(file_error("create", access_dir))
}
