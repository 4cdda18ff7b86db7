//! Offsets and sizes of the format. Numbers are big-endian, except for the lengths of blobs.

use md5::{Digest, Md5};

pub const MAGIC: [u8; 4] = *b"VMA\0";
pub const VERSION: u32 = 1;
pub const VERSION_AT: usize = 4;
pub const UUID_AT: usize = 8;
pub const HEADER_SUM_AT: usize = 32;
pub const BLOBS_OFFSET_AT: usize = 48;
pub const BLOBS_SIZE_AT: usize = 52;
pub const HEADER_SIZE_AT: usize = 56;
pub const CONFIG_NAMES_AT: usize = 2044;
pub const CONFIG_DATA_AT: usize = 3068;
pub const CONFIG_COUNT: usize = 256;
pub const DEVICES_AT: usize = 4096;
pub const DEVICE_ENTRY_BYTES: usize = 32;
/// Offset of the size within a device entry.
pub const DEVICE_SIZE_AT: usize = 8;
/// Size of the header without its blobs.
pub const FIXED_HEADER_BYTES: usize = 12_288;

pub const EXTENT_MAGIC: [u8; 4] = *b"VMAE";
pub const EXTENT_BLOCK_COUNT_AT: usize = 6;
pub const EXTENT_SUM_AT: usize = 24;
pub const EXTENT_ENTRIES_AT: usize = 40;
pub const EXTENT_ENTRY_COUNT: usize = 59;
pub const EXTENT_ENTRY_BYTES: usize = 8;
pub const EXTENT_HEADER_BYTES: usize = 512;

pub const BLOCK_BYTES: usize = 4096;
pub const BLOCKS_PER_CLUSTER: usize = 16;
pub const CLUSTER_BYTES: usize = BLOCK_BYTES * BLOCKS_PER_CLUSTER;

/// Name of the VM's configuration.
pub const VM_CONFIG: &str = "qemu-server.conf";

const SUM_BYTES: usize = 16;

/// Returns the `N` bytes at `offset`, or zeros if `bytes` ends before them.
pub fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes
        .get(offset..)
        .and_then(<[u8]>::first_chunk::<N>)
        .copied()
        .unwrap_or([0; N])
}

/// Returns the 32-bit offset or size at `offset`.
pub fn size_field(bytes: &[u8], offset: usize) -> usize {
    u32::from_be_bytes(field(bytes, offset)) as usize
}

/// Returns the MD5 sum of a header whose own sum, at `sum_at`, counts as zeros.
pub fn checksum(header: &[u8], sum_at: usize) -> [u8; SUM_BYTES] {
    let mut md5 = Md5::new();
    md5.update(header.get(..sum_at).unwrap_or_default());
    md5.update([0_u8; SUM_BYTES]);
    md5.update(header.get(sum_at + SUM_BYTES..).unwrap_or_default());
    md5.finalize().into()
}

pub fn has_valid_checksum(header: &[u8], sum_at: usize) -> bool {
    checksum(header, sum_at) == field::<SUM_BYTES>(header, sum_at)
}
