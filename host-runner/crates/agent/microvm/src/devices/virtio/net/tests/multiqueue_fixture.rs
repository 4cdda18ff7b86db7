//! Test fixture: a multiqueue driver and a device backed by a fake TAP interface.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::unix::net::UnixDatagram;

use virtio_bindings::virtio_net::{VIRTIO_NET_F_CTRL_VQ, VIRTIO_NET_F_MQ};

use crate::config::RateLimits;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::{NetDevice, VNET_HEADER_BYTES, test_double};
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};

pub const PAIRS: usize = 4;
pub const CONTROL_QUEUE: usize = 2 * PAIRS;
/// Features that a multiqueue driver negotiates.
pub const MQ_FEATURES: u64 = 1 << VIRTIO_NET_F_CTRL_VQ | 1 << VIRTIO_NET_F_MQ;
/// `VIRTIO_NET_OK` and `VIRTIO_NET_ERR`.
pub const ACK_OK: u8 = 0;
pub const ACK_ERR: u8 = 1;
/// Initial value of the ack byte, before the device writes it.
pub const ACK_UNWRITTEN: u8 = 0x55;

thread_local! {
    /// Recorded `TUNSETQUEUE` calls: `true` for attach, `false` for detach.
    static SET_QUEUE_CALLS: RefCell<Vec<bool>> = const { RefCell::new(Vec::new()) };
}

/// Records an attach or detach request and succeeds.
#[expect(
    clippy::unnecessary_wraps,
    reason = "matches the signature of the fallible function that it replaces"
)]
pub fn record_set_queue(_queue: &File, attached: bool) -> io::Result<()> {
    SET_QUEUE_CALLS.with_borrow_mut(|calls| calls.push(attached));
    Ok(())
}

/// Returns and clears the recorded attach and detach requests.
pub fn take_set_queue_calls() -> Vec<bool> {
    SET_QUEUE_CALLS.take()
}

/// A driver, its device and the host end of each TAP queue.
pub struct MultiqueueFixture {
    pub driver: MockDriver,
    pub network: NetDevice,
    pub peers: Vec<UnixDatagram>,
}

impl MultiqueueFixture {
    /// Creates an inactive device with four buffers in each RX queue.
    pub fn new() -> Self {
        Self::with_options(RateLimits::default(), record_set_queue)
    }

    pub fn with_options(limit: RateLimits, set_queue: fn(&File, bool) -> io::Result<()>) -> Self {
        let (network, peers) = test_double::multiqueue_device(PAIRS, limit, set_queue).unwrap();
        take_set_queue_calls();
        let mut driver = MockDriver::new(&[16; CONTROL_QUEUE + 1]);
        for pair in 0..PAIRS {
            for _ in 0..4 {
                let address = driver.alloc(2048);
                driver.add_chain(2 * pair, &[GuestBuffer::writable(address, 2048)]);
            }
        }
        Self {
            driver,
            network,
            peers,
        }
    }

    /// Creates a device that is activated with the multiqueue features.
    pub fn started() -> Self {
        let mut fixture = Self::new();
        fixture.start();
        fixture
    }

    pub fn start(&mut self) {
        self.network
            .activate(self.driver.activation(MQ_FEATURES))
            .unwrap();
    }

    /// Queues a control command in three descriptors, as Linux does. Returns the address of the ack byte.
    pub fn queue_command(&mut self, class: u8, command: u8, data: &[u8]) -> u64 {
        let header = self.driver.alloc_with(&[class, command]);
        let body = self.driver.alloc_with(data);
        let ack = self.driver.alloc_with(&[ACK_UNWRITTEN]);
        let length = u32::try_from(data.len()).unwrap();
        let chain = [
            GuestBuffer::readable(header, 2),
            GuestBuffer::readable(body, length),
            GuestBuffer::writable(ack, 1),
        ];
        self.driver.add_chain(CONTROL_QUEUE, &chain);
        ack
    }

    /// Executes a control command and returns its ack.
    pub fn command(&mut self, class: u8, command: u8, data: &[u8]) -> u8 {
        let ack = self.queue_command(class, command, data);
        self.network.queue_notify(CONTROL_QUEUE);
        self.driver.take_used(CONTROL_QUEUE);
        self.driver.read_bytes(ack, 1)[0]
    }

    /// Executes `VIRTIO_NET_CTRL_MQ_VQ_PAIRS_SET` and returns its ack.
    pub fn set_pairs(&mut self, pairs: u16) -> u8 {
        self.command(4, 0, &pairs.to_le_bytes())
    }

    pub fn in_use(&self) -> usize {
        self.network.stats().queue_pairs.in_use
    }

    /// Transmits `frame` on `pair`.
    pub fn send(&mut self, pair: usize, frame: &[u8]) {
        let address = self.driver.alloc_with(&[&[0; VNET_HEADER_BYTES], frame].concat());
        let length = u32::try_from(VNET_HEADER_BYTES + frame.len()).unwrap();
        self.driver
            .add_chain(2 * pair + 1, &[GuestBuffer::readable(address, length)]);
        self.network.queue_notify(2 * pair + 1);
    }

    /// Returns the next frame written to the TAP queue of `pair`.
    pub fn sent(&self, pair: usize) -> Option<Vec<u8>> {
        let mut buffer = [0; 4096];
        let length = self.peers[pair].recv(&mut buffer).ok()?;
        Some(buffer[VNET_HEADER_BYTES..length].to_vec())
    }

    /// Injects a frame into the TAP queue of `pair` and wakes the device. Returns the number of frames that
    /// the guest received on that pair.
    pub fn receive(&mut self, pair: usize) -> usize {
        self.peers[pair].send(&[7; VNET_HEADER_BYTES + 60]).unwrap();
        self.network.source_ready(super::super::device::POLLER_TOKEN);
        self.driver.take_used(2 * pair).len()
    }
}
