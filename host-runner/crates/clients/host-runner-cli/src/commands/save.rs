//! Atomic writes of output files.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// Writes to a temporary file and renames it over `path`, so that a full disk neither leaves a partial file
/// nor destroys the old one. Pipes, devices and other special files are written directly.
pub(in crate::commands) fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let target = match fs::canonicalize(path) {
        Ok(target) => target,
        Err(err) if err.kind() == io::ErrorKind::NotFound => path.to_owned(),
        Err(err) => return Err(err),
    };
    let existing = match fs::metadata(&target) {
        Ok(existing) => Some(existing),
        Err(err) if err.kind() == io::ErrorKind::NotFound => None,
        Err(err) => return Err(err),
    };
    if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
        return fs::write(&target, bytes);
    }
    let mut staged = tempfile::NamedTempFile::new_in(parent_dir(&target))?;
    if let Some(existing) = existing {
        staged.as_file().set_permissions(existing.permissions())?;
    }
    staged.write_all(bytes)?;
    staged.as_file().sync_all()?;
    staged.persist(&target)?;
    Ok(())
}

pub(super) fn parent_dir(path: &Path) -> PathBuf {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir.to_owned(),
        Some(_) | None => PathBuf::from("."),
    }
}
