//! Sanity check of qcow2 refcounts, run before an image is opened for writing.
//!
//! imago trusts the refcounts. If they mark the image's own metadata clusters as free, it reuses those for
//! guest data. If the first refcount block is missing, it loops forever trying to allocate one.
//!
//! Source: QEMU, `docs/interop/qcow2.txt`.

use std::io;

use imago::StorageExt as _;
use imago::file::File as Storage;

use super::error::Qcow2Error;
use super::qcow2_header::Qcow2Header;

/// Valid cluster sizes: 512 bytes to 2 MiB.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 9..=21;
/// A refcount is 1 to 64 bits wide.
const REFCOUNT_ORDER_MAX: u32 = 6;

/// The first refcount block, which covers at least the first 64 clusters.
struct RefcountBlock<'a> {
    storage: &'a Storage,
    cluster_bits: u32,
    /// Log2 of the refcount width in bits.
    order: u32,
    /// File offset of the block.
    block_offset: u64,
}

/// Checks that the header, the refcount table, the first refcount block and the L1 table have non-zero
/// refcounts.
pub fn check(storage: &Storage) -> Result<(), Qcow2Error> {
    let header = Qcow2Header::read(storage)?;
    let (cluster_bits, order) = (header.cluster_bits(), header.refcount_order());
    if !header.has_magic() || !CLUSTER_BITS.contains(&cluster_bits) || order > REFCOUNT_ORDER_MAX {
        // Let imago report the invalid header.
        return Ok(());
    }
    let (l1_offset, table_offset) = (header.l1_table_offset(), header.refcount_table_offset());
    if header.refcount_table_clusters() == 0 {
        return Err(Qcow2Error::CorruptRefcounts);
    }
    let mut entry = [0; 8];
    storage
        .read(entry.as_mut_slice(), table_offset)
        .map_err(Qcow2Error::InvalidImage)?;
    // The low 9 bits are reserved.
    let block_offset = u64::from_be_bytes(entry) & !0x1ff;
    if block_offset == 0 {
        return Err(Qcow2Error::CorruptRefcounts);
    }
    let refcounts = RefcountBlock {
        storage,
        cluster_bits,
        order,
        block_offset,
    };
    for position in [0, table_offset, block_offset, l1_offset] {
        if !refcounts
            .is_referenced(position)
            .map_err(Qcow2Error::InvalidImage)?
        {
            return Err(Qcow2Error::CorruptRefcounts);
        }
    }
    Ok(())
}

impl RefcountBlock<'_> {
    /// Returns whether the cluster at `offset` has a non-zero refcount. Clusters outside this block are
    /// assumed to have one.
    fn is_referenced(&self, offset: u64) -> io::Result<bool> {
        let cluster = offset >> self.cluster_bits;
        if cluster >= (8 << self.cluster_bits) >> self.order {
            return Ok(true);
        }
        // Bit position within the block; less than the number of bits in a cluster.
        let bit = cluster << self.order;
        let mut bytes = [0; 8];
        let width = usize::try_from((1_u64 << self.order).div_ceil(8)).map_err(io::Error::other)?;
        let position = self
            .block_offset
            .checked_add(bit / 8)
            .ok_or(io::ErrorKind::InvalidData)?;
        if let Some(bytes) = bytes.get_mut(..width) {
            self.storage.read(bytes, position)?;
        }
        if self.order >= 3 {
            return Ok(bytes.iter().any(|byte| *byte != 0));
        }
        let mask = (1_u16 << (1 << self.order)) - 1;
        Ok(u16::from(bytes[0]) >> (bit % 8) & mask != 0)
    }
}
