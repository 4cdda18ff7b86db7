//! Minimal qcow2 header parser, for the checks that run before imago is given an image.
//!
//! Source: QEMU, `docs/interop/qcow2.txt`. All fields are big-endian.

use std::io;

use imago::StorageExt as _;
use imago::file::File as Storage;

/// Length of a version 3 header without optional fields. A version 2 header is shorter.
const HEADER_BYTES: usize = 104;
const MAGIC: &[u8] = b"QFI\xfb";
/// The fixed `refcount_order` of version 2 images.
const REFCOUNT_ORDER_V2: u32 = 4;
/// Number of bytes of the L1 table read at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A raw, unvalidated qcow2 header.
pub struct Qcow2Header([u8; HEADER_BYTES]);

impl Qcow2Header {
    /// Reads the header from the start of `storage`.
    pub fn read(storage: &Storage) -> io::Result<Self> {
        let mut bytes = [0; HEADER_BYTES];
        storage.read(bytes.as_mut_slice(), 0)?;
        Ok(Self(bytes))
    }

    pub fn has_magic(&self) -> bool {
        self.0.starts_with(MAGIC)
    }

    pub fn version(&self) -> u32 {
        self.u32_at(4)
    }

    /// Returns log2 of the cluster size in bytes.
    pub fn cluster_bits(&self) -> u32 {
        self.u32_at(20)
    }

    /// Returns the file offset of the L1 table.
    pub fn l1_table_offset(&self) -> u64 {
        self.u64_at(40)
    }

    /// Returns the file offset of the refcount table.
    pub fn refcount_table_offset(&self) -> u64 {
        self.u64_at(48)
    }

    /// Returns the size of the refcount table in clusters.
    pub fn refcount_table_clusters(&self) -> u32 {
        self.u32_at(56)
    }

    /// Returns log2 of the refcount width in bits.
    pub fn refcount_order(&self) -> u32 {
        if self.version() == 2 {
            REFCOUNT_ORDER_V2
        } else {
            self.u32_at(96)
        }
    }

    /// Returns whether all L1 entries are zero, in which case every read falls through to the backing file.
    pub fn is_unallocated(&self, storage: &Storage) -> io::Result<bool> {
        let mut remaining = usize::try_from(self.u32_at(36)).map_err(io::Error::other)? * size_of::<u64>();
        let mut offset = self.l1_table_offset();
        let mut chunk = vec![0; CHUNK_BYTES];
        while remaining > 0 {
            let count = remaining.min(CHUNK_BYTES);
            let chunk = chunk.get_mut(..count).unwrap_or_default();
            storage.read(&mut *chunk, offset)?;
            if chunk.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            remaining -= count;
            offset = offset.saturating_add(CHUNK_BYTES as u64);
        }
        Ok(true)
    }

    fn u32_at(&self, offset: usize) -> u32 {
        let bytes = self.0.get(offset..).and_then(|rest| rest.first_chunk());
        u32::from_be_bytes(bytes.copied().unwrap_or_default())
    }

    fn u64_at(&self, offset: usize) -> u64 {
        let bytes = self.0.get(offset..).and_then(|rest| rest.first_chunk());
        u64::from_be_bytes(bytes.copied().unwrap_or_default())
    }
}
