//! Memory statistics reported by the guest (5.5.6.3).

use std::collections::BTreeMap;

use crate::devices::virtio::ring::SegmentList;
use crate::memory::GuestMemory;

/// Statistic names, indexed by tag. Sizes are in bytes; the other values are counts since boot.
const NAMES: [&str; 16] = [
    "swap_in_bytes",
    "swap_out_bytes",
    "major_faults",
    "minor_faults",
    "free_bytes",
    "total_bytes",
    "available_bytes",
    "caches_bytes",
    "huge_page_allocations",
    "huge_page_failures",
    "oom_kills",
    "allocation_stalls",
    "pages_scanned_async",
    "pages_scanned_direct",
    "pages_reclaimed_async",
    "pages_reclaimed_direct",
];
/// Size of one entry: a 16-bit tag and a 64-bit value, unpadded.
const ENTRY_BYTES: u64 = 10;
/// Maximum number of entries read from a buffer. Leaves space for tags that this device does not recognize.
const ENTRIES_MAX: u64 = 64;

/// The latest value that the guest reported for each tag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestStats([Option<u64>; NAMES.len()]);

impl GuestStats {
    /// Updates the values from a statistics buffer. They are not validated: false or missing values can only
    /// mislead their reader.
    pub fn update(&mut self, memory: &GuestMemory, buffer: &SegmentList) {
        for entry in 0..(buffer.total_bytes() / ENTRY_BYTES).min(ENTRIES_MAX) {
            let mut tag = [0; 2];
            let mut value = [0; 8];
            let offset = entry * ENTRY_BYTES;
            if buffer.read(memory, offset, &mut tag).is_err()
                || buffer.read(memory, offset + 2, &mut value).is_err()
            {
                return;
            }
            if let Some(slot) = self.0.get_mut(usize::from(u16::from_le_bytes(tag))) {
                *slot = Some(u64::from_le_bytes(value));
            }
        }
    }

    /// Returns the reported values by name.
    pub fn by_name(&self) -> BTreeMap<&'static str, u64> {
        let pairs = NAMES.iter().zip(&self.0);
        pairs
            .filter_map(|(name, value)| Some((*name, (*value)?)))
            .collect()
    }
}
