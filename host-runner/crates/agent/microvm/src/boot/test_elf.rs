//! Builds ELF kernel images for tests.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{MemfdFlags, memfd_create};

/// A `PT_LOAD` segment.
#[derive(Debug, Clone, Copy)]
pub struct Segment {
    /// Permissions: `PF_X` is 1, `PF_W` is 2, `PF_R` is 4.
    pub flags: u32,
    /// File offset in bytes.
    pub offset: u64,
    /// Load address.
    pub address: u64,
    /// Size in bytes.
    pub size: u64,
}

/// An ELF section.
#[derive(Debug, Clone, Copy)]
pub struct Section {
    /// Section name.
    pub name: &'static str,
    /// Attributes: `SHF_WRITE` is 1, `SHF_ALLOC` is 2, `SHF_EXECINSTR` is 4.
    pub flags: u64,
    /// File offset in bytes.
    pub offset: u64,
    /// Size in bytes.
    pub size: u64,
}

/// File offset of the note that holds the PVH entry point.
const NOTE_OFFSET: u64 = 0x8000;
/// File offsets of the section name table and the section header table.
const NAMES_OFFSET: u64 = 0x10000;
const SECTION_HEADERS_OFFSET: u64 = 0x40000;

/// Builds an ELF kernel in a memfd, which supports holes. Everything except the headers is a hole. The PVH
/// entry point is the start of the first segment. All segments must start at a file offset of at least 1 MiB.
///
/// Source: the ELF-64 object file format.
pub fn build(segments: &[Segment], sections: &[Section]) -> File {
    let file = File::from(memfd_create("kernel", MemfdFlags::CLOEXEC).unwrap());
    let entry = segments.first().unwrap().address;
    let ends = segments.iter().map(|segment| segment.offset + segment.size);
    file.set_len(ends.max().unwrap()).unwrap();
    // The section table starts with a null section. The name table comes last.
    let count = |number: usize| u16::try_from(number).unwrap().to_le_bytes();
    let elf_header = [
        b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x3e\0\x01\0\0\0",
        &entry.to_le_bytes()[..],
        &64_u64.to_le_bytes(),
        &SECTION_HEADERS_OFFSET.to_le_bytes(),
        &[0, 0, 0, 0, 64, 0, 56, 0],
        &count(segments.len() + 1),
        &64_u16.to_le_bytes(),
        &count(sections.len() + 2),
        &count(sections.len() + 1),
    ];
    let mut program_headers: Vec<u8> = segments
        .iter()
        .flat_map(|segment| program_header(1, segment))
        .collect();
    let note = Segment {
        flags: 4,
        offset: NOTE_OFFSET,
        address: 0,
        size: 24,
    };
    program_headers.extend(program_header(4, &note));
    let write = |bytes: &[u8], at| file.write_all_at(bytes, at).unwrap();
    write(&[elf_header.concat(), program_headers].concat(), 0);
    // Xen note of type 18: the PVH entry point.
    let note = [
        &[4, 0, 0, 0, 8, 0, 0, 0, 18, 0, 0, 0][..],
        b"Xen\0",
        &entry.to_le_bytes(),
    ];
    write(&note.concat(), NOTE_OFFSET);
    let mut names = vec![0];
    let mut table = vec![0; 64];
    for section in sections {
        table.extend(section_header(1, names.len(), section));
        names.extend_from_slice(section.name.as_bytes());
        names.push(0);
    }
    let name_table = Section {
        name: "",
        flags: 0,
        offset: NAMES_OFFSET,
        size: names.len() as u64,
    };
    table.extend(section_header(3, 0, &name_table));
    write(&names, NAMES_OFFSET);
    write(&table, SECTION_HEADERS_OFFSET);
    file
}

/// Encodes a program header. `kind` is 1 for `PT_LOAD` or 4 for `PT_NOTE`.
fn program_header(kind: u32, segment: &Segment) -> Vec<u8> {
    let Segment {
        flags,
        offset,
        address,
        size,
    } = *segment;
    let rest = [offset, address, address, size, size, 4096].map(u64::to_le_bytes);
    [&kind.to_le_bytes()[..], &flags.to_le_bytes(), &rest.concat()].concat()
}

/// Encodes a section header. `kind` is 1 for `SHT_PROGBITS` or 3 for `SHT_STRTAB`.
fn section_header(kind: u32, name: usize, section: &Section) -> Vec<u8> {
    let rest = [section.flags, 0, section.offset, section.size, 0, 1, 0].map(u64::to_le_bytes);
    let name = u32::try_from(name).unwrap().to_le_bytes();
    [&name[..], &kind.to_le_bytes(), &rest.concat()].concat()
}
