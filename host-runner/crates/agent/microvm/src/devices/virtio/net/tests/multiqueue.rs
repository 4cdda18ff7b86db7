//! Tests of multiqueue operation: activating and deactivating pairs, reset and restore.

use virtio_bindings::virtio_net::{VIRTIO_NET_F_CTRL_VQ, VIRTIO_NET_F_MQ};
use virtio_queue::QueueT as _;

use super::multiqueue_fixture::{
    ACK_OK, CONTROL_QUEUE, MQ_FEATURES, MultiqueueFixture, PAIRS, take_set_queue_calls,
};
use super::peer::StreamPeer;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::{NetDevice, VNET_HEADER_BYTES};
use crate::devices::virtio::testing::GuestBuffer;

#[test]
fn advertises_all_pairs_and_control_queue() {
    let fixture = MultiqueueFixture::new();
    let mut space = [0; 12];
    fixture.network.read_config(0, &mut space);
    assert_eq!(space[8..10], [4, 0], "max_virtqueue_pairs");
    assert_eq!(fixture.network.queue_sizes().len(), 2 * PAIRS + 1);
    assert_eq!(fixture.network.features() & MQ_FEATURES, MQ_FEATURES);
}

#[test]
fn single_pair_backend_has_no_control_queue() {
    let peer = StreamPeer::new();
    let network = NetDevice::open(&peer.config(), 4).unwrap();
    assert_eq!(network.features() & MQ_FEATURES, 0);
    assert_eq!(network.queue_sizes().len(), 2);
    let pairs = network.stats().queue_pairs;
    assert_eq!(
        (pairs.max, pairs.single_pair_reason),
        (1, Some("a stream socket does not support multiple queues"))
    );
    // A VM with one vCPU needs only one pair, so no reason is reported.
    let network = NetDevice::open(&peer.config(), 1).unwrap();
    assert_eq!(network.stats().queue_pairs.single_pair_reason, None);
}

#[test]
fn only_first_pair_is_active_initially() {
    let mut fixture = MultiqueueFixture::started();
    assert_eq!(fixture.in_use(), 1);
    assert_eq!(fixture.receive(0), 1);
    for pair in 1..PAIRS {
        assert_eq!(fixture.receive(pair), 0);
        fixture.send(pair, &[8; 60]);
        assert_eq!(fixture.sent(pair), None);
    }
    // Pending frames are processed as soon as the pairs are activated, without a kick.
    assert_eq!(fixture.set_pairs(4), ACK_OK);
    for pair in 1..PAIRS {
        assert_eq!(fixture.driver.take_used(2 * pair).len(), 1);
        assert_eq!(fixture.sent(pair).unwrap(), [8; 60]);
    }
}

#[test]
fn each_pair_transfers_and_counts_its_frames() {
    let mut fixture = MultiqueueFixture::started();
    fixture.set_pairs(4);
    for pair in 0..PAIRS {
        for _ in 0..=pair {
            assert_eq!(fixture.receive(pair), 1);
        }
        fixture.send(pair, &[u8::try_from(pair).unwrap(); 60]);
        assert_eq!(fixture.sent(pair).unwrap(), [u8::try_from(pair).unwrap(); 60]);
    }
    let stats = fixture.network.stats();
    let per_pair: Vec<_> = stats.queue_pairs.per_pair;
    let frames: Vec<_> = per_pair
        .iter()
        .map(|pair| (pair.received.frames, pair.sent.frames))
        .collect();
    assert_eq!(frames, [(1, 1), (2, 1), (3, 1), (4, 1)]);
    assert_eq!((stats.received.frames, stats.received.bytes), (10, 600));
    assert_eq!((stats.sent.frames, stats.sent.bytes), (4, 240));
}

#[test]
fn deactivated_pair_flushes_tx_and_releases_rx_buffers() {
    let mut fixture = MultiqueueFixture::started();
    fixture.set_pairs(4);
    // Queue a frame before the command, without a kick.
    let address = fixture.driver.alloc_with(&[9; VNET_HEADER_BYTES + 60]);
    fixture.driver.add_chain(7, &[GuestBuffer::readable(address, 72)]);
    assert_eq!(fixture.receive(3), 1);
    take_set_queue_calls();
    assert_eq!(fixture.set_pairs(2), ACK_OK);
    assert_eq!(
        take_set_queue_calls(),
        [false, false],
        "the TAP queues of pairs 3 and 2 are detached"
    );
    assert_eq!(fixture.sent(3).unwrap(), [9; 60]);
    assert_eq!(fixture.receive(3), 0);
    let queues = fixture.network.queues().unwrap();
    assert_eq!(
        queues[6].next_avail(),
        1,
        "prefetched buffers are back in the available ring"
    );
    assert_eq!(fixture.set_pairs(4), ACK_OK);
    assert_eq!(take_set_queue_calls(), [true, true]);
    assert_eq!(fixture.receive(3), 2, "the pending frame and the new one");
}

#[test]
fn reset_returns_to_one_active_pair() {
    let mut fixture = MultiqueueFixture::started();
    fixture.set_pairs(3);
    take_set_queue_calls();
    fixture.network.reset();
    assert_eq!(take_set_queue_calls(), [false, false]);
    assert_eq!(fixture.in_use(), 0);
    let mut fresh = MultiqueueFixture::new();
    std::mem::swap(&mut fresh.driver, &mut fixture.driver);
    fixture.start();
    assert_eq!((fixture.in_use(), fixture.receive(0)), (1, 1));
    assert_eq!(fixture.receive(2), 0);
}

#[test]
fn single_pair_driver_uses_first_two_queues() {
    for features in [0, 1 << VIRTIO_NET_F_MQ] {
        let mut fixture = MultiqueueFixture::new();
        fixture
            .network
            .activate(fixture.driver.activation(features))
            .unwrap();
        assert_eq!(fixture.set_pairs(2), super::multiqueue_fixture::ACK_UNWRITTEN);
        assert_eq!((fixture.receive(0), fixture.receive(1)), (1, 0));
        assert_eq!(fixture.network.queues().unwrap().len(), CONTROL_QUEUE + 1);
    }
}

#[test]
fn full_tap_queue_does_not_block_other_pairs() {
    let mut fixture = MultiqueueFixture::started();
    fixture.set_pairs(2);
    loop {
        fixture.send(0, &[7; 60]);
        if fixture.driver.take_used(1).is_empty() {
            break;
        }
    }
    let sent_before = fixture.network.stats().sent.frames;
    fixture.send(1, &[8; 60]);
    assert_eq!(fixture.sent(1).unwrap(), [8; 60]);
    assert_eq!(fixture.network.stats().sent.frames, sent_before + 1);
    // Once the TAP queue has drained, the pending frame is sent.
    while fixture.sent(0).is_some() {}
    super::guest::dispatch_event(&mut fixture.network);
    assert_eq!(fixture.sent(0).unwrap(), [7; 60]);
}

fn save_with_pairs(pairs: u16) -> (MultiqueueFixture, Vec<u8>) {
    let mut fixture = MultiqueueFixture::started();
    fixture.set_pairs(pairs);
    fixture.network.pause();
    let state = fixture.network.save().unwrap();
    (fixture, state)
}

#[test]
fn restore_preserves_active_pair_count() {
    for pairs in 1..=4 {
        let (saved, state) = save_with_pairs(pairs);
        let mut fixture = MultiqueueFixture::new();
        fixture.driver = saved.driver;
        fixture.network.restore(&state).unwrap();
        fixture.start();
        fixture.network.pause();
        fixture.network.resume();
        let pairs = usize::from(pairs);
        assert_eq!(
            (fixture.in_use(), take_set_queue_calls().len()),
            (pairs, pairs - 1)
        );
        assert_eq!(fixture.receive(pairs - 1), 1);
        // After a reset, the next driver starts with one pair.
        fixture.network.reset();
        assert_eq!(take_set_queue_calls().len(), pairs - 1);
        fixture.start();
        assert_eq!(fixture.in_use(), 1);
    }
}

#[test]
fn restore_rejects_more_pairs_than_backend_has() {
    let (_, state) = save_with_pairs(2);
    let peer = StreamPeer::new();
    let (mut network, _socket) = peer.connect();
    let error = network.restore(&state).unwrap_err().to_string();
    assert!(
        error.contains("has 4 queue pairs, but the backend supports only 1"),
        "{error}"
    );
}

#[test]
fn activation_rejects_restored_pairs_without_multiqueue() {
    let (_, state) = save_with_pairs(3);
    for features in [0, 1 << VIRTIO_NET_F_CTRL_VQ, 1 << VIRTIO_NET_F_MQ] {
        let mut fixture = MultiqueueFixture::new();
        fixture.network.restore(&state).unwrap();
        let result = fixture.network.activate(fixture.driver.activation(features));
        assert_eq!(
            result.unwrap_err().to_string(),
            "network net0: cannot activate 3 queue pairs: the driver negotiated 1"
        );
    }
}

#[test]
fn single_pair_state_restores_on_multiqueue_backend() {
    let peer = StreamPeer::new();
    let (network, _socket) = peer.connect();
    let state = network.save().unwrap();
    let mut fixture = MultiqueueFixture::new();
    fixture.network.restore(&state).unwrap();
    fixture.network.activate(fixture.driver.activation(0)).unwrap();
    assert_eq!((fixture.in_use(), fixture.receive(0)), (1, 1));
    let mut space = [0; 12];
    fixture.network.read_config(0, &mut space);
    assert_eq!(space[8..10], [1, 0], "the advertised pair count is unchanged");
}
