//! SHA-256 and SHA-512 checksums of image files.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::str::FromStr;

use sha2::{Sha256, Sha512};

use crate::FetchError;
use crate::download::ProgressCallback;

const READ_BUFFER_BYTES: usize = 1 << 20;

/// The digest of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Digest {
    /// SHA-256, in lower-case hex.
    Sha256(String),
    /// SHA-512, in lower-case hex.
    Sha512(String),
}

/// The string is not a valid digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid digest: expected a SHA-256 or SHA-512 checksum of 64 or 128 hex digits")]
pub struct ParseDigestError;

impl FromStr for Digest {
    type Err = ParseDigestError;

    fn from_str(text: &str) -> Result<Self, ParseDigestError> {
        let hex = text.to_ascii_lowercase();
        if !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(ParseDigestError);
        }
        match hex.len() {
            64 => Ok(Self::Sha256(hex)),
            128 => Ok(Self::Sha512(hex)),
            _ => Err(ParseDigestError),
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Sha256(hex) | Self::Sha512(hex)) = self;
        f.write_str(hex)
    }
}

impl Digest {
    /// Computes the SHA-256 of a file that has no published digest. Blocks like [`verify`](Self::verify).
    pub fn compute(file: &Path, progress: ProgressCallback<'_>) -> Result<Self, FetchError> {
        Ok(Self::Sha256(hex(&hash_file::<Sha256>(file, progress)?)))
    }

    /// Verifies a file that was downloaded from `host`.
    ///
    /// Reads the entire file, so call it on a thread that may block. `progress` receives the progress and can
    /// abort.
    pub fn verify(&self, file: &Path, host: &str, progress: ProgressCallback<'_>) -> Result<(), FetchError> {
        let actual = match self {
            Self::Sha256(_) => Self::Sha256(hex(&hash_file::<Sha256>(file, progress)?)),
            Self::Sha512(_) => Self::Sha512(hex(&hash_file::<Sha512>(file, progress)?)),
        };
        if actual == *self {
            return Ok(());
        }
        Err(FetchError::DigestMismatch {
            host: host.to_owned(),
            expected: self.to_string(),
            actual: actual.to_string(),
        })
    }
}

fn hash_file<D: sha2::Digest>(path: &Path, progress: ProgressCallback<'_>) -> Result<Vec<u8>, FetchError> {
    let file_error = |err| FetchError::File {
        path: path.to_owned(),
        err,
    };
    let mut file = File::open(path).map_err(file_error)?;
    let total = file.metadata().map_err(file_error)?.len();
    let (mut hasher, mut done) = (D::new(), 0);
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    loop {
        let read = file.read(&mut buffer).map_err(file_error)?;
        if read == 0 {
            return Ok(hasher.finalize().to_vec());
        }
        hasher.update(buffer.get(..read).unwrap_or_default());
        done += read as u64;
        progress(done, Some(total)).map_err(file_error)?;
    }
}

fn hex(bytes: &[u8]) -> String {
    use fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _written = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verify_accepts_only_matching_digest() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("image");
        std::fs::write(&file, "abc").unwrap();
        let matching = [
            // FIPS 180-2, appendices B.1 and C.1.
            "BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD",
            "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f",
        ];
        for digest in matching {
            let digest: Digest = digest.parse().unwrap();
            assert!(digest.verify(&file, "host", &mut |_, _| Ok(())).is_ok());
        }
        let other: Digest = "0".repeat(64).parse().unwrap();
        let result = other.verify(&file, "host", &mut |_, _| Ok(()));
        assert!(matches!(result, Err(FetchError::DigestMismatch { .. })));
    }
}
