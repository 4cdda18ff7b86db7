//! Tests with a malicious guest driver, and of pause, restore, rate limiting and dirty page tracking.

use std::io::Write as _;
use std::os::unix::net::UnixStream;

use proptest::prelude::*;
use virtio_bindings::virtio_net::VIRTIO_NET_F_MRG_RXBUF;

use super::guest::NetGuest;
use super::peer::{StreamPeer, read_frame, write_frame};
use crate::config::BucketConfig;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::NetDevice;
use crate::devices::virtio::net::device::POLLER_TOKEN;
use crate::devices::virtio::net::fuzz::{self, RX_QUEUE, TX_QUEUE};
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};
use virtio_queue::QueueT as _;
use vm_memory::GuestAddress;

const MERGEABLE: u64 = 1 << VIRTIO_NET_F_MRG_RXBUF;
const DESC_F_NEXT: u16 = 1;
const DESC_F_WRITE: u16 = 2;

fn setup(size: u16) -> (NetGuest, NetDevice, UnixStream, StreamPeer) {
    let peer = StreamPeer::new();
    let (network, socket) = peer.connect();
    (NetGuest::new(size), network, socket, peer)
}

fn assert_tx_works(guest: &mut NetGuest, network: &mut NetDevice, socket: &mut UnixStream) {
    guest.send(network, &[7; 60]);
    assert_eq!(read_frame(socket), [7; 60]);
}

#[test]
fn invalid_tx_chains_are_returned_and_tx_continues() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    guest.start(&mut network, 0);
    let invalid_addresses = [u64::MAX, u64::MAX - 7, 1 << 52, 33 << 20, (32 << 20) - 8];
    let mut heads = Vec::new();
    for address in invalid_addresses {
        heads.push((
            guest
                .driver
                .add_chain(TX_QUEUE, &[GuestBuffer::readable(address, 64)]),
            0,
        ));
    }
    let address = guest.driver.alloc_with(&[0; 64]);
    heads.push((
        guest
            .driver
            .add_chain(TX_QUEUE, &[GuestBuffer::writable(address, 64)]),
        0,
    ));
    heads.push((
        guest.driver.add_chain(
            TX_QUEUE,
            &[
                GuestBuffer::readable(address, 64),
                GuestBuffer::writable(address, 1),
            ],
        ),
        0,
    ));
    heads.push((guest.driver.add_nested_indirect_chain(TX_QUEUE), 0));
    network.queue_notify(TX_QUEUE);
    // A descriptor loop, and a `next` index beyond the table.
    guest
        .driver
        .write_descriptor(TX_QUEUE, 14, address, 20, DESC_F_NEXT, 14);
    guest
        .driver
        .write_descriptor(TX_QUEUE, 15, address, 20, DESC_F_NEXT, 16);
    for head in [14, 15] {
        guest.driver.add_head(TX_QUEUE, head);
        heads.push((head, 0));
    }
    network.queue_notify(TX_QUEUE);
    assert_eq!(guest.driver.take_used(TX_QUEUE), heads);
    assert_eq!(network.stats().sent.errors, heads.len() as u64);
    assert_eq!(network.stats().sent.frames, 0);
    assert_tx_works(&mut guest, &mut network, &mut socket);
}

#[test]
fn endless_invalid_rx_chains_are_bounded_per_batch() {
    let (mut guest, mut network, _socket, _peer) = setup(16);
    // Descriptor 0 has the wrong direction. The used ring overlays the available ring, so every returned
    // chain becomes available again.
    guest.driver.write_descriptor(RX_QUEUE, 0, 0x10_0000, 64, 0, 0);
    let mut activation = guest.driver.activation(0);
    let [_, available, _] = MockDriver::ring_addresses(RX_QUEUE);
    activation.queues[RX_QUEUE]
        .try_set_used_ring_address(GuestAddress(available))
        .unwrap();
    activation.queues[RX_QUEUE].set_next_used(1);
    guest.driver.set_available_index(RX_QUEUE, 1);
    network.activate(activation).unwrap();
    assert_eq!(network.stats().received.errors, 16);
    network.queue_notify(RX_QUEUE);
    assert_eq!(network.stats().received.errors, 32);
}

#[test]
fn indirect_table_of_empty_descriptors_is_returned() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    guest.start(&mut network, 0);
    let address = guest.driver.alloc_with(&[0; 64]);
    let empty = vec![GuestBuffer::readable(address, 0); 60_000];
    let head = guest.driver.add_indirect_chain(TX_QUEUE, &empty);
    network.queue_notify(TX_QUEUE);
    assert_eq!(guest.driver.take_used(TX_QUEUE), [(head, 0)]);
    let table = [
        GuestBuffer::readable(address, 12),
        GuestBuffer::readable(address, 40),
    ];
    guest.driver.add_indirect_chain(TX_QUEUE, &table);
    network.queue_notify(TX_QUEUE);
    assert_eq!(read_frame(&mut socket), [0; 40]);
}

#[test]
fn invalid_rx_chains_are_returned_empty() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    let address = guest.driver.alloc(4096);
    let mut heads = Vec::new();
    for descriptor in [
        GuestBuffer::writable(address, 11),
        GuestBuffer::readable(address, 2048),
        GuestBuffer::writable(u64::MAX - 7, 2048),
        GuestBuffer::writable(address, 0),
    ] {
        heads.push((guest.driver.add_chain(RX_QUEUE, &[descriptor]), 0));
    }
    guest
        .driver
        .write_descriptor(RX_QUEUE, 15, address, 100, DESC_F_NEXT | DESC_F_WRITE, 15);
    guest.driver.add_head(RX_QUEUE, 15);
    heads.push((15, 0));
    guest.start(&mut network, MERGEABLE);
    assert_eq!(guest.driver.take_used(RX_QUEUE), heads);
    guest.post_rx_buffers(2, 2048);
    write_frame(&mut socket, &[7; 60]);
    network.source_ready(POLLER_TOKEN);
    assert_eq!(guest.received()[0].frame, [7; 60]);
}

#[test]
fn invalid_rx_chain_does_not_split_frame() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    guest.post_rx_buffers(1, 100);
    let bad = guest
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(u64::MAX, 100)]);
    guest.post_rx_buffers(1, 100);
    guest.start(&mut network, MERGEABLE);
    write_frame(&mut socket, &[7; 150]);
    network.source_ready(POLLER_TOKEN);
    let used = guest.driver.take_used(RX_QUEUE);
    assert_eq!(used, [(bad, 0), (0, 100), (2, 62)]);
}

#[test]
fn invalid_ring_stops_queue_until_reset() {
    for queue in [RX_QUEUE, TX_QUEUE] {
        let (mut guest, mut network, mut socket, _peer) = setup(16);
        guest.start(&mut network, MERGEABLE);
        guest.driver.set_available_index(queue, 1000);
        network.queue_notify(queue);
        guest.driver.set_available_index(queue, 0);
        network.queue_notify(queue);
        assert!(guest.driver.take_used(queue).is_empty());
        network.reset();
        guest.start(&mut network, MERGEABLE);
        guest.post_rx_buffers(1, 2048);
        network.queue_notify(RX_QUEUE);
        write_frame(&mut socket, &[7; 60]);
        network.source_ready(POLLER_TOKEN);
        assert_eq!(guest.received().len(), 1);
        assert_tx_works(&mut guest, &mut network, &mut socket);
    }
}

#[test]
fn out_of_range_head_stops_queue() {
    for queue in [RX_QUEUE, TX_QUEUE] {
        let (mut guest, mut network, _socket, _peer) = setup(16);
        guest.start(&mut network, MERGEABLE);
        guest.driver.add_head(queue, 16);
        network.queue_notify(queue);
        assert!(guest.driver.take_used(queue).is_empty());
    }
}

#[test]
fn backlog_without_rx_buffers_causes_no_repeated_wakeups() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    guest.post_rx_buffers(3, 2048);
    guest.start(&mut network, MERGEABLE);
    for _ in 0..40 {
        write_frame(&mut socket, &[7; 1000]);
    }
    network.source_ready(POLLER_TOKEN);
    assert_eq!(guest.received().len(), 3);
    assert_eq!(network.poller.take_events().next(), None);
    guest.post_rx_buffers(10, 2048);
    network.queue_notify(RX_QUEUE);
    assert_eq!(guest.received().len(), 10);
}

#[test]
fn rx_batch_is_bounded_and_rescheduled() {
    let (mut guest, mut network, mut socket, _peer) = setup(512);
    guest.post_rx_buffers(400, 128);
    guest.start(&mut network, MERGEABLE);
    // A single write, because many small writes would fill the socket buffer sooner.
    socket
        .write_all(&[&60_u32.to_be_bytes()[..], &[7; 60]].concat().repeat(400))
        .unwrap();
    network.source_ready(POLLER_TOKEN);
    assert_eq!(guest.received().len(), 256);
    network.source_ready(POLLER_TOKEN);
    assert_eq!(guest.received().len(), 144);
}

#[test]
fn paused_device_releases_buffers_and_ignores_queues() {
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    guest.post_rx_buffers(8, 2048);
    guest.start(&mut network, MERGEABLE);
    write_frame(&mut socket, &[1; 60]);
    network.source_ready(POLLER_TOKEN);
    network.pause();
    write_frame(&mut socket, &[2; 60]);
    network.source_ready(POLLER_TOKEN);
    guest.send(&mut network, &[3; 60]);
    let positions: Vec<_> = network
        .queues()
        .unwrap()
        .iter()
        .map(|queue| (queue.next_avail(), queue.next_used()))
        .collect();
    assert_eq!(
        positions,
        [(1, 1), (0, 0)],
        "prefetched buffers are back in the available ring"
    );
    assert_eq!(guest.received().len(), 1);
    network.resume();
    assert_eq!(guest.received()[0].frame, [2; 60]);
    assert_eq!(read_frame(&mut socket), [3; 60]);
}

#[test]
fn restored_device_continues_with_same_rings() {
    let (mut guest, mut network, mut socket, peer) = setup(16);
    guest.post_rx_buffers(8, 2048);
    guest.start(&mut network, MERGEABLE);
    write_frame(&mut socket, &[1; 60]);
    network.source_ready(POLLER_TOKEN);
    assert_eq!(guest.received().len(), 1);
    network.pause();
    let state = network.save().unwrap();
    drop(network);
    let (mut network, mut socket) = peer.connect();
    network.restore(&state).unwrap();
    guest.start(&mut network, MERGEABLE);
    network.pause();
    write_frame(&mut socket, &[2; 60]);
    network.source_ready(POLLER_TOKEN);
    assert!(guest.received().is_empty());
    network.resume();
    assert_eq!(guest.received()[0].frame, [2; 60]);
}

#[test]
fn restore_rejects_foreign_or_malformed_state() {
    let (_guest, network, _socket, peer) = setup(16);
    let state = network.save().unwrap();
    let mut config = peer.config();
    config.mac = "52:54:00:00:00:01".to_owned();
    let mut other = NetDevice::open(&config, 1).unwrap();
    let error = other.restore(&state).unwrap_err().to_string();
    assert_eq!(
        error,
        "the saved state of network net0 has MAC address 52:54:00:12:34:56, but the device is configured with 52:54:00:00:00:01"
    );
    for length in 0..state.len() {
        assert!(other.restore(&state[..length]).is_err());
    }
    assert!(other.restore(&[&state[..], &[0]].concat()).is_err());
    assert!(other.restore(&[0; 100]).is_err());
}

#[test]
fn rate_limit_applies_to_both_directions() {
    let peer = StreamPeer::new();
    let mut config = peer.config();
    config.limit.operations = Some(BucketConfig {
        per_second: 1,
        burst: 3,
    });
    let (mut network, mut socket) = peer.connect_with(&config);
    let mut guest = NetGuest::new(16);
    guest.post_rx_buffers(8, 2048);
    guest.start(&mut network, MERGEABLE);
    for _ in 0..6 {
        write_frame(&mut socket, &[7; 60]);
        guest.send(&mut network, &[8; 60]);
    }
    network.source_ready(POLLER_TOKEN);
    // A received frame is charged only before the next one is read.
    assert_eq!(guest.received().len(), 4);
    assert_eq!(guest.driver.take_used(TX_QUEUE).len(), 3);
    assert_eq!(network.sources().len(), 3);
}

#[test]
fn received_frames_mark_pages_dirty() {
    use vm_memory::bitmap::Bitmap as _;
    use vm_memory::{GuestAddress, GuestMemoryBackend as _};
    let (mut guest, mut network, mut socket, _peer) = setup(16);
    let address = guest.driver.alloc(3 * 4096).next_multiple_of(4096);
    guest
        .driver
        .add_chain(RX_QUEUE, &[GuestBuffer::writable(address, 2 * 4096)]);
    guest.start(&mut network, 0);
    let dirty = |guest_address: u64| {
        let slice = guest
            .driver
            .memory()
            .get_slice(GuestAddress(guest_address), 1)
            .unwrap();
        slice.bitmap().dirty_at(0)
    };
    assert!(!dirty(address));
    write_frame(&mut socket, &[7; 1000]);
    network.source_ready(POLLER_TOKEN);
    assert!(dirty(address));
    assert!(!dirty(address + 4096));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]
    #[test]
    fn fuzz_targets_never_panic(data in prop::collection::vec(any::<u8>(), 0..1200)) {
        fuzz::fuzz(&data);
        fuzz::fuzz_pairs(&data);
    }
}
