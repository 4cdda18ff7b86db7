//! Strict qcow2 header parser: reads the virtual size and the backing file.
//!
//! A guest that escapes into its hypervisor can rewrite the header of its own disk. Headers are therefore
//! checked here against what the agent itself writes, before a hypervisor follows a backing file reference
//! with the agent's privileges.
//!
//! Source: QEMU's `docs/interop/qcow2.txt`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{LayerFormat, LayerSource};

const MAGIC: [u8; 4] = *b"QFI\xfb";
/// Number of bytes to read. The header, its extensions and the backing file name are all in the first
/// cluster, and the agent creates no smaller cluster.
const HEADER_READ_SIZE: usize = 4096;
/// Type of the header extension that holds the backing file's format.
const BACKING_FORMAT_EXTENSION: u32 = 0xe279_2aca;
/// Incompatible feature bits that do not change how the file is read: dirty and corrupt.
const ALLOWED_INCOMPATIBLE_FEATURES: u64 = 0b11;

/// The qcow2 header fields that the agent uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Qcow2Header {
    /// Size of the disk as the guest sees it, in bytes.
    pub virtual_size: u64,
    /// Name and format of the backing file, if any.
    pub backing: Option<(String, LayerFormat)>,
}

impl Qcow2Header {
    /// Reads the header of a qcow2 file.
    ///
    /// # Errors
    /// Returns `InvalidData` for a header that the agent would not have written.
    pub fn read(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut bytes = [0; HEADER_READ_SIZE];
        let mut filled = 0;
        while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match file.read_at(rest, filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        Self::check(&bytes)
    }

    /// Like [`read`](Self::read), for a layer that is not a local file.
    pub fn read_from(layer: &dyn LayerSource) -> io::Result<Self> {
        let mut bytes = [0; HEADER_READ_SIZE];
        layer.fill(&mut bytes, 0)?;
        Self::check(&bytes)
    }

    fn check(header: &[u8]) -> io::Result<Self> {
        Self::parse(header).ok_or_else(|| {
            let message = "the disk was not created by this agent, or its header has been modified";
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }

    fn parse(header: &[u8]) -> Option<Self> {
        if header.get(..4)? != MAGIC
            || read_be_u32(header, 4)? != 3
            || read_be_u64(header, 72)? & !ALLOWED_INCOMPATIBLE_FEATURES != 0
        {
            return None;
        }
        let virtual_size = read_be_u64(header, 24)?;
        let name_offset = usize::try_from(read_be_u64(header, 8)?).ok()?;
        if name_offset == 0 {
            return Some(Self {
                virtual_size,
                backing: None,
            });
        }
        let length = usize::try_from(read_be_u32(header, 16)?).ok()?;
        let name = std::str::from_utf8(header.get(name_offset..name_offset.checked_add(length)?)?).ok()?;
        let format = find_extension(header.get(..name_offset)?, BACKING_FORMAT_EXTENSION)?;
        let format = LayerFormat::from_name(std::str::from_utf8(format).ok()?)?;
        Some(Self {
            virtual_size,
            backing: Some((name.to_owned(), format)),
        })
    }
}

/// Returns the data of the last header extension of type `wanted`, which is the one that QEMU uses. QEMU also
/// ignores extensions after the backing file's name, so `header` must end there.
fn find_extension(header: &[u8], wanted: u32) -> Option<&[u8]> {
    let mut offset = usize::try_from(read_be_u32(header, 100)?).ok()?;
    let mut found = None;
    while offset < header.len() {
        let (kind, length) = (
            read_be_u32(header, offset)?,
            usize::try_from(read_be_u32(header, offset + 4)?).ok()?,
        );
        let data = header.get(offset + 8..(offset + 8).checked_add(length)?)?;
        match kind {
            0 => break,
            kind if kind == wanted => found = Some(data),
            _ => {}
        }
        offset += 8 + length.checked_next_multiple_of(8)?;
    }
    found
}

fn read_be_u32(bytes: &[u8], offset: usize) -> Option<u32> {
    let field = bytes.get(offset..offset.checked_add(4)?)?;
    Some(u32::from_be_bytes(field.try_into().ok()?))
}

fn read_be_u64(bytes: &[u8], offset: usize) -> Option<u64> {
    let field = bytes.get(offset..offset.checked_add(8)?)?;
    Some(u64::from_be_bytes(field.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a header with one backing format extension per entry of `formats`, from byte 128 on.
    fn backing_format(formats: &[&str], name_offset: u8) -> Option<LayerFormat> {
        let mut header = [0; HEADER_READ_SIZE];
        header[..4].copy_from_slice(&MAGIC);
        (header[7], header[15], header[19], header[103]) = (3, name_offset, 1, 128);
        header[usize::from(name_offset)] = b'a';
        for (extension, format) in header[128..].chunks_mut(16).zip(formats) {
            extension[..4].copy_from_slice(&BACKING_FORMAT_EXTENSION.to_be_bytes());
            extension[7] = u8::try_from(format.len()).unwrap();
            extension[8..8 + format.len()].copy_from_slice(format.as_bytes());
        }
        Some(Qcow2Header::parse(&header)?.backing?.1)
    }

    #[test]
    fn backing_format_is_the_one_that_qemu_uses() {
        assert_eq!(backing_format(&["raw"], 200), Some(LayerFormat::Raw));
        assert_eq!(backing_format(&["raw", "qcow2"], 200), Some(LayerFormat::Qcow2));
        assert_eq!(backing_format(&["raw"], 120), None);
    }
}
