//! Releases guest pages to the host.

use std::ops::Range;

use vm_memory::bitmap::Bitmap as _;
use vm_memory::{Address as _, GuestMemoryBackend as _, GuestMemoryRegion as _};

use crate::memory::{self, GuestMemory};

/// Page size of both the balloon protocol and the CPU.
pub const PAGE_BYTES: u64 = 4 << 10;

/// Discards the complete pages within a guest-physical `range`, so that they read as zeroes. Addresses
/// outside guest memory are skipped. Returns the number of bytes discarded.
///
/// KVM's dirty log does not record a discard, so the pages are marked dirty here. Otherwise an incremental
/// snapshot would restore their old contents.
pub fn discard(memory: &GuestMemory, range: &Range<u64>) -> u64 {
    let mut discarded = 0;
    for region in memory.iter() {
        let base = region.start_addr().raw_value();
        // Rounding up overflows if the range starts in the last page of the address space.
        let Some(start) = range.start.max(base).checked_next_multiple_of(PAGE_BYTES) else {
            continue;
        };
        let end = range.end.min(base + region.len()) / PAGE_BYTES * PAGE_BYTES;
        if start >= end {
            continue;
        }
        match memory::discard(region, &(start..end)) {
            Ok(()) => {
                // Both values are below the size of the mapping, so they fit in `usize`.
                if let (Ok(offset), Ok(length)) =
                    (usize::try_from(start - base), usize::try_from(end - start))
                {
                    region.bitmap().mark_dirty(offset, length);
                    memory::keep_discarded(region, offset..offset + length);
                }
                discarded += end - start;
            }
            Err(err) => {
                crate::log::log_once("balloon", &format!("balloon: cannot discard guest memory: {err}"));
            }
        }
    }
    discarded
}

/// Sorts page frame numbers and merges adjacent ones into address ranges.
pub fn coalesce_pages(pages: &mut [u32]) -> impl Iterator<Item = Range<u64>> {
    pages.sort_unstable();
    let mut rest = pages.iter().copied().peekable();
    std::iter::from_fn(move || {
        let first = u64::from(rest.next()?);
        let mut end = first + 1;
        while let Some(next) = rest.next_if(|next| u64::from(*next) <= end) {
            end = u64::from(next) + 1;
        }
        Some(first * PAGE_BYTES..end * PAGE_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_cover_exactly_the_given_pages(mut pages in prop::collection::vec(0..64_u32, 0..64)) {
            let expected: BTreeSet<u64> = pages.iter().map(|page| u64::from(*page)).collect();
            let mut covered = BTreeSet::new();
            let mut previous_end = None;
            for run in coalesce_pages(&mut pages) {
                prop_assert!(previous_end.is_none_or(|end| run.start > end), "adjacent pages should be merged");
                previous_end = Some(run.end);
                covered.extend(run.start / PAGE_BYTES..run.end / PAGE_BYTES);
            }
            prop_assert_eq!(covered, expected);
        }
    }

    #[test]
    fn highest_pfn_does_not_overflow() {
        let mut pages = [u32::MAX, u32::MAX - 1];
        let run = coalesce_pages(&mut pages).next().unwrap();
        assert_eq!(
            (run.start, run.end),
            (0xffff_fffe * PAGE_BYTES, 0x1_0000_0000 * PAGE_BYTES)
        );
    }
}
