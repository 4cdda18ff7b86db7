//! A multiqueue device backed by a fake TAP interface, for tests and fuzzing. Each TAP queue is a datagram
//! socket that carries frames with their virtio-net headers.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;

use super::NetDevice;
use super::backend::Backend;
use super::tap::Tap;
use crate::config::{NetworkBackend, NetworkConfig, RateLimits};

/// Returns the device and the host end of each queue. `set_queue` replaces the ioctl that attaches and
/// detaches queues.
pub fn multiqueue_device(
    pairs: usize,
    limit: RateLimits,
    set_queue: fn(&File, bool) -> io::Result<()>,
) -> io::Result<(NetDevice, Vec<UnixDatagram>)> {
    let mut queues = Vec::new();
    let mut peers = Vec::new();
    for _ in 0..pairs {
        let (device_end, peer) = UnixDatagram::pair()?;
        device_end.set_nonblocking(true)?;
        peer.set_nonblocking(true)?;
        queues.push(File::from(OwnedFd::from(device_end)));
        peers.push(peer);
    }
    let config = NetworkConfig {
        id: "net0".to_owned(),
        mac: "52:54:00:12:34:56".to_owned(),
        backend: NetworkBackend::Tap {
            name: String::new(),
            vhost: false,
            queue_pairs: None,
        },
        limit,
    };
    let backend = Backend::Tap(Tap::fake(queues, set_queue));
    let network = NetDevice::with_backend(&config, backend, false, None).map_err(io::Error::other)?;
    Ok((network, peers))
}
