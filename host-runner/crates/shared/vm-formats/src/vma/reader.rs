//! Reads an archive in one pass, holding one extent (under 4 MiB) at a time.

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::ops::Range;

use super::clusters::ClusterSet;
use super::error::VmaError;
use super::header::Header;
use super::layout::{self, BLOCK_BYTES, CLUSTER_BYTES, field};

/// Bounds the memory for clusters that arrive out of order, as those do that a running guest overwrites.
const CLUSTER_RANGES_MAX: usize = 4 << 20;

/// Streaming reader of an uncompressed VMA archive.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    header: Header,
    seen: BTreeMap<u8, ClusterSet>,
    /// The data of the current extent.
    blocks: Vec<u8>,
    /// The runs in `blocks` that have not been returned yet.
    pending: VecDeque<PendingRun>,
}

/// Consecutive bytes of a device. Bytes that no run covers are zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run<'a> {
    /// The device's [`id`](super::Device::id).
    pub device: u8,
    /// Byte offset within the device.
    pub offset: u64,
    /// The bytes, which end within the device.
    pub data: &'a [u8],
}

#[derive(Debug)]
struct PendingRun {
    device: u8,
    offset: u64,
    bytes: Range<usize>,
}

/// One cluster of an extent.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// One bit for each stored block.
    mask: u16,
    device: u8,
    cluster: u32,
}

impl<R: Read> Reader<R> {
    /// Reads and verifies the header, and nothing more.
    pub fn new(mut input: R) -> Result<Self, VmaError> {
        Ok(Self {
            header: Header::read(&mut input)?,
            input,
            seen: BTreeMap::new(),
            blocks: Vec::new(),
            pending: VecDeque::new(),
        })
    }

    /// Returns the archive's header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the next stored bytes of any device, or `None` once every device is complete. Runs never
    /// overlap. Saved memory is skipped.
    pub fn next_run(&mut self) -> Result<Option<Run<'_>>, VmaError> {
        loop {
            if let Some(PendingRun {
                device,
                offset,
                bytes,
            }) = self.pending.pop_front()
            {
                let data = &self.blocks[bytes];
                return Ok(Some(Run { device, offset, data }));
            }
            let mut extent = Vec::with_capacity(layout::EXTENT_HEADER_BYTES);
            self.input
                .by_ref()
                .take(layout::EXTENT_HEADER_BYTES as u64)
                .read_to_end(&mut extent)?;
            match extent.len() {
                0 if self.is_complete() => return Ok(None),
                layout::EXTENT_HEADER_BYTES => self.read_extent(&extent)?,
                _ => return Err(VmaError::Truncated),
            }
        }
    }

    /// The format has no end marker, but lists every cluster, even one that is all zeros.
    fn is_complete(&self) -> bool {
        self.header
            .devices
            .iter()
            .filter(|device| !device.is_memory())
            .all(|device| {
                let count = device.size_bytes.div_ceil(CLUSTER_BYTES as u64);
                self.seen
                    .get(&device.id)
                    .is_some_and(|seen| seen.is_complete(count))
            })
    }

    fn read_extent(&mut self, extent: &[u8]) -> Result<(), VmaError> {
        if !extent.starts_with(&layout::EXTENT_MAGIC)
            || !layout::has_valid_checksum(extent, layout::EXTENT_SUM_AT)
        {
            return Err(VmaError::Damaged("an extent's checksum is wrong"));
        }
        if field::<16>(extent, layout::UUID_AT) != self.header.uuid {
            return Err(VmaError::Damaged("an extent belongs to another backup"));
        }
        let entries: Vec<Entry> = (0..layout::EXTENT_ENTRY_COUNT)
            .map(|index| {
                Entry::parse(field(
                    extent,
                    layout::EXTENT_ENTRIES_AT + index * layout::EXTENT_ENTRY_BYTES,
                ))
            })
            .filter(|entry| entry.device != 0)
            .collect();
        let block_count: usize = entries.iter().map(|entry| entry.block_count()).sum();
        if block_count != usize::from(u16::from_be_bytes(field(extent, layout::EXTENT_BLOCK_COUNT_AT))) {
            return Err(VmaError::Damaged("an extent's size does not match its clusters"));
        }
        self.blocks.resize(block_count * BLOCK_BYTES, 0);
        self.input.read_exact(&mut self.blocks)?;
        let mut position = 0;
        for entry in entries {
            self.queue_cluster(entry, position)?;
            position += entry.block_count() * BLOCK_BYTES;
        }
        if self.seen.values().map(ClusterSet::range_count).sum::<usize>() > CLUSTER_RANGES_MAX {
            return Err(VmaError::Damaged("too many clusters are out of order"));
        }
        Ok(())
    }

    /// Queues the blocks of a cluster, which start at `position` in the extent's data.
    fn queue_cluster(&mut self, entry: Entry, mut position: usize) -> Result<(), VmaError> {
        let device = self
            .header
            .devices
            .iter()
            .find(|device| device.id == entry.device);
        let device = device.ok_or(VmaError::Damaged("an extent refers to an unknown device"))?;
        if device.is_memory() {
            return Ok(());
        }
        let start = u64::from(entry.cluster) * CLUSTER_BYTES as u64;
        if start >= device.size_bytes {
            return Err(VmaError::Damaged("a cluster is beyond the end of its device"));
        }
        if !self.seen.entry(device.id).or_default().insert(entry.cluster) {
            return Err(VmaError::Damaged("a cluster is stored twice"));
        }
        for block in (0..layout::BLOCKS_PER_CLUSTER).filter(|block| entry.mask & (1_u16 << *block) != 0) {
            let offset = start + (block * BLOCK_BYTES) as u64;
            let remaining = usize::try_from(device.size_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
            let bytes = position..position + remaining.min(BLOCK_BYTES);
            position += BLOCK_BYTES;
            match self.pending.back_mut() {
                _ if bytes.is_empty() => {}
                Some(last)
                    if last.device == device.id
                        && last.bytes.end == bytes.start
                        && last.offset + last.bytes.len() as u64 == offset =>
                {
                    last.bytes.end = bytes.end;
                }
                _ => self.pending.push_back(PendingRun {
                    device: device.id,
                    offset,
                    bytes,
                }),
            }
        }
        Ok(())
    }
}

impl Entry {
    fn parse(bytes: [u8; layout::EXTENT_ENTRY_BYTES]) -> Self {
        let [mask_high, mask_low, _, device, cluster @ ..] = bytes;
        Self {
            mask: u16::from_be_bytes([mask_high, mask_low]),
            device,
            cluster: u32::from_be_bytes(cluster),
        }
    }

    fn block_count(self) -> usize {
        self.mask.count_ones() as usize
    }
}
