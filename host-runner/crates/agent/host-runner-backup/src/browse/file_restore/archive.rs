//! Writes the tar archive that a guest unpacks.
//!
//! The appliance parses untrusted disks, so its archives are untrusted too, and the guest unpacks as root. Each header
//! is therefore written anew from checked values: no member leaves [`ROOT`] or lies behind a link, and no two programs
//! can read the result differently.
//!
//! Source: GNU tar's manual, "Basic Tar Format".

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use tar::{EntryType, Header};

use super::super::error::FileRestoreError;
use super::super::path::is_valid_name;

/// The name of the file or folder that is restored, as `restore.sh` expects it.
pub const ROOT: &[u8] = b"item";
pub const END_OF_ARCHIVE: [u8; 2 * BLOCK_BYTES] = [0; 2 * BLOCK_BYTES];
const BLOCK_BYTES: usize = 512;
/// The size of a header's fields for the path and the link target.
const NAME_FIELD_BYTES: usize = 100;
/// Linux's `PATH_MAX`.
const LONG_NAME_BYTES_MAX: usize = 4096;

/// What a header says about one file.
#[derive(Debug, Clone)]
pub struct Member {
    pub kind: EntryType,
    pub path: Vec<u8>,
    /// Empty unless this is a link.
    pub link_target: Vec<u8>,
    /// 0 unless this is a regular file.
    pub size: u64,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// In seconds since 1970.
    pub modified_at: u64,
}

impl Member {
    pub fn write_header(&self, output: &mut Vec<u8>) {
        let mut header = new_header(self.kind, self.size);
        header.set_mode(self.mode & 0o7777);
        header.set_uid(self.uid);
        header.set_gid(self.gid);
        header.set_mtime(self.modified_at);

        header.as_old_mut().linkname = name_field(&self.link_target, EntryType::GNULongLink, output);
        header.as_old_mut().name = name_field(&self.path, EntryType::GNULongName, output);
        header.set_cksum();
        output.extend_from_slice(header.as_bytes());
    }
}

/// Returns the zeros that follow content of this size.
pub fn padding(size: u64) -> Vec<u8> {
    let length = size.wrapping_neg() % BLOCK_BYTES as u64;
    vec![0; usize::try_from(length).unwrap_or_default()]
}

fn new_header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Returns the header's field for `name`. A name that does not fit is written first, as an entry of the type `kind`.
fn name_field(name: &[u8], kind: EntryType, output: &mut Vec<u8>) -> [u8; NAME_FIELD_BYTES] {
    let fill = |text: &[u8]| std::array::from_fn(|index| text.get(index).copied().unwrap_or(0));
    if name.len() < NAME_FIELD_BYTES {
        return fill(name);
    }

    let size = name.len() as u64 + 1;
    let mut header = new_header(kind, size);
    header.as_old_mut().name = fill(b"././@LongLink");
    header.set_cksum();

    output.extend_from_slice(header.as_bytes());
    output.extend_from_slice(name);
    output.push(0);
    output.extend(padding(size));
    fill(b"long")
}

/// A member below which nothing may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leaf {
    Symlink,
    /// Left out. In a container's layer, it stands for a deleted file.
    Device,
}

/// Turns the appliance's archive of a folder into that for the guest, piece by piece.
#[derive(Debug, Default)]
pub struct ArchiveFilter {
    /// The start of a header that is not complete yet.
    unparsed: Vec<u8>,
    /// The rest of the current file, with its padding.
    content_bytes: u64,
    long_path: Option<Vec<u8>>,
    long_link_target: Option<Vec<u8>>,
    /// By the hash of the path, which takes far less memory than the header takes in the archive.
    leaves: HashMap<u64, Leaf>,
    hasher: RandomState,
    has_ended: bool,
}

impl ArchiveFilter {
    /// Takes the next piece of the archive, and returns that for the guest. It never has the end of the archive.
    pub fn push(&mut self, piece: &[u8]) -> Result<Vec<u8>, FileRestoreError> {
        let mut input = std::mem::take(&mut self.unparsed);
        input.extend_from_slice(piece);

        let mut rest = input.as_slice();
        let mut output = Vec::with_capacity(rest.len());
        while !self.has_ended {
            let used = if self.content_bytes > 0 {
                self.take_content(rest, &mut output)
            } else {
                self.take_header(rest, &mut output)?
            };
            if used == 0 {
                self.unparsed = rest.to_vec();
                break;
            }
            rest = &rest[used..];
        }
        Ok(output)
    }

    /// Fails unless the archive was complete.
    pub fn finish(&self) -> Result<(), FileRestoreError> {
        self.has_ended.then_some(()).ok_or(invalid("it is incomplete"))
    }

    /// Returns the number of bytes that it has used.
    fn take_content(&mut self, input: &[u8], output: &mut Vec<u8>) -> usize {
        let length = input
            .len()
            .min(usize::try_from(self.content_bytes).unwrap_or(usize::MAX));
        output.extend_from_slice(&input[..length]);
        self.content_bytes -= length as u64;
        length
    }

    /// Returns the number of bytes that it has used, which is 0 if it needs more.
    fn take_header(&mut self, input: &[u8], output: &mut Vec<u8>) -> Result<usize, FileRestoreError> {
        let Some((block, rest)) = input.split_at_checked(BLOCK_BYTES) else {
            return Ok(0);
        };
        if block.iter().all(|byte| *byte == 0) {
            self.has_ended = true;
            return Ok(BLOCK_BYTES);
        }

        let header = Header::from_byte_slice(block);
        let long_name = match header.entry_type() {
            EntryType::GNULongName => &mut self.long_path,
            EntryType::GNULongLink => &mut self.long_link_target,
            _ => {
                let member = self.parse(header)?;
                if self.admit(&member)? {
                    member.write_header(output);
                }
                let padded_size = member.size.checked_next_multiple_of(BLOCK_BYTES as u64);
                self.content_bytes = padded_size.ok_or(invalid("a file is too large"))?;
                return Ok(BLOCK_BYTES);
            }
        };

        let size = usize::try_from(header.entry_size().map_err(malformed)?).unwrap_or(usize::MAX);
        if size > LONG_NAME_BYTES_MAX {
            return Err(invalid("a path is too long"));
        }
        let Some(padded) = rest.get(..size.next_multiple_of(BLOCK_BYTES)) else {
            return Ok(0);
        };
        *long_name = Some(padded.iter().copied().take_while(|byte| *byte != 0).collect());
        Ok(BLOCK_BYTES + padded.len())
    }

    fn parse(&mut self, header: &Header) -> Result<Member, FileRestoreError> {
        let kind = header.entry_type();
        let path = self.long_path.take();
        let path = path.unwrap_or_else(|| header.path_bytes().into_owned());
        let target = self.long_link_target.take();
        let target = target.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned());

        let (link_target, size) = match kind {
            EntryType::Regular => (Vec::new(), header.entry_size().map_err(malformed)?),
            EntryType::Symlink => (target, 0),
            EntryType::Link => (below_root(&target)?, 0),
            EntryType::Directory | EntryType::Fifo | EntryType::Char | EntryType::Block => (Vec::new(), 0),
            _ => return Err(invalid("an entry has an unknown type")),
        };

        // A time before 1970 reads as a huge number.
        let modified_at = header.mtime().map_err(malformed)?;
        Ok(Member {
            kind,
            path: below_root(&path)?,
            link_target,
            size,
            mode: header.mode().map_err(malformed)?,
            uid: header.uid().map_err(malformed)?,
            gid: header.gid().map_err(malformed)?,
            modified_at: i64::try_from(modified_at).map_or(0, |_| modified_at),
        })
    }

    /// Returns whether the guest gets the member.
    fn admit(&mut self, member: &Member) -> Result<bool, FileRestoreError> {
        let is_hard_link = member.kind == EntryType::Link;
        let passes_leaf = self.leaf(&member.path).is_some()
            || self.is_below_leaf(&member.path)
            || (is_hard_link && self.is_below_leaf(&member.link_target));
        if passes_leaf {
            return Err(invalid("a path leads through a link"));
        }

        let leaf = match member.kind {
            EntryType::Symlink => Some(Leaf::Symlink),
            EntryType::Char | EntryType::Block => Some(Leaf::Device),
            EntryType::Link => self.leaf(&member.link_target),
            _ => None,
        };
        if let Some(leaf) = leaf {
            let key = self.hasher.hash_one(member.path.as_slice());
            self.leaves.insert(key, leaf);
        }
        Ok(leaf != Some(Leaf::Device))
    }

    fn leaf(&self, path: &[u8]) -> Option<Leaf> {
        self.leaves.get(&self.hasher.hash_one(path)).copied()
    }

    fn is_below_leaf(&self, path: &[u8]) -> bool {
        (0..path.len()).any(|end| path[end] == b'/' && self.leaf(&path[..end]).is_some())
    }
}

/// Turns `./a/b/` into `item/a/b`.
fn below_root(path: &[u8]) -> Result<Vec<u8>, FileRestoreError> {
    let path = path.strip_suffix(b"/").unwrap_or(path);
    let mut names = path.split(|byte| *byte == b'/');
    if names.next() != Some(b".".as_slice()) || !names.all(is_valid_name) {
        return Err(invalid("a path leaves the folder"));
    }
    Ok([ROOT, &path[1..]].concat())
}

fn invalid(reason: &'static str) -> FileRestoreError {
    FileRestoreError::InvalidArchive { reason }
}

fn malformed(_: std::io::Error) -> FileRestoreError {
    invalid("a header is malformed")
}
