//! Reads layers: their entries go into the tree, and the files' contents into one spool file.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write as _};

use mkext4::{Meta, SpecialKind};
use sha2::{Digest as _, Sha256};
use tar::{Entry, EntryType, Header};

use crate::tree::{Content, Directory, FileTree, NODES_MAX, Node, TOO_MANY_FILES};
use crate::{ContainerImageError, Digest, LAYER_BYTES_MAX, Result, ext4};

/// The `tar` crate reads an entry's long name and PAX records into memory, whatever their size.
const HEADER_BYTES_MAX: u64 = 128 << 10;
const TRAILER_BYTES_MAX: u64 = 16 << 20;
/// Limits the link targets and extended attributes, which stay in memory.
const METADATA_BYTES_MAX: usize = 32 << 20;
const BUFFER_BYTES: usize = 256 << 10;
const BLOCK_BYTES: usize = 512;
/// The last second that ext4 can store.
const MTIME_MAX: i64 = 15_032_385_535;

/// The merged layers of an image.
#[derive(Debug)]
pub struct RootFileSystem {
    tree: FileTree,
    spool: BufWriter<File>,
    buffer: Vec<u8>,
    spooled_bytes: u64,
    layer_bytes: u64,
    metadata_bytes: usize,
    entry_count: usize,
}

impl RootFileSystem {
    /// `spool` must be empty, and open for reading and writing.
    pub fn new(spool: File) -> Self {
        Self {
            tree: FileTree::new(),
            spool: BufWriter::with_capacity(BUFFER_BYTES, spool),
            buffer: vec![0; BUFFER_BYTES],
            spooled_bytes: 0,
            layer_bytes: 0,
            metadata_bytes: 0,
            entry_count: 0,
        }
    }

    /// Applies an uncompressed layer. `on_progress` is called after each piece of work, and can end it with an error.
    pub fn apply_layer(
        &mut self,
        layer: &mut dyn Read,
        digest: &Digest,
        on_progress: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<()> {
        self.tree.begin_layer();
        let (allowance, headers) = (Cell::new(HEADER_BYTES_MAX), Cell::new(Some(Vec::new())));
        let mut reader = LayerReader {
            layer,
            hasher: Sha256::new(),
            length: 0,
            allowance: &allowance,
            headers: &headers,
        };
        // Some tools end a layer right after its last file, without padding.
        let mut archive = tar::Archive::new((&mut reader).chain(io::repeat(0).take(2 * BLOCK_BYTES as u64)));
        for entry in archive.entries()? {
            let mut entry = entry.map_err(ContainerImageError::malformed)?;
            let stored = entry.raw_file_position().saturating_add(entry.size());
            self.check_size(stored.saturating_add(self.layer_bytes))?;
            self.check_size(entry.size().saturating_add(self.spooled_bytes))?;
            let recorded = headers.take().unwrap_or_default();
            allowance.set(entry.size());
            let start = self.spooled_bytes;
            self.spool_content(&mut entry, on_progress)?;
            self.apply_entry(&entry, start, &pax_records(&recorded))?;
            allowance.set(HEADER_BYTES_MAX);
            headers.set(Some(Vec::new()));
        }
        headers.set(None);
        allowance.set(TRAILER_BYTES_MAX);
        io::copy(&mut reader, &mut io::sink()).map_err(ContainerImageError::malformed)?;
        self.layer_bytes += reader.length;
        digest.verify(&reader.hasher.into())
    }

    /// Writes the ext4 image, and returns its length. `write` receives data with its offset; all else must read as zeros.
    pub fn write_disk(self, write: &mut dyn FnMut(&[u8], u64) -> io::Result<()>) -> Result<u64> {
        let spool = self.spool.into_inner().map_err(io::IntoInnerError::into_error)?;
        ext4::write(&self.tree, &spool, write)
    }

    fn check_size(&self, bytes: u64) -> Result<()> {
        let limit = if bytes > LAYER_BYTES_MAX {
            "32 GiB of layers"
        } else if self.entry_count >= NODES_MAX {
            TOO_MANY_FILES
        } else if self.metadata_bytes > METADATA_BYTES_MAX {
            "32 MiB of link targets and extended attributes"
        } else {
            return Ok(());
        };
        Err(ContainerImageError::TooLarge(limit))
    }

    fn spool_content(
        &mut self,
        content: &mut dyn Read,
        on_progress: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<()> {
        loop {
            on_progress()?;
            match content
                .read(&mut self.buffer)
                .map_err(ContainerImageError::malformed)?
            {
                0 => return Ok(()),
                count => {
                    self.spool.write_all(&self.buffer[..count])?;
                    self.spooled_bytes += count as u64;
                }
            }
        }
    }

    fn apply_entry(
        &mut self,
        entry: &Entry<'_, impl Read>,
        start: u64,
        records: &[(&str, &[u8])],
    ) -> Result<()> {
        self.entry_count += 1;
        let (header, path, target) = (
            entry.header(),
            entry.path_bytes(),
            entry.link_name_bytes().unwrap_or_default(),
        );
        let path = text(record(records, "path").unwrap_or(&path))?;
        let target = text(record(records, "linkpath").unwrap_or(&target))?;
        if self.tree.apply_whiteout(path)? {
            return Ok(());
        }
        let [major, minor] =
            [header.device_major(), header.device_minor()].map(|number| number.ok().flatten().unwrap_or(0));
        let content = match header.entry_type() {
            _ if records.iter().any(|(key, _)| key.starts_with("GNU.sparse.")) => {
                return Err(ContainerImageError::malformed(format!(
                    "{path} is stored as a sparse file"
                )));
            }
            EntryType::XGlobalHeader => return Ok(()),
            EntryType::Link => return self.tree.insert_hard_link(path, target),
            // The oldest tar format marks a directory only by a slash.
            kind if kind.is_dir() || (kind.is_file() && path.ends_with('/')) => {
                Content::Directory(Directory::default())
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                Content::File(start..self.spooled_bytes)
            }
            EntryType::Symlink => Content::Symlink(target.into()),
            EntryType::Char => Content::Special(SpecialKind::Char { major, minor }),
            EntryType::Block => Content::Special(SpecialKind::Block { major, minor }),
            EntryType::Fifo => Content::Special(SpecialKind::Fifo),
            _ => {
                return Err(ContainerImageError::malformed(format!(
                    "{path} has an unknown file type"
                )));
            }
        };
        let attributes = records.iter().filter_map(|(key, value)| {
            let name = key
                .strip_prefix("SCHILY.xattr.")
                .filter(|name| is_portable_attribute(name))?;
            Some((name.to_owned(), value.to_vec()))
        });
        let node = Node {
            content,
            meta: metadata(header, records),
            attributes: attributes.collect(),
        };
        let sizes = node
            .attributes
            .iter()
            .map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len());
        self.metadata_bytes += target.len() + sizes.sum::<usize>();
        self.tree.insert(path, node)
    }
}

/// Hashes a layer, limits what the `tar` crate may read next, and records the headers that it reads.
struct LayerReader<'a> {
    layer: &'a mut dyn Read,
    hasher: Sha256,
    length: u64,
    allowance: &'a Cell<u64>,
    headers: &'a Cell<Option<Vec<u8>>>,
}

impl Read for LayerReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.layer.read(buffer)?;
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance
            .set(left.ok_or_else(|| io::Error::other("a layer has an oversized header or trailer"))?);
        self.hasher.update(&buffer[..count]);
        self.length += count as u64;
        if let Some(mut headers) = self.headers.take() {
            headers.extend_from_slice(&buffer[..count]);
            self.headers.set(Some(headers));
        }
        Ok(count)
    }
}

/// Returns the PAX records among the blocks that precede a file's content. The `tar` crate splits records at line
/// feeds, and so loses binary attributes that contain one, such as some file capabilities.
fn pax_records(recorded: &[u8]) -> Vec<(&str, &[u8])> {
    // The recording starts with the previous file's padding.
    let mut blocks = &recorded[recorded.len() % BLOCK_BYTES..];
    while let Some((header, rest)) = blocks.split_at_checked(BLOCK_BYTES) {
        let header = Header::from_byte_slice(header);
        let size = header
            .entry_size()
            .ok()
            .and_then(|size| usize::try_from(size).ok());
        let Some(mut data) = size.and_then(|size| rest.get(..size)) else {
            break;
        };
        if header.entry_type() == EntryType::XHeader {
            return std::iter::from_fn(|| take_pax_record(&mut data)).collect();
        }
        blocks = rest
            .get(data.len().next_multiple_of(BLOCK_BYTES)..)
            .unwrap_or_default();
    }
    Vec::new()
}

/// Takes `LENGTH KEY=VALUE\n` from the start of `data`.
fn take_pax_record<'a>(data: &mut &'a [u8]) -> Option<(&'a str, &'a [u8])> {
    let space = data.iter().position(|byte| *byte == b' ')?;
    let (record, rest) = data.split_at_checked(str::from_utf8(&data[..space]).ok()?.parse().ok()?)?;
    *data = rest;
    let mut parts = record
        .get(space + 1..)?
        .strip_suffix(b"\n")?
        .splitn(2, |byte| *byte == b'=');
    Some((str::from_utf8(parts.next()?).unwrap_or_default(), parts.next()?))
}

fn record<'a>(records: &[(&str, &'a [u8])], wanted: &str) -> Option<&'a [u8]> {
    records
        .iter()
        .rfind(|(key, _)| *key == wanted)
        .map(|(_, value)| *value)
}

fn text(name: &[u8]) -> Result<&str> {
    str::from_utf8(name)
        .map_err(|_| ContainerImageError::malformed(format!("the name {} is not UTF-8", name.escape_ascii())))
}

/// As in Go's tar package, which most layers are tested with, a blank field counts as 0.
fn metadata(header: &Header, records: &[(&str, &[u8])]) -> Meta {
    let extended = |key| record(records, key).and_then(|value| str::from_utf8(value).ok());
    let id = |key, basic: io::Result<u64>| {
        (extended(key).and_then(|id| id.parse().ok()))
            .or_else(|| basic.ok()?.try_into().ok())
            .unwrap_or(0)
    };
    let precise = extended("mtime").and_then(|time| {
        let (seconds, fraction) = time.split_once('.').unwrap_or((time, ""));
        Some((
            seconds.parse::<i64>().ok()?,
            format!("{fraction:0<9.9}").parse().ok()?,
        ))
    });
    let (seconds, nanoseconds) = precise
        .or_else(|| Some((header.mtime().ok()?.try_into().ok()?, 0)))
        .unwrap_or_default();
    let mode = if header.entry_type().is_symlink() {
        0o777
    } else {
        header.mode().unwrap_or(0)
    };
    Meta::new(
        (mode & 0o7777) as u16,
        id("uid", header.uid()),
        id("gid", header.gid()),
        (seconds.clamp(0, MTIME_MAX), nanoseconds),
    )
}

/// Leaves out what belongs to the computer that built the image, and what would steer the guest's overlay.
fn is_portable_attribute(name: &str) -> bool {
    let is_kept = ["user.", "trusted.", "security.", ext4::ACL_PREFIX]
        .iter()
        .any(|prefix| name.starts_with(prefix));
    is_kept && name != "security.selinux" && !name.starts_with("trusted.overlay.")
}
