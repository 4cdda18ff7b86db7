#![expect(unsafe_code, reason = "aligning a mapping requires calling `mmap` directly")]
//! Anonymous private guest memory, backed by transparent huge pages when available.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::ptr::null_mut;

use vm_memory::bitmap::NewBitmap as _;
use vm_memory::mmap::{MmapRegion, MmapRegionBuilder};

use super::PageTracker;

const PAGE_SIZE: usize = 4096;
pub(super) const HUGE_PAGE_SIZE: usize = 2 << 20;

/// Maps `size` bytes, a multiple of the page size, at a huge-page-aligned address. The mapping lasts until
/// the process exits.
///
/// Guest addresses of regions have the same alignment. Only then can KVM map a huge page with one entry,
/// instead of taking an exit for each of its 512 small pages. A kernel without transparent huge pages uses
/// small pages.
///
/// Source: the kernel's `Documentation/admin-guide/mm/transhuge.rst`.
pub(super) fn map(size: usize) -> io::Result<MmapRegion<PageTracker>> {
    let reserved = size
        .checked_add(HUGE_PAGE_SIZE)
        .ok_or(io::ErrorKind::OutOfMemory)?;
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: a new mapping at an address chosen by the kernel replaces nothing.
    let start = unsafe { libc::mmap(null_mut(), reserved, protection, flags, -1, 0) };
    if start == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    let padding = (start as usize).next_multiple_of(HUGE_PAGE_SIZE) - start as usize;
    // SAFETY: `padding` is at most `HUGE_PAGE_SIZE`, and the mapping is that much longer than `size`.
    let (aligned, end) = unsafe { (start.byte_add(padding), start.byte_add(padding + size)) };
    // SAFETY: both unmapped ranges are page-aligned parts of the new mapping, which has no other users yet,
    // and are outside the retained range. Errors are harmless: a range that is empty or cannot be unmapped
    // stays reserved and unused, and the kernel may decline huge pages.
    unsafe {
        libc::munmap(start, padding);
        libc::munmap(end, HUGE_PAGE_SIZE - padding);
        libc::madvise(aligned, size, libc::MADV_HUGEPAGE);
    }
    // SAFETY: the range is mapped readable and writable, and is never unmapped.
    let region = unsafe {
        MmapRegionBuilder::new_with_bitmap(size, PageTracker::with_len(size))
            .with_mmap_prot(protection)
            .with_mmap_flags(flags)
            .with_raw_mmap_pointer(aligned.cast())
            .build()
    };
    region.map_err(io::Error::other)
}

/// Disables huge pages for the first `length` bytes of a region created by [`map`]. A huge page is mostly
/// wasted on a sparsely used range.
///
/// This is only advice. It has no effect if `length` exceeds the region or the kernel has no transparent huge
/// pages.
pub(super) fn disable_huge_pages(region: &MmapRegion<PageTracker>, length: usize) {
    if length <= region.size() {
        // SAFETY: the range is within the region's mapping, as checked above, and its contents do not change.
        unsafe {
            libc::madvise(region.as_ptr().cast(), length, libc::MADV_NOHUGEPAGE);
        }
    }
}

/// Keeps khugepaged from filling a discarded part of a huge page again. Such a page stays split until it is discarded whole.
///
/// `range` is relative to the region. This is only advice, so failures are ignored.
pub fn keep_discarded(region: &MmapRegion<PageTracker>, range: Range<usize>) {
    let page_start = |offset: usize| offset.min(region.size()) / HUGE_PAGE_SIZE * HUGE_PAGE_SIZE;
    let advise = |start: usize, end: usize, advice| {
        if start < end && end <= region.size() {
            // SAFETY: the range is within the region's mapping, as checked above, and its contents do not change.
            unsafe { libc::madvise(region.as_ptr().add(start).cast(), end - start, advice) };
        }
    };
    advise(
        page_start(range.start),
        page_start(range.end),
        libc::MADV_HUGEPAGE,
    );
    for edge in [range.start, range.end] {
        if !edge.is_multiple_of(HUGE_PAGE_SIZE) {
            advise(
                page_start(edge),
                page_start(edge) + HUGE_PAGE_SIZE,
                libc::MADV_NOHUGEPAGE,
            );
        }
    }
}

/// Discards `length` bytes at `offset`, after which they read as zeroes.
///
/// Fails unless the range is page-aligned and within the region, which must have been created by [`map`].
pub(super) fn discard(region: &MmapRegion<PageTracker>, offset: usize, length: usize) -> io::Result<()> {
    let end = offset.checked_add(length).filter(|end| *end <= region.size());
    if end.is_none() || !offset.is_multiple_of(PAGE_SIZE) || !length.is_multiple_of(PAGE_SIZE) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: the range is page-aligned and within the region's mapping, as checked above. No Rust references
    // to guest memory exist: all access is volatile, so a page turning to zeroes is like any other write by
    // the guest.
    let result = unsafe { libc::madvise(region.as_ptr().add(offset).cast(), length, libc::MADV_DONTNEED) };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Maps pages of `file` copy-on-write over `length` bytes at `offset`. They are read on first access, and
/// writes stay private to this process.
///
/// Fails unless the range and `file_offset` are page-aligned and the range is within the region, which must
/// have been created by [`map`].
pub(super) fn map_file(
    region: &MmapRegion<PageTracker>,
    (offset, length): (usize, usize),
    file: &File,
    file_offset: u64,
) -> io::Result<()> {
    let end = offset.checked_add(length).filter(|end| *end <= region.size());
    if end.is_none() || length == 0 || !offset.is_multiple_of(PAGE_SIZE) || !length.is_multiple_of(PAGE_SIZE)
    {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // The kernel itself rejects an unaligned file offset.
    let file_offset = libc::off_t::try_from(file_offset).map_err(io::Error::other)?;
    let flags = libc::MAP_PRIVATE | libc::MAP_FIXED | libc::MAP_NORESERVE;
    // SAFETY: the range is page-aligned and within the region's mapping, as checked above, and it is mapped
    // readable and writable both before and after. A failed `mmap` may already have removed the old mapping,
    // so the range is then mapped again or the process aborts; otherwise an unrelated mapping could land in
    // the gap, within reach of the guest. No Rust references to guest memory exist: all access is volatile,
    // so replacing pages is like any other write by the guest. Accessing a page that has been truncated from
    // the file kills the process.
    unsafe {
        let start = region.as_ptr().add(offset).cast();
        let mapped = libc::mmap(start, length, region.prot(), flags, file.as_raw_fd(), file_offset);
        if mapped != libc::MAP_FAILED {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        let remapped = libc::mmap(start, length, region.prot(), flags | libc::MAP_ANONYMOUS, -1, 0);
        if remapped == libc::MAP_FAILED {
            std::process::abort();
        }
        libc::madvise(start, length, libc::MADV_HUGEPAGE);
        Err(error)
    }
}
