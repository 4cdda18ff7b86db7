//! The digest by which the two ends of a transfer to or from a guest compare their data.

use std::fmt;

use sha2::{Digest as _, Sha256};

/// The SHA-256 digest and the length of a stream so far. Displays as `sha256sum` prints it.
#[derive(Debug, Clone, Default)]
pub struct StreamDigest {
    hasher: Sha256,
    length: u64,
}

impl StreamDigest {
    /// Returns the digest of `data`.
    pub fn of(data: &[u8]) -> Self {
        let mut digest = Self::default();
        digest.update(data);
        digest
    }

    /// Adds the next part of the stream.
    pub fn update(&mut self, data: &[u8]) {
        self.hasher.update(data);
        self.length += data.len() as u64;
    }

    /// Returns the number of bytes so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns whether the other end has reported the same digest.
    pub fn matches(&self, reported: &str) -> bool {
        self.to_string() == reported
    }
}

impl fmt::Display for StreamDigest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = self.hasher.clone().finalize();
        digest.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}
