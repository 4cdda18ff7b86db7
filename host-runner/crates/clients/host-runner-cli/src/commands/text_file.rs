//! Reads the text files given on the command line, with a size limit and encoding detection.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use api::Mib;
use input::text::{DecodeError, decode};

/// Errors from reading an input file.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    #[error("cannot read {}", InputName(path))]
    Read {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("{} exceeds the size limit of {}", InputName(path), format_limit(*bytes_max))]
    TooLarge { path: PathBuf, bytes_max: u64 },
    /// The file is binary, or its encoding cannot be detected.
    #[error("cannot read {} as text", InputName(path))]
    NotText {
        path: PathBuf,
        #[source]
        cause: DecodeError,
    },
}

fn format_limit(bytes: u64) -> String {
    match Mib::floor_from_bytes(bytes) {
        whole if whole.bytes() == bytes => whole.to_string(),
        _ if bytes.is_multiple_of(1024) => format!("{} KiB", bytes / 1024),
        _ => format!("{bytes} bytes"),
    }
}

/// Displays a path in an error message, with `-` as "standard input".
pub(super) struct InputName<'a>(pub(super) &'a Path);

impl fmt::Display for InputName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_stdin(self.0) {
            f.write_str("standard input")
        } else {
            self.0.display().fmt(f)
        }
    }
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads at most `bytes_max` bytes of text from a file, or from stdin if `path` is `-`.
pub(super) fn read(path: &Path, bytes_max: u64) -> Result<String, TextFileError> {
    decode(read_bytes(path, bytes_max)?).map_err(|cause| TextFileError::NotText {
        path: path.to_owned(),
        cause,
    })
}

/// Like [`read`], without decoding.
pub(super) fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, TextFileError> {
    let result = if is_stdin(path) {
        read_bounded(io::stdin().lock(), bytes_max)
    } else {
        read_file(path, bytes_max)
    };

    let path = path.to_owned();
    match result {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => Err(TextFileError::TooLarge { path, bytes_max }),
        Err(err) => Err(TextFileError::Read { path, err }),
    }
}

/// Like [`read_bounded`], but reads nothing of a file whose size already says that it is too large.
fn read_file(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.len() > bytes_max {
        return Ok(None);
    }
    read_bounded(file, bytes_max)
}

/// Returns `None` if there are more than `bytes_max` bytes.
fn read_bounded(reader: impl Read, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    reader.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= bytes_max).then_some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_file_is_refused_with_the_exact_limit() {
        for (bytes_max, limit) in [
            (100, "100 bytes"),
            (128 << 10, "128 KiB"),
            (1536 << 10, "1536 KiB"),
            (2 << 20, "2 MiB"),
        ] {
            let error = read(Path::new("/dev/zero"), bytes_max).unwrap_err();
            assert_eq!(
                error.to_string(),
                format!("/dev/zero exceeds the size limit of {limit}")
            );
        }
    }
}
