//! Finds the committed changes in an ext4 journal (JBD2), for a reader of metadata.
//!
//! Such a reader can skip two parts of a recovery. A revoked block is journaled again before it is next used for
//! metadata. And only a block that starts with the journal's magic number is escaped, which metadata does not.

use std::collections::HashMap;
use std::io;

use super::fields::{Fields as _, block_number, unreadable};

const MAGIC: u32 = 0xc03b_3998;
const HEADER_BYTES: usize = 12;
const DESCRIPTOR_BLOCK: u32 = 1;
const COMMIT_BLOCK: u32 = 2;
const REVOCATION_BLOCK: u32 = 5;

const INCOMPAT_REVOKE: u32 = 0x1;
const INCOMPAT_64BIT: u32 = 0x2;
const INCOMPAT_CSUM_V3: u32 = 0x10;

const TAG_SAME_UUID: u32 = 0x2;
const TAG_LAST: u32 = 0x8;
const UUID_BYTES: usize = 16;

/// The largest journal that `mke2fs` creates by default. Bounds the memory for the result.
const BLOCKS_MAX: u32 = 262_144;

/// Returns the file system's blocks that committed transactions have changed, each with the position of its newest
/// copy in the journal. `read` returns the journal's block at a position.
pub fn committed_blocks(read: impl Fn(u32) -> io::Result<Vec<u8>>) -> io::Result<HashMap<u64, u32>> {
    let superblock = read(0)?;
    let end = superblock.be32(0x10)?;
    let first = superblock.be32(0x14)?;
    let mut sequence = superblock.be32(0x18)?;
    let start = superblock.be32(0x1c)?;
    let features = superblock.be32(0x28)?;

    let unknown_features = features & !(INCOMPAT_REVOKE | INCOMPAT_64BIT | INCOMPAT_CSUM_V3);
    let is_supported = superblock.be32(0)? == MAGIC && unknown_features == 0 && end.max(start) <= BLOCKS_MAX;
    if !is_supported {
        return Err(unreadable("an unsupported journal"));
    }

    let mut committed = HashMap::new();
    if start == 0 {
        return Ok(committed);
    }

    // The log is a ring. It ends at the first block that does not belong to the expected transaction.
    let mut ring = (start..end).chain(first..start);
    let mut transaction = Vec::new();
    while let Some(position) = ring.next() {
        let block = read(position)?;
        if block.be32(0)? != MAGIC || block.be32(8)? != sequence {
            break;
        }

        match block.be32(4)? {
            DESCRIPTOR_BLOCK => {
                transaction.extend(tagged_blocks(&block, features)?.into_iter().zip(&mut ring));
            }
            COMMIT_BLOCK => {
                committed.extend(transaction.drain(..));
                sequence = sequence.wrapping_add(1);
            }
            REVOCATION_BLOCK => {}
            _ => break,
        }
    }
    Ok(committed)
}

/// Returns the file system's blocks whose copies follow a descriptor block, in order.
fn tagged_blocks(descriptor: &[u8], features: u32) -> io::Result<Vec<u64>> {
    let is_64_bit = features & INCOMPAT_64BIT != 0;
    let has_checksums = features & INCOMPAT_CSUM_V3 != 0;
    let tag_bytes = match (has_checksums, is_64_bit) {
        (true, _) => 16,
        (false, true) => 12,
        (false, false) => 8,
    };

    let mut blocks = Vec::new();
    let mut offset = HEADER_BYTES;
    loop {
        let tag = descriptor.field(offset, tag_bytes)?;
        let high = if is_64_bit { tag.be32(8)? } else { 0 };
        blocks.push(block_number(high, tag.be32(0)?));

        let flags = tag.be32(4)?;
        if flags & TAG_LAST != 0 {
            return Ok(blocks);
        }
        offset += tag_bytes;
        if flags & TAG_SAME_UUID == 0 {
            offset += UUID_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_committed_copy_wins_across_the_end_of_the_ring() {
        let descriptor = |sequence| vec![MAGIC, DESCRIPTOR_BLOCK, sequence, 77, TAG_LAST];
        let commit = |sequence| vec![MAGIC, COMMIT_BLOCK, sequence];
        let copy = Vec::new;
        let journal = [
            vec![MAGIC, 4, 0, 1024, 10, 1, 20, 6, 0, 0, 0],
            copy(),
            commit(21),
            descriptor(22),
            copy(),
            // Left from the ring's previous round, so transaction 22 is incomplete.
            commit(19),
            descriptor(20),
            copy(),
            commit(20),
            descriptor(21),
        ];

        let read = |position: u32| {
            Ok(journal[position as usize]
                .iter()
                .flat_map(|word| word.to_be_bytes())
                .collect())
        };
        assert_eq!(committed_blocks(read).unwrap(), [(77, 1)].into());
    }
}
