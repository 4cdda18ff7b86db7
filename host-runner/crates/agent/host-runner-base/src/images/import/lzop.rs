//! Reader for the file format of `lzop`, one of the compressors of Proxmox VE backups.
//!
//! A file is a header followed by independently compressed LZO1X blocks. All integers are big-endian.

use std::io::{self, ErrorKind, Read};

pub(super) const MAGIC: &[u8] = b"\x89LZO\0\r\n\x1a\n";
/// Versions before this one have a shorter header.
const VERSION_MIN: u16 = 0x0940;
/// `lzop` itself refuses larger blocks, and writes 256 KiB.
const BLOCK_BYTES_MAX: u32 = 64 << 20;

const ADLER32_OF_DATA: u32 = 0x1;
const ADLER32_OF_COMPRESSED: u32 = 0x2;
const CRC32_OF_DATA: u32 = 0x100;
const CRC32_OF_COMPRESSED: u32 = 0x200;
/// An extra header field, multiple parts, or a filter.
const UNSUPPORTED_FLAGS: u32 = 0x40 | 0x400 | 0x800;

/// Decompresses one `lzop` file and verifies the checksums of its data.
pub(super) struct LzopReader<R> {
    compressed: R,
    /// `None` until the header is read.
    flags: Option<u32>,
    block: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

fn corrupt(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

impl<R: Read> LzopReader<R> {
    pub(super) fn new(compressed: R) -> Self {
        Self {
            compressed,
            flags: None,
            block: io::Cursor::default(),
            has_ended: false,
        }
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.compressed.read_exact(&mut bytes).map(|()| bytes)
    }

    fn number(&mut self) -> io::Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn number_if(&mut self, is_present: bool) -> io::Result<Option<u32>> {
        is_present.then(|| self.number()).transpose()
    }

    /// Reads the header and returns its flags.
    fn read_header(&mut self) -> io::Result<u32> {
        let (magic, version) = (self.array::<9>()?, u16::from_be_bytes(self.array()?));
        let _versions_method_and_level = self.array::<6>()?;
        let flags = self.number()?;
        if magic != MAGIC || version < VERSION_MIN || flags & UNSUPPORTED_FLAGS != 0 {
            return Err(corrupt("unsupported lzop header"));
        }
        let _mode_and_time = self.array::<12>()?;
        let [name_length] = self.array::<1>()?;
        self.compressed.read_exact(&mut vec![0; name_length.into()])?;
        let _header_checksum = self.number()?;
        Ok(flags)
    }

    /// Returns the next block, which is empty at the end of the file.
    fn read_block(&mut self, flags: u32) -> io::Result<Vec<u8>> {
        let length = self.number()?;
        if length == 0 {
            return Ok(Vec::new());
        }
        let stored_length = self.number()?;
        if length > BLOCK_BYTES_MAX || stored_length > length {
            return Err(corrupt("invalid block size"));
        }
        let is_compressed = stored_length < length;
        let adler32 = self.number_if(flags & ADLER32_OF_DATA != 0)?;
        let crc32 = self.number_if(flags & CRC32_OF_DATA != 0)?;
        for flag in [ADLER32_OF_COMPRESSED, CRC32_OF_COMPRESSED] {
            self.number_if(is_compressed && flags & flag != 0)?;
        }
        let mut block = vec![0; stored_length as usize];
        self.compressed.read_exact(&mut block)?;
        if is_compressed {
            let stored = std::mem::replace(&mut block, vec![0; length as usize]);
            if lzokay::decompress::decompress(&stored, &mut block) != Ok(length as usize) {
                return Err(corrupt("invalid LZO data"));
            }
        }
        let has_crc32 = |expected: u32| {
            let mut crc = flate2::Crc::new();
            crc.update(&block);
            crc.sum() == expected
        };
        if adler32.is_none_or(|expected| adler2::adler32_slice(&block) == expected)
            && crc32.is_none_or(has_crc32)
        {
            Ok(block)
        } else {
            Err(corrupt("checksum mismatch"))
        }
    }
}

impl<R: Read> Read for LzopReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 && !self.has_ended {
            let flags = match self.flags {
                Some(flags) => flags,
                None => self.read_header()?,
            };
            self.flags = Some(flags);
            self.block = io::Cursor::new(self.read_block(flags)?);
            self.has_ended = self.block.get_ref().is_empty();
        }
        self.block.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn compress(data: &[u8], option: &str) -> Vec<u8> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, data).unwrap();
        let output = Command::new("lzop")
            .args(["-c", option])
            .arg(file.path())
            .output();
        output.expect("lzop is installed").stdout
    }

    fn decompress(file: &[u8]) -> io::Result<Vec<u8>> {
        let mut data = Vec::new();
        LzopReader::new(file).read_to_end(&mut data).map(|_| data)
    }

    #[test]
    fn reads_compressed_and_stored_blocks() {
        let mut data = b"compressible ".repeat(30_000);
        data.extend(std::iter::repeat_with(rand::random::<u8>).take(300_000));
        for option in ["-1", "-9", "--crc32", "--no-checksum"] {
            assert!(decompress(&compress(&data, option)).unwrap() == data, "{option}");
        }
    }

    #[test]
    fn damage_never_yields_other_data() {
        let data = b"some text, some more text, and yet more text".repeat(9);
        let file = compress(&data, "-3");
        for position in 0..file.len() {
            assert!(decompress(&file[..position]).is_err(), "cut at {position}");
            let mut damaged = file.clone();
            damaged[position] ^= 0x10;
            assert!(
                decompress(&damaged).ok().is_none_or(|read| read == data),
                "byte {position}"
            );
        }
    }
}
