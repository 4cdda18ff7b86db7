//! The framing of the NBD protocol, and a read-only server.
//!
//! Source: <https://github.com/NetworkBlockDevice/nbd/blob/master/doc/proto.md>. All integers are big-endian.

mod server;

use std::io;

use bytes::{Buf as _, BufMut as _};

pub use self::server::{NbdServer, SOCKET_NAME};

/// A server's greeting, with the flag for the fixed newstyle handshake.
pub const GREETING: &[u8; GREETING_BYTES] = b"NBDMAGICIHAVEOPT\0\x01";
pub const GREETING_BYTES: usize = 18;
pub const OPTION_HEADER_BYTES: usize = 16;
pub const OPTION_REPLY_HEADER_BYTES: usize = 20;
pub const REQUEST_BYTES: usize = 28;
pub const REPLY_BYTES: usize = 16;

pub const OPT_GO: u32 = 7;
pub const REP_ACK: u32 = 1;
pub const REP_ERROR_BIT: u32 = 1 << 31;
const REP_INFO: u32 = 3;
const REP_ERR_UNSUP: u32 = REP_ERROR_BIT | 1;
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;

pub const REQUEST_MAGIC: u32 = 0x2560_9513;
pub const REPLY_MAGIC: u32 = 0x6744_6698;
pub const CMD_READ: u16 = 0;
pub const CMD_WRITE: u16 = 1;
pub const CMD_DISCONNECT: u16 = 2;
pub const CMD_FLUSH: u16 = 3;
pub const CMD_TRIM: u16 = 4;
pub const CMD_WRITE_ZEROES: u16 = 6;
pub const EIO: u32 = 5;
pub const ENOSPC: u32 = 28;

pub fn protocol_error(problem: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Returns the reply that declines a handshake option.
pub fn unsupported_option(option: u32) -> Vec<u8> {
    option_reply(option, REP_ERR_UNSUP, &[])
}

/// Returns the replies that accept `NBD_OPT_GO` with an export of `size` bytes and these transmission flags.
pub fn accept_export(size: u64, flags: u16) -> Vec<u8> {
    const INFO_EXPORT: u16 = 0;
    let mut info = Vec::new();
    info.put_u16(INFO_EXPORT);
    info.put_u64(size);
    info.put_u16(flags);

    [
        option_reply(OPT_GO, REP_INFO, &info),
        option_reply(OPT_GO, REP_ACK, &[]),
    ]
    .concat()
}

fn option_reply(option: u32, kind: u32, data: &[u8]) -> Vec<u8> {
    let mut reply = Vec::with_capacity(OPTION_REPLY_HEADER_BYTES + data.len());
    reply.put_u64(OPTION_REPLY_MAGIC);
    reply.put_u32(option);
    reply.put_u32(kind);
    reply.put_u32(u32::try_from(data.len()).unwrap_or(u32::MAX));
    reply.put_slice(data);
    reply
}

/// The header of a request.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub command: u16,
    pub cookie: u64,
    pub offset: u64,
    pub length: u32,
}

impl Request {
    pub fn parse(header: &[u8]) -> io::Result<Self> {
        let mut header = header;
        if header.len() != REQUEST_BYTES || header.get_u32() != REQUEST_MAGIC {
            return Err(protocol_error("invalid NBD request"));
        }

        let _flags = header.get_u16();
        Ok(Self {
            command: header.get_u16(),
            cookie: header.get_u64(),
            offset: header.get_u64(),
            length: header.get_u32(),
        })
    }
}

/// Returns the header of the reply to a request. `error` is 0 for success.
pub fn reply(cookie: u64, error: u32) -> Vec<u8> {
    let mut reply = Vec::with_capacity(REPLY_BYTES);
    reply.put_u32(REPLY_MAGIC);
    reply.put_u32(error);
    reply.put_u64(cookie);
    reply
}
