//! Guest memory: layout, allocation, file mappings and discarding pages.
//!
//! ```text
//! 0           640 KiB  1 MiB                       3 GiB              4 GiB
//! | RAM | ACPI, BIOS  | RAM: kernel, initrd …      | MMIO gap          | RAM, the rest …
//! ```

mod page_tracker;
mod private;

use std::fs::File;
use std::io;
use std::ops::Range;

use microvm_api::MemoryConfig;
use rustix::fs::{FallocateFlags, MemfdFlags, SealFlags};
use vm_memory::mmap::MmapRegion;
use vm_memory::{
    Address as _, Bytes as _, FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryMmap,
    GuestMemoryRegion, GuestRegionMmap, MemoryRegionAddress,
};

pub use self::page_tracker::PageTracker;
pub(crate) use self::private::keep_discarded;

/// Guest memory. Its bitmap tracks writes by devices; writes by vCPUs are in KVM's dirty log.
pub type GuestMemory = GuestMemoryMmap<PageTracker>;

/// Start of the MMIO gap.
pub const MMIO_GAP_START: u64 = 3 << 30;
/// End of the MMIO gap, above which RAM continues.
pub const MMIO_GAP_END: u64 = 4 << 30;
/// Start of extended memory, where the kernel is loaded.
pub const HIGH_MEMORY_START: u64 = 1 << 20;
/// End of conventional memory and start of the legacy firmware area.
pub const LOW_MEMORY_END: u64 = 0xa_0000;
const PAGE_SIZE: u64 = 4096;
/// Minimum guest memory size in MiB. A kernel cannot decompress in less.
pub const MEMORY_MIB_MIN: u32 = 32;
/// Maximum guest memory size in MiB (4 TiB).
pub const MEMORY_MIB_MAX: u32 = 4 << 20;

/// Host memory that backs guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryBacking {
    /// Anonymous private memory, with transparent huge pages when available.
    Private,
    /// A memfd, which another process can share.
    Shared,
    /// A hugetlbfs memfd with 2 MiB pages that the host has reserved. Fully allocated at startup and never
    /// released.
    Hugetlb,
}

impl MemoryBacking {
    /// Returns the backing that `config` selects.
    pub fn from_config(config: &MemoryConfig) -> Self {
        match (config.huge_pages, config.shared) {
            (true, _) => Self::Hugetlb,
            (false, true) => Self::Shared,
            (false, false) => Self::Private,
        }
    }
}

/// Errors from creating guest memory.
#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    /// The size is out of range.
    #[error("guest memory must be {MEMORY_MIB_MIN} to {MEMORY_MIB_MAX} MiB, got {0}")]
    Size(u32),
    /// The backing memory could not be reserved.
    #[error("cannot reserve {size_mib} MiB for the guest{}", if *huge_pages { " in huge pages" } else { "" })]
    Reserve {
        /// Requested size in MiB.
        size_mib: u32,
        /// Whether huge pages were requested.
        huge_pages: bool,
        /// Underlying I/O error.
        #[source]
        err: io::Error,
    },
    /// The memory could not be mapped.
    #[error("cannot map guest memory")]
    Map(#[source] vm_memory::mmap::FromRangesError),
}

/// Returns the guest-physical RAM ranges: one below the MMIO gap and, if needed, one above it.
///
/// Pure. The ranges are sorted, disjoint, outside the gap, and total `size_mib`.
pub fn layout(size_mib: u32) -> Vec<Range<u64>> {
    let size = u64::from(size_mib) << 20;
    let mut ranges = Vec::from([Range {
        start: 0,
        end: size.min(MMIO_GAP_START),
    }]);
    if size > MMIO_GAP_START {
        ranges.push(MMIO_GAP_END..MMIO_GAP_END + (size - MMIO_GAP_START));
    }
    ranges
}

/// Creates zeroed guest memory. Host pages are allocated on first access, except with
/// [`MemoryBacking::Hugetlb`].
pub fn create(size_mib: u32, backing: MemoryBacking) -> Result<GuestMemory, MemoryError> {
    if !(MEMORY_MIB_MIN..=MEMORY_MIB_MAX).contains(&size_mib) {
        return Err(MemoryError::Size(size_mib));
    }
    match backing {
        MemoryBacking::Private => create_private(size_mib),
        MemoryBacking::Shared => create_memfd(size_mib, MemfdFlags::empty()),
        MemoryBacking::Hugetlb => create_memfd(size_mib, MemfdFlags::HUGETLB | MemfdFlags::HUGE_2MB),
    }
}

fn create_private(size_mib: u32) -> Result<GuestMemory, MemoryError> {
    let mut regions = Vec::new();
    for range in layout(size_mib) {
        let length = usize::try_from(range.end - range.start).map_err(|_| MemoryError::Size(size_mib))?;
        let mapping = private::map(length).map_err(|err| MemoryError::Reserve {
            size_mib,
            huge_pages: false,
            err,
        })?;
        if range.start == 0 {
            // Only a few pages of boot data are written here, and the kernel leaves the first MiB unused.
            private::disable_huge_pages(&mapping, private::HUGE_PAGE_SIZE);
        }
        let region = GuestRegionMmap::new(mapping, GuestAddress(range.start));
        regions.push(region.ok_or(MemoryError::Size(size_mib))?);
    }
    GuestMemory::from_regions(regions).map_err(|err| MemoryError::Map(err.into()))
}

/// Creates guest memory in one memfd. `F_SEAL_SHRINK` prevents truncation, which would turn accesses into
/// SIGBUS.
fn create_memfd(size_mib: u32, page_flags: MemfdFlags) -> Result<GuestMemory, MemoryError> {
    let reserve_error = |err: rustix::io::Errno| MemoryError::Reserve {
        size_mib,
        huge_pages: page_flags.contains(MemfdFlags::HUGETLB),
        err: err.into(),
    };
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING | page_flags;
    let file = rustix::fs::memfd_create("guest-memory", flags).map_err(reserve_error)?;
    let bytes = u64::from(size_mib) << 20;
    rustix::fs::ftruncate(&file, bytes).map_err(reserve_error)?;
    let huge = page_flags.contains(MemfdFlags::HUGETLB);
    if huge {
        // Allocate all pages now. Neither sizing the file nor mapping it without a reservation takes pages
        // from the pool, so the guest could otherwise exhaust it later and kill the process with SIGBUS.
        let allocate = || rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes);
        rustix::io::retry_on_intr(allocate).map_err(reserve_error)?;
    }
    rustix::fs::fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)
        .map_err(reserve_error)?;
    map_memfd(&File::from(file), size_mib, huge)
}

/// Maps pages of `file` copy-on-write over guest memory that has not been written yet. Each page is read on
/// first access and shared through the page cache until the guest writes to it.
///
/// The file must not be truncated while the guest runs: accessing a missing page kills the process.
///
/// # Errors
/// Fails if the range is not page-aligned within one region, if guest memory is itself file-backed, or if
/// `mmap` fails.
pub fn map_file(
    memory: &GuestMemory,
    start: GuestAddress,
    file: &File,
    file_range: &Range<u64>,
) -> io::Result<()> {
    let to_usize = |bytes: u64| usize::try_from(bytes).map_err(io::Error::other);
    let region = memory.find_region(start).ok_or(io::ErrorKind::InvalidInput)?;
    if region.file_offset().is_some() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let length = file_range.end.saturating_sub(file_range.start);
    let offset = start.raw_value() - region.start_addr().raw_value();
    private::map_file(
        region,
        (to_usize(offset)?, to_usize(length)?),
        file,
        file_range.start,
    )?;
    region.get_mmap().bitmap().add_file_range(offset..offset + length);
    Ok(())
}

/// Releases pages to the host, after which they read as zeroes. `range` is guest-physical, 4 KiB aligned and
/// within `region`.
///
/// For a shared file mapping, this affects every process that maps the file. Three kinds of memory cannot be
/// discarded:
///
/// - A private file mapping, because punching a hole would not release its pages.
/// - hugetlbfs pages, because another VM could take them, and the guest may access them again at any time.
/// - Pages mapped with [`map_file`], because they would revert to the file's contents.
///
/// # Errors
/// Fails in those cases, if the range is invalid, or if the system call fails.
pub fn discard(region: &GuestRegionMmap<PageTracker>, range: &Range<u64>) -> io::Result<()> {
    let base = region.start_addr().raw_value();
    let is_aligned = range.start.is_multiple_of(PAGE_SIZE) && range.end.is_multiple_of(PAGE_SIZE);
    if !is_aligned || range.start < base || range.end > base + region.len() || range.end <= range.start {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let (offset, length) = (range.start - base, range.end - range.start);
    let file_ranges = region.get_mmap().bitmap().file_ranges();
    let mut overlapping = file_ranges
        .iter()
        .filter(|mapped| mapped.start < offset + length && offset < mapped.end);
    match region.file_offset() {
        None if overlapping.next().is_some() => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "cannot discard pages mapped from the kernel image",
        )),
        None => {
            let to_usize = |bytes| usize::try_from(bytes).map_err(io::Error::other);
            private::discard(region, to_usize(offset)?, to_usize(length)?)
        }
        Some(_) if is_hugetlb(region) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "cannot discard reserved huge pages",
        )),
        Some(file) if region.flags() & libc::MAP_SHARED != 0 => {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(
                file.file(),
                flags,
                file.start() + offset,
                length,
            )?)
        }
        Some(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Zeroes a page-aligned range of `region`. Reserved huge pages are overwritten; other pages are discarded.
///
/// # Errors
/// For memory other than reserved huge pages, fails as [`discard`] does.
pub fn zero_range(region: &GuestRegionMmap<PageTracker>, range: &Range<u64>) -> io::Result<()> {
    if !is_hugetlb(region) {
        return discard(region, range);
    }
    let zeroes = [0; 4096];
    let mut address = range.start;
    while address < range.end {
        let offset = address
            .checked_sub(region.start_addr().raw_value())
            .ok_or(io::ErrorKind::InvalidInput)?;
        let count = usize::try_from((range.end - address).min(PAGE_SIZE)).map_err(io::Error::other)?;
        let (chunk, _) = zeroes.split_at(count);
        region
            .write_slice(chunk, MemoryRegionAddress(offset))
            .map_err(io::Error::other)?;
        address += PAGE_SIZE;
    }
    Ok(())
}

fn is_hugetlb(region: &GuestRegionMmap<PageTracker>) -> bool {
    GuestMemoryRegion::is_hugetlbfs(region) == Some(true)
}

/// Maps a memfd as guest memory. `huge` indicates that it is on hugetlbfs.
fn map_memfd(file: &File, size_mib: u32, huge: bool) -> Result<GuestMemory, MemoryError> {
    let mut offset = 0;
    let mut regions = Vec::new();
    for range in layout(size_mib) {
        let length = range.end - range.start;
        let file = file.try_clone().map_err(|err| MemoryError::Reserve {
            size_mib,
            huge_pages: huge,
            err,
        })?;
        let size = usize::try_from(length).map_err(|_| MemoryError::Size(size_mib))?;
        let mapping = MmapRegion::from_file(FileOffset::new(file, offset), size);
        let mut mapping = mapping.map_err(|err| MemoryError::Map(err.into()))?;
        mapping.set_hugetlbfs(huge);
        let region = GuestRegionMmap::new(mapping, GuestAddress(range.start));
        regions.push(region.ok_or(MemoryError::Size(size_mib))?);
        offset += length;
    }
    GuestMemory::from_regions(regions).map_err(|err| MemoryError::Map(err.into()))
}

/// Returns the guest memory size in MiB.
pub fn size_mib(memory: &GuestMemory) -> u32 {
    let bytes: u64 = memory.iter().map(vm_memory::GuestMemoryRegion::len).sum();
    u32::try_from(bytes >> 20).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn layout_is_sorted_complete_and_avoids_mmio_gap(size_mib in MEMORY_MIB_MIN..=MEMORY_MIB_MAX) {
            let ranges = layout(size_mib);
            let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
            prop_assert_eq!(bytes, u64::from(size_mib) << 20);
            let mut end = 0;
            for range in &ranges {
                prop_assert!(range.start < range.end && range.start >= end);
                prop_assert!(range.end <= MMIO_GAP_START || range.start >= MMIO_GAP_END);
                end = range.end;
            }
        }
    }

    #[test]
    fn out_of_range_sizes_are_rejected() {
        for size_mib in [0, MEMORY_MIB_MIN - 1, MEMORY_MIB_MAX + 1, u32::MAX] {
            assert!(
                matches!(create(size_mib, MemoryBacking::Private), Err(MemoryError::Size(reported)) if reported == size_mib)
            );
        }
    }

    #[test]
    fn shared_memory_file_cannot_shrink() {
        let memory = create(64, MemoryBacking::Shared).unwrap();
        let region = memory.iter().next().unwrap();
        let file = vm_memory::GuestMemoryRegion::file_offset(region).unwrap();
        assert!(file.file().set_len(0).is_err());
        assert_eq!(size_mib(&memory), 64);
    }

    #[test]
    fn private_memory_is_huge_page_aligned_and_accessible() {
        let memory = create(33, MemoryBacking::Private).unwrap();
        let region = memory.iter().next().unwrap();
        assert!((region.as_ptr() as usize).is_multiple_of(private::HUGE_PAGE_SIZE));
        let last = GuestAddress((33 << 20) - 8);
        for address in [GuestAddress(0), last] {
            assert_eq!(memory.read_obj::<u64>(address).unwrap(), 0);
            memory.write_obj(7_u64, address).unwrap();
        }
        assert_eq!(memory.read_obj::<u64>(last).unwrap(), 7);
    }

    #[test]
    fn discard_zeroes_only_the_given_pages() {
        for backing in [MemoryBacking::Private, MemoryBacking::Shared] {
            let memory = create(64, backing).unwrap();
            let region = memory.iter().next().unwrap();
            for page in 0..4_u64 {
                memory.write_obj(9_u8, GuestAddress(page << 12)).unwrap();
            }
            discard(region, &(1 << 12..3 << 12)).unwrap();
            let contents =
                [0, 1, 2, 3].map(|page: u64| memory.read_obj::<u8>(GuestAddress(page << 12)).unwrap());
            assert_eq!(contents, [9, 0, 0, 9], "{backing:?}");
            for invalid in [1 << 12..(64 << 20) + 4096, 7..4096] {
                assert!(discard(region, &invalid).is_err(), "{backing:?} {invalid:?}");
            }
            assert_eq!(memory.read_obj::<u8>(GuestAddress(0)).unwrap(), 9);
        }
    }

    #[test]
    fn partly_discarded_huge_page_stays_split_until_it_is_discarded_whole() {
        if !std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists() {
            prerequisites::skip("this host has no transparent huge pages");
            return;
        }
        let memory = create(64, MemoryBacking::Private).unwrap();
        let region = memory.iter().next().unwrap();
        let is_split = || {
            let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let [start, end] = [8 << 20, 10 << 20].map(|offset| region.as_ptr().addr() + offset);
            let rest = mappings
                .split(&format!("{start:x}-{end:x} "))
                .nth(1)
                .unwrap_or_default();
            let flags = rest.lines().find(|line| line.starts_with("VmFlags"));
            flags.is_some_and(|flags| flags.contains(" nh"))
        };
        keep_discarded(region, 6 << 20..9 << 20);
        assert!(is_split());
        keep_discarded(region, 8 << 20..10 << 20);
        assert!(!is_split());
    }

    /// Returns a file of four pages and one byte, all set to 1.
    fn file_of_ones() -> File {
        let file = File::from(rustix::fs::memfd_create("ones", MemfdFlags::CLOEXEC).unwrap());
        file.write_all_at(&vec![1; (4 << 12) + 1], 0).unwrap();
        file
    }

    #[test]
    fn mapped_file_pages_are_visible_and_not_discardable() {
        let memory = create(64, MemoryBacking::Private).unwrap();
        let region = memory.iter().next().unwrap();
        map_file(
            &memory,
            GuestAddress(2 << 12),
            &file_of_ones(),
            &(1 << 12..3 << 12),
        )
        .unwrap();
        let contents =
            || [1, 2, 3, 4].map(|page: u64| memory.read_obj::<u8>(GuestAddress(page << 12)).unwrap());
        assert_eq!(contents(), [0, 1, 1, 0]);
        memory.write_obj(7_u8, GuestAddress(3 << 12)).unwrap();
        // Discarding would restore the file's contents, but the guest may rely on zeroes.
        for overlapping in [0..3 << 12, 3 << 12..4 << 12, 3 << 12..8 << 12] {
            assert!(discard(region, &overlapping).is_err(), "{overlapping:?}");
        }
        assert_eq!(contents(), [0, 1, 7, 0]);
        for adjacent in [0..2 << 12, 4 << 12..8 << 12] {
            discard(region, &adjacent).unwrap();
        }
    }

    #[test]
    fn map_file_requires_aligned_range_in_private_memory() {
        let (memory, file) = (create(64, MemoryBacking::Private).unwrap(), file_of_ones());
        for (start, file_range) in [
            (8, 0..1 << 12),
            (0, 8..1 << 12),
            (0, 0..100),
            (0, 0..0),
            ((64 << 20) - (1 << 12), 0..2 << 12),
            (64 << 20, 0..1 << 12),
        ] {
            assert!(
                map_file(&memory, GuestAddress(start), &file, &file_range).is_err(),
                "{start} {file_range:?}"
            );
        }
        assert_eq!(memory.read_obj::<u8>(GuestAddress(0)).unwrap(), 0);
        // Mapping an unreadable file fails and leaves ordinary anonymous memory in place.
        let temp_file = tempfile::NamedTempFile::new().unwrap();
        temp_file.as_file().set_len(8 << 12).unwrap();
        let unreadable = File::options().write(true).open(temp_file.path()).unwrap();
        assert!(map_file(&memory, GuestAddress(1 << 12), &unreadable, &(0..4 << 12)).is_err());
        memory.write_obj(5_u8, GuestAddress(2 << 12)).unwrap();
        assert_eq!(memory.read_obj::<u8>(GuestAddress(2 << 12)).unwrap(), 5);
        discard(memory.iter().next().unwrap(), &(0..8 << 12)).unwrap();
        assert_eq!(memory.read_obj::<u8>(GuestAddress(2 << 12)).unwrap(), 0);
        let shared = create(64, MemoryBacking::Shared).unwrap();
        assert!(map_file(&shared, GuestAddress(0), &file, &(0..1 << 12)).is_err());
    }

    /// Returns how many MiB the host's huge page pool can provide, or 0 if there is no pool.
    fn available_huge_mib() -> u32 {
        let read_count = |name: &str| {
            let path = format!("/sys/kernel/mm/hugepages/hugepages-2048kB/{name}");
            let text = std::fs::read_to_string(path).unwrap_or_default();
            text.trim().parse::<u32>().unwrap_or(0)
        };
        2 * (read_count("free_hugepages") + read_count("nr_overcommit_hugepages"))
    }

    #[test]
    fn hugetlb_memory_fails_if_pool_is_too_small() {
        let requested = available_huge_mib() + 64;
        let error = create(requested, MemoryBacking::Hugetlb).unwrap_err();
        let expected = format!("cannot reserve {requested} MiB for the guest in huge pages");
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn hugetlb_memory_is_preallocated_and_not_discardable() {
        if available_huge_mib() < 64 {
            prerequisites::skip("this host has no huge pages");
            return;
        }
        let before = available_huge_mib();
        let memory = match create(64, MemoryBacking::Hugetlb) {
            Ok(memory) => memory,
            Err(error) => {
                prerequisites::skip(format_args!(
                    "the huge pages are taken by another process: {error}"
                ));
                return;
            }
        };
        assert!(
            available_huge_mib() < before,
            "pages should be allocated before first access"
        );
        let region = memory.iter().next().unwrap();
        memory.write_obj(9_u8, GuestAddress(0)).unwrap();
        memory.write_obj(9_u8, GuestAddress(PAGE_SIZE)).unwrap();
        assert!(discard(region, &(0..64 << 20)).is_err());
        zero_range(region, &(0..PAGE_SIZE)).unwrap();
        let contents = [0, PAGE_SIZE].map(|at| memory.read_obj::<u8>(GuestAddress(at)).unwrap());
        assert_eq!(contents, [0, 9]);
    }
}
