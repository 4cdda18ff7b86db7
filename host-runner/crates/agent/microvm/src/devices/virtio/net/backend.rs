//! Common interface to the host-side backends: a TAP interface or a Unix stream socket.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};

use super::error::BackendError;
use super::features::{Offloads, tap_flags};
use super::iovec::IoVecBuffer;
use super::stats::BackendKind;
use super::stream::StreamBackend;
use super::tap::Tap;

/// The host side of a virtio-net device.
pub enum Backend {
    Tap(Tap),
    Stream(Box<StreamBackend>),
}

impl Backend {
    /// Returns the number of queue pairs that the backend supports.
    pub fn max_pairs(&self) -> usize {
        match self {
            Self::Tap(tap) => tap.queue_count(),
            Self::Stream(_) => 1,
        }
    }

    /// Restricts incoming frames to the first `pairs` queue pairs.
    pub fn set_active_pairs(&mut self, pairs: usize) -> io::Result<()> {
        match self {
            Self::Tap(tap) => tap.set_attached_count(pairs),
            Self::Stream(_) => Ok(()),
        }
    }

    /// Returns the file descriptor to poll for `pair`, or `None` while a stream socket is disconnected.
    pub fn raw_fd(&self, pair: usize) -> Option<RawFd> {
        match self {
            Self::Tap(tap) => tap.queue(pair).map(File::as_raw_fd),
            Self::Stream(stream) => stream.socket(),
        }
    }

    /// Returns the TAP queue of `pair`, for use by vhost-net.
    pub fn tap_queue(&self, pair: usize) -> Option<&File> {
        match self {
            Self::Tap(tap) => tap.queue(pair),
            Self::Stream(_) => None,
        }
    }

    pub fn kind(&self) -> BackendKind {
        match self {
            Self::Tap(_) => BackendKind::Tap,
            Self::Stream(_) => BackendKind::Stream,
        }
    }

    /// Returns the interface name or socket path, for display.
    pub fn peer_name(&self) -> String {
        match self {
            Self::Tap(tap) => tap.name().to_owned(),
            Self::Stream(stream) => stream.path().display().to_string(),
        }
    }

    /// Returns the link status. A stream backend is down while it is disconnected.
    pub fn is_up(&self) -> bool {
        match self {
            Self::Tap(_) => true,
            Self::Stream(stream) => stream.socket().is_some(),
        }
    }

    /// Returns the backend's MTU, if known.
    pub fn mtu(&self) -> Option<u16> {
        match self {
            Self::Tap(tap) => tap.mtu(),
            Self::Stream(_) => None,
        }
    }

    pub fn offloads(&self) -> Offloads {
        match self {
            Self::Tap(tap) => tap.offloads(),
            Self::Stream(_) => Offloads::default(),
        }
    }

    /// Configures offloads to match the negotiated `features`.
    pub fn set_features(&mut self, features: u64) -> io::Result<()> {
        match self {
            Self::Tap(tap) => tap.enable_offloads(tap_flags(features)),
            Self::Stream(_) => Ok(()),
        }
    }

    /// Reads one frame, including its virtio-net header, into the first `count` slices of `iovec`, which hold
    /// `capacity` bytes. Any excess goes to `overflow`. Returns the total length.
    pub fn receive(
        &mut self,
        pair: usize,
        iovec: &mut IoVecBuffer,
        (count, capacity): (usize, usize),
        overflow: &mut Vec<u8>,
    ) -> Result<usize, BackendError> {
        match self {
            Self::Tap(tap) => {
                let queue = tap.queue(pair).ok_or(BackendError::Failed)?;
                iovec
                    .read_from(queue.as_fd(), count, overflow)
                    .map_err(|err| classify_error(&err))
            }
            Self::Stream(stream) => stream.receive(iovec, capacity, overflow),
        }
    }

    /// Returns whether the rest of a partially written frame is still buffered.
    pub fn has_unsent(&self) -> bool {
        match self {
            Self::Tap(_) => false,
            Self::Stream(stream) => stream.has_unsent(),
        }
    }

    /// Writes the rest of a partially written frame.
    pub fn flush(&mut self) -> Result<(), BackendError> {
        match self {
            Self::Tap(_) => Ok(()),
            Self::Stream(stream) => stream.flush(),
        }
    }

    /// Handles a hangup by the peer. Discards frames not yet delivered to the guest.
    pub fn disconnect(&mut self) {
        if let Self::Stream(stream) = self {
            stream.disconnect();
        }
    }

    /// Sends the frame in `iovec`, which starts with its virtio-net header, on the backend queue of `pair`.
    pub fn send(&mut self, pair: usize, iovec: &mut IoVecBuffer) -> Result<(), BackendError> {
        match self {
            Self::Tap(tap) => {
                let queue = tap.queue(pair).ok_or(BackendError::Failed)?;
                // The kernel copies the header once and validates the copy (`virtio_net_hdr_to_skb`).
                match iovec.write_to(queue.as_fd(), &[], 0) {
                    Ok(_) => Ok(()),
                    Err(err) => Err(classify_error(&err)),
                }
            }
            Self::Stream(stream) => stream.send(iovec),
        }
    }
}

fn classify_error(err: &io::Error) -> BackendError {
    match err.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => BackendError::WouldBlock,
        _ => BackendError::Failed,
    }
}
