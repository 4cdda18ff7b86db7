//! Reader for one sparse extent of a split VMDK. `qemu-img` cannot read such a file alone, because it has no
//! descriptor.
//!
//! Source: "Virtual Disk Format 5.0", VMware, "Hosted Sparse Extents". The grain directory points to grain
//! tables, which point to grains.

use super::ImportError;
use super::error::invalid_input;
use super::file_slice::FileSlice;
use crate::sys::sparse::ChunkCallback;

const SECTOR_BYTES: u64 = 512;
/// Maximum grain size. Known tools write at most 64 KiB; this leaves headroom.
const GRAIN_SECTORS_MAX: u64 = 1 << 15;
/// Entries per grain table, the same in all known tools.
const TABLE_ENTRIES: usize = 512;
/// Table entry of a grain that reads as zeroes.
const ZEROED_GRAIN: u32 = 1;
/// Header flag for compressed grains, which only monolithic disks use.
const FLAG_COMPRESSED: u32 = 1 << 16;

/// Calls `on_grain` for each allocated grain, in order, with its data and its offset in the extent.
pub(super) fn read(
    slice: &FileSlice,
    length: u64,
    on_grain: ChunkCallback<'_, ImportError>,
) -> Result<(), ImportError> {
    let invalid = || invalid_input(slice.name(), "not a valid VMDK extent", "download it again");
    let head = slice.read_vec(0, 80)?;
    let u64_at = |offset: usize| Some(u64::from_le_bytes(head.get(offset..offset + 8)?.try_into().ok()?));
    let flags = head
        .get(8..12)
        .and_then(|flags| Some(u32::from_le_bytes(flags.try_into().ok()?)));
    let (Some(capacity), Some(grain), Some(directory)) = (u64_at(12), u64_at(20), u64_at(56)) else {
        return Err(invalid());
    };
    let is_uncompressed_extent =
        head.starts_with(b"KDMV") && flags.is_some_and(|flags| flags & FLAG_COMPRESSED == 0);
    let is_valid_grain = grain.is_power_of_two() && grain <= GRAIN_SECTORS_MAX;
    if !is_uncompressed_extent
        || !is_valid_grain
        || capacity
            .checked_mul(SECTOR_BYTES)
            .is_none_or(|capacity| capacity < length)
    {
        return Err(invalid());
    }
    let grain_bytes = grain * SECTOR_BYTES;
    let table_bytes = grain_bytes * TABLE_ENTRIES as u64;
    let read_at_sector =
        |sector: u32, max_len: usize| slice.read_vec(u64::from(sector) * SECTOR_BYTES, max_len);
    let mut offset = 0;
    let mut directory_offset = directory.saturating_mul(SECTOR_BYTES);
    while offset < length {
        let table = slice.read_vec(directory_offset, 4)?;
        let table = u32::from_le_bytes(table.try_into().map_err(|_| invalid())?);
        directory_offset += 4;
        if table != 0 {
            let entries = read_at_sector(table, TABLE_ENTRIES * 4)?;
            if entries.len() < TABLE_ENTRIES * 4 {
                return Err(invalid());
            }
            let sectors = entries
                .chunks_exact(4)
                .filter_map(|entry| entry.try_into().ok())
                .map(u32::from_le_bytes);
            for (sector, offset) in
                sectors.zip((offset..length).step_by(usize::try_from(grain_bytes).unwrap_or(usize::MAX)))
            {
                if sector > ZEROED_GRAIN {
                    let expected_len = grain_bytes.min(length - offset);
                    let bytes = read_at_sector(sector, usize::try_from(expected_len).unwrap_or(0))?;
                    if bytes.len() as u64 != expected_len {
                        return Err(invalid());
                    }
                    on_grain(&bytes, offset)?;
                }
            }
        }
        offset = offset.saturating_add(table_bytes);
    }
    Ok(())
}
