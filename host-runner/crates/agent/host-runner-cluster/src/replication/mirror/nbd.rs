//! Follows the NBD traffic between QEMU and a replica, as far as the gate needs it. No I/O.

use std::collections::HashMap;
use std::io;

use bytes::{Buf as _, BufMut as _};

use crate::storage::nbd::{
    CMD_DISCONNECT, CMD_FLUSH, CMD_READ, CMD_TRIM, CMD_WRITE, CMD_WRITE_ZEROES, EIO, REPLY_BYTES,
    REPLY_MAGIC, REQUEST_BYTES, REQUEST_MAGIC, Request, accept_export, protocol_error, reply,
};

/// QEMU's limits on the payload of a request, and on the requests in flight.
const PAYLOAD_BYTES_MAX: u32 = 32 << 20;
const IN_FLIGHT_MAX: usize = 1024;
/// Identifies the gate's own requests. QEMU numbers its requests from 0, or derives the numbers from an address.
const PROBE_COOKIE: u64 = u64::MAX;

/// Returns the replies that accept `NBD_OPT_GO` with a writable export, larger than any disk.
pub fn accept_any_export() -> Vec<u8> {
    /// `HAS_FLAGS`, `SEND_FLUSH`, `SEND_FUA`, `SEND_TRIM` and `SEND_WRITE_ZEROES`.
    const FLAGS: u16 = 0b110_1101;
    accept_export(1 << 50, FLAGS)
}

/// The header of a reply to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// An error number, or 0 for success.
    pub error: u32,
    cookie: u64,
}

impl Reply {
    pub fn parse(header: &[u8; REPLY_BYTES]) -> io::Result<Self> {
        let mut header = header.as_slice();
        if header.get_u32() != REPLY_MAGIC {
            return Err(protocol_error("invalid NBD reply"));
        }
        Ok(Self {
            error: header.get_u32(),
            cookie: header.get_u64(),
        })
    }

    /// Returns whether this is the reply to a [probe](Requests::probe), which QEMU must not see.
    pub fn is_for_probe(self) -> bool {
        self.cookie == PROBE_COOKIE
    }
}

/// Follows a stream of requests, and tracks those that await a reply.
#[derive(Debug, Default)]
pub struct Requests {
    /// The length of the data that follows each reply, by cookie.
    in_flight: HashMap<u64, u32>,
    /// The start of an incomplete header.
    header: Vec<u8>,
    /// The write whose payload is incomplete: its cookie, and the bytes that remain.
    receiving: Option<(u64, usize)>,
    has_disconnected: bool,
}

impl Requests {
    /// Consumes the next bytes of the stream.
    ///
    /// # Errors
    /// Fails on anything that a mirror job would not send, which therefore never reaches the replica's host.
    pub fn feed(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if let Some((cookie, remaining)) = self.receiving {
                let consumed = remaining.min(bytes.len());
                bytes.advance(consumed);
                self.receiving = (consumed < remaining).then_some((cookie, remaining - consumed));
                continue;
            }
            let (part, rest) = bytes.split_at(bytes.len().min(REQUEST_BYTES - self.header.len()));
            self.header.extend_from_slice(part);
            bytes = rest;
            if self.header.len() == REQUEST_BYTES {
                self.accept_header()?;
                self.header.clear();
            }
        }
        Ok(())
    }

    fn accept_header(&mut self) -> io::Result<()> {
        let Request {
            command,
            cookie,
            length,
            ..
        } = Request::parse(&self.header)?;
        let reply_bytes = match command {
            CMD_DISCONNECT => {
                self.has_disconnected = true;
                return Ok(());
            }
            CMD_READ if length <= PAYLOAD_BYTES_MAX => length,
            CMD_WRITE if length <= PAYLOAD_BYTES_MAX => {
                self.receiving = (length > 0).then_some((cookie, length as usize));
                0
            }
            CMD_FLUSH | CMD_TRIM | CMD_WRITE_ZEROES => 0,
            _ => return Err(protocol_error("invalid NBD request")),
        };
        if cookie == PROBE_COOKIE
            || self.in_flight.len() >= IN_FLIGHT_MAX
            || self.in_flight.insert(cookie, reply_bytes).is_some()
        {
            return Err(protocol_error(
                "too many NBD requests, or one with a cookie that is in use",
            ));
        }
        Ok(())
    }

    /// Returns whether QEMU has announced the end of the connection.
    pub fn has_disconnected(&self) -> bool {
        self.has_disconnected
    }

    /// Returns whether no request awaits a reply.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns a flush request that tests the connection, unless a request is under way.
    pub fn probe(&mut self) -> Option<Vec<u8>> {
        if !self.is_idle() || !self.header.is_empty() {
            return None;
        }
        self.in_flight.insert(PROBE_COOKIE, 0);
        let mut request = Vec::with_capacity(REQUEST_BYTES);
        request.put_u32(REQUEST_MAGIC);
        request.put_u16(0);
        request.put_u16(CMD_FLUSH);
        request.put_u64(PROBE_COOKIE);
        request.resize(REQUEST_BYTES, 0);
        Some(request)
    }

    /// Returns the length of the data that follows a successful reply.
    pub fn payload_bytes(&self, reply: Reply) -> io::Result<usize> {
        let length = self.in_flight.get(&reply.cookie);
        Ok(*length.ok_or_else(|| protocol_error("NBD reply to an unknown request"))? as usize)
    }

    /// Marks a request as answered.
    pub fn complete(&mut self, reply: Reply) {
        self.in_flight.remove(&reply.cookie);
    }

    /// Appends a reply for each request that has been received in full, as an export that discards its data
    /// would: only reads fail.
    pub fn discard_all(&mut self, replies: &mut Vec<u8>) {
        let receiving = self.receiving.map(|(cookie, _)| cookie);
        self.in_flight.retain(|cookie, read_bytes| {
            let is_incomplete = Some(*cookie) == receiving;
            if !is_incomplete && *cookie != PROBE_COOKIE {
                replies.extend(reply(*cookie, if *read_bytes == 0 { 0 } else { EIO }));
            }
            is_incomplete
        });
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn write_request(cookie: u64, length: u32) -> Vec<u8> {
        let mut request = Vec::new();
        request.put_u32(REQUEST_MAGIC);
        request.put_u32(CMD_WRITE.into());
        request.put_u64(cookie);
        request.put_u64(0);
        request.put_u32(length);
        request.put_bytes(0x25, length as usize);
        request
    }

    #[test]
    fn each_write_is_discarded_once_wherever_the_stream_is_cut() {
        let (first, second) = (write_request(1, 40), write_request(2, 3));
        let stream = [first.as_slice(), &second].concat();
        for cut in 0..stream.len() {
            let (mut requests, mut early, mut late) = (Requests::default(), Vec::new(), Vec::new());
            requests.feed(&stream[..cut]).unwrap();
            assert!(
                cut == 0 || requests.probe().is_none(),
                "a probe must not split a request"
            );
            requests.discard_all(&mut early);
            assert_eq!(
                early,
                if cut < first.len() {
                    Vec::new()
                } else {
                    reply(1, 0)
                }
            );
            requests.feed(&stream[cut..]).unwrap();
            requests.discard_all(&mut late);
            assert_eq!(early.len() + late.len(), 2 * REPLY_BYTES, "cut at {cut}");
            assert!(requests.is_idle());
        }
    }

    #[test]
    fn read_of_discarded_data_fails() {
        let mut read = write_request(1, 512)[..REQUEST_BYTES].to_vec();
        read[6..8].copy_from_slice(&CMD_READ.to_be_bytes());
        let (mut requests, mut replies) = (Requests::default(), Vec::new());
        requests.feed(&read).unwrap();
        requests.discard_all(&mut replies);
        assert_eq!(replies, reply(1, EIO));
    }

    #[test]
    fn requests_that_a_mirror_never_sends_are_rejected() {
        let mut too_long = write_request(1, 0);
        too_long[24..].copy_from_slice(&u32::MAX.to_be_bytes());
        let mut block_status = write_request(1, 0);
        block_status[7] = 7;
        let twice = write_request(1, 0).repeat(2);
        let flood: Vec<u8> = (0..2000).flat_map(|cookie| write_request(cookie, 0)).collect();
        for stream in [
            vec![0; 28],
            too_long,
            block_status,
            twice,
            flood,
            write_request(PROBE_COOKIE, 0),
        ] {
            assert!(Requests::default().feed(&stream).is_err());
        }
    }
}
