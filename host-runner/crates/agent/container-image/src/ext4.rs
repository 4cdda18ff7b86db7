//! Writes a tree as an ext4 image. The same tree always gives the same bytes, so hosts need not exchange them.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};

use api_types::container_init::ROOT_DIRECTORY;
use mkext4::{FsBuilder, InodeCount, Options, RegionSink};

use crate::tree::{Content, FileTree, Node, ROOT};
use crate::{ContainerImageError, Result};

pub(crate) const ACL_PREFIX: &str = "system.posix_acl_";
const BLOCK_BYTES: u64 = 4096;
const INODE_BYTES: u64 = 256;
/// A block group of 128 MiB holds at most 32,768 inodes.
const BYTES_PER_INODE_MIN: u64 = 4096;
/// The smallest journal. The disk is never written to.
const JOURNAL_BLOCKS: u32 = 1024;
const SPARE_BYTES: u64 = 16 << 20;
const GROUP_BYTES: u64 = 128 << 20;

pub(crate) fn write(
    tree: &FileTree,
    mut spool: &File,
    write: &mut dyn FnMut(&[u8], u64) -> io::Result<()>,
) -> Result<u64> {
    let mut builder = FsBuilder::new(options(tree))?;
    let (mut handles, mut files) = (HashMap::new(), Vec::new());
    let mut pending = vec![(mkext4::ROOT, ROOT_DIRECTORY, ROOT)];
    while let Some((parent, name, id)) = pending.pop() {
        if let Some(first) = handles.get(&id) {
            builder.hardlink(parent, name, *first)?;
            continue;
        }
        let Node {
            content,
            meta,
            attributes,
        } = &tree.nodes[id];
        let handle = match content {
            Content::Directory(directory) => {
                let handle = builder.mkdir(parent, name, *meta)?;
                pending.extend(
                    directory
                        .entries
                        .iter()
                        .rev()
                        .map(|(name, (id, _))| (handle, name.as_str(), *id)),
                );
                handle
            }
            Content::File(range) => {
                let handle = builder.file(parent, name, *meta, range.end - range.start)?;
                files.extend((!range.is_empty()).then_some((handle, range.start)));
                handle
            }
            Content::Symlink(target) => builder.symlink(parent, name, target, *meta)?,
            Content::Special(kind) => builder.mknod(parent, name, *meta, *kind)?,
        };
        for (name, value) in attributes {
            let acl = name.starts_with(ACL_PREFIX).then(|| acl_on_disk(value));
            builder.set_xattr(handle, name, acl.as_ref().unwrap_or(value))?;
        }
        handles.insert(id, handle);
    }
    let layout = builder.seal()?;
    let mut writer = layout.writer(SparseSink(write))?;
    for (handle, start) in files {
        spool.seek(SeekFrom::Start(start))?;
        writer.fill(handle, &mut spool)?;
    }
    writer.finish()?;
    Ok(layout.image_len())
}

/// Sizes the file system generously, because free blocks are holes in the image's file.
fn options(tree: &FileTree) -> Options {
    let bytes_for = |node: &Node| {
        let content = match &node.content {
            Content::Directory(directory) => {
                1 + directory
                    .entries
                    .keys()
                    .map(|name| 2 * (name.len() as u64 + 12))
                    .sum::<u64>()
            }
            Content::File(range) => range.end - range.start,
            Content::Symlink(_) | Content::Special(_) => 0,
        };
        let attributes = if node.attributes.is_empty() {
            0
        } else {
            BLOCK_BYTES
        };
        content.next_multiple_of(BLOCK_BYTES).max(BYTES_PER_INODE_MIN) + attributes + INODE_BYTES
    };
    let needed: u64 = tree.nodes.iter().map(bytes_for).sum();
    let size = (needed + needed / 32 + SPARE_BYTES).next_multiple_of(1 << 20);
    // The last group must have room for its inode table.
    let size = size.max(size / GROUP_BYTES * GROUP_BYTES + SPARE_BYTES);
    let mut options = Options::new(size, *b"millpond-rootfs1", 0);
    // The first inodes are reserved.
    options.inodes = InodeCount::Exact(u32::try_from(tree.nodes.len() + 32).unwrap_or(u32::MAX));
    (options.journal_blocks, options.reserved_percent) = (Some(JOURNAL_BLOCKS), 0);
    options
}

/// Converts an ACL from the format of `getxattr`, in which every entry has an ID. Source: Linux, `fs/ext4/acl.h`.
fn acl_on_disk(attribute: &[u8]) -> Vec<u8> {
    const ACL_USER: u8 = 2;
    const ACL_GROUP: u8 = 8;
    let entries = attribute.get(4..).unwrap_or_default().chunks_exact(8);
    let entries = entries.flat_map(|entry| {
        if matches!(entry[0], ACL_USER | ACL_GROUP) {
            entry
        } else {
            &entry[..4]
        }
    });
    1_u32.to_le_bytes().iter().chain(entries).copied().collect()
}

struct SparseSink<'a>(&'a mut dyn FnMut(&[u8], u64) -> io::Result<()>);

impl RegionSink for SparseSink<'_> {
    fn data(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        (self.0)(bytes, offset)
    }

    fn zeros(&mut self, _offset: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }
}

impl From<mkext4::Error> for ContainerImageError {
    fn from(error: mkext4::Error) -> Self {
        match error {
            mkext4::Error::Io(error) => Self::Io(error),
            other => Self::malformed(other),
        }
    }
}
