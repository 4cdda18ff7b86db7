//! Opens and replaces files for guest sessions, from [inside](crate::namespaces::with_mounts) the container.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::sync::mpsc::Receiver;

use api_types::guest_session::Frame;

use crate::context::Context as _;

pub fn open(path: &str) -> io::Result<File> {
    File::open(path).cannot(format_args!("open {path}"))
}

/// Replaces a file once all of `input` has arrived. An existing file keeps its owner and permissions.
pub fn replace(path: &str, mode: u16, input: &Receiver<Frame>) -> io::Result<()> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.into());
    let (Some(directory), true) = (target.parent(), path.starts_with('/')) else {
        return Err(io::Error::other(format!(
            "{path} is not the absolute path of a file"
        )));
    };
    let existing = fs::metadata(&target).ok();
    if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
        return Err(io::Error::other(format!(
            "{path} is not a regular file; to copy into a directory, end the path with a slash"
        )));
    }
    let write = || {
        fs::create_dir_all(directory)?;
        let mut partial = tempfile::NamedTempFile::with_prefix_in(".millpond-", directory)?;
        loop {
            match input.recv() {
                Ok(Frame::Stdin(data)) if data.is_empty() => break,
                Ok(Frame::Stdin(data)) => partial.write_all(&data)?,
                _ => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
        if let Some(existing) = &existing {
            fchown(&partial, Some(existing.uid()), Some(existing.gid()))?;
        }
        let permissions = existing.map_or(Permissions::from_mode(mode.into()), |existing| {
            existing.permissions()
        });
        partial.as_file().set_permissions(permissions)?;
        partial.as_file().sync_all()?;
        partial.persist(&target)?;
        File::open(directory)?.sync_all()
    };
    write().cannot(format_args!("write {path}"))
}
