//! Bounds-checked access to the fields of a structure on an untrusted disk.

use std::io;

pub fn unreadable(problem: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("its file system has {problem}"),
    )
}

/// Joins the halves in which ext4 stores a block number.
pub fn block_number(high: u32, low: u32) -> u64 {
    (u64::from(high) << 32) | u64::from(low)
}

pub trait Fields {
    fn field(&self, offset: usize, length: usize) -> io::Result<&[u8]>;

    fn array<const N: usize>(&self, offset: usize) -> io::Result<[u8; N]> {
        self.field(offset, N)?.try_into().map_err(io::Error::other)
    }

    fn le16(&self, offset: usize) -> io::Result<u16> {
        self.array(offset).map(u16::from_le_bytes)
    }

    fn le32(&self, offset: usize) -> io::Result<u32> {
        self.array(offset).map(u32::from_le_bytes)
    }

    fn be32(&self, offset: usize) -> io::Result<u32> {
        self.array(offset).map(u32::from_be_bytes)
    }
}

impl Fields for [u8] {
    fn field(&self, offset: usize, length: usize) -> io::Result<&[u8]> {
        let field = self.get(offset..).and_then(|rest| rest.get(..length));
        field.ok_or_else(|| unreadable("a truncated structure"))
    }
}
