//! Configuration space of the block device, `struct virtio_blk_config` (5.2.4).

use super::request::{RANGE_SECTORS_MAX, SEGMENT_BYTES_MAX, SEGMENTS_MAX};
use super::{BlockSizes, SECTOR_BYTES};

/// Offset of the `writeback` field, which selects write-back or write-through caching.
pub const WRITEBACK_OFFSET: u64 = 32;
const CONFIG_BYTES: usize = 60;

/// Encodes the configuration space in the specification's little-endian layout.
pub fn encode(capacity: u64, topology: BlockSizes, writeback: bool, queues: u16) -> [u8; CONFIG_BYTES] {
    let mut space = [0; CONFIG_BYTES];
    let logical_bytes = topology.logical_bytes;
    let segments = u32::try_from(SEGMENTS_MAX).unwrap_or(u32::MAX);
    // Logical blocks per physical block, reported both as an exponent and as the minimum I/O size.
    let blocks_per_physical = (topology.physical_bytes / logical_bytes).max(1);
    put(&mut space, 0, &(capacity / SECTOR_BYTES).to_le_bytes());
    put(&mut space, 8, &SEGMENT_BYTES_MAX.to_le_bytes());
    put(&mut space, 12, &segments.to_le_bytes());
    put(&mut space, 20, &logical_bytes.to_le_bytes());
    put(&mut space, 24, &[blocks_per_physical.ilog2().to_le_bytes()[0]]);
    put(
        &mut space,
        26,
        &u16::try_from(blocks_per_physical)
            .unwrap_or(u16::MAX)
            .to_le_bytes(),
    );
    put(&mut space, 32, &[u8::from(writeback)]);
    put(&mut space, 34, &queues.to_le_bytes());
    put(&mut space, 36, &RANGE_SECTORS_MAX.to_le_bytes());
    put(&mut space, 40, &1_u32.to_le_bytes());
    put(
        &mut space,
        44,
        &(topology.physical_bytes / 512).max(1).to_le_bytes(),
    );
    put(&mut space, 48, &RANGE_SECTORS_MAX.to_le_bytes());
    put(&mut space, 52, &1_u32.to_le_bytes());
    put(&mut space, 56, &[1]);
    space
}

fn put(space: &mut [u8], offset: usize, value: &[u8]) {
    for (byte, value) in space.iter_mut().skip(offset).zip(value) {
        *byte = *value;
    }
}

/// Copies `space` from `offset` into `data`. Bytes of `data` past the end of `space` are left unchanged.
pub fn read(space: &[u8], offset: u64, data: &mut [u8]) {
    let Ok(offset) = usize::try_from(offset) else {
        return;
    };
    for (byte, value) in data.iter_mut().zip(space.iter().skip(offset)) {
        *byte = *value;
    }
}
