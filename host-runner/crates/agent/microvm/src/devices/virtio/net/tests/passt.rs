//! Tests against a real passt process. Skipped if passt is not installed.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use virtio_bindings::virtio_net::{VIRTIO_NET_F_MRG_RXBUF, VIRTIO_NET_F_STATUS};

use super::guest::{GUEST_MAC, NetGuest, config, dispatch_event};
use super::namespace::{TAP_NAME, ip, with_tap};
use crate::config::NetworkBackend;
use crate::devices::virtio::net::NetDevice;

/// A passt process that is killed on drop.
struct Passt(Child);

impl Drop for Passt {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts passt in the test's namespace. Returns `None` if it is not installed.
fn start_passt(socket: &Path) -> Option<Passt> {
    let mut child = Command::new("passt")
        .args(["--foreground", "--stderr", "--runas", "0", "--socket"])
        .arg(socket)
        .stderr(Stdio::piped())
        .spawn()
        .ok()?;
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let bound = lines.any(|line| line.unwrap().contains("socket bound at"));
    assert!(bound, "passt failed to start");
    // Keep draining its standard error.
    std::thread::spawn(move || lines.for_each(drop));
    Some(Passt(child))
}

/// Waits for the link to come up. passt logs that its socket is bound just before it listens, so the first
/// connection may be refused and retried.
fn wait_for_link(network: &mut NetDevice) {
    while !network.stats().link_up {
        dispatch_event(network);
    }
}

/// Sends an ARP request for the gateway, 10.11.12.9, and waits for passt's reply, which exercises both
/// directions. (passt gives the guest the host's own address.)
fn arp_round_trip(guest: &mut NetGuest, network: &mut NetDevice) {
    let mut request = vec![0xff; 6];
    request.extend(GUEST_MAC);
    request.extend([8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
    request.extend(GUEST_MAC);
    request.extend([10, 11, 12, 2, 0, 0, 0, 0, 0, 0, 10, 11, 12, 9]);
    request.resize(60, 0);
    guest.send(network, &request);
    loop {
        let received = guest.received();
        // An ARP reply addressed to this guest.
        if received.iter().any(|received| {
            received.frame.get(12..22) == Some(&[8, 6, 0, 1, 8, 0, 6, 4, 0, 2])
                && received.frame[..6] == GUEST_MAC
        }) {
            return;
        }
        dispatch_event(network);
    }
}

#[test]
fn device_reconnects_after_passt_restarts() {
    with_tap(|| {
        ip(&["route", "add", "default", "via", "10.11.12.9", "dev", TAP_NAME]);
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let Some(passt) = start_passt(&socket) else {
            prerequisites::skip("passt is not installed");
            return;
        };
        let deadline = Instant::now() + Duration::from_secs(10);
        let mut network = loop {
            match NetDevice::open(&config(NetworkBackend::Stream { path: socket.clone() }), 1) {
                Ok(network) => break network,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        };
        let mut guest = NetGuest::new(64);
        guest.post_rx_buffers(60, 2048);
        guest.start(
            &mut network,
            1 << VIRTIO_NET_F_MRG_RXBUF | 1 << VIRTIO_NET_F_STATUS,
        );
        wait_for_link(&mut network);
        let reconnects = network.stats().reconnects;
        arp_round_trip(&mut guest, &mut network);
        drop(passt);
        while network.stats().link_up {
            dispatch_event(&mut network);
        }
        let _ = std::fs::remove_file(&socket);
        let _passt = start_passt(&socket).unwrap();
        wait_for_link(&mut network);
        arp_round_trip(&mut guest, &mut network);
        assert_eq!(network.stats().reconnects, reconnects + 1);
    });
}
