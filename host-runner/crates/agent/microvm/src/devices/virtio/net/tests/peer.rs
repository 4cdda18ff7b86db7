//! A simulated peer for the stream socket backend.

use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

use tempfile::TempDir;

use super::guest::config;
use crate::config::{NetworkBackend, NetworkConfig};
use crate::devices::virtio::net::NetDevice;

/// Listens on a Unix socket, as passt does.
pub struct StreamPeer {
    directory: TempDir,
    listener: Option<UnixListener>,
}

impl StreamPeer {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join("socket")).unwrap();
        Self {
            directory,
            listener: Some(listener),
        }
    }

    pub fn path(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    /// Returns the configuration of a device that connects to this peer.
    pub fn config(&self) -> NetworkConfig {
        config(NetworkBackend::Stream { path: self.path() })
    }

    /// Opens a device and returns it with the peer's end of the connection.
    pub fn connect(&self) -> (NetDevice, UnixStream) {
        self.connect_with(&self.config())
    }

    /// Like [`connect`](Self::connect), with a custom configuration.
    pub fn connect_with(&self, config: &NetworkConfig) -> (NetDevice, UnixStream) {
        let network = NetDevice::open(config, 1).unwrap();
        (network, self.accept())
    }

    pub fn accept(&self) -> UnixStream {
        self.listener.as_ref().unwrap().accept().unwrap().0
    }

    /// Stops listening but leaves the socket file behind, as a killed process would.
    pub fn crash(&mut self) {
        self.listener = None;
    }

    /// Stops listening and removes the socket file.
    pub fn stop(&mut self) {
        self.listener = None;
        std::fs::remove_file(self.path()).unwrap();
    }

    /// Starts listening again.
    pub fn start(&mut self) {
        self.listener = Some(UnixListener::bind(self.path()).unwrap());
    }
}

/// Writes a length-prefixed frame without validating its length.
pub fn write_frame(socket: &mut UnixStream, frame: &[u8]) {
    let length = u32::try_from(frame.len()).unwrap();
    socket
        .write_all(&[&length.to_be_bytes(), frame].concat())
        .unwrap();
}

/// Reads a length-prefixed frame.
pub fn read_frame(socket: &mut UnixStream) -> Vec<u8> {
    let mut prefix = [0; 4];
    socket.read_exact(&mut prefix).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(prefix) as usize];
    socket.read_exact(&mut frame).unwrap();
    frame
}
