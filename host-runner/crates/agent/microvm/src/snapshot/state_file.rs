//! Format of a snapshot's state file.
//!
//! | Bytes | Content |
//! |---|---|
//! | 8 | `MPSNAPVM` |
//! | 4 | Format version, little-endian |
//! | 8 | Body length, little-endian |
//! | 32 | SHA-256 of the body |
//! | … | Body: a [`VmState`] and the checksum of the memory file, encoded with postcard |
//!
//! Threat: the file may be truncated, modified or forged. The body is not parsed until its length and
//! checksum are verified, and no length in it is trusted beyond the data present. The checksum detects
//! accidents and is not a signature: anyone who can write the file can craft an arbitrary VM, which is still
//! sandboxed like any guest. The memory file's checksum is part of the body, so the body's checksum covers
//! it.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::VmState;

const MAGIC: [u8; 8] = *b"MPSNAPVM";
/// The format version that is written. Increment it for any change to [`VmState`], its nested types or the
/// data after it.
///
/// Version 2 added the list of zero pages, 3 added network queue pairs, and 4 added the memory checksum.
pub const VERSION: u32 = 4;
/// Oldest version that can be read. It has the same [`VmState`]; the nested types that have changed recognize
/// their older form.
pub const OLDEST_VERSION: u32 = 2;
/// First version whose body ends with the memory checksum.
const MEMORY_CHECKSUM_VERSION: u32 = 4;
/// Maximum body size in bytes. Enough for 64 vCPUs and the page list of a large, fragmented memory.
pub const BODY_MAX: u64 = 64 << 20;
const SHA256_LENGTH: usize = 32;

/// Errors from writing or reading a state file.
#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    /// The file could not be read or written.
    #[error("cannot access {}", path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The magic number is wrong.
    #[error("not a microVM snapshot")]
    BadMagic,
    /// The format version is unsupported.
    #[error("unsupported format version {found}; this VMM supports versions {OLDEST_VERSION} to {VERSION}")]
    UnsupportedVersion {
        /// Version of the file.
        found: u32,
    },
    /// The body exceeds [`BODY_MAX`].
    #[error("the state is {0} bytes long; the limit is {BODY_MAX}")]
    TooLarge(u64),
    /// The file is shorter than its header declares.
    #[error("the file is truncated")]
    Truncated,
    /// The file has data after the body.
    #[error("the file has trailing data")]
    TrailingData,
    /// The body does not match its checksum.
    #[error("checksum mismatch: the file was altered or damaged")]
    Checksum,
    /// The body could not be encoded or decoded.
    #[error("the state is malformed")]
    Malformed(#[source] postcard::Error),
}

/// Parsed contents of a state file.
#[derive(Debug)]
pub struct StateFileContents {
    /// The saved VM state.
    pub state: VmState,
    /// Checksum of the memory file, from [`pages::write`](super::pages::write). Absent before version 4.
    pub memory_checksum: Option<u64>,
}

/// Encodes a complete state file.
pub(super) fn encode(state: &VmState, memory_checksum: u64) -> Result<Vec<u8>, StateFileError> {
    let body = postcard::to_stdvec(&(state, memory_checksum)).map_err(StateFileError::Malformed)?;
    let length = body.len() as u64;
    if length > BODY_MAX {
        return Err(StateFileError::TooLarge(length));
    }
    Ok([header(&body), body].concat())
}

/// Writes a state file and syncs it to disk.
pub fn write(path: &Path, state: &VmState, memory_checksum: u64) -> Result<(), StateFileError> {
    let bytes = encode(state, memory_checksum)?;
    let io_error = |err| StateFileError::Io {
        path: path.to_owned(),
        err,
    };
    let mut file = super::create_private(path).map_err(io_error)?;
    file.write_all(&bytes).map_err(io_error)?;
    file.sync_all().map_err(io_error)
}

/// Returns the header for `body`.
pub(super) fn header(body: &[u8]) -> Vec<u8> {
    let (version, length) = (VERSION.to_le_bytes(), (body.len() as u64).to_le_bytes());
    [&MAGIC[..], &version, &length, &Sha256::digest(body)].concat()
}

/// Reads a state file.
pub fn read(path: &Path) -> Result<StateFileContents, StateFileError> {
    let io_error = |err| StateFileError::Io {
        path: path.to_owned(),
        err,
    };
    parse(File::open(path).map_err(io_error)?, io_error)
}

/// Parses a state file from any reader.
pub(super) fn parse(
    mut reader: impl Read,
    io_error: impl Fn(io::Error) -> StateFileError,
) -> Result<StateFileContents, StateFileError> {
    let read_error = |err: io::Error| match err.kind() {
        io::ErrorKind::UnexpectedEof => StateFileError::Truncated,
        _ => io_error(err),
    };
    let mut magic = [0; MAGIC.len()];
    reader.read_exact(&mut magic).map_err(read_error)?;
    if magic != MAGIC {
        return Err(StateFileError::BadMagic);
    }
    let mut version = [0; 4];
    reader.read_exact(&mut version).map_err(read_error)?;
    let found = u32::from_le_bytes(version);
    if !(OLDEST_VERSION..=VERSION).contains(&found) {
        return Err(StateFileError::UnsupportedVersion { found });
    }
    let mut length = [0; 8];
    reader.read_exact(&mut length).map_err(read_error)?;
    let length = u64::from_le_bytes(length);
    if length > BODY_MAX {
        return Err(StateFileError::TooLarge(length));
    }
    let mut checksum = [0; SHA256_LENGTH];
    reader.read_exact(&mut checksum).map_err(read_error)?;
    // Grow the buffer while reading, so that a false length cannot cause a large allocation.
    let mut body = Vec::new();
    reader
        .by_ref()
        .take(length)
        .read_to_end(&mut body)
        .map_err(&io_error)?;
    if (body.len() as u64) < length {
        return Err(StateFileError::Truncated);
    }
    if reader.read(&mut [0]).map_err(&io_error)? != 0 {
        return Err(StateFileError::TrailingData);
    }
    if Sha256::digest(&body).as_slice() != checksum {
        return Err(StateFileError::Checksum);
    }
    decode_body(found, &body)
}

/// Decodes a body of the given format version.
fn decode_body(version: u32, body: &[u8]) -> Result<StateFileContents, StateFileError> {
    let (state, rest) = postcard::take_from_bytes(body).map_err(StateFileError::Malformed)?;
    let (memory_checksum, rest) = if version < MEMORY_CHECKSUM_VERSION {
        (None, rest)
    } else {
        let (checksum, rest) = postcard::take_from_bytes(rest).map_err(StateFileError::Malformed)?;
        (Some(checksum), rest)
    };
    match rest {
        [] => Ok(StateFileContents {
            state,
            memory_checksum,
        }),
        _ => Err(StateFileError::TrailingData),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::snapshot::fuzz::fuzz;
    use crate::snapshot::tests::minimal_state;

    const MEMORY_CHECKSUM: u64 = 0x1234_5678_9abc_def0;

    fn sample_file() -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        write(&path, &minimal_state(), MEMORY_CHECKSUM).unwrap();
        std::fs::read(path).unwrap()
    }

    fn parse_bytes(bytes: &[u8]) -> Result<StateFileContents, StateFileError> {
        parse(bytes, |err| panic!("{err}"))
    }

    #[test]
    fn state_file_round_trips() {
        let contents = parse_bytes(&sample_file()).unwrap();
        assert_eq!(contents.memory_checksum, Some(MEMORY_CHECKSUM));
        let (expected, found) = (minimal_state(), contents.state);
        assert_eq!(
            (expected.id, expected.shape, expected.runs, expected.zeroes),
            (found.id, found.shape, found.runs, found.zeroes)
        );
    }

    #[test]
    fn reads_all_supported_versions() {
        for version in OLDEST_VERSION..=VERSION {
            let has_checksum = version >= MEMORY_CHECKSUM_VERSION;
            let body = if has_checksum {
                postcard::to_stdvec(&(minimal_state(), MEMORY_CHECKSUM)).unwrap()
            } else {
                postcard::to_stdvec(&minimal_state()).unwrap()
            };
            let mut encoded = [header(&body), body].concat();
            encoded[8..12].copy_from_slice(&version.to_le_bytes());
            let contents = parse_bytes(&encoded).unwrap();
            assert_eq!(
                (contents.state.id, contents.memory_checksum),
                (minimal_state().id, has_checksum.then_some(MEMORY_CHECKSUM)),
                "{version}"
            );
        }
    }

    #[test]
    fn reads_released_version_4_file() {
        let released = include_bytes!("../../fuzz/corpus/state/summed");
        assert_eq!(released[8..12], 4_u32.to_le_bytes());
        assert!(parse_bytes(released).unwrap().memory_checksum.is_some());
    }

    #[test]
    fn missing_memory_checksum_is_rejected() {
        let body = postcard::to_stdvec(&minimal_state()).unwrap();
        let encoded = [header(&body), body].concat();
        assert!(matches!(parse_bytes(&encoded), Err(StateFileError::Malformed(_))));
    }

    #[test]
    fn truncation_is_detected_at_any_offset() {
        let encoded = sample_file();
        for length in (0..encoded.len()).step_by(7) {
            assert!(
                matches!(parse_bytes(&encoded[..length]), Err(StateFileError::Truncated)),
                "{length}"
            );
        }
    }

    #[test]
    fn each_kind_of_corruption_has_distinct_error() {
        let corrupt = |offset: usize, mask: u8| {
            let mut bytes = sample_file();
            bytes[offset] ^= mask;
            parse_bytes(&bytes).unwrap_err()
        };
        assert!(matches!(corrupt(0, 1), StateFileError::BadMagic));
        assert!(matches!(
            corrupt(8, 1),
            StateFileError::UnsupportedVersion { found: 5 }
        ));
        assert!(matches!(
            corrupt(8, 5),
            StateFileError::UnsupportedVersion { found: 1 }
        ));
        assert!(matches!(corrupt(19, 0x80), StateFileError::TooLarge(_)));
        assert!(matches!(corrupt(60, 1), StateFileError::Checksum));
        let longer = [sample_file(), vec![0]].concat();
        assert!(matches!(parse_bytes(&longer), Err(StateFileError::TrailingData)));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(data in proptest::collection::vec(any::<u8>(), 0..4096)) {
            fuzz(&data);
        }
    }
}
