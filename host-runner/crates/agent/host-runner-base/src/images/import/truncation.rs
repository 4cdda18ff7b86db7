//! Detects truncated disk files by comparing their length with the offsets in their own metadata.
//!
//! QEMU reads zeroes beyond the end of a file, so an incomplete download converts without an error into a
//! disk that fails much later. VHDX is the exception: QEMU checks it. Malformed metadata is left for
//! `qemu-img` to reject.

use std::collections::BTreeSet;

use super::ImportError;
use super::error::invalid_input;
use super::file_slice::FileSlice;
use super::formats::{ContainerFormat, DetectedFormat};
use crate::sys::partition_table::{
    GPT_HEADER_BYTES, GPT_HEADER_OFFSET, GptHeader, MBR_PROTECTIVE, SECTOR_BYTES, parse_mbr,
};

/// Limits the size of an allocation table read into memory. Equals QEMU's limit for a qcow2 L1 table.
const TABLE_BYTES_MAX: u64 = 32 << 20;

/// Rejects a file that is shorter than its metadata requires.
pub(super) fn check(slice: &FileSlice, format: DetectedFormat) -> Result<(), ImportError> {
    let checker = TruncationChecker { slice };
    let checked = match format {
        DetectedFormat::Disk(ContainerFormat::Raw) => {
            checker.check_partitions().and_then(|()| checker.check_ext4())
        }
        DetectedFormat::Cd => checker.check_iso9660().and_then(|()| checker.check_partitions()),
        DetectedFormat::Disk(ContainerFormat::Qcow2) => checker.check_qcow2(),
        DetectedFormat::Disk(ContainerFormat::Qcow) => checker.check_qcow(),
        DetectedFormat::Disk(ContainerFormat::Qed) => checker.check_qed(),
        DetectedFormat::Disk(ContainerFormat::Vdi) => checker.check_vdi(),
        DetectedFormat::Disk(ContainerFormat::Vhd) => checker.check_vhd(),
        DetectedFormat::Disk(ContainerFormat::Vmdk) => checker.check_vmdk(),
        DetectedFormat::Disk(ContainerFormat::Parallels) => checker.check_parallels(),
        _ => Ok(()),
    };
    let missing = match checked {
        Ok(()) => return Ok(()),
        Err(TruncationError::Unreadable(error)) => return Err(error),
        Err(TruncationError::TooShort(bytes)) => {
            format!("it has {} bytes and needs at least {bytes}", slice.length())
        }
        Err(TruncationError::NoFooter) => "its footer is missing".to_owned(),
    };
    let remedy = match format {
        DetectedFormat::Disk(ContainerFormat::Raw) | DetectedFormat::Cd => {
            "download it again; if it was shortened on purpose, import it with --format raw"
        }
        _ => "download it again; if it is one of several chunks, join them first with `cat`",
    };
    Err(invalid_input(
        slice.name(),
        format!("truncated: {missing}"),
        remedy,
    ))
}

enum TruncationError {
    TooShort(u64),
    NoFooter,
    Unreadable(ImportError),
}

impl From<ImportError> for TruncationError {
    fn from(error: ImportError) -> Self {
        Self::Unreadable(error)
    }
}

/// Returns the little-endian number in `bytes[at..at + width]`, or zero if that is out of range.
fn le(bytes: &[u8], at: usize, width: usize) -> u64 {
    let field = bytes.get(at..at + width).unwrap_or_default();
    field
        .iter()
        .rev()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The big-endian counterpart of [`le`].
fn be(bytes: &[u8], at: usize, width: usize) -> u64 {
    let field = bytes.get(at..at + width).unwrap_or_default();
    field
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

struct TruncationChecker<'a> {
    slice: &'a FileSlice,
}

impl TruncationChecker<'_> {
    fn require(&self, offset: u64, length: u64) -> Result<(), TruncationError> {
        let end = offset.saturating_add(length);
        if end > self.slice.length() {
            return Err(TruncationError::TooShort(end));
        }
        Ok(())
    }

    fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, TruncationError> {
        self.require(offset, length)?;
        let length = usize::try_from(length.min(TABLE_BYTES_MAX)).unwrap_or_default();
        Ok(self.slice.read_vec(offset, length)?)
    }

    /// Checks MBR and GPT partitions. The backup GPT is not required: images are often trimmed after their
    /// last partition.
    fn check_partitions(&self) -> Result<(), TruncationError> {
        let entries = parse_mbr(&self.slice.read_vec(0, 512)?).unwrap_or_default();
        // A boot sector without a table has code or text in its place.
        if entries.iter().any(|entry| !matches!(entry.status, 0 | 0x80)) {
            return Ok(());
        }
        entries.iter().try_for_each(|entry| match entry.kind {
            0 => Ok(()),
            MBR_PROTECTIVE => self.check_gpt(),
            _ => self.require(entry.start, entry.length),
        })
    }

    fn check_gpt(&self) -> Result<(), TruncationError> {
        let Some(gpt) = GptHeader::parse(&self.slice.read_vec(GPT_HEADER_OFFSET, GPT_HEADER_BYTES)?) else {
            return Ok(());
        };
        let entries = gpt.parse_entries(&self.read(gpt.table_offset, gpt.table_bytes as u64)?);
        entries.iter().try_for_each(|entry| self.require(0, entry.end))
    }

    /// Checks a root file system without a partition table, as used with a separate kernel.
    fn check_ext4(&self) -> Result<(), TruncationError> {
        let superblock = self.slice.read_vec(1024, 64)?;
        let block_shift = le(&superblock, 24, 4);
        if le(&superblock, 56, 2) != 0xef53 || block_shift > 6 {
            return Ok(());
        }
        self.require(0, le(&superblock, 4, 4) * (1024 << block_shift))
    }

    /// Source: ECMA-119, "Primary Volume Descriptor".
    fn check_iso9660(&self) -> Result<(), TruncationError> {
        let descriptor = self.slice.read_vec(16 * 2048, 132)?;
        if !descriptor.starts_with(b"\x01CD001") {
            return Ok(());
        }
        self.require(0, le(&descriptor, 80, 4) * le(&descriptor, 128, 2))
    }

    /// Source: QEMU's `docs/interop/qcow2.txt`, "Cluster mapping".
    fn check_qcow2(&self) -> Result<(), TruncationError> {
        const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
        const COMPRESSED: u64 = 1 << 62;
        const READS_AS_ZERO: u64 = 1;
        const EXTERNAL_DATA: u64 = 1 << 2;
        const SUBCLUSTERS: u64 = 1 << 4;
        let header = self.slice.read_vec(0, 80)?;
        let (cluster_bits, size) = (be(&header, 20, 4), be(&header, 24, 8));
        let features = if be(&header, 4, 4) >= 3 {
            be(&header, 72, 8)
        } else {
            0
        };
        if !(9..=21).contains(&cluster_bits) || features & EXTERNAL_DATA != 0 {
            return Ok(());
        }
        let (cluster, has_subclusters) = (1_u64 << cluster_bits, features & SUBCLUSTERS != 0);
        let entry_bytes: u8 = if has_subclusters { 16 } else { 8 };
        let l1 = self.read(be(&header, 40, 8), be(&header, 36, 4) * 8)?;
        // Reading each table once bounds the work by the size of the file.
        let mut visited = BTreeSet::new();
        for (l1_index, l1_entry) in (0_u64..).zip(l1.chunks(8)) {
            let table = be(l1_entry, 0, 8) & OFFSET_MASK;
            if table == 0 || !table.is_multiple_of(cluster) || !visited.insert(table) {
                continue;
            }
            let first_cluster = l1_index * (cluster / u64::from(entry_bytes));
            for (index, l2_entry) in
                (first_cluster..).zip(self.read(table, cluster)?.chunks(entry_bytes.into()))
            {
                let entry = be(l2_entry, 0, 8);
                if entry & COMPRESSED != 0 {
                    let offset_bits = 62 - (cluster_bits - 8);
                    let first_sector = (entry & ((1 << offset_bits) - 1)) / SECTOR_BYTES;
                    let more_sectors = (entry & (COMPRESSED - 1)) >> offset_bits;
                    self.require((first_sector + more_sectors) * SECTOR_BYTES, 1)?;
                } else if entry & OFFSET_MASK != 0 && entry & READS_AS_ZERO == 0 {
                    let stored = if has_subclusters {
                        (64 - u64::from(be(l2_entry, 12, 4).leading_zeros())) * (cluster / 32)
                    } else {
                        cluster
                    };
                    let within_disk = size.saturating_sub(index.saturating_mul(cluster));
                    if stored.min(within_disk) > 0 {
                        self.require(entry & OFFSET_MASK, stored.min(within_disk))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the highest offset in the L2 tables of a qcow or QED disk. `decode` converts a table entry to
    /// an offset.
    fn last_cluster(
        &self,
        l1: &[u8],
        table_bytes: u64,
        decode: impl Fn(&[u8]) -> u64,
    ) -> Result<u64, TruncationError> {
        let tables: BTreeSet<u64> = l1.chunks(8).map(&decode).filter(|table| *table != 0).collect();
        // Real tables do not overlap, so together they fit in the file. That bounds the work.
        self.require(0, table_bytes.saturating_mul(tables.len() as u64))?;
        tables.into_iter().try_fold(0, |last, table| {
            Ok(self
                .read(table, table_bytes)?
                .chunks(8)
                .map(&decode)
                .fold(last, u64::max))
        })
    }

    /// Skips compressed clusters, which fail to decompress if truncated. Source: the header in QEMU's
    /// `block/qcow.c`.
    fn check_qcow(&self) -> Result<(), TruncationError> {
        const COMPRESSED: u64 = 1 << 63;
        let header = self.slice.read_vec(0, 48)?;
        let (cluster_bits, l2_bits) = (be(&header, 32, 1), be(&header, 33, 1));
        if !(9..=16).contains(&cluster_bits) || !(6..=13).contains(&l2_bits) {
            return Ok(());
        }
        let tables = be(&header, 24, 8).div_ceil(1 << (cluster_bits + l2_bits));
        let l1 = self.read(be(&header, 40, 8), tables * 8)?;
        let offset = |entry: &[u8]| {
            Some(be(entry, 0, 8))
                .filter(|entry| entry & COMPRESSED == 0)
                .unwrap_or(0)
        };
        match self.last_cluster(&l1, 8 << l2_bits, offset)? {
            0 => Ok(()),
            last => self.require(last, 1 << cluster_bits),
        }
    }

    /// Source: QEMU's `docs/interop/qed_spec.txt`.
    fn check_qed(&self) -> Result<(), TruncationError> {
        const ZERO_CLUSTER: u64 = 1;
        let header = self.slice.read_vec(0, 56)?;
        let cluster = le(&header, 4, 4);
        let table_bytes = cluster * le(&header, 8, 4);
        let l1 = self.read(le(&header, 40, 8), table_bytes)?;
        match self.last_cluster(&l1, table_bytes, |entry| le(entry, 0, 8))? {
            0 | ZERO_CLUSTER => Ok(()),
            last => self.require(last, cluster),
        }
    }

    /// Source: the header in QEMU's `block/vdi.c`.
    fn check_vdi(&self) -> Result<(), TruncationError> {
        const DISCARDED: u64 = 0xffff_fffe;
        let header = self.slice.read_vec(0, 0x188)?;
        let (data, size, block_bytes) = (
            le(&header, 0x158, 4),
            le(&header, 0x170, 8),
            le(&header, 0x178, 4),
        );
        let map = self.read(le(&header, 0x154, 4), le(&header, 0x180, 4) * 4)?;
        let blocks = (0_u64..).zip(map.chunks(4).map(|entry| le(entry, 0, 4)));
        blocks
            .filter(|(_, block)| *block < DISCARDED)
            .try_for_each(|(index, block)| {
                let within_disk = size.saturating_sub(index * block_bytes);
                self.require(
                    data.saturating_add(block * block_bytes),
                    block_bytes.min(within_disk),
                )
            })
    }

    /// Every VHD ends with a footer, which Virtual PC before 2004 wrote one byte short.
    fn check_vhd(&self) -> Result<(), TruncationError> {
        let tail = self
            .slice
            .read_vec(self.slice.length().saturating_sub(SECTOR_BYTES), 9)?;
        if tail.starts_with(b"conectix") || tail.ends_with(b"conectix") {
            return Ok(());
        }
        Err(TruncationError::NoFooter)
    }

    /// Source: VMware, "Virtual Disk Format 5.0", "Hosted Sparse Extents" and "Stream-Optimized Compressed Sparse Extents".
    fn check_vmdk(&self) -> Result<(), TruncationError> {
        const DIRECTORY_IN_FOOTER: u64 = u64::MAX;
        const COMPRESSED: u64 = 1 << 16;
        const ZEROED_GRAIN: u64 = 1;
        const GRAIN_MARKER_BYTES: u64 = 12;
        let header = self.slice.read_vec(0, 80)?;
        let (capacity, grain, table_entries) = (le(&header, 12, 8), le(&header, 20, 8), le(&header, 44, 4));
        if !header.starts_with(b"KDMV")
            || !(1..=1 << 21).contains(&grain)
            || !(1..=512).contains(&table_entries)
        {
            return Ok(());
        }
        let directory = le(&header, 56, 8);
        if directory == DIRECTORY_IN_FOOTER {
            let footer = self
                .slice
                .read_vec(self.slice.length().saturating_sub(2 * SECTOR_BYTES), 4)?;
            return if footer == b"KDMV" {
                Ok(())
            } else {
                Err(TruncationError::NoFooter)
            };
        }
        let tables = capacity.div_ceil(grain * table_entries);
        let directory = self.read(directory.saturating_mul(SECTOR_BYTES), tables.saturating_mul(4))?;
        let tables: BTreeSet<u64> = directory.chunks(4).map(|entry| le(entry, 0, 4)).collect();
        let mut last_grain = 0;
        for table in tables.into_iter().filter(|table| *table != 0) {
            let table = self.read(table * SECTOR_BYTES, table_entries * 4)?;
            last_grain = table
                .chunks(4)
                .map(|entry| le(entry, 0, 4))
                .fold(last_grain, u64::max);
        }
        if last_grain <= ZEROED_GRAIN {
            return Ok(());
        }
        let stored = if le(&header, 8, 4) & COMPRESSED != 0 {
            GRAIN_MARKER_BYTES + le(&self.read(last_grain * SECTOR_BYTES, GRAIN_MARKER_BYTES)?, 8, 4)
        } else if capacity.is_multiple_of(grain) {
            grain * SECTOR_BYTES
        } else {
            capacity % grain * SECTOR_BYTES
        };
        self.require(last_grain * SECTOR_BYTES, stored)
    }

    /// Source: QEMU's `docs/interop/parallels.txt`.
    fn check_parallels(&self) -> Result<(), TruncationError> {
        let header = self.slice.read_vec(0, 64)?;
        let cluster = le(&header, 28, 4) * SECTOR_BYTES;
        let unit = if header.starts_with(b"WithouFreSpacExt") {
            cluster
        } else {
            SECTOR_BYTES
        };
        let table = self.read(64, le(&header, 32, 4) * 4)?;
        match table.chunks(4).map(|entry| le(entry, 0, 4)).max() {
            Some(last @ 1..) => self.require(last.saturating_mul(unit), cluster),
            _ => Ok(()),
        }
    }
}
