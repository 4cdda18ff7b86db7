//! Tests of the stream socket backend.

use std::io::{Read as _, Write as _};

use virtio_bindings::virtio_net::{VIRTIO_NET_F_MRG_RXBUF, VIRTIO_NET_F_STATUS};

use super::guest::{NetGuest, dispatch_event};
use super::peer::{StreamPeer, read_frame, write_frame};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::device::POLLER_TOKEN;
use crate::devices::virtio::net::fuzz::{RX_QUEUE, TX_QUEUE};
use crate::devices::virtio::net::{
    FRAME_BYTES_MIN, NetDevice, OpenNetworkError, VNET_HEADER_BYTES, features,
};

const MERGEABLE: u64 = 1 << VIRTIO_NET_F_MRG_RXBUF;

fn frame(length: usize) -> Vec<u8> {
    (0..=250).cycle().take(length).collect()
}

#[test]
fn length_prefixed_frames_flow_in_both_directions() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(4, 2048);
    guest.start(&mut network, MERGEABLE);
    let head = guest.send(&mut network, &frame(1514));
    assert_eq!(read_frame(&mut socket), frame(1514));
    assert_eq!(guest.driver.take_used(TX_QUEUE), [(head, 0)]);
    write_frame(&mut socket, &frame(60));
    write_frame(&mut socket, &frame(1514));
    dispatch_event(&mut network);
    let received = guest.received();
    assert_eq!(
        received
            .iter()
            .map(|received| received.frame.clone())
            .collect::<Vec<_>>(),
        [frame(60), frame(1514)]
    );
    assert_eq!(received[0].header, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
    let stats = network.stats();
    assert_eq!((stats.received.frames, stats.received.bytes), (2, 1574));
    assert_eq!((stats.sent.frames, stats.sent.bytes), (1, 1514));
}

#[test]
fn stream_backend_offers_no_offloads() {
    let peer = StreamPeer::new();
    let (network, _socket) = peer.connect();
    assert_eq!(
        network.features(),
        features::offered(features::Offloads::default(), false, 1)
    );
    assert!(!features::guest_accepts_gso(network.features()));
}

#[test]
fn frame_split_across_reads_is_reassembled() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(8, 512);
    guest.start(&mut network, MERGEABLE);
    let bytes = [
        &1000_u32.to_be_bytes()[..],
        &frame(1000),
        &20_u32.to_be_bytes(),
        &frame(20),
    ]
    .concat();
    for chunk in bytes.chunks(7) {
        socket.write_all(chunk).unwrap();
        dispatch_event(&mut network);
    }
    let received = guest.received();
    assert_eq!(received.len(), 2);
    assert_eq!((&received[0].frame, received[0].buffers), (&frame(1000), 2));
    assert_eq!(received[1].frame, frame(20));
}

#[test]
fn frame_waits_for_enough_rx_buffers() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(2, 300);
    guest.start(&mut network, MERGEABLE);
    write_frame(&mut socket, &frame(1000));
    dispatch_event(&mut network);
    assert!(guest.received().is_empty());
    guest.post_rx_buffers(3, 300);
    network.queue_notify(RX_QUEUE);
    let received = guest.received();
    assert_eq!((&received[0].frame, received[0].buffers), (&frame(1000), 4));
    assert_eq!(network.stats().received.dropped, 0);
}

#[test]
fn oversized_frame_is_dropped_and_next_is_delivered() {
    for (features, size, length) in [(0, 4, 300), (MERGEABLE, 2, 300)] {
        let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(size));
        let (mut network, mut socket) = peer.connect();
        guest.post_rx_buffers(2, length);
        guest.start(&mut network, features);
        write_frame(&mut socket, &frame(1000));
        write_frame(&mut socket, &frame(200));
        dispatch_event(&mut network);
        let received = guest.received();
        assert_eq!(received.len(), 1, "{features:#x}");
        assert_eq!(received[0].frame, frame(200));
        assert_eq!(network.stats().received.dropped, 1);
    }
}

#[test]
fn invalid_length_causes_disconnect_and_reconnect() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(4, 2048);
    guest.start(&mut network, MERGEABLE);
    socket.write_all(&65536_u32.to_be_bytes()).unwrap();
    dispatch_event(&mut network);
    assert_eq!(
        socket.read(&mut [0]).unwrap(),
        0,
        "the device closes the connection"
    );
    assert_eq!(network.stats().received.errors, 1);
    dispatch_event(&mut network);
    let mut socket = peer.accept();
    write_frame(&mut socket, &frame(100));
    dispatch_event(&mut network);
    assert_eq!(guest.received()[0].frame, frame(100));
}

#[test]
fn runt_frames_are_skipped() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(4, 2048);
    guest.start(&mut network, MERGEABLE);
    for length in [0, FRAME_BYTES_MIN - 1, FRAME_BYTES_MIN] {
        write_frame(&mut socket, &frame(length));
    }
    dispatch_event(&mut network);
    let received = guest.received();
    assert_eq!(received.len(), 1);
    assert_eq!(received[0].frame, frame(FRAME_BYTES_MIN));
    assert_eq!(network.stats().received.errors, 2);
}

#[test]
fn endless_runt_frames_cause_disconnect() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(4, 2048);
    guest.start(&mut network, MERGEABLE);
    socket.write_all(&[0; 4 * 1000]).unwrap();
    dispatch_event(&mut network);
    // Closing a socket with unread data may show up as an error at the peer.
    assert!(matches!(socket.read(&mut [0]), Ok(0) | Err(_)));
    assert!(network.stats().received.errors < 100);
    dispatch_event(&mut network);
    let mut socket = peer.accept();
    write_frame(&mut socket, &frame(100));
    dispatch_event(&mut network);
    assert_eq!(guest.received()[0].frame, frame(100));
}

#[test]
fn maximum_size_frame_passes_in_both_directions() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(64));
    let (mut network, mut socket) = peer.connect();
    guest.post_rx_buffers(40, 2048);
    guest.start(&mut network, MERGEABLE);
    let long = frame(65535);
    let sender = std::thread::spawn({
        let long = long.clone();
        move || {
            write_frame(&mut socket, &long);
            read_frame(&mut socket)
        }
    });
    let mut received = guest.received();
    while received.is_empty() {
        dispatch_event(&mut network);
        received = guest.received();
    }
    assert_eq!((&received[0].frame, received[0].buffers), (&long, 33));
    guest.send(&mut network, &long);
    while network.backend.has_unsent() {
        dispatch_event(&mut network);
    }
    assert_eq!(sender.join().unwrap(), long);
}

#[test]
fn slow_peer_causes_backpressure_without_buffering() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(256));
    let (mut network, mut socket) = peer.connect();
    guest.start(&mut network, 0);
    for _ in 0..200 {
        guest.send(&mut network, &frame(9000));
    }
    let sent = guest.driver.take_used(TX_QUEUE).len();
    assert!(sent < 200, "the socket buffer never filled up");
    for _ in 0..200 {
        assert_eq!(read_frame(&mut socket), frame(9000));
        network.source_ready(POLLER_TOKEN);
    }
    assert_eq!(guest.driver.take_used(TX_QUEUE).len(), 200 - sent);
    assert_eq!(network.stats().sent.dropped, 0);
}

#[test]
fn link_is_down_until_peer_returns() {
    let (mut peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, socket) = peer.connect();
    guest.post_rx_buffers(4, 2048);
    guest.start(&mut network, MERGEABLE | 1 << VIRTIO_NET_F_STATUS);
    let status = |network: &NetDevice| {
        let mut status = [9; 2];
        network.read_config(6, &mut status);
        status
    };
    assert_eq!(status(&network), [1, 0]);
    peer.stop();
    drop(socket);
    dispatch_event(&mut network);
    assert_eq!(status(&network), [0, 0]);
    assert_eq!(guest.driver.take_interrupts(), 1, "the driver is notified");
    guest.send(&mut network, &frame(100));
    assert_eq!(network.stats().sent.dropped, 1);
    dispatch_event(&mut network);
    assert!(!network.stats().link_up, "the peer is not listening yet");
    peer.start();
    while !network.stats().link_up {
        dispatch_event(&mut network);
    }
    let mut socket = peer.accept();
    assert_eq!(status(&network), [1, 0]);
    guest.send(&mut network, &frame(77));
    assert_eq!(read_frame(&mut socket), frame(77));
    assert_eq!(network.stats().reconnects, 1);
}

#[test]
fn device_opens_with_link_down_after_peer_crash() {
    let (mut peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    peer.crash();
    let mut network = NetDevice::open(&peer.config(), 1).unwrap();
    guest.start(&mut network, MERGEABLE | 1 << VIRTIO_NET_F_STATUS);
    assert!(!network.stats().link_up);
    guest.send(&mut network, &frame(100));
    assert_eq!(network.stats().sent.dropped, 1);
    peer.stop();
    peer.start();
    while !network.stats().link_up {
        dispatch_event(&mut network);
    }
    let mut socket = peer.accept();
    guest.send(&mut network, &frame(77));
    assert_eq!(read_frame(&mut socket), frame(77));
}

#[test]
fn disconnect_returns_pending_tx_buffers() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(256));
    let (mut network, socket) = peer.connect();
    guest.start(&mut network, 0);
    for _ in 0..200 {
        guest.send(&mut network, &frame(9000));
    }
    let sent = guest.driver.take_used(TX_QUEUE).len();
    assert!(sent < 200);
    drop(socket);
    while network.stats().link_up {
        dispatch_event(&mut network);
    }
    assert_eq!(guest.driver.take_used(TX_QUEUE).len(), 200 - sent);
}

#[test]
fn disconnect_is_detected_without_rx_buffers() {
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.start(&mut network, MERGEABLE);
    write_frame(&mut socket, &frame(100));
    drop(socket);
    dispatch_event(&mut network);
    assert!(!network.stats().link_up);
}

#[test]
fn open_reports_bad_socket_path_and_mac() {
    let mut peer = StreamPeer::new();
    peer.stop();
    let error = NetDevice::open(&peer.config(), 1).err().unwrap();
    assert!(
        error
            .to_string()
            .starts_with(&format!("cannot connect to {}", peer.path().display()))
    );
    let mut config = peer.config();
    config.backend = crate::config::NetworkBackend::Stream {
        path: "x".repeat(200).into(),
    };
    let error = NetDevice::open(&config, 1).err().unwrap();
    assert!(
        matches!(error, OpenNetworkError::SocketPathTooLong { .. }),
        "{error}"
    );
    config.mac = "53:54:00:12:34:56".to_owned();
    config.backend = peer.config().backend;
    peer.start();
    let error = NetDevice::open(&config, 1).err().unwrap();
    assert_eq!(
        error.to_string(),
        "invalid MAC address 53:54:00:12:34:56 for network net0"
    );
}

#[test]
fn tx_frames_of_invalid_length_are_returned_unsent() {
    use crate::devices::virtio::testing::GuestBuffer;
    let (peer, mut guest) = (StreamPeer::new(), NetGuest::new(16));
    let (mut network, mut socket) = peer.connect();
    guest.start(&mut network, 0);
    let address = guest.driver.alloc_with(&frame(80000));
    let header_len = u32::try_from(VNET_HEADER_BYTES).unwrap();
    let mut heads = Vec::new();
    for length in [
        0,
        1,
        header_len - 1,
        header_len,
        header_len + 13,
        header_len + 65536,
        80000,
        u32::MAX,
    ] {
        heads.push((
            guest
                .driver
                .add_chain(TX_QUEUE, &[GuestBuffer::readable(address, length)]),
            0,
        ));
    }
    network.queue_notify(TX_QUEUE);
    assert_eq!(guest.driver.take_used(TX_QUEUE), heads);
    // A 64 KiB frame is valid for a TAP interface but too long for the socket, so it counts as dropped.
    assert_eq!(
        (network.stats().sent.errors, network.stats().sent.dropped),
        (7, 1)
    );
    // The header may span several descriptors.
    let descriptors = [
        GuestBuffer::readable(address, 5),
        GuestBuffer::readable(address, 6),
        GuestBuffer::readable(address + 88, 21),
    ];
    guest.driver.add_chain(TX_QUEUE, &descriptors);
    network.queue_notify(TX_QUEUE);
    assert_eq!(read_frame(&mut socket), frame(80000)[89..109]);
}
