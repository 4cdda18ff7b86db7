//! Parses MBR and GPT partition tables. Source: UEFI 2.10, sections 5.2.1 and 5.3.
//!
//! The bytes come from untrusted disks, so sizes are bounded and offsets saturate. The caller does the
//! reading and decides what a short disk means.

pub const SECTOR_BYTES: u64 = 512;
/// MBR partition type that indicates a GPT.
pub const MBR_PROTECTIVE: u8 = 0xee;
pub const GPT_HEADER_OFFSET: u64 = SECTOR_BYTES;
pub const GPT_HEADER_BYTES: usize = 92;
/// Maximum number of GPT entries examined; tables usually have 128.
const GPT_ENTRIES_MAX: usize = 1024;

/// One of the four slots of an MBR. Offsets and lengths are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MbrEntry {
    /// 0x80 for the boot partition, otherwise 0.
    pub status: u8,
    /// The partition type; 0 for an unused slot.
    pub kind: u8,
    pub start: u64,
    pub length: u64,
}

/// Returns the slots of the MBR in a disk's first sector, or `None` if it lacks the boot signature.
pub fn parse_mbr(sector: &[u8]) -> Option<Vec<MbrEntry>> {
    if field(sector, 510)? != [0x55, 0xaa] {
        return None;
    }
    let parse = |entry: &[u8]| {
        Some(MbrEntry {
            status: *entry.first()?,
            kind: *entry.get(4)?,
            start: u64::from(u32::from_le_bytes(field(entry, 8)?)) * SECTOR_BYTES,
            length: u64::from(u32::from_le_bytes(field(entry, 12)?)) * SECTOR_BYTES,
        })
    };
    sector.get(446..510)?.chunks(16).map(parse).collect()
}

/// The location of a GPT's entry table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GptHeader {
    pub table_offset: u64,
    /// At most 4 MiB.
    pub table_bytes: usize,
    entry_bytes: usize,
}

/// A GPT partition. Offsets are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GptEntry {
    /// The type GUID, in on-disk byte order.
    pub kind: [u8; 16],
    pub start: u64,
    /// The offset just past the last sector.
    pub end: u64,
    pub attributes: u64,
}

impl GptHeader {
    /// Parses the bytes at [`GPT_HEADER_OFFSET`]. Returns `None` unless they are a plausible header.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let size_at = |offset| usize::try_from(u32::from_le_bytes(field(header, offset)?)).ok();
        let (count, entry_bytes) = (size_at(80)?.min(GPT_ENTRIES_MAX), size_at(84)?);
        if !header.starts_with(b"EFI PART") || !(128..=4096).contains(&entry_bytes) {
            return None;
        }
        Some(Self {
            table_offset: lba_offset(header, 72)?,
            table_bytes: count * entry_bytes,
            entry_bytes,
        })
    }

    /// Returns the used entries in `table`, which may be cut short.
    pub fn parse_entries(&self, table: &[u8]) -> Vec<GptEntry> {
        let parse = |entry: &[u8]| {
            Some(GptEntry {
                kind: field(entry, 0).filter(|kind| *kind != [0_u8; 16])?,
                start: lba_offset(entry, 32)?,
                end: lba_offset(entry, 40)?.saturating_add(SECTOR_BYTES),
                attributes: u64::from_le_bytes(field(entry, 48)?),
            })
        };
        table.chunks(self.entry_bytes).filter_map(parse).collect()
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Reads a 64-bit sector number and converts it to a byte offset.
fn lba_offset(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(field(bytes, offset)?).saturating_mul(SECTOR_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(fill: u8, entry_bytes: u32) -> [u8; GPT_HEADER_BYTES] {
        let mut header = [fill; GPT_HEADER_BYTES];
        header[..8].copy_from_slice(b"EFI PART");
        header[84..88].copy_from_slice(&entry_bytes.to_le_bytes());
        header
    }

    #[test]
    fn mbr_needs_its_signature() {
        let mut sector = [0; 512];
        (sector[462], sector[466], sector[470], sector[474]) = (0x80, 0x83, 2, 3);
        assert_eq!(parse_mbr(&sector), None);
        (sector[510], sector[511]) = (0x55, 0xaa);
        let expected = MbrEntry {
            status: 0x80,
            kind: 0x83,
            start: 1024,
            length: 1536,
        };
        assert_eq!(parse_mbr(&sector).unwrap()[1], expected);
        assert_eq!(parse_mbr(&sector[..511]), None);
    }

    #[test]
    fn gpt_skips_unused_and_incomplete_entries() {
        let mut header = header(0, 128);
        (header[72], header[80]) = (2, 3);
        let gpt = GptHeader::parse(&header).unwrap();
        assert_eq!((gpt.table_offset, gpt.table_bytes), (1024, 384));
        let mut table = [0; 300];
        table[128..144].fill(7);
        (table[160], table[168], table[176], table[256]) = (4, 5, 1, 9);
        let expected = GptEntry {
            kind: [7; 16],
            start: 2048,
            end: 3072,
            attributes: 1,
        };
        assert_eq!(gpt.parse_entries(&table), [expected]);
    }

    #[test]
    fn extreme_gpt_values_are_bounded() {
        for entry_bytes in [0, 127, 4097, u32::MAX] {
            assert_eq!(GptHeader::parse(&header(0xff, entry_bytes)), None);
        }
        let gpt = GptHeader::parse(&header(0xff, 4096)).unwrap();
        assert_eq!((gpt.table_offset, gpt.table_bytes), (u64::MAX, 4 << 20));
        assert_eq!(gpt.parse_entries(&[0xff; 128])[0].end, u64::MAX);
    }
}
