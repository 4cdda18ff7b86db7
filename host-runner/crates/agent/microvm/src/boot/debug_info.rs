//! Finds the debug sections of an ELF kernel, so that guests can share them through the host page cache.

use std::fs::File;
use std::ops::Range;

use object::elf::{FileHeader64, PT_LOAD, ProgramHeader64, SHF_ALLOC, SHF_EXECINSTR, SHF_WRITE, SHT_NOBITS};
use object::read::ReadCache;
use object::read::elf::{FileHeader, ProgramHeader as _, SectionHeader as _};
use object::{Endianness, ReadRef};

const PAGE_SIZE: u64 = 4096;
/// Smallest extent worth a separate mapping. A mapping prevents huge pages around it, and each of its pages
/// faults in individually.
const EXTENT_BYTES_MIN: u64 = 1 << 20;
/// Debug sections of an x86-64 kernel: type information (BTF) and stack unwind tables (ORC).
///
/// Shared pages are a cache side channel: one guest can detect which of them another has read. These sections
/// are safe to share because lookups in them do not depend on secrets. `.rodata` contains cipher tables and
/// must not be shared.
const DEBUG_SECTIONS: [&[u8]; 4] = [b".BTF", b".BTF_ids", b".orc_unwind", b".orc_unwind_ip"];
/// Files with more segments or sections are not inspected. A kernel has about 5 segments and 40 sections.
const SEGMENTS_MAX: u16 = 64;
const SECTIONS_MAX: u16 = 1024;
/// Maximum number of extents returned. A kernel has two.
const EXTENTS_MAX: usize = 16;

/// A page-aligned, read-only range of the kernel image and its load address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DebugExtent {
    /// Byte range in the file.
    pub file: Range<u64>,
    /// Guest-physical load address.
    pub address: u64,
}

/// Finds the large read-only extents of debug information in an ELF kernel. They make up a quarter of the
/// file, and a guest reads little of them.
///
/// The extents are sorted, disjoint and within the file. A malformed or non-ELF file has none; rejecting it
/// is left to the loader.
///
/// Sources: the ELF-64 object file format; the kernel's `Documentation/bpf/btf.rst` and
/// `Documentation/arch/x86/orc-unwinder.rst`.
pub(super) fn find_extents(file: &File) -> Vec<DebugExtent> {
    let Ok(length) = file.metadata().map(|metadata| metadata.len()) else {
        return Vec::new();
    };
    let file = ReadCache::new(file);
    let mut extents = parse_extents(&file).unwrap_or_default();
    extents.retain(|extent| extent.file.end <= length);
    extents.truncate(EXTENTS_MAX);
    extents
}

/// Returns the extents of all loadable segments, or `None` if the file is malformed.
fn parse_extents<'data>(file: impl ReadRef<'data>) -> Option<Vec<DebugExtent>> {
    let header = FileHeader64::<Endianness>::parse(file).ok()?;
    let endian = header.endian().ok()?;
    let count = header.e_shnum(endian);
    if count == 0 || count > SECTIONS_MAX || header.e_phnum(endian) > SEGMENTS_MAX {
        return None;
    }
    let sections = header.sections(endian, file).ok()?;
    let mut extents = Vec::new();
    let mut previous_end = 0;
    for segment in load_segments(header.program_headers(endian, file).ok()?, endian) {
        let start = segment.p_offset(endian);
        let end = start.checked_add(segment.p_filesz(endian))?;
        if start < previous_end {
            // Overlapping segments would give part of the file two load addresses.
            return None;
        }
        previous_end = end;
        let mut segment_extents = Vec::new();
        for section in sections.iter() {
            let from = section.sh_offset(endian);
            let to = from.checked_add(section.sh_size(endian))?;
            let flags = section.sh_flags(endian);
            let read_only = flags.contains(SHF_ALLOC)
                && !flags.intersects(SHF_WRITE | SHF_EXECINSTR)
                && section.sh_type(endian) != SHT_NOBITS;
            let name = sections.section_name(endian, section).ok()?;
            if read_only && DEBUG_SECTIONS.contains(&name) && start <= from && to <= end {
                segment_extents.push(DebugExtent {
                    file: from..to,
                    address: segment.p_paddr(endian).checked_add(from - start)?,
                });
            }
        }
        extents.extend(merge(segment_extents));
    }
    Some(extents)
}

/// Returns the `PT_LOAD` segments, sorted by file offset.
fn load_segments(
    segments: &[ProgramHeader64<Endianness>],
    endian: Endianness,
) -> Vec<&ProgramHeader64<Endianness>> {
    let mut loaded: Vec<_> = segments
        .iter()
        .filter(|segment| segment.p_type(endian) == PT_LOAD)
        .collect();
    loaded.sort_by_key(|segment| segment.p_offset(endian));
    loaded
}

/// Merges adjacent sections of one segment, trims the results to page boundaries and drops those that are too
/// small.
fn merge(mut sections: Vec<DebugExtent>) -> Vec<DebugExtent> {
    sections.sort_by_key(|extent| extent.file.start);
    let mut merged: Vec<DebugExtent> = Vec::new();
    for next in sections {
        match merged.last_mut() {
            // The gap is only alignment padding.
            Some(last) if next.file.start < last.file.end.saturating_add(PAGE_SIZE) => {
                last.file.end = last.file.end.max(next.file.end);
            }
            _ => merged.push(next),
        }
    }
    let mut aligned: Vec<DebugExtent> = merged.iter().filter_map(DebugExtent::trim_to_pages).collect();
    aligned.retain(|extent| extent.file.end - extent.file.start >= EXTENT_BYTES_MIN);
    aligned
}

impl DebugExtent {
    /// Trims the extent to page boundaries. Returns `None` if no page remains, or if the file offset and load
    /// address are aligned differently.
    fn trim_to_pages(&self) -> Option<Self> {
        let start = self.file.start.checked_next_multiple_of(PAGE_SIZE)?;
        let end = self.file.end / PAGE_SIZE * PAGE_SIZE;
        let address = self.address.checked_add(start - self.file.start)?;
        (start < end && address.is_multiple_of(PAGE_SIZE)).then_some(Self {
            file: start..end,
            address,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_elf::{self, Section, Segment};
    use super::*;

    const MIB: u64 = 1 << 20;
    const ALLOC: u64 = SHF_ALLOC.0;

    /// Creates a segment that loads 15 MiB above its file offset.
    fn segment(offset: u64, size: u64) -> Segment {
        Segment {
            flags: 5,
            offset,
            address: offset + 15 * MIB,
            size,
        }
    }

    fn section(name: &'static str, offset: u64, size: u64) -> Section {
        Section {
            name,
            flags: ALLOC,
            offset,
            size,
        }
    }

    fn extents_of(file: &File) -> Vec<(Range<u64>, u64)> {
        let extents = find_extents(file).into_iter();
        extents.map(|extent| (extent.file, extent.address)).collect()
    }

    #[test]
    fn finds_only_debug_sections() {
        let file = test_elf::build(
            &[segment(MIB, 16 * MIB)],
            &[
                section(".text", MIB, 2 * MIB),
                section(".rodata", 3 * MIB, 2 * MIB),
                section(".BTF", 5 * MIB, 2 * MIB),
                section(".orc_unwind_ip", 9 * MIB, MIB),
                section(".orc_unwind", 10 * MIB, 2 * MIB),
                section(".BTF.of_another", 13 * MIB, 2 * MIB),
            ],
        );
        assert_eq!(
            extents_of(&file),
            [(5 * MIB..7 * MIB, 20 * MIB), (9 * MIB..12 * MIB, 24 * MIB)]
        );
    }

    #[test]
    fn skips_writable_executable_and_unloaded_sections() {
        for flags in [0, ALLOC | SHF_WRITE.0, ALLOC | SHF_EXECINSTR.0] {
            let btf = Section {
                flags,
                ..section(".BTF", MIB, 2 * MIB)
            };
            assert_eq!(
                extents_of(&test_elf::build(&[segment(MIB, 4 * MIB)], &[btf])),
                [],
                "{flags}"
            );
        }
        let outside_segment = [
            section(".BTF", 6 * MIB, 2 * MIB),
            section(".orc_unwind", 4 * MIB, 2 * MIB),
        ];
        assert_eq!(
            extents_of(&test_elf::build(&[segment(MIB, 4 * MIB)], &outside_segment)),
            []
        );
    }

    #[test]
    fn merges_adjacent_sections_and_trims_to_pages() {
        let file = test_elf::build(
            &[segment(MIB, 8 * MIB)],
            &[
                section(".BTF", MIB + 100, MIB),
                section(".BTF_ids", 2 * MIB + 164, MIB),
                section(".orc_unwind", 5 * MIB, MIB - 4096),
            ],
        );
        assert_eq!(extents_of(&file), [(MIB + 4096..3 * MIB, 16 * MIB + 4096)]);
    }

    #[test]
    fn skips_misaligned_and_overlapping_segments() {
        let btf = section(".BTF", MIB, 2 * MIB);
        let misaligned = Segment {
            address: 16 * MIB + 512,
            ..segment(MIB, 4 * MIB)
        };
        assert_eq!(
            extents_of(&test_elf::build(&[misaligned], &[btf])),
            [],
            "the file offset and load address are aligned differently"
        );
        let overlapping = [segment(MIB, 4 * MIB), segment(4 * MIB, 4 * MIB)];
        assert_eq!(
            extents_of(&test_elf::build(&overlapping, &[btf])),
            [],
            "the segments overlap in the file"
        );
        let disjoint = [segment(8 * MIB, 4 * MIB), segment(MIB, 4 * MIB)];
        let file = test_elf::build(&disjoint, &[section(".orc_unwind", 9 * MIB, 2 * MIB), btf]);
        assert_eq!(
            extents_of(&file),
            [(MIB..3 * MIB, 16 * MIB), (9 * MIB..11 * MIB, 24 * MIB)]
        );
    }

    #[test]
    fn truncated_file_has_no_extents() {
        let file = test_elf::build(&[segment(MIB, 8 * MIB)], &[section(".BTF", MIB, 4 * MIB)]);
        assert_eq!(extents_of(&file), [(MIB..5 * MIB, 16 * MIB)]);
        for length in [5 * MIB - 1, 40, 0] {
            file.set_len(length).unwrap();
            assert_eq!(extents_of(&file), [], "{length}");
        }
    }

    #[test]
    fn segment_section_and_extent_counts_are_bounded() {
        let many = vec![section(".BTF", MIB, MIB); usize::from(SECTIONS_MAX)];
        assert_eq!(extents_of(&test_elf::build(&[segment(MIB, MIB)], &many)), []);
        let count_extents = |numbers: Range<u64>| {
            let segments: Vec<_> = numbers.clone().map(|number| segment(number * MIB, MIB)).collect();
            let sections: Vec<_> = numbers.map(|number| section(".BTF", number * MIB, MIB)).collect();
            extents_of(&test_elf::build(&segments, &sections)).len()
        };
        assert_eq!(
            (count_extents(1..11), count_extents(1..41), count_extents(1..81)),
            (10, EXTENTS_MAX, 0)
        );
    }
}
