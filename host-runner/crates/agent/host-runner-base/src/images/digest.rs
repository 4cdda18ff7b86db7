//! Content digests of image blobs.
//!
//! Kernels and initrds use plain SHA-256. Disks use the fs-verity digest, which is based on a Merkle tree of
//! SHA-256 hashes: holes of any size cost almost nothing to hash, and `fsverity digest` reproduces the value
//! on any system.

use std::fmt;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::sys::sparse::{self, SparseCopyError};

/// Merkle tree block size; the fs-verity default.
const BLOCK_BYTES: usize = 4096;
/// Size of a SHA-256 hash.
const HASH_BYTES: usize = 32;

/// A SHA-256 hash in lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Sha256Hex(String);

impl Sha256Hex {
    pub(super) fn compute(bytes: &[u8]) -> Self {
        Self::from_hasher(Sha256::new_with_prefix(bytes))
    }

    fn from_hasher(hasher: Sha256) -> Self {
        use fmt::Write as _;
        let mut hex = String::with_capacity(64);
        for byte in hasher.finalize() {
            // Writing to a `String` cannot fail.
            let _ = write!(hex, "{byte:02x}");
        }
        Self(hex)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Sha256Hex {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
        if text.len() == 64 && text.bytes().all(hex) {
            Ok(Self(text))
        } else {
            Err("a digest must be 64 lower-case hexadecimal digits")
        }
    }
}

impl From<Sha256Hex> for String {
    fn from(digest: Sha256Hex) -> Self {
        digest.0
    }
}

impl fmt::Display for Sha256Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestAlgorithm {
    Sha256,
    Fsverity,
}

/// Digest of a blob's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BlobDigest {
    Sha256(Sha256Hex),
    Fsverity(Sha256Hex),
}

impl BlobDigest {
    pub(super) fn algorithm(&self) -> DigestAlgorithm {
        match self {
            Self::Sha256(_) => DigestAlgorithm::Sha256,
            Self::Fsverity(_) => DigestAlgorithm::Fsverity,
        }
    }

    /// Returns the file name of the blob with this digest.
    pub(super) fn blob_name(&self) -> String {
        match self {
            Self::Sha256(hex) => format!("sha256-{hex}"),
            Self::Fsverity(hex) => format!("fsverity-{hex}"),
        }
    }

    pub(super) fn is_blob_name(file_name: &str) -> bool {
        file_name.starts_with("sha256-") || file_name.starts_with("fsverity-")
    }

    /// Computes the digest of `file`. `on_progress` receives the number of bytes processed and can cancel.
    pub(super) fn compute(
        file: &File,
        algorithm: DigestAlgorithm,
        on_progress: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<Self, SparseCopyError> {
        let length = file.metadata().map_err(SparseCopyError::Read)?.len();
        let mut on_progress = |offset| match on_progress(offset) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(SparseCopyError::Cancelled),
        };
        match algorithm {
            DigestAlgorithm::Sha256 => {
                let mut hasher = Sha256::new();
                let mut done = 0;
                sparse::read_data::<SparseCopyError>(file, 0..length, &mut |chunk, offset| {
                    hash_zeroes(&mut hasher, offset - done, &mut on_progress)?;
                    hasher.update(chunk);
                    done = offset + chunk.len() as u64;
                    on_progress(done)
                })?;
                hash_zeroes(&mut hasher, length - done, &mut on_progress)?;
                Ok(Self::Sha256(Sha256Hex::from_hasher(hasher)))
            }
            DigestAlgorithm::Fsverity => {
                let mut tree = MerkleTree::default();
                sparse::read_data::<SparseCopyError>(file, 0..length, &mut |chunk, offset| {
                    tree.add(chunk, offset);
                    on_progress(offset + chunk.len() as u64)
                })?;
                Ok(Self::Fsverity(tree.finish(length)))
            }
        }
    }
}

fn hash_zeroes(
    hasher: &mut Sha256,
    count: u64,
    on_progress: &mut dyn FnMut(u64) -> Result<(), SparseCopyError>,
) -> Result<(), SparseCopyError> {
    static ZEROES: [u8; 1 << 16] = [0; 1 << 16];
    let mut remaining = count;
    while remaining > 0 {
        let chunk_len = remaining.min(ZEROES.len() as u64);
        hasher.update(
            ZEROES
                .get(..usize::try_from(chunk_len).unwrap_or(0))
                .unwrap_or_default(),
        );
        remaining -= chunk_len;
        on_progress(0)?;
    }
    Ok(())
}

/// Streaming fs-verity Merkle tree. Each block of the file is hashed, the hashes are packed into the blocks
/// of the next level, and so on until one hash remains.
///
/// Source: the kernel's `Documentation/filesystems/fsverity.rst`, "Merkle tree" and "fs-verity descriptor".
#[derive(Debug, Default)]
struct MerkleTree {
    levels: Vec<MerkleLevel>,
    /// Data that does not fill a block yet.
    partial: Vec<u8>,
    /// Number of file bytes consumed, including those in `partial`.
    position: u64,
}

#[derive(Debug, Default)]
struct MerkleLevel {
    /// Hashes that do not fill a block yet.
    hashes: Vec<u8>,
    /// Total number of hashes added to this level.
    count: u64,
}

impl MerkleTree {
    /// Appends the file data that starts at `offset`, which must not precede earlier data. Any gap counts as
    /// zeroes.
    fn add(&mut self, mut bytes: &[u8], offset: u64) {
        self.skip_to(offset);
        self.position = offset + bytes.len() as u64;
        if !self.partial.is_empty() {
            let (first, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.partial.len()));
            self.partial.extend_from_slice(first);
            bytes = rest;
            if self.partial.len() < BLOCK_BYTES {
                return;
            }
            let hash = hash(&self.partial);
            self.partial.clear();
            self.push(0, hash, 1);
        }
        for block in bytes.chunks(BLOCK_BYTES) {
            if block.len() < BLOCK_BYTES {
                self.partial.extend_from_slice(block);
            } else {
                self.push(0, hash(block), 1);
            }
        }
    }

    /// Appends zeroes up to `offset`.
    fn skip_to(&mut self, offset: u64) {
        let mut zeroes = offset.saturating_sub(self.position);
        self.position = self.position.max(offset);
        if !self.partial.is_empty() {
            let missing = zeroes.min((BLOCK_BYTES - self.partial.len()) as u64);
            self.partial
                .resize(self.partial.len() + usize::try_from(missing).unwrap_or(0), 0);
            zeroes -= missing;
            if self.partial.len() < BLOCK_BYTES {
                return;
            }
            let hash = hash(&self.partial);
            self.partial.clear();
            self.push(0, hash, 1);
        }
        self.push(0, hash(&[0; BLOCK_BYTES]), zeroes / BLOCK_BYTES as u64);
        self.partial
            .resize(usize::try_from(zeroes % BLOCK_BYTES as u64).unwrap_or(0), 0);
    }

    /// Appends `count` copies of a hash to a level. A hole of any size takes only a few steps per level.
    fn push(&mut self, level: usize, block_hash: [u8; HASH_BYTES], mut count: u64) {
        const HASHES_PER_BLOCK: u64 = (BLOCK_BYTES / HASH_BYTES) as u64;
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, MerkleLevel::default);
        }
        while count > 0 {
            let Some(current) = self.levels.get_mut(level) else {
                return;
            };
            if current.hashes.is_empty() && count >= HASHES_PER_BLOCK {
                let blocks = count / HASHES_PER_BLOCK;
                current.count += blocks * HASHES_PER_BLOCK;
                count %= HASHES_PER_BLOCK;
                self.push(
                    level + 1,
                    hash(&block_hash.repeat(BLOCK_BYTES / HASH_BYTES)),
                    blocks,
                );
                continue;
            }
            current.hashes.extend_from_slice(&block_hash);
            current.count += 1;
            count -= 1;
            if current.hashes.len() == BLOCK_BYTES {
                let full = hash(&current.hashes);
                current.hashes.clear();
                self.push(level + 1, full, 1);
            }
        }
    }

    fn finish(mut self, length: u64) -> Sha256Hex {
        self.skip_to(length);
        if !self.partial.is_empty() {
            self.partial.resize(BLOCK_BYTES, 0);
            let last = hash(&self.partial);
            self.push(0, last, 1);
        }
        let root = self.root();
        // Version 1, SHA-256, 2^12-byte blocks, no salt.
        let mut descriptor = [0; 256];
        for (offset, bytes) in [(0, &[1, 1, 12][..]), (8, &length.to_le_bytes()), (16, &root)] {
            if let Some(field) = descriptor.get_mut(offset..offset + bytes.len()) {
                field.copy_from_slice(bytes);
            }
        }
        Sha256Hex::compute(&descriptor)
    }

    /// Returns the root hash, which is all zeroes for an empty file.
    fn root(&mut self) -> [u8; HASH_BYTES] {
        let mut level = 0;
        while let Some(current) = self.levels.get_mut(level) {
            if current.count == 1 {
                return current.hashes.as_slice().try_into().unwrap_or([0; HASH_BYTES]);
            }
            if !current.hashes.is_empty() {
                current.hashes.resize(BLOCK_BYTES, 0);
                let last = hash(&current.hashes);
                self.push(level + 1, last, 1);
            }
            level += 1;
        }
        [0; HASH_BYTES]
    }
}

fn hash(bytes: &[u8]) -> [u8; HASH_BYTES] {
    Sha256::digest(bytes).into()
}

/// Converts a sparse read or copy error to an I/O error.
pub(super) fn into_io_error(err: SparseCopyError) -> io::Error {
    match err {
        SparseCopyError::Read(err) | SparseCopyError::Write(err) => err,
        SparseCopyError::Cancelled => io::ErrorKind::Interrupted.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    fn digest(file: &File, algorithm: DigestAlgorithm) -> String {
        match BlobDigest::compute(file, algorithm, &mut |_| ControlFlow::Continue(())).unwrap() {
            BlobDigest::Sha256(hex) | BlobDigest::Fsverity(hex) => hex.0,
        }
    }

    fn sparse_file(length: u64, data: &[(u64, &[u8])]) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len(length).unwrap();
        for (offset, bytes) in data {
            file.write_all_at(bytes, *offset).unwrap();
        }
        file
    }

    #[test]
    fn fsverity_digest_matches_reference_tool() {
        // Reference values from `fsverity digest` 1.5, for files of the given length with the word "data" at
        // the given offset.
        for (length, offset, expected) in [
            (
                0,
                None,
                "3d248ca542a24fc62d1c43b916eae5016878e2533c88238480b26128a1f1af95",
            ),
            (
                4,
                Some(0),
                "19ad477a0df7ca89471233c29d4234ada4226f8c0df44973656f4b1329628522",
            ),
            (
                4096,
                Some(4092),
                "a675c6ba3ea805a219adfe01518ca6843f752915fbd1e8b5b660bff1c8d8eb26",
            ),
            (
                4097,
                Some(0),
                "76f555743c1cc03101b985f24fce78023ae7e4a903055f5cbd7d04c2f68872c9",
            ),
            (
                524_288,
                Some(5),
                "58f9a0b613b27528ba7a3b11ed5e414d4358fb8e8110eabf5e939f9c599366ca",
            ),
            (
                524_289,
                Some(524_000),
                "d64738e9c75656862399f6dcb4f36d7500a2ba123928305a5f477833b8cf005c",
            ),
            (
                67_112_960,
                Some(40_000_000),
                "898691c0c183ced2f6700d94371e23a87369383db4901cd4f15d56e8e215ff2c",
            ),
        ] {
            let file = sparse_file(
                length,
                &offset
                    .map(|offset| (offset, &b"data"[..]))
                    .into_iter()
                    .collect::<Vec<_>>(),
            );
            assert_eq!(digest(&file, DigestAlgorithm::Fsverity), expected, "{length}");
        }
    }

    #[test]
    fn holes_hash_like_explicit_zeroes() {
        let data = vec![7; 10_000];
        for length in [0, 1, 4096, 528_384, 3 << 20] {
            let offset = length / 3;
            let data = &data[..data.len().min(usize::try_from(length - offset).unwrap())];
            let holes = sparse_file(length, &[(offset, data)]);
            let zeroes = sparse_file(
                length,
                &[(0, &vec![0; usize::try_from(length).unwrap()]), (offset, data)],
            );
            for algorithm in [DigestAlgorithm::Sha256, DigestAlgorithm::Fsverity] {
                assert_eq!(
                    digest(&holes, algorithm),
                    digest(&zeroes, algorithm),
                    "{length} {algorithm:?}"
                );
            }
        }
    }

    /// Reading the holes would take hours. That is also why the expected value does not come from `fsverity digest`, but
    /// from a separate implementation of the kernel's specification.
    #[test]
    fn terabytes_of_holes_are_hashed_without_being_read() {
        let huge = sparse_file(8 << 40, &[(5 << 40, b"data")]);
        let expected = "ef60cb9c04a87214086b8067cae6b601c7009361c172110eac1e67e524249b93";
        assert_eq!(digest(&huge, DigestAlgorithm::Fsverity), expected);
    }

    #[test]
    fn progress_callback_cancels_hashing() {
        let file = sparse_file(4 << 20, &[(0, &[1]), (3 << 20, &[1])]);
        for algorithm in [DigestAlgorithm::Sha256, DigestAlgorithm::Fsverity] {
            let result = BlobDigest::compute(&file, algorithm, &mut |_| ControlFlow::Break(()));
            assert!(matches!(result, Err(SparseCopyError::Cancelled)));
        }
    }
}
