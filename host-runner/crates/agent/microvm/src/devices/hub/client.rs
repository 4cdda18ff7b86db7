//! A console client: a Unix socket connection or the VMM's standard output.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixStream;

use rustix::net::SendFlags;

use super::scrollback::Scrollback;

/// A client's file descriptor and how to write to it without blocking.
#[derive(Debug)]
enum Endpoint {
    /// A connection to the console socket, which can also send input.
    Socket(UnixStream),
    /// Standard output, reopened as a private non-blocking open file description.
    File(File),
    /// Standard output if it is a socket. Its open file description is shared with other processes, so each
    /// send passes `MSG_DONTWAIT` instead of setting `O_NONBLOCK`.
    SharedSocket(File),
}

/// A consumer of console output.
#[derive(Debug)]
pub struct ConsoleClient {
    endpoint: Endpoint,
    /// Scrollback position of the next byte to send.
    position: u64,
    /// The socket may hold input that has not been read yet.
    pub readable: bool,
    /// The client has disconnected. Input that it sent earlier is still delivered.
    pub disconnected: bool,
}

impl ConsoleClient {
    /// Wraps an accepted connection and makes it non-blocking.
    pub fn from_socket(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self::new(Endpoint::Socket(socket)))
    }

    /// Creates a client that writes to standard output.
    ///
    /// `O_NONBLOCK` belongs to the open file description, which the VMM shares with its parent. The file is
    /// therefore reopened, so that the flag affects only this process.
    pub fn stdout() -> io::Result<Self> {
        let fd = rustix::io::fcntl_dupfd_cloexec(io::stdout().as_fd(), 3)?;
        let file = File::from(fd);
        let file_type = rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&file)?.st_mode);
        if file_type == rustix::fs::FileType::Socket {
            return Ok(Self::new(Endpoint::SharedSocket(file)));
        }
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let reopened = OpenOptions::new()
            .append(true)
            .custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY)
            .open(path)?;
        Ok(Self::new(Endpoint::File(reopened)))
    }

    fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            position: 0,
            readable: true,
            disconnected: false,
        }
    }

    /// Writes pending output until the client would block. Returns `false` if a write fails.
    pub fn flush_output(&mut self, scrollback: &Scrollback) -> bool {
        // Terminates because the scrollback cannot grow while it is borrowed.
        loop {
            let (from, chunk) = scrollback.chunk_at(self.position);
            self.position = from;
            if chunk.is_empty() {
                return true;
            }
            match self.send(chunk) {
                Ok(count) => self.position += count as u64,
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) => return err.kind() == io::ErrorKind::WouldBlock,
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = match &mut self.endpoint {
            Endpoint::Socket(socket) => socket.write(bytes)?,
            Endpoint::File(file) => file.write(bytes)?,
            Endpoint::SharedSocket(file) => {
                rustix::net::send(&*file, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?
            }
        };
        if sent == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(sent)
    }

    /// Reads input until the socket would block or `input` holds `capacity` bytes. Returns `false` if the
    /// read fails, or if the client has disconnected and has no input left.
    pub fn read_input(&mut self, input: &mut VecDeque<u8>, capacity: usize) -> bool {
        let Endpoint::Socket(socket) = &mut self.endpoint else {
            self.readable = false;
            return true;
        };
        let mut buffer = [0; 512];
        while self.readable {
            let free = capacity.saturating_sub(input.len()).min(buffer.len());
            let Some(dest) = buffer.get_mut(..free).filter(|dest| !dest.is_empty()) else {
                return true;
            };
            match socket.read(dest) {
                // The client has closed its write side but may still read output.
                Ok(0) => self.readable = false,
                Ok(count) => input.extend(dest.iter().take(count)),
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) if err.kind() == io::ErrorKind::WouldBlock => self.readable = false,
                Err(_) => return false,
            }
        }
        !self.disconnected
    }
}

impl AsRawFd for ConsoleClient {
    fn as_raw_fd(&self) -> RawFd {
        match &self.endpoint {
            Endpoint::Socket(socket) => socket.as_raw_fd(),
            Endpoint::File(file) | Endpoint::SharedSocket(file) => file.as_raw_fd(),
        }
    }
}
