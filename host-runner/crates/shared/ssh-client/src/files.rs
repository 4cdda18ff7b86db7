//! Helpers for reading the user's SSH files: keys and `known_hosts`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::Path;

use super::SshError;

const KEY_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads a key file, replacing invalid UTF-8. Returns `None` if it does not exist, and fails if it is larger than
/// any valid key. Anything other than a regular file, such as a directory or `/dev/null`, reads as empty.
pub(super) fn read_key(path: &Path) -> Result<Option<String>, SshError> {
    let Some(file) = open(path)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    file.take(KEY_FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(read_error(path))?;
    if bytes.len() as u64 > KEY_FILE_BYTES_MAX {
        return Err(read_error(path)(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "file is too large to be a key",
        )));
    }
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Calls `visit` with each line and its number, starting at 1. A missing file counts as empty.
pub(super) fn for_each_line(path: &Path, mut visit: impl FnMut(u32, &str)) -> Result<(), SshError> {
    let Some(file) = open(path)? else {
        return Ok(());
    };
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    for number in 1_u32.. {
        line.clear();
        if reader.read_until(b'\n', &mut line).map_err(read_error(path))? == 0 {
            break;
        }
        visit(number, &String::from_utf8_lossy(&line));
    }
    Ok(())
}

fn open(path: &Path) -> Result<Option<Box<dyn io::Read>>, SshError> {
    let metadata = match std::fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(err) => return Err(read_error(path)(err)),
    };
    if !metadata.is_file() {
        return Ok(Some(Box::new(io::empty())));
    }
    match File::open(path) {
        Ok(file) => Ok(Some(Box::new(file))),
        Err(err) => Err(read_error(path)(err)),
    }
}

fn read_error(path: &Path) -> impl Fn(io::Error) -> SshError {
    move |err| SshError::ReadFile {
        path: path.to_owned(),
        err,
    }
}
