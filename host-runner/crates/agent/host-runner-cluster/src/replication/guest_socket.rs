//! The socket through which a guest's QEMU reaches the agent's NBD relays.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener};

use api::HypervisorKind;
use tokio::net::{UnixListener, UnixStream};
use uuid::Uuid;

use crate::hypervisor::HypervisorError;

/// Listens on an abstract address, because QEMU may not open files and has no directory of its own.
#[derive(Debug)]
pub struct GuestListener {
    name: String,
    listener: UnixListener,
    pid: u32,
}

impl GuestListener {
    /// Listens for the process `pid` on a new address.
    pub fn bind(pid: u32) -> Result<Self, HypervisorError> {
        Self::bind_to(format!("millpond-guest-{}", Uuid::now_v7()), pid)
    }

    /// Listens for the process `pid` on the address `name`.
    pub fn bind_to(name: String, pid: u32) -> Result<Self, HypervisorError> {
        let bind = || {
            let listener = StdListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
            listener.set_nonblocking(true)?;
            UnixListener::from_std(listener)
        };
        let listener = bind().map_err(|err| HypervisorError::Control {
            hypervisor: HypervisorKind::Qemu,
            operation: "listen for the disk mirror connection",
            err,
        })?;
        Ok(Self { name, listener, pid })
    }

    /// Returns the abstract address.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Accepts the process's next connection. Any local process can connect to an abstract socket, so all other
    /// peers are dropped.
    pub async fn accept(&self) -> Option<UnixStream> {
        loop {
            let (stream, _) = self.listener.accept().await.ok()?;
            let peer = stream.peer_cred().ok().and_then(|peer| peer.pid());
            if peer.and_then(|peer| u32::try_from(peer).ok()) == Some(self.pid) {
                return Some(stream);
            }
        }
    }
}

impl AsFd for GuestListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}
