//! Verifies files against the digests of an OVF manifest.

use std::fmt::Write as _;
use std::io::Read as _;

use sha2::Digest;
use vm_formats::ovf::{DigestAlgorithm, FileDigest};

use super::error::VmImportError;
use crate::images::FileSlice;

const CHUNK_BYTES: usize = 1 << 20;

/// Receives the number of bytes just read, and can cancel by failing.
type ReadCallback<'a> = &'a mut dyn FnMut(u64) -> Result<(), VmImportError>;

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Fails unless `file` has the expected digest.
pub fn verify(
    file: &FileSlice,
    expected: &FileDigest,
    on_read: ReadCallback<'_>,
) -> Result<(), VmImportError> {
    let actual = match expected.algorithm {
        DigestAlgorithm::Sha1 => compute::<sha1::Sha1>(file, on_read)?,
        DigestAlgorithm::Sha256 => compute::<sha2::Sha256>(file, on_read)?,
        DigestAlgorithm::Sha512 => compute::<sha2::Sha512>(file, on_read)?,
    };
    if actual == expected.hex {
        return Ok(());
    }
    Err(VmImportError::Source(format!(
        "{} does not match its digest in the manifest; copy it again, or delete the .mf file if you edited it",
        expected.name
    )))
}

fn compute<D: Digest>(file: &FileSlice, on_read: ReadCallback<'_>) -> Result<String, VmImportError> {
    let (mut hasher, mut reader, mut chunk) = (D::new(), file.reader(), vec![0; CHUNK_BYTES]);
    loop {
        let count = reader.read(&mut chunk).map_err(|err| file.read_error(err))?;
        if count == 0 {
            return Ok(hex(&hasher.finalize()));
        }
        hasher.update(&chunk[..count]);
        on_read(count as u64)?;
    }
}
