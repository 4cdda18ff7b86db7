//! Errors from opening a virtio-net device, and from using its backend.

use std::io;
use std::path::PathBuf;

use super::mac::MacAddrError;
use crate::config::QUEUE_PAIRS_MAX;

/// Errors from opening a virtio-net device.
#[derive(Debug, thiserror::Error)]
pub enum OpenNetworkError {
    #[error("invalid MAC address {mac} for network {id}")]
    InvalidMac {
        id: String,
        mac: String,
        #[source]
        err: MacAddrError,
    },
    #[error("invalid interface name {interface:?}: expected 1 to 15 bytes without / or %")]
    InvalidName { interface: String },
    #[error(
        "interface {interface} does not exist; create it with: ip tuntap add dev {interface} mode tap user USER"
    )]
    NotFound { interface: String },
    #[error(
        "interface {interface} is in use by another process; stop that process or choose another interface"
    )]
    Busy { interface: String },
    #[error(
        "interface {interface} belongs to another user; create it with: ip tuntap add dev {interface} mode tap user USER"
    )]
    PermissionDenied { interface: String },
    #[error(
        "{interface} is not a TAP interface; create it with: ip tuntap add dev {interface} mode tap multi_queue"
    )]
    NotTap { interface: String },
    /// Attaching failed with any other error.
    #[error("cannot attach to interface {interface}")]
    Attach {
        interface: String,
        #[source]
        err: io::Error,
    },
    #[error(
        "cannot open /dev/net/tun; load the tun module and give this user read and write access to the device"
    )]
    TunDevice {
        #[source]
        err: io::Error,
    },
    /// A file descriptor passed in by another process is not a usable TAP queue.
    #[error("cannot use file descriptor {fd} as a TAP queue: {reason}")]
    InvalidFd { fd: i32, reason: String },
    #[error("expected 1 to {QUEUE_PAIRS_MAX} TAP file descriptors, got {count}")]
    InvalidFdCount { count: usize },
    #[error("socket path {} is longer than 107 bytes", path.display())]
    SocketPathTooLong { path: PathBuf },
    /// The stream socket is missing or inaccessible.
    #[error("cannot connect to {}; start passt or another network backend before the VM", path.display())]
    Connect {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// Typically, the process has run out of file descriptors.
    #[error("cannot set up event polling for network {id}")]
    EventSetup {
        id: String,
        #[source]
        err: io::Error,
    },
}

/// Errors from transferring a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendError {
    /// Retry when the backend's file descriptor becomes ready.
    WouldBlock,
    /// The frame cannot be transferred and must not be retried.
    Failed,
}
