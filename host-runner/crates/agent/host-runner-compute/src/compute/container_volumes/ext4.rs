//! Lists directories of the ext4 file system on a container's disk.
//!
//! The `ext4-view` crate cannot: it refuses the `meta_bg` layout, which the kernel switches to when it grows such a
//! disk, and the 32-bit journal, which has the latest changes after a forced stop.
//!
//! The guest controls every byte. So all offsets are checked, no allocation follows a size on the disk, and
//! [`STEPS_MAX`] ends cycles. Checksums are not verified. The format is described in the kernel's
//! `Documentation/filesystems/ext4`.

use std::cell::Cell;
use std::collections::HashMap;
use std::io;

use super::fields::{Fields as _, block_number, unreadable};
use super::journal;

pub const ROOT_INODE: u32 = 2;

/// Limit on the blocks and directory entries that are read from one file system.
const STEPS_MAX: u32 = 200_000;

const SUPERBLOCK_OFFSET: u64 = 1024;
const SUPERBLOCK_BYTES: usize = 1024;
const SUPERBLOCK_MAGIC: u16 = 0xef53;
/// Blocks have at most 4 KiB.
const LOG_BLOCK_SIZE_MAX: u32 = 2;
const INCOMPAT_FILETYPE: u32 = 0x2;
const INCOMPAT_RECOVER: u32 = 0x4;
const INCOMPAT_META_BG: u32 = 0x10;
const INCOMPAT_EXTENTS: u32 = 0x40;
const INCOMPAT_64BIT: u32 = 0x80;
const INCOMPAT_FLEX_BG: u32 = 0x200;
const INCOMPAT_CSUM_SEED: u32 = 0x2000;
const INCOMPAT_REQUIRED: u32 = INCOMPAT_FILETYPE | INCOMPAT_EXTENTS;
const INCOMPAT_OPTIONAL: u32 =
    INCOMPAT_RECOVER | INCOMPAT_META_BG | INCOMPAT_64BIT | INCOMPAT_FLEX_BG | INCOMPAT_CSUM_SEED;

const EXTENT_MAGIC: u16 = 0xf30a;
/// Size of the header and of each entry in a node of an extent tree.
const EXTENT_BYTES: usize = 12;
const ENTRY_HEADER_BYTES: usize = 8;
const FILE_TYPE_DIRECTORY: u8 = 2;

/// Fills a buffer from an offset of the disk.
pub type ReadAt<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<()>;

pub struct DirectoryEntry {
    pub name: String,
    pub inode: u32,
    pub is_directory: bool,
}

struct Inode {
    size: u64,
    extent_root: Vec<u8>,
}

struct Superblock {
    block_bytes: u16,
    first_data_block: u64,
    blocks_per_group: u64,
    inodes_per_group: u64,
    inode_bytes: u64,
    is_64_bit: bool,
    first_meta_group: Option<u64>,
    /// The journal's inode, unless the file system was unmounted cleanly.
    pending_journal: Option<u32>,
}

impl Superblock {
    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let log_block_size = bytes.le32(0x18)?;
        let features = bytes.le32(0x60)?;
        let has = |feature: u32| features & feature != 0;

        let has_usual_descriptors = !has(INCOMPAT_64BIT) || bytes.le16(0xfe)? == 64;
        let has_known_features = features & !INCOMPAT_OPTIONAL == INCOMPAT_REQUIRED;
        let is_supported =
            has_usual_descriptors && has_known_features && log_block_size <= LOG_BLOCK_SIZE_MAX;
        if !is_supported {
            return Err(unreadable("unsupported features"));
        }

        Ok(Self {
            block_bytes: 1024 << log_block_size,
            first_data_block: bytes.le32(0x14)?.into(),
            blocks_per_group: bytes.le32(0x20)?.into(),
            inodes_per_group: bytes.le32(0x28)?.into(),
            inode_bytes: bytes.le16(0x58)?.into(),
            is_64_bit: has(INCOMPAT_64BIT),
            first_meta_group: has(INCOMPAT_META_BG).then_some(bytes.le32(0x104)?.into()),
            pending_journal: has(INCOMPAT_RECOVER).then_some(bytes.le32(0xe0)?),
        })
    }

    /// Returns the block that has a group's descriptor, and the offset in it.
    fn locate_descriptor(&self, group: u64) -> (u64, u64) {
        let descriptor_bytes = if self.is_64_bit { 64 } else { 32 };
        let per_block = u64::from(self.block_bytes) / descriptor_bytes;
        let meta_group = group / per_block;

        let block = match self.first_meta_group {
            // At the start of the meta group. Its first group has an even number, and so no copy of the superblock.
            Some(first) if meta_group >= first.max(1) => meta_group * per_block * self.blocks_per_group,
            // In the table after the superblock.
            _ => 1 + meta_group,
        };
        (
            self.first_data_block + block,
            group % per_block * descriptor_bytes,
        )
    }
}

/// A file system as the guest would see it after recovering its journal.
pub struct FileSystem<'a> {
    read_at: ReadAt<'a>,
    superblock: Superblock,
    /// The blocks that have a newer copy in the journal, each with the block of that copy.
    journaled: HashMap<u64, u64>,
    steps: Cell<u32>,
}

impl<'a> FileSystem<'a> {
    /// Returns `None` if the disk has no ext4 file system.
    pub fn open(read_at: ReadAt<'a>) -> io::Result<Option<Self>> {
        let mut bytes = [0; SUPERBLOCK_BYTES];
        read_at(&mut bytes, SUPERBLOCK_OFFSET)?;
        if bytes.le16(0x38)? != SUPERBLOCK_MAGIC {
            return Ok(None);
        }

        let mut this = Self {
            read_at,
            superblock: Superblock::parse(&bytes)?,
            journaled: HashMap::new(),
            steps: Cell::new(0),
        };

        if let Some(inode) = this.superblock.pending_journal {
            this.journaled = this.read_journal(inode)?;
            // The journal may have grown the file system.
            this.superblock = Superblock::parse(&this.read(0, SUPERBLOCK_OFFSET)?)?;
        }
        Ok(Some(this))
    }

    /// Returns the first entry of a directory that `is_wanted` accepts, skipping `.` and `..`.
    pub fn find_entry(
        &self,
        directory: u32,
        mut is_wanted: impl FnMut(&DirectoryEntry) -> bool,
    ) -> io::Result<Option<DirectoryEntry>> {
        let inode = self.inode(directory)?;

        // The nodes of a directory's index look like unused entries, so a linear scan works with it too.
        for position in 0..inode.size / u64::from(self.superblock.block_bytes) {
            let block = self.read(self.block_of(&inode, position)?, 0)?;
            let mut offset = 0;

            while offset < block.len() {
                self.count_step()?;
                let record = block.field(offset, block.le16(offset + 4)?.into())?;
                offset += record.len();

                let [name_length, file_type] = record.array(6)?;
                let entry = DirectoryEntry {
                    name: String::from_utf8_lossy(record.field(ENTRY_HEADER_BYTES, name_length.into())?)
                        .into_owned(),
                    inode: record.le32(0)?,
                    is_directory: file_type == FILE_TYPE_DIRECTORY,
                };
                let is_child = entry.inode != 0 && !matches!(entry.name.as_str(), "." | "..");
                if is_child && is_wanted(&entry) {
                    return Ok(Some(entry));
                }
            }
        }
        Ok(None)
    }

    fn read_journal(&self, inode: u32) -> io::Result<HashMap<u64, u64>> {
        let inode = self.inode(inode)?;
        let locate = |position: u32| self.block_of(&inode, position.into());

        journal::committed_blocks(|position| self.read(locate(position)?, 0))?
            .into_iter()
            .map(|(block, position)| Ok((block, locate(position)?)))
            .collect()
    }

    fn inode(&self, number: u32) -> io::Result<Inode> {
        let superblock = &self.superblock;
        if number == 0 || superblock.inodes_per_group == 0 {
            return Err(unreadable("an invalid inode number"));
        }
        let group = u64::from(number - 1) / superblock.inodes_per_group;
        let index = u64::from(number - 1) % superblock.inodes_per_group;

        let (block, offset) = superblock.locate_descriptor(group);
        let descriptor = self.read(block, offset)?;
        let table_high = if superblock.is_64_bit {
            descriptor.le32(0x28)?
        } else {
            0
        };
        let table = block_number(table_high, descriptor.le32(0x8)?);

        let bytes = self.read(table, index * superblock.inode_bytes)?;
        let extent_root = bytes.field(0x28, 5 * EXTENT_BYTES)?.to_vec();
        // Zeros must not pass for an empty directory.
        match bytes.le32(0x4)? {
            0 => Err(unreadable("a reference to an unused inode")),
            size => Ok(Inode {
                size: size.into(),
                extent_root,
            }),
        }
    }

    /// Returns the block of the disk that has the block at `position` of a file.
    fn block_of(&self, inode: &Inode, position: u64) -> io::Result<u64> {
        let invalid = || unreadable("an invalid extent tree");
        let mut node = inode.extent_root.clone();

        while node.le16(0)? == EXTENT_MAGIC {
            let count = usize::from(node.le16(2)?);
            let is_leaf = node.le16(6)? == 0;

            // The entries are sorted by the first position that they cover.
            let mut entries = node
                .field(EXTENT_BYTES, count * EXTENT_BYTES)?
                .chunks(EXTENT_BYTES);
            let entry = entries.rfind(|entry| entry.le32(0).is_ok_and(|first| u64::from(first) <= position));
            let entry = entry.ok_or_else(invalid)?;

            if is_leaf {
                let distance = position - u64::from(entry.le32(0)?);
                let length = u64::from(entry.le16(4)?);
                let start = block_number(entry.le16(6)?.into(), entry.le32(8)?);
                return (distance < length)
                    .then_some(start + distance)
                    .ok_or_else(invalid);
            }

            let child = block_number(entry.le16(8)?.into(), entry.le32(4)?);
            node = self.read(child, 0)?;
        }
        Err(invalid())
    }

    /// Reads from `offset` bytes after the start of `block`, up to the next block boundary.
    fn read(&self, block: u64, offset: u64) -> io::Result<Vec<u8>> {
        self.count_step()?;
        let block_bytes = u64::from(self.superblock.block_bytes);
        let block = block.saturating_add(offset / block_bytes);
        let newest = self.journaled.get(&block).unwrap_or(&block);

        let mut bytes = vec![0; self.superblock.block_bytes.into()];
        (self.read_at)(&mut bytes, newest.saturating_mul(block_bytes))?;
        Ok(bytes.split_off(usize::try_from(offset % block_bytes).map_err(io::Error::other)?))
    }

    fn count_step(&self) -> io::Result<()> {
        if self.steps.get() == STEPS_MAX {
            return Err(unreadable("too many directories"));
        }
        self.steps.set(self.steps.get() + 1);
        Ok(())
    }
}
