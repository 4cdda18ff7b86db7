//! Selects the guest pages to include in a snapshot, and copies them to and from a file.

use std::fs::File;
use std::hash::Hasher as _;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;
use vm_memory::bitmap::Bitmap as _;
use vm_memory::{Bytes, FileOffset, GuestAddress, GuestMemoryBackend, GuestMemoryRegion, GuestRegionMmap};

use crate::memory::{self, GuestMemory, PageTracker};

/// Page size in bytes.
pub const PAGE_SIZE: u64 = PAGE_BYTES as u64;
const PAGE_BYTES: usize = 4096;
/// Bytes copied at a time. Small enough that a chunk is still in the CPU cache when it is hashed.
const CHUNK_SIZE: usize = 64 << 10;

type Region = GuestRegionMmap<PageTracker>;

/// A run of contiguous guest pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRun {
    /// Guest-physical address of the first page.
    pub start: u64,
    /// Number of pages.
    pub pages: u32,
}

impl PageRun {
    /// Returns the size of the run in bytes.
    pub fn bytes(&self) -> u64 {
        u64::from(self.pages) * PAGE_SIZE
    }
}

/// Returns whether the runs are sorted, disjoint and within guest memory. If so, no page is written twice and
/// their total size is bounded.
pub fn runs_are_valid(size_mib: u32, runs: &[PageRun]) -> bool {
    let layout = memory::layout(size_mib);
    let mut end = 0;
    runs.iter().all(|run| {
        let Some(run_end) = run.start.checked_add(run.bytes()) else {
            return false;
        };
        let is_well_formed = run.start >= end && run.start % PAGE_SIZE == 0 && run.pages > 0;
        end = run_end;
        is_well_formed
            && layout
                .iter()
                .any(|range| range.start <= run.start && run_end <= range.end)
    })
}

/// Writes the pages of `runs` in order and returns their XXH64 checksum (seed 0).
///
/// The checksum only detects accidents. It need not be a signature, because the page list is not signed
/// either.
///
/// # Errors
/// Fails if a run is outside guest memory or the write fails.
pub fn write(memory: &GuestMemory, runs: &[PageRun], file: impl Write) -> io::Result<u64> {
    let mut file = BufWriter::with_capacity(CHUNK_SIZE, file);
    let mut hasher = XxHash64::with_seed(0);
    // Copy first, so that the checksum matches the written bytes even if guest memory changes.
    let mut chunk = vec![0; CHUNK_SIZE];
    for run in runs {
        let (mut address, mut remaining) = (run.start, run.bytes());
        while remaining > 0 {
            let length = usize::try_from(remaining).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE);
            let chunk = chunk.get_mut(..length).unwrap_or_default();
            memory
                .read_slice(chunk, GuestAddress(address))
                .map_err(io::Error::other)?;
            hasher.write(chunk);
            file.write_all(chunk)?;
            address += length as u64;
            remaining -= length as u64;
        }
    }
    file.flush()?;
    Ok(hasher.finish())
}

/// Zeroes the pages of `runs` and releases them to the host. The runs must satisfy [`runs_are_valid`].
pub fn zero_runs(memory: &GuestMemory, runs: &[PageRun]) -> io::Result<()> {
    for run in runs {
        let region = memory.find_region(GuestAddress(run.start));
        let region = region.ok_or(io::ErrorKind::InvalidInput)?;
        memory::zero_range(region, &(run.start..run.start + run.bytes()))?;
    }
    Ok(())
}

/// Reads the pages of `runs` into guest memory and returns the same checksum as [`write`]. The runs must
/// satisfy [`runs_are_valid`].
///
/// # Errors
/// Fails if the file ends early or the read fails.
pub fn read(memory: &GuestMemory, runs: &[PageRun], file: impl Read) -> io::Result<u64> {
    let mut file = BufReader::with_capacity(CHUNK_SIZE, file);
    let mut hasher = XxHash64::with_seed(0);
    for run in runs {
        let (mut address, mut remaining) = (run.start, run.bytes());
        while remaining > 0 {
            let buffered = match file.fill_buf() {
                Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(buffered) => buffered,
                Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
                Err(err) => return Err(err),
            };
            let length = usize::try_from(remaining)
                .unwrap_or(usize::MAX)
                .min(buffered.len());
            let chunk = buffered.get(..length).unwrap_or_default();
            memory
                .write_slice(chunk, GuestAddress(address))
                .map_err(io::Error::other)?;
            hasher.write(chunk);
            file.consume(length);
            address += length as u64;
            remaining -= length as u64;
        }
    }
    Ok(hasher.finish())
}

/// Pages classified by content.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClassifiedPages {
    /// Pages with at least one non-zero byte.
    pub data: Vec<PageRun>,
    /// Pages that are entirely zero.
    pub zeroes: Vec<PageRun>,
}

/// Returns all non-zero pages. `page_map` is this process's `/proc/self/pagemap`.
///
/// Pages that were never accessed are not read, because that would allocate them on the host.
pub fn non_zero_pages(memory: &GuestMemory, page_map: &File) -> io::Result<Vec<PageRun>> {
    let mut runs = Vec::new();
    for region in memory.iter() {
        collect_data_pages(memory, region, 0..region.len(), page_map, &mut runs)?;
    }
    Ok(runs)
}

/// Splits dirty pages into data pages and zero pages. Pages that the guest freed and released to the host are
/// zero. They are about as common as data pages, and need no space in the file.
///
/// `dirty_runs` must come from [`take_dirty_pages`]: sorted, with each run inside one region.
pub fn classify_pages(
    memory: &GuestMemory,
    dirty_runs: &[PageRun],
    page_map: &File,
) -> io::Result<ClassifiedPages> {
    let mut classified = ClassifiedPages::default();
    for run in dirty_runs {
        let region = memory.find_region(GuestAddress(run.start));
        let region = region.ok_or(io::ErrorKind::InvalidInput)?;
        let offset = run.start - region.start_addr().0;
        let mut data = Vec::new();
        collect_data_pages(memory, region, offset..offset + run.bytes(), page_map, &mut data)?;
        let mut cursor = run.start;
        for run in &data {
            push_run(&mut classified.zeroes, cursor, (run.start - cursor) / PAGE_SIZE);
            push_run(&mut classified.data, run.start, u64::from(run.pages));
            cursor = run.start + run.bytes();
        }
        push_run(
            &mut classified.zeroes,
            cursor,
            (run.start + run.bytes() - cursor) / PAGE_SIZE,
        );
    }
    Ok(classified)
}

/// Appends the non-zero pages in `range`, a page-aligned range of offsets in `region`.
///
/// Source: the kernel's `Documentation/admin-guide/mm/pagemap.rst`; lseek(2), `SEEK_DATA` and `SEEK_HOLE`,
/// which memfds support.
fn collect_data_pages(
    memory: &GuestMemory,
    region: &Region,
    range: Range<u64>,
    page_map: &File,
    runs: &mut Vec<PageRun>,
) -> io::Result<()> {
    let mut populated = Vec::new();
    match region.file_offset() {
        Some(file) => collect_populated_shared(region, file, range, &mut populated)?,
        None => collect_populated_private(region, range, page_map, &mut populated)?,
    }
    for run in populated {
        collect_non_zero(memory, run, runs)?;
    }
    Ok(())
}

/// Appends the populated pages of a file-backed region. Other processes may share its pages, so the file is
/// queried instead of this process's page map.
fn collect_populated_shared(
    region: &Region,
    file: &FileOffset,
    range: Range<u64>,
    runs: &mut Vec<PageRun>,
) -> io::Result<()> {
    let (mut offset, end) = (file.start() + range.start, file.start() + range.end);
    while offset < end {
        let data = match rustix::fs::seek(file.file(), rustix::fs::SeekFrom::Data(offset)) {
            Ok(data) if data < end => data,
            // No more data in the range.
            Ok(_) | Err(rustix::io::Errno::NXIO) => break,
            Err(err) => return Err(err.into()),
        };
        let hole = rustix::fs::seek(file.file(), rustix::fs::SeekFrom::Hole(data))?.min(end);
        let start = region.start_addr().0 + (data - file.start());
        push_run(runs, start, (hole - data).div_ceil(PAGE_SIZE));
        offset = hole;
    }
    Ok(())
}

/// Appends the pages of a private region that are resident or swapped out. Pages mapped from a file always
/// count, even if they were never accessed.
fn collect_populated_private(
    region: &Region,
    part: Range<u64>,
    page_map: &File,
    runs: &mut Vec<PageRun>,
) -> io::Result<()> {
    const PM_PRESENT: u64 = 1 << 63;
    const PM_SWAPPED: u64 = 1 << 62;
    const ENTRY_SIZE: usize = size_of::<u64>();
    let file_ranges = region.get_mmap().bitmap().file_ranges();
    let first_page = region.as_ptr() as u64 / PAGE_SIZE;
    let end_page = part.end / PAGE_SIZE;
    let mut entries = [0; 512 * ENTRY_SIZE];
    let mut page = part.start / PAGE_SIZE;
    while page < end_page {
        let remaining = usize::try_from(end_page - page).unwrap_or(usize::MAX);
        let bytes = entries.len().min(remaining.saturating_mul(ENTRY_SIZE));
        let part = entries.get_mut(..bytes).unwrap_or_default();
        page_map.read_exact_at(part, (first_page + page) * ENTRY_SIZE as u64)?;
        for entry in part.as_chunks::<ENTRY_SIZE>().0 {
            let is_file_backed = || {
                file_ranges
                    .iter()
                    .any(|mapped| mapped.contains(&(page * PAGE_SIZE)))
            };
            if u64::from_ne_bytes(*entry) & (PM_PRESENT | PM_SWAPPED) != 0 || is_file_backed() {
                push_run(runs, region.start_addr().0 + page * PAGE_SIZE, 1);
            }
            page += 1;
        }
    }
    Ok(())
}

/// Appends the non-zero pages of `run`. Touching one byte populates an entire huge page, most of which stays
/// zero, like the fresh memory that a restore starts with.
fn collect_non_zero(memory: &GuestMemory, run: PageRun, runs: &mut Vec<PageRun>) -> io::Result<()> {
    let mut content = [0_u8; PAGE_BYTES];
    for page in 0..u64::from(run.pages) {
        let address = run.start + page * PAGE_SIZE;
        memory
            .read_slice(&mut content, GuestAddress(address))
            .map_err(io::Error::other)?;
        if content != [0; PAGE_BYTES] {
            push_run(runs, address, 1);
        }
    }
    Ok(())
}

/// Returns the pages written since the last call, and clears the device bitmap. `logs` holds KVM's dirty log
/// of vCPU writes for each region, with one bit per page.
pub fn take_dirty_pages(memory: &GuestMemory, logs: &[Vec<u64>]) -> Vec<PageRun> {
    let mut runs = Vec::new();
    for (region, log) in memory.iter().zip(logs) {
        for page in 0..region.len() / PAGE_SIZE {
            let by_vcpu = log
                .get((page / 64) as usize)
                .is_some_and(|word| word >> (page % 64) & 1 == 1);
            let by_device =
                usize::try_from(page * PAGE_SIZE).is_ok_and(|offset| region.bitmap().dirty_at(offset));
            if by_vcpu || by_device {
                push_run(&mut runs, region.start_addr().0 + page * PAGE_SIZE, 1);
            }
        }
        reset_dirty_bitmap(region);
    }
    runs
}

/// Clears the device dirty bitmap of every region.
pub fn reset_dirty_bitmaps(memory: &GuestMemory) {
    memory.iter().for_each(reset_dirty_bitmap);
}

fn reset_dirty_bitmap(region: &Region) {
    region.get_mmap().bitmap().reset_dirty();
}

fn push_run(runs: &mut Vec<PageRun>, start: u64, pages: u64) {
    let mut start = start;
    let mut pages = pages;
    if pages == 0 {
        return;
    }
    if let Some(last) = runs.last_mut()
        && last.start + last.bytes() == start
        && let Some(joined) = u32::try_from(pages)
            .ok()
            .and_then(|pages| last.pages.checked_add(pages))
    {
        last.pages = joined;
        return;
    }
    while pages > 0 {
        let count = u32::try_from(pages).unwrap_or(u32::MAX);
        runs.push(PageRun { start, pages: count });
        start += u64::from(count) * PAGE_SIZE;
        pages -= u64::from(count);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn page_map() -> File {
        File::open("/proc/self/pagemap").unwrap()
    }

    #[test]
    fn unaccessed_file_backed_pages_are_included() {
        let file = File::from(rustix::fs::memfd_create("file", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
        file.set_len(4 * PAGE_SIZE).unwrap();
        file.write_all_at(&[5; 2 * PAGE_BYTES], PAGE_SIZE).unwrap();
        let memory = memory::create(64, memory::MemoryBacking::Private).unwrap();
        memory::map_file(&memory, GuestAddress(9 * PAGE_SIZE), &file, &(0..4 * PAGE_SIZE)).unwrap();
        let runs = non_zero_pages(&memory, &page_map()).unwrap();
        let start = 10 * PAGE_SIZE;
        assert_eq!(
            runs,
            [PageRun { start, pages: 2 }],
            "the file's zero pages should be omitted"
        );
    }

    #[test]
    fn non_zero_pages_are_found_for_each_backing() {
        for backing in [memory::MemoryBacking::Private, memory::MemoryBacking::Shared] {
            let memory = memory::create(64, backing).unwrap();
            for page in [0, 1, 2, 700, 701] {
                memory
                    .write_obj(1_u8, GuestAddress(page * PAGE_SIZE + 9))
                    .unwrap();
            }
            memory.write_obj(0_u8, GuestAddress(701 * PAGE_SIZE + 9)).unwrap();
            let runs = non_zero_pages(&memory, &page_map()).unwrap();
            let expected = [(0, 3), (700, 1)].map(|(page, pages)| PageRun {
                start: page * PAGE_SIZE,
                pages,
            });
            assert_eq!(runs, expected, "{backing:?}");
        }
    }

    #[test]
    fn device_and_vcpu_writes_are_reported_once() {
        let memory = memory::create(64, memory::MemoryBacking::Shared).unwrap();
        reset_dirty_bitmaps(&memory);
        memory.write_obj(1_u8, GuestAddress(5 * PAGE_SIZE)).unwrap();
        let mut log = vec![0_u64; 64 * 256 / 64];
        log[0] = 1 << 6;
        let runs = take_dirty_pages(&memory, &[log.clone()]);
        assert_eq!(
            runs,
            [PageRun {
                start: 5 * PAGE_SIZE,
                pages: 2
            }]
        );
        log[0] = 0;
        assert_eq!(take_dirty_pages(&memory, &[log]), []);
    }

    #[test]
    fn zero_pages_are_classified_without_allocating_them() {
        for backing in [memory::MemoryBacking::Private, memory::MemoryBacking::Shared] {
            let memory = memory::create(64, backing).unwrap();
            let run = |start: u64, pages| PageRun {
                start: start * PAGE_SIZE,
                pages,
            };
            for page in [10, 12, 13] {
                memory.write_obj(1_u8, GuestAddress(page * PAGE_SIZE)).unwrap();
            }
            memory.write_obj(0_u8, GuestAddress(13 * PAGE_SIZE)).unwrap();
            // No page of the second run was ever accessed.
            let classified = classify_pages(&memory, &[run(9, 8), run(5000, 50)], &page_map()).unwrap();
            let expected = ClassifiedPages {
                data: vec![run(10, 1), run(12, 1)],
                zeroes: vec![run(9, 1), run(11, 1), run(13, 4), run(5000, 50)],
            };
            assert_eq!(classified, expected, "{backing:?}");
            let mut populated = Vec::new();
            for region in memory.iter() {
                let all = 0..region.len();
                match region.file_offset() {
                    Some(file) => collect_populated_shared(region, file, all, &mut populated).unwrap(),
                    None => collect_populated_private(region, all, &page_map(), &mut populated).unwrap(),
                }
            }
            let is_populated = |page: u64| {
                populated
                    .iter()
                    .any(|run| (run.start..run.start + run.bytes()).contains(&(page * PAGE_SIZE)))
            };
            assert!(
                is_populated(10) && !is_populated(5020),
                "{backing:?}: {populated:?}"
            );
        }
    }

    #[test]
    fn unsorted_or_out_of_range_runs_are_rejected() {
        let run = |start: u64, pages| PageRun {
            start: start * PAGE_SIZE,
            pages,
        };
        assert!(runs_are_valid(64, &[run(0, 1), run(1, 1), run(16383, 1)]));
        for invalid in [
            vec![run(2, 2), run(3, 1)],
            vec![run(16383, 2)],
            vec![run(0, 0)],
            vec![PageRun { start: 1, pages: 1 }],
            vec![PageRun {
                start: !(PAGE_SIZE - 1),
                pages: u32::MAX,
            }],
        ] {
            assert!(!runs_are_valid(64, &invalid), "{invalid:?}");
        }
    }

    /// A reader that returns odd-sized chunks, as a pipe may, and is interrupted before each.
    struct InterruptedReader<'a>(&'a [u8], bool);

    impl Read for InterruptedReader<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            self.1 = !self.1;
            if self.1 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let length = buf.len().min(1001);
            self.0.read(&mut buf[..length])
        }
    }

    #[test]
    fn checksum_is_independent_of_chunking() {
        let memory = memory::create(64, memory::MemoryBacking::Shared).unwrap();
        let run = |start: u64, pages| PageRun {
            start: start * PAGE_SIZE,
            pages,
        };
        // The second run is longer than one chunk and not a multiple of the chunk size.
        let runs = [run(3, 1), run(100, 33), run(900, 2)];
        for page in 0..1000_u64 {
            memory
                .write_obj(page * 0x9e37_79b9, GuestAddress(page * PAGE_SIZE))
                .unwrap();
        }
        let mut file = Vec::new();
        let checksum = write(&memory, &runs, &mut file).unwrap();
        assert_eq!(checksum, XxHash64::oneshot(0, &file));
        assert_eq!(file.len(), 36 * PAGE_BYTES);
        let copy = memory::create(64, memory::MemoryBacking::Shared).unwrap();
        assert_eq!(
            read(&copy, &runs, InterruptedReader(&file, false)).unwrap(),
            checksum
        );
        for page in [3, 100, 132, 901_u64] {
            let address = GuestAddress(page * PAGE_SIZE);
            let (copied, original) = (copy.read_obj::<u64>(address), memory.read_obj::<u64>(address));
            assert_eq!(copied.unwrap(), original.unwrap(), "{page}");
        }
        let error = read(&copy, &runs, &file[..file.len() - 1]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    proptest! {
        #[test]
        fn pages_round_trip_through_file(pages in proptest::collection::btree_map(0_u64..16384, 1_u8.., 1..40)) {
            let memory = memory::create(64, memory::MemoryBacking::Shared).unwrap();
            for (page, value) in &pages {
                memory.write_slice(&[*value; 4096], GuestAddress(page * PAGE_SIZE)).unwrap();
            }
            let runs = non_zero_pages(&memory, &page_map()).unwrap();
            prop_assert!(runs_are_valid(64, &runs));
            let mut file = tempfile::tempfile().unwrap();
            let checksum = write(&memory, &runs, &mut file).unwrap();
            std::io::Seek::rewind(&mut file).unwrap();
            let copy = memory::create(64, memory::MemoryBacking::Shared).unwrap();
            prop_assert_eq!(read(&copy, &runs, &mut file).unwrap(), checksum);
            for (page, value) in &pages {
                prop_assert_eq!(copy.read_obj::<u8>(GuestAddress(page * PAGE_SIZE + 77)).unwrap(), *value);
            }
        }
    }
}
