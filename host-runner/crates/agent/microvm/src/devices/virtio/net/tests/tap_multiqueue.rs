//! Tests of multiqueue TAP interfaces, each in a private network namespace.

use std::os::fd::AsFd as _;
use std::process::Command;

use super::frames::udp_frame;
use super::guest::{GUEST_MAC, config};
use super::multiqueue_fixture::{ACK_OK, CONTROL_QUEUE, MQ_FEATURES};
use super::namespace::{HOST_IP, TAP_NAME, ip, wait_until_attached, with_tap};
use crate::config::NetworkBackend;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::{NetDevice, OpenNetworkError, VNET_HEADER_BYTES};
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};

fn backend(queue_pairs: Option<u8>) -> NetworkBackend {
    NetworkBackend::Tap {
        name: TAP_NAME.to_owned(),
        vhost: false,
        queue_pairs,
    }
}

/// Runs `test` in a namespace whose TAP interface is multiqueue.
fn with_multiqueue_tap(test: impl FnOnce() + Send + 'static) {
    with_tap(|| {
        ip(&["link", "del", TAP_NAME]);
        ip(&["tuntap", "add", "dev", TAP_NAME, "mode", "tap", "multi_queue"]);
        ip(&["addr", "add", &format!("{HOST_IP}/24"), "dev", TAP_NAME]);
        ip(&["link", "set", TAP_NAME, "up"]);
        test();
    });
}

/// Returns the numbers of attached and detached queues, as reported by `ip`.
fn queue_counts() -> (u32, u32) {
    let output = Command::new("ip")
        .args(["-d", "-o", "link", "show", TAP_NAME])
        .output()
        .unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let words: Vec<&str> = output.split_whitespace().collect();
    let number = |name: &str| {
        let index = words.iter().position(|word| *word == name);
        // A count that `ip` omits is zero.
        index.and_then(|index| words[index + 1].parse().ok()).unwrap_or(0)
    };
    (number("numqueues"), number("numdisabled"))
}

fn set_pairs(driver: &mut MockDriver, network: &mut NetDevice, pairs: u8) -> u8 {
    let (command, ack) = (driver.alloc_with(&[4, 0, pairs, 0]), driver.alloc_with(&[0x55]));
    driver.add_chain(
        CONTROL_QUEUE,
        &[GuestBuffer::readable(command, 4), GuestBuffer::writable(ack, 1)],
    );
    network.queue_notify(CONTROL_QUEUE);
    driver.read_bytes(ack, 1)[0]
}

#[test]
fn one_tap_queue_is_attached_per_active_pair() {
    with_multiqueue_tap(|| {
        let mut network = NetDevice::open(&config(backend(None)), 4).unwrap();
        assert_eq!(queue_counts(), (1, 3));
        let mut driver = MockDriver::new(&[16; CONTROL_QUEUE + 1]);
        network.activate(driver.activation(MQ_FEATURES)).unwrap();
        for pairs in [4_u8, 2, 3, 1, 4] {
            assert_eq!(set_pairs(&mut driver, &mut network, pairs), ACK_OK);
            assert_eq!(queue_counts(), (pairs.into(), 4 - u32::from(pairs)));
        }
        network.reset();
        assert_eq!(queue_counts(), (1, 3));
        drop(network);
        assert_eq!(queue_counts(), (0, 0));
    });
}

#[test]
fn frames_from_every_pair_reach_host() {
    with_multiqueue_tap(|| {
        ip(&[
            "neigh",
            "add",
            "10.11.12.2",
            "lladdr",
            "52:54:00:12:34:56",
            "dev",
            TAP_NAME,
        ]);
        ip(&["link", "set", TAP_NAME, "address", "52:54:00:00:00:01"]);
        let mut network = NetDevice::open(&config(backend(None)), 4).unwrap();
        wait_until_attached();
        let socket = super::namespace::host_socket();
        let mut driver = MockDriver::new(&[16; CONTROL_QUEUE + 1]);
        network.activate(driver.activation(MQ_FEATURES)).unwrap();
        assert_eq!(set_pairs(&mut driver, &mut network, 4), ACK_OK);
        for pair in 0..4_u8 {
            let frame = udp_frame([0x52, 0x54, 0, 0, 0, 1], GUEST_MAC, (5000, 4000), &[pair; 20]);
            let address = driver.alloc_with(&[&[0; VNET_HEADER_BYTES], &frame[..]].concat());
            let queue = 2 * usize::from(pair) + 1;
            let length = u32::try_from(VNET_HEADER_BYTES + frame.len()).unwrap();
            driver.add_chain(queue, &[GuestBuffer::readable(address, length)]);
            network.queue_notify(queue);
            let mut buffer = [0; 64];
            let length = socket.recv(&mut buffer).unwrap();
            assert_eq!(buffer[..length], [pair; 20]);
        }
    });
}

#[test]
fn pair_count_follows_vcpus_unless_configured() {
    with_multiqueue_tap(|| {
        for (vcpus, configured, pairs) in [
            (1, None, 1),
            (3, None, 3),
            (64, None, 8),
            (4, Some(2), 2),
            (1, Some(5), 5),
        ] {
            let network = NetDevice::open(&config(backend(configured)), vcpus).unwrap();
            let stats = network.stats().queue_pairs;
            assert_eq!((stats.max, stats.single_pair_reason), (pairs, None));
        }
    });
}

#[test]
fn single_queue_tap_works_and_reports_reason() {
    with_tap(|| {
        let network = NetDevice::open(&config(backend(None)), 4).unwrap();
        let stats = network.stats().queue_pairs;
        assert_eq!(stats.max, 1);
        assert!(stats.single_pair_reason.unwrap().contains("multi_queue"));
        assert_eq!(network.features() & MQ_FEATURES, 0);
    });
}

#[test]
fn tap_used_by_another_process_is_rejected() {
    with_multiqueue_tap(|| {
        let _first = NetDevice::open(&config(backend(None)), 2).unwrap();
        let error = NetDevice::open(&config(backend(None)), 2).err().unwrap();
        assert!(matches!(error, OpenNetworkError::Busy { .. }), "{error}");
        assert_eq!(queue_counts(), (1, 1), "the failed open leaves no queues behind");
    });
}

#[test]
fn adopts_queues_opened_by_another_process() {
    with_multiqueue_tap(|| {
        let opened = NetDevice::open(&config(backend(None)), 2).unwrap();
        let clone_fd = |pair| {
            opened
                .backend
                .tap_queue(pair)
                .unwrap()
                .as_fd()
                .try_clone_to_owned()
                .unwrap()
        };
        // The second queue is detached because its pair is inactive.
        let error = NetDevice::from_tap_fds(&config(backend(None)), vec![clone_fd(0), clone_fd(1)])
            .err()
            .unwrap();
        assert!(error.to_string().contains("IFF_ATTACH_QUEUE"), "{error}");
        let mut fully_attached = opened;
        fully_attached.backend.set_active_pairs(2).unwrap();
        let clone_fd = |pair| {
            fully_attached
                .backend
                .tap_queue(pair)
                .unwrap()
                .as_fd()
                .try_clone_to_owned()
                .unwrap()
        };
        let network =
            NetDevice::from_tap_fds(&config(backend(None)), vec![clone_fd(0), clone_fd(1)]).unwrap();
        assert_eq!(
            (network.stats().peer, network.backend.max_pairs()),
            (TAP_NAME.to_owned(), 2)
        );
        let empty_error = NetDevice::from_tap_fds(&config(backend(None)), Vec::new())
            .err()
            .unwrap();
        assert!(
            matches!(empty_error, OpenNetworkError::InvalidFdCount { count: 0 }),
            "{empty_error}"
        );
    });
}
