//! Tests of the TAP backend, each in a private network namespace.

use std::os::fd::AsFd as _;

use virtio_bindings::virtio_net::{
    VIRTIO_NET_F_GUEST_CSUM, VIRTIO_NET_F_GUEST_USO4, VIRTIO_NET_F_GUEST_USO6, VIRTIO_NET_F_HOST_USO,
    VIRTIO_NET_F_MRG_RXBUF,
};

use super::frames::{udp_frame, udp_payload};
use super::guest::{GUEST_MAC, NetGuest, config, dispatch_event};
use super::namespace::{
    TAP_NAME, host_socket, ip, link_show, set_udp_segment, wait_until_attached, with_tap,
};
use crate::config::{BucketConfig, NetworkBackend};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::device::POLLER_TOKEN;
use crate::devices::virtio::net::fuzz::{RX_QUEUE, TX_QUEUE};
use crate::devices::virtio::net::{DataPath, NetDevice, OpenNetworkError, VNET_HEADER_BYTES};
use crate::devices::virtio::testing::GuestBuffer;

const MERGEABLE: u64 = 1 << VIRTIO_NET_F_MRG_RXBUF;

fn backend(name: &str) -> NetworkBackend {
    NetworkBackend::Tap {
        name: name.to_owned(),
        vhost: false,
        queue_pairs: None,
    }
}

fn open() -> NetDevice {
    let network = NetDevice::open(&config(backend(TAP_NAME)), 1).unwrap();
    wait_until_attached();
    network
}

/// Dispatches device events until the guest has received `count` UDP datagrams.
fn receive_datagrams(
    guest: &mut NetGuest,
    network: &mut NetDevice,
    count: usize,
) -> Vec<super::guest::ReceivedFrame> {
    let mut frames = Vec::new();
    loop {
        // Ignore the host's own IPv6 traffic.
        frames.extend(
            guest
                .received()
                .into_iter()
                .filter(|received| udp_payload(&received.frame).is_some()),
        );
        if frames.len() >= count {
            return frames;
        }
        dispatch_event(network);
    }
}

fn host_mac() -> [u8; 6] {
    let words = link_show();
    let index = words.iter().position(|word| word == "link/ether").unwrap();
    let mut bytes = words[index + 1]
        .split(':')
        .map(|byte| u8::from_str_radix(byte, 16).unwrap());
    std::array::from_fn(|_| bytes.next().unwrap())
}

#[test]
fn guest_frame_reaches_host() {
    with_tap(|| {
        let (mut guest, mut network, socket) = (NetGuest::new(16), open(), host_socket());
        guest.start(&mut network, MERGEABLE);
        let head = guest.send(
            &mut network,
            &udp_frame(host_mac(), GUEST_MAC, (5000, 4000), b"from the guest"),
        );
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"from the guest");
        assert_eq!(guest.driver.take_used(1), [(head, 0)]);
        assert_eq!(guest.driver.take_interrupts(), 1);
        assert_eq!((network.stats().sent.frames, network.stats().sent.bytes), (1, 56));
    });
}

#[test]
fn host_frames_reach_guest_in_merged_buffers() {
    with_tap(|| {
        let (mut guest, mut network, socket) = (NetGuest::new(64), open(), host_socket());
        guest.post_rx_buffers(60, 256);
        guest.start(&mut network, MERGEABLE | 1 << VIRTIO_NET_F_GUEST_CSUM);
        let long: Vec<u8> = (0..=250).cycle().take(1400).collect();
        socket.send(b"short").unwrap();
        socket.send(&long).unwrap();
        let frames = receive_datagrams(&mut guest, &mut network, 2);
        assert_eq!(udp_payload(&frames[0].frame).unwrap(), b"short");
        assert_eq!(frames[0].buffers, 1);
        assert_eq!(udp_payload(&frames[1].frame).unwrap(), long);
        assert_eq!(frames[1].buffers, 6);
        assert_eq!(frames[1].frame[..6], GUEST_MAC);
    });
}

#[test]
fn frames_stay_in_tap_until_buffers_are_posted() {
    with_tap(|| {
        let (mut guest, mut network, socket) = (NetGuest::new(16), open(), host_socket());
        guest.start(&mut network, MERGEABLE);
        socket.send(b"early").unwrap();
        network.source_ready(POLLER_TOKEN);
        assert!(guest.received().is_empty());
        guest.post_rx_buffers(4, 2048);
        network.queue_notify(RX_QUEUE);
        let frames = receive_datagrams(&mut guest, &mut network, 1);
        assert_eq!(udp_payload(&frames[0].frame).unwrap(), b"early");
    });
}

#[test]
fn config_space_reports_interface_mtu() {
    with_tap(|| {
        ip(&["link", "set", TAP_NAME, "mtu", "1400"]);
        let mut space = [0; 16];
        open().read_config(0, &mut space);
        assert_eq!(space[..6], GUEST_MAC);
        assert_eq!(space[6..8], [1, 0], "the link is up");
        assert_eq!(space[10..12], 1400_u16.to_le_bytes());
        assert_eq!(space[12..], [0; 4]);
    });
}

#[test]
fn unusable_interface_error_names_remedy() {
    with_tap(|| {
        let open_error = |name: &str| {
            NetDevice::open(&config(backend(name)), 1)
                .err()
                .unwrap()
                .to_string()
        };
        assert!(
            open_error("tap7")
                .contains("interface tap7 does not exist; create it with: ip tuntap add dev tap7")
        );
        assert!(open_error("lo").contains("lo is not a TAP interface; create it"));
        assert!(open_error("a/b").contains("invalid interface name"));
        assert!(open_error("a-name-of-sixteen").contains("invalid interface name"));
        let _first = open();
        assert!(open_error(TAP_NAME).contains("interface tap0 is in use by another process"));
    });
}

#[test]
fn adopts_tap_opened_by_another_process() {
    with_tap(|| {
        let opened = open();
        let fd = opened
            .backend
            .tap_queue(0)
            .unwrap()
            .as_fd()
            .try_clone_to_owned()
            .unwrap();
        let network = NetDevice::from_tap_fds(&config(backend("")), vec![fd]).unwrap();
        assert_eq!(network.stats().peer, TAP_NAME);
        assert_eq!(
            network.mtu, None,
            "the interface may be in another network namespace"
        );
        let null = std::fs::File::open("/dev/null").unwrap();
        let error = NetDevice::from_tap_fds(&config(backend("")), vec![null.into()])
            .err()
            .unwrap();
        assert!(matches!(error, OpenNetworkError::InvalidFd { .. }), "{error}");
    });
}

#[test]
fn rx_uso_frame_is_segmented_only_without_feature() {
    with_tap(|| {
        let (mut guest, mut network, socket) = (NetGuest::new(64), open(), host_socket());
        let uso_features =
            1 << VIRTIO_NET_F_GUEST_CSUM | 1 << VIRTIO_NET_F_GUEST_USO4 | 1 << VIRTIO_NET_F_GUEST_USO6;
        if network.features() & uso_features != uso_features {
            prerequisites::skip("the kernel's TAP driver does not support USO");
            return;
        }
        guest.post_rx_buffers(60, 1536);
        guest.start(&mut network, MERGEABLE | uso_features);
        let payload: Vec<u8> = (0..=250).cycle().take(20_000).collect();
        set_udp_segment(&socket, 1000);
        socket.send(&payload).unwrap();
        let frames = receive_datagrams(&mut guest, &mut network, 1);
        assert_eq!(udp_payload(&frames[0].frame).unwrap(), payload);
        assert_eq!(frames[0].buffers, 14);
        // `VIRTIO_NET_HDR_F_NEEDS_CSUM` and `VIRTIO_NET_HDR_GSO_UDP_L4`, with a `gso_size` of 1000 (section
        // 5.1.6).
        assert_eq!(frames[0].header[..2], [1, 5]);
        assert_eq!(frames[0].header[4..6], 1000_u16.to_le_bytes());
        // A driver without USO receives individual datagrams.
        network.reset();
        let mut guest = NetGuest::new(64);
        guest.post_rx_buffers(60, 1536);
        guest.start(&mut network, MERGEABLE);
        socket.send(&payload).unwrap();
        let frames = receive_datagrams(&mut guest, &mut network, 20);
        assert_eq!(udp_payload(&frames[19].frame).unwrap(), &payload[19_000..]);
    });
}

#[test]
fn tx_uso_frame_is_segmented_by_host() {
    with_tap(|| {
        let (mut guest, mut network, socket) = (NetGuest::new(16), open(), host_socket());
        if network.features() & 1 << VIRTIO_NET_F_HOST_USO == 0 {
            prerequisites::skip("the kernel's TAP driver does not support USO");
            return;
        }
        guest.start(&mut network, MERGEABLE);
        let mut header = [0; VNET_HEADER_BYTES];
        header[..2].copy_from_slice(&[1, 5]);
        header[2..4].copy_from_slice(&42_u16.to_le_bytes());
        header[4..6].copy_from_slice(&1000_u16.to_le_bytes());
        // `csum_start` is the start of the UDP header, and `csum_offset` is that header's checksum field.
        header[6..8].copy_from_slice(&34_u16.to_le_bytes());
        header[8..10].copy_from_slice(&6_u16.to_le_bytes());
        let gso_frame = udp_frame(host_mac(), GUEST_MAC, (5000, 4000), &[7; 5000]);
        let address = guest.driver.alloc_with(&[&header[..], &gso_frame].concat());
        let length = u32::try_from(VNET_HEADER_BYTES + gso_frame.len()).unwrap();
        guest
            .driver
            .add_chain(TX_QUEUE, &[GuestBuffer::readable(address, length)]);
        network.queue_notify(TX_QUEUE);
        assert_eq!(network.stats().sent.dropped, 0);
        let mut buffer = [0; 6000];
        for _ in 0..5 {
            assert_eq!(socket.recv(&mut buffer).unwrap(), 1000);
        }
    });
}

#[test]
fn frame_with_invalid_vnet_header_is_dropped() {
    with_tap(|| {
        let (mut guest, mut network) = (NetGuest::new(16), open());
        guest.start(&mut network, MERGEABLE);
        let address = guest.driver.alloc_with(&[0xff; 200]);
        guest
            .driver
            .add_chain(TX_QUEUE, &[GuestBuffer::readable(address, 200)]);
        network.queue_notify(TX_QUEUE);
        assert_eq!(guest.driver.take_used(TX_QUEUE), [(0, 0)]);
        assert_eq!(network.stats().sent.dropped, 1);
    });
}

#[test]
fn userspace_fallback_reports_its_reason() {
    with_tap(|| {
        let vhost_backend = NetworkBackend::Tap {
            name: TAP_NAME.to_owned(),
            vhost: true,
            queue_pairs: None,
        };
        let network = NetDevice::open(&config(vhost_backend.clone()), 1).unwrap();
        let path = network.stats().path;
        drop(network);
        if std::path::Path::new("/dev/vhost-net").exists() {
            assert_eq!(path, DataPath::Vhost);
        } else {
            let DataPath::UserspaceFallback(reason) = path else {
                panic!("{path:?}");
            };
            assert!(
                reason.starts_with("/dev/vhost-net: failure in opening"),
                "{reason}"
            );
        }
        let mut limited = config(vhost_backend);
        limited.limit.bytes = Some(BucketConfig {
            per_second: 1,
            burst: 1,
        });
        let path = NetDevice::open(&limited, 1).unwrap().stats().path;
        assert_eq!(
            path,
            DataPath::UserspaceFallback("vhost-net does not support rate limits".to_owned())
        );
    });
}
