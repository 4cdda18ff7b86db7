//! Unix stream socket backend. Each frame is prefixed with its length (32 bits, big-endian), as in passt and
//! QEMU's `-netdev stream`.
//!
//! The protocol has no virtio-net header, so no offloads are offered.
//!
//! # Threat model
//!
//! The peer runs as the same user but may be buggy or compromised. Frame lengths are bounded, input is held
//! in one fixed-size buffer, and frames that the peer does not read stay in the guest's virtqueue. An
//! out-of-range length closes the connection, because the next frame boundary is then unknown. So does a long
//! run of runt frames: skipping them consumes no guest buffers, so they could occupy the device thread
//! indefinitely.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use vmm_sys_util::timerfd::TimerFd;

use super::error::{BackendError, OpenNetworkError};
use super::iovec::IoVecBuffer;
use super::{FRAME_BYTES_MIN, VNET_HEADER_BYTES};
use crate::log::log_line;

/// Maximum frame size on the socket.
pub const WIRE_FRAME_BYTES_MAX: usize = 65535;
const LENGTH_PREFIX_BYTES: usize = 4;
/// Maximum number of consecutive runt frames (shorter than an Ethernet header) to skip before disconnecting.
const CONSECUTIVE_RUNTS_MAX: u32 = 64;
/// Initial reconnect delay, doubled after each attempt.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(50);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(2);

/// A stream socket connection that reconnects automatically.
pub struct StreamBackend {
    path: PathBuf,
    address: SocketAddrUnix,
    socket: Option<OwnedFd>,
    /// `input[start..end]` has been read but not yet delivered. Allocated on the first read, and large enough
    /// for the longest frame.
    input: Vec<u8>,
    start: usize,
    end: usize,
    /// `output[sent..]` is the rest of a partially written frame. Holds at most one frame.
    output: Vec<u8>,
    sent: usize,
    reconnect_timer: TimerFd,
    reconnect_delay: Duration,
    reconnects: u64,
    errors: u64,
    consecutive_runts: u32,
}

impl StreamBackend {
    /// Connects to `path`. If the socket exists but has no listener, as while the agent is being replaced,
    /// the link starts down and the connection is retried.
    pub fn open(path: &Path) -> Result<Self, OpenNetworkError> {
        let address = SocketAddrUnix::new(path).map_err(|_| OpenNetworkError::SocketPathTooLong {
            path: path.to_owned(),
        })?;
        let connect_error = |err: io::Error| OpenNetworkError::Connect {
            path: path.to_owned(),
            err,
        };
        match connect(&address) {
            Ok(socket) => Self::from_socket(path, address, socket).map_err(connect_error),
            Err(Errno::CONNREFUSED) => {
                log_line(&format_args!(
                    "connection to {} refused; retrying in the background",
                    path.display()
                ));
                let mut stream = Self::new(path, address, None).map_err(connect_error)?;
                stream.schedule_reconnect();
                Ok(stream)
            }
            Err(err) => Err(connect_error(err.into())),
        }
    }

    /// Wraps a connected `socket`. Reconnects go to `address`.
    pub fn from_socket(path: &Path, address: SocketAddrUnix, socket: OwnedFd) -> io::Result<Self> {
        Self::new(path, address, Some(socket))
    }

    fn new(path: &Path, address: SocketAddrUnix, socket: Option<OwnedFd>) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            address,
            socket,
            input: Vec::new(),
            start: 0,
            end: 0,
            output: Vec::new(),
            sent: 0,
            reconnect_timer: TimerFd::new()?,
            reconnect_delay: RECONNECT_DELAY_MIN,
            reconnects: 0,
            errors: 0,
            consecutive_runts: 0,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the socket, or `None` while disconnected.
    pub fn socket(&self) -> Option<RawFd> {
        self.socket.as_ref().map(OwnedFd::as_raw_fd)
    }

    /// Returns a timer that becomes readable when it is time to [reconnect](Self::reconnect).
    pub fn timer_fd(&self) -> RawFd {
        self.reconnect_timer.as_raw_fd()
    }

    /// Returns the number of successful reconnects.
    pub fn reconnects(&self) -> u64 {
        self.reconnects
    }

    /// Returns the number of invalid frames received.
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// Returns whether the rest of a partially written frame is still buffered.
    pub fn has_unsent(&self) -> bool {
        self.sent < self.output.len()
    }

    /// Tries to reconnect. On success, returns the new socket, which the caller must register for polling.
    pub fn reconnect(&mut self) -> Option<RawFd> {
        if self.socket.is_some() {
            return None;
        }
        let Ok(socket) = connect(&self.address) else {
            self.schedule_reconnect();
            return None;
        };
        self.reconnect_delay = RECONNECT_DELAY_MIN;
        self.reconnects += 1;
        Some(self.socket.insert(socket).as_raw_fd())
    }

    /// Closes the connection, discards buffered data and schedules a reconnect.
    pub fn disconnect(&mut self) {
        if self.socket.take().is_some() {
            self.schedule_reconnect();
        }
        self.start = 0;
        self.end = 0;
        self.consecutive_runts = 0;
        self.output.clear();
        self.sent = 0;
    }

    fn schedule_reconnect(&mut self) {
        // Fails only for an invalid duration.
        let _armed = self.reconnect_timer.reset(self.reconnect_delay, None);
        self.reconnect_delay = (2 * self.reconnect_delay).min(RECONNECT_DELAY_MAX);
    }

    /// Copies a zeroed virtio-net header and the next frame into the first `capacity` bytes of `iovec`, and
    /// any excess into `overflow`. Returns the total length.
    pub fn receive(
        &mut self,
        iovec: &mut IoVecBuffer,
        capacity: usize,
        overflow: &mut Vec<u8>,
    ) -> Result<usize, BackendError> {
        loop {
            if let Some(frame) = self.next_frame() {
                overflow.clear();
                let (head, rest) =
                    frame.split_at(frame.len().min(capacity.saturating_sub(VNET_HEADER_BYTES)));
                let length = VNET_HEADER_BYTES + frame.len();
                let copied = iovec
                    .copy_in(0, &[0; VNET_HEADER_BYTES])
                    .and_then(|()| iovec.copy_in(VNET_HEADER_BYTES, head));
                overflow.extend_from_slice(rest);
                return copied.map(|()| length).map_err(|_| BackendError::Failed);
            }
            self.fill_input()?;
        }
    }

    /// Returns the next complete frame in the input buffer. Disconnects on a protocol violation.
    fn next_frame(&mut self) -> Option<&[u8]> {
        loop {
            let buffered = self.input.get(self.start..self.end)?;
            let prefix: [u8; LENGTH_PREFIX_BYTES] = buffered.get(..LENGTH_PREFIX_BYTES)?.try_into().ok()?;
            let length = usize::try_from(u32::from_be_bytes(prefix)).unwrap_or(usize::MAX);
            if length > WIRE_FRAME_BYTES_MAX {
                self.errors += 1;
                self.disconnect();
                return None;
            }
            if buffered.len() < LENGTH_PREFIX_BYTES + length {
                return None;
            }
            let frame_start = self.start + LENGTH_PREFIX_BYTES;
            self.start = frame_start + length;
            if length >= FRAME_BYTES_MIN {
                self.consecutive_runts = 0;
                return self.input.get(frame_start..frame_start + length);
            }
            // Skip the runt frame. The framing is still intact.
            self.errors += 1;
            self.consecutive_runts += 1;
            if self.consecutive_runts > CONSECUTIVE_RUNTS_MAX {
                self.disconnect();
                return None;
            }
        }
    }

    /// Reads from the socket into the free part of the input buffer.
    fn fill_input(&mut self) -> Result<(), BackendError> {
        let socket = self.socket.as_ref().ok_or(BackendError::WouldBlock)?;
        if self.input.is_empty() {
            // The kernel zeroes the pages lazily, on first use.
            self.input = vec![0; LENGTH_PREFIX_BYTES + WIRE_FRAME_BYTES_MAX];
        }
        self.input.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        // Never empty: a full buffer holds a complete frame, which would have been consumed.
        let free = self.input.get_mut(self.end..).unwrap_or_default();
        match rustix::io::read(socket, free) {
            Ok(0) => self.disconnect(),
            Ok(length) => {
                self.end += length;
                return Ok(());
            }
            Err(Errno::AGAIN | Errno::INTR) => {}
            Err(_) => self.disconnect(),
        }
        Err(BackendError::WouldBlock)
    }

    /// Sends the frame in `iovec` without its virtio-net header.
    pub fn send(&mut self, iovec: &mut IoVecBuffer) -> Result<(), BackendError> {
        self.flush()?;
        let Some(socket) = &self.socket else {
            return Err(BackendError::Failed);
        };
        let length = iovec.total_bytes().saturating_sub(VNET_HEADER_BYTES);
        if length > WIRE_FRAME_BYTES_MAX {
            return Err(BackendError::Failed);
        }
        let prefix = u32::try_from(length)
            .map_err(|_| BackendError::Failed)?
            .to_be_bytes();
        // The Rust runtime ignores `SIGPIPE`, so writing to a closed socket returns an error.
        let written = match iovec.write_to(socket.as_fd(), &prefix, VNET_HEADER_BYTES) {
            Ok(written) => written,
            Err(err) if is_retryable(&err) => return Err(BackendError::WouldBlock),
            Err(_) => {
                self.disconnect();
                return Err(BackendError::Failed);
            }
        };
        if written < LENGTH_PREFIX_BYTES + length {
            // The rest must be sent before any other frame. Copy it, because the buffers go back to the guest
            // now.
            let prefix_written = written.min(LENGTH_PREFIX_BYTES);
            let frame_written = written - prefix_written;
            self.output
                .extend_from_slice(prefix.get(prefix_written..).unwrap_or_default());
            let copied = iovec.copy_out(
                VNET_HEADER_BYTES + frame_written,
                length - frame_written,
                &mut self.output,
            );
            if copied.is_err() {
                self.disconnect();
                return Err(BackendError::Failed);
            }
        }
        Ok(())
    }

    /// Writes the rest of a partially written frame. An error means that it was not written completely.
    pub fn flush(&mut self) -> Result<(), BackendError> {
        while self.has_unsent() {
            let Some(socket) = &self.socket else {
                self.disconnect();
                return Err(BackendError::Failed);
            };
            match rustix::io::write(socket, self.output.get(self.sent..).unwrap_or_default()) {
                Ok(length) => self.sent += length,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return Err(BackendError::WouldBlock),
                Err(_) => {
                    self.disconnect();
                    return Err(BackendError::Failed);
                }
            }
        }
        self.output.clear();
        self.sent = 0;
        Ok(())
    }
}

fn is_retryable(err: &io::Error) -> bool {
    matches!(err.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Connects without blocking. A full backlog is reported as an error.
fn connect(address: &SocketAddrUnix) -> Result<OwnedFd, Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, address)?;
    Ok(socket)
}
