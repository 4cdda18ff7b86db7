//! A control socket connection with an overall deadline and support for receiving file descriptors.

use std::fs::File;
use std::io::{self, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use microvm_api::BACKING_FILES_MAX;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, recvmsg};

use crate::pending_command::DisconnectCheck;

/// A client connection on which all reads and writes fail once its deadline has passed.
///
/// A per-call timeout would not be enough: a client that trickles bytes could occupy one of the few
/// connections for days.
pub struct ClientConnection {
    stream: Arc<UnixStream>,
    deadline: Instant,
    /// File descriptors received so far, or `None` once the client has sent more than any route takes.
    received_files: Option<Vec<File>>,
}

impl ClientConnection {
    /// Wraps `stream` with a deadline `timeout` from now.
    pub fn new(stream: UnixStream, timeout: Duration) -> Self {
        Self {
            stream: Arc::new(stream),
            deadline: Instant::now() + timeout,
            received_files: Some(Vec::new()),
        }
    }

    /// Takes the received files, in the order sent. Returns none if the client sent too many.
    pub fn take_files(&mut self) -> Vec<File> {
        self.received_files.take().unwrap_or_default()
    }

    /// Returns a callback that reports whether the client has stopped waiting, because it hung up or has
    /// received its response.
    pub fn disconnect_check(&self) -> DisconnectCheck {
        let stream = Arc::downgrade(&self.stream);
        Box::new(move || stream.upgrade().is_none_or(|stream| has_hung_up(&stream)))
    }

    /// Sets the deadline to `timeout` from now.
    pub fn reset_deadline(&mut self, timeout: Duration) {
        self.deadline = Instant::now() + timeout;
    }

    fn remaining_time(&self) -> io::Result<Option<Duration>> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(Some(remaining))
    }
}

impl Read for ClientConnection {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.remaining_time()?)?;
        let mut cmsg_space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(BACKING_FILES_MAX))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut cmsg_space);
        let mut buf = [IoSliceMut::new(buf)];
        let received = recvmsg(&*self.stream, &mut buf, &mut ancillary, RecvFlags::CMSG_CLOEXEC)?;
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(files) = message {
                for file in files {
                    match &mut self.received_files {
                        Some(kept) if kept.len() < BACKING_FILES_MAX => kept.push(file.into()),
                        _ => self.received_files = None,
                    }
                }
            }
        }
        // The kernel closed the descriptors that exceeded the buffer or the limit on open files.
        if received.flags.contains(ReturnFlags::CTRUNC) {
            self.received_files = None;
        }
        Ok(received.bytes)
    }
}

impl Write for ClientConnection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.remaining_time()?)?;
        (&*self.stream).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        (&*self.stream).flush()
    }
}

/// Returns whether the peer has closed the connection. A peer that only shut down its write side can still
/// read.
fn has_hung_up(stream: &UnixStream) -> bool {
    let mut fds = [PollFd::new(stream, PollFlags::empty())];
    // If `poll` fails, assume that the peer is still connected.
    let result = poll(&mut fds, Some(&Timespec::default()));
    result.is_ok() && fds.iter().any(|fd| fd.revents().contains(PollFlags::HUP))
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;

    use super::*;

    #[test]
    fn disconnect_check_detects_close_but_not_half_close() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let client = ClientConnection::new(ours, Duration::from_secs(60));
        let is_disconnected = client.disconnect_check();
        assert!(!is_disconnected());
        theirs.shutdown(Shutdown::Write).unwrap();
        assert!(!is_disconnected());
        drop(theirs);
        assert!(is_disconnected());

        let (ours, _theirs) = UnixStream::pair().unwrap();
        let client = ClientConnection::new(ours, Duration::from_secs(60));
        let is_disconnected = client.disconnect_check();
        drop(client);
        assert!(is_disconnected());
    }

    #[test]
    fn io_fails_after_deadline_despite_pending_data() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(b"GET /").unwrap();
        let mut client = ClientConnection::new(ours, Duration::from_secs(60));
        let mut byte = [0];
        assert_eq!(client.read(&mut byte).unwrap(), 1);
        client.reset_deadline(Duration::ZERO);
        assert_eq!(
            client.read(&mut byte).unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
        assert_eq!(client.write(b"x").unwrap_err().kind(), io::ErrorKind::TimedOut);
        client.reset_deadline(Duration::from_secs(60));
        assert_eq!(client.read(&mut byte).unwrap(), 1);
    }

    #[test]
    fn idle_client_times_out_at_deadline() {
        let (ours, _theirs) = UnixStream::pair().unwrap();
        let mut client = ClientConnection::new(ours, Duration::from_millis(30));
        let start = Instant::now();
        let error = client.read(&mut [0]).unwrap_err();
        assert!(
            matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
            "{error}"
        );
        assert!(start.elapsed() >= Duration::from_millis(30));
    }
}
