//! Fuzz targets for virtio-net: one with a stream backend, one with multiple queue pairs. The input scripts
//! the guest driver and the peer.

use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::net::SocketAddrUnix;
use virtio_bindings::virtio_net::VIRTIO_NET_F_MRG_RXBUF;
use virtio_bindings::virtio_ring::VIRTIO_RING_F_INDIRECT_DESC;

use super::backend::Backend;
use super::device::POLLER_TOKEN;
use super::stats::NetworkStats;
use super::stream::StreamBackend;
use super::{NetDevice, QUEUE_SIZE, test_double};
use crate::config::{NetworkBackend, NetworkConfig, RateLimits};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::testing::{MockDriver, fuzz_device};

/// Index of the first pair's receive queue (section 5.1.2).
pub const RX_QUEUE: usize = 0;
/// Index of the first pair's transmit queue.
pub const TX_QUEUE: usize = 1;
/// Number of queue pairs in the multiqueue target.
const PAIRS: usize = 3;
/// Virtqueue size in the stream target.
const SMALL_QUEUE_SIZE: u16 = 16;
/// Base addresses for descriptors, some of them outside guest memory.
const BASE_ADDRESSES: [u64; 8] = [
    0,
    0x10_0000,
    0x10_8000,
    0x10_c000,
    0x80_0000,
    (32 << 20) - 6,
    0x1_0000_0000,
    u64::MAX - 5,
];

/// Runs a device with a stream backend. Every eight bytes of `data` encode one action by the guest or the
/// peer.
///
/// # Panics
///
/// Panics if the device does, which is what the fuzzer looks for, or if the system cannot create sockets.
#[expect(
    clippy::many_single_char_names,
    reason = "the meaning of each byte depends on the action"
)]
pub fn fuzz(data: &[u8]) {
    let Some((mut network, mut peer)) = stream_device() else {
        return;
    };
    let mut driver = MockDriver::new(&[SMALL_QUEUE_SIZE, SMALL_QUEUE_SIZE]);
    for step in data.chunks_exact(8) {
        let [action, a, b, c, d, e, f, g] = *step else {
            return;
        };
        let queue = usize::from(a & 1);
        match action % 12 {
            0 => {
                let address = BASE_ADDRESSES
                    .get(usize::from(c) % BASE_ADDRESSES.len())
                    .copied()
                    .unwrap_or(0)
                    .wrapping_add(u64::from(d) << 4);
                let length = u32::from(e) << (f % 32);
                driver.write_descriptor(
                    queue,
                    u16::from(b) % 20,
                    address,
                    length,
                    (g % 8).into(),
                    u16::from(f) % 18,
                );
            }
            1 | 2 => driver.add_head(queue, u16::from(b) % 17),
            3 => driver.set_available_index(queue, u16::from_le_bytes([b, c])),
            4 => {
                driver.alloc_with(step);
            }
            5 => {
                driver.use_event_index(a & 2 != 0);
                let features = u64::from(a & 4) << (VIRTIO_NET_F_MRG_RXBUF - 2)
                    | u64::from(a & 8) << (VIRTIO_RING_F_INDIRECT_DESC - 3);
                network.reset();
                // If activation fails, the device stays inactive.
                let _may_fail = network.activate(driver.activation(features));
            }
            6 => network.pause(),
            7 => network.resume(),
            8 => {
                let length = usize::from(u16::from_le_bytes([b, c])) % 3000;
                let prefix = u32::try_from(length).unwrap_or(0).to_be_bytes();
                let _may_block = peer.write(&[&prefix[..], &vec![d; length]].concat());
            }
            9 => {
                let _may_block = peer.write(step);
            }
            10 => {
                let _may_be_empty = peer.read(&mut [0; 4096]);
            }
            _ => {
                let mut space = [0; 8];
                network.read_config(u64::from(b) << (c % 56), &mut space);
            }
        }
        network.queue_notify(RX_QUEUE);
        network.queue_notify(TX_QUEUE);
        network.source_ready(POLLER_TOKEN);
    }
    network.pause();
    if let Ok(state) = network.save() {
        let _round_trip = network.restore(&state);
    }
    let _arbitrary_state = network.restore(data);
}

fn stream_device() -> Option<(NetDevice, UnixStream)> {
    let (device_end, peer) = UnixStream::pair().ok()?;
    device_end.set_nonblocking(true).ok()?;
    peer.set_nonblocking(true).ok()?;
    // The path does not exist, so the backend never reconnects.
    let path = Path::new("/nonexistent/socket");
    let stream =
        StreamBackend::from_socket(path, SocketAddrUnix::new(path).ok()?, OwnedFd::from(device_end)).ok()?;
    let config = NetworkConfig {
        id: "fuzz".to_owned(),
        mac: "52:54:00:12:34:56".to_owned(),
        backend: NetworkBackend::Stream {
            path: path.to_owned(),
        },
        limit: RateLimits::default(),
    };
    let network = NetDevice::with_backend(&config, Backend::Stream(Box::new(stream)), false, None).ok()?;
    Some((network, peer))
}

/// Runs a multiqueue device with a driver scripted by `data`. Every backend queue starts with frames pending.
pub fn fuzz_pairs(data: &[u8]) {
    let _stats = run_multiqueue(data);
}

fn run_multiqueue(data: &[u8]) -> Option<NetworkStats> {
    let (mut network, peers) =
        test_double::multiqueue_device(PAIRS, RateLimits::default(), |_, _| Ok(())).ok()?;
    for peer in &peers {
        for length in [13, 72, 1526] {
            let _may_block = peer.send(&vec![7; length]);
        }
    }
    let mut driver = MockDriver::new(&[QUEUE_SIZE; 2 * PAIRS + 1]);
    fuzz_device(data, &mut driver, &mut network);
    Some(network.stats())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames_per_pair(seed: &str) -> Vec<(u64, u64)> {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/net_pairs");
        let stats = run_multiqueue(&std::fs::read(corpus.join(seed)).unwrap()).unwrap();
        let per_pair = stats.queue_pairs.per_pair.iter();
        per_pair
            .map(|pair| (pair.received.frames, pair.sent.frames))
            .collect()
    }

    /// The seed corpus supplies what a fuzzer is unlikely to find: a valid control command and a valid saved
    /// state.
    #[test]
    fn seed_corpus_activates_extra_pairs() {
        let [.., (received, sent)] = frames_per_pair("up")[..] else {
            panic!("no queue pairs");
        };
        assert!(received > 0 && sent > 0, "{received} {sent}");
        assert!(frames_per_pair("up-and-down")[1].0 > 0);
        assert!(frames_per_pair("restored")[1].0 > 0);
        assert_eq!(frames_per_pair("too-many")[1..], [(0, 0); 2]);
        assert_eq!(frames_per_pair("one-pair-and-control")[1..], [(0, 0); 2]);
    }
}
