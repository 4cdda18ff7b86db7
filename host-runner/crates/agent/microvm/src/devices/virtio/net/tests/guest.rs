//! A simulated guest with a single-pair virtio-net driver.

use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};

use crate::config::{NetworkBackend, NetworkConfig, RateLimits};
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::net::fuzz::{RX_QUEUE, TX_QUEUE};
use crate::devices::virtio::net::{NetDevice, VNET_HEADER_BYTES};
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};

pub const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0x12, 0x34, 0x56];

/// Returns a device configuration that uses `backend`.
pub fn config(backend: NetworkBackend) -> NetworkConfig {
    NetworkConfig {
        id: "net0".to_owned(),
        mac: "52:54:00:12:34:56".to_owned(),
        backend,
        limit: RateLimits::default(),
    }
}

/// Waits for one of the device's event sources and dispatches it, as the device thread does.
pub fn dispatch_event(network: &mut NetDevice) {
    let epoll = Epoll::new().unwrap();
    for source in network.sources() {
        let event = EpollEvent::new(EventSet::IN, source.token.into());
        epoll.ctl(ControlOperation::Add, source.fd, event).unwrap();
    }
    let mut events = [EpollEvent::default()];
    assert_eq!(
        epoll.wait(10_000, &mut events).unwrap(),
        1,
        "timed out waiting for a device event"
    );
    network.source_ready(u32::try_from(events[0].data()).unwrap());
}

/// A virtio driver and the RX buffers that it has posted.
pub struct NetGuest {
    pub driver: MockDriver,
    /// Head index and address of each posted buffer.
    buffers: Vec<(u16, u64)>,
}

/// A frame received by the guest.
#[derive(Debug, PartialEq, Eq)]
pub struct ReceivedFrame {
    pub header: [u8; VNET_HEADER_BYTES],
    /// The frame without its virtio-net header.
    pub frame: Vec<u8>,
    /// Number of buffers that the frame filled.
    pub buffers: u16,
}

impl NetGuest {
    /// Creates a guest with an RX and a TX queue of `size` entries each.
    pub fn new(size: u16) -> Self {
        Self {
            driver: MockDriver::new(&[size, size]),
            buffers: Vec::new(),
        }
    }

    /// Activates `network` with the given negotiated features.
    pub fn start(&mut self, network: &mut NetDevice, features: u64) {
        network.activate(self.driver.activation(features)).unwrap();
    }

    /// Posts `count` RX buffers of `length` bytes.
    pub fn post_rx_buffers(&mut self, count: usize, length: u32) {
        for _ in 0..count {
            let address = self.driver.alloc(length);
            let head = self
                .driver
                .add_chain(RX_QUEUE, &[GuestBuffer::writable(address, length)]);
            self.buffers.push((head, address));
        }
    }

    /// Transmits `frame` with a zeroed virtio-net header. Returns the chain's head index.
    pub fn send(&mut self, network: &mut NetDevice, frame: &[u8]) -> u16 {
        let address = self.driver.alloc_with(&[&[0; VNET_HEADER_BYTES], frame].concat());
        let length = u32::try_from(VNET_HEADER_BYTES + frame.len()).unwrap();
        let head = self
            .driver
            .add_chain(TX_QUEUE, &[GuestBuffer::readable(address, length)]);
        network.queue_notify(TX_QUEUE);
        head
    }

    /// Returns the frames in the used ring, reassembled from their buffers.
    pub fn received(&mut self) -> Vec<ReceivedFrame> {
        let mut frames = Vec::new();
        let mut used = self.driver.take_used(RX_QUEUE).into_iter();
        while let Some(first) = used.next() {
            let mut bytes = self.take_buffer(first);
            let buffers = u16::from_le_bytes([bytes[10], bytes[11]]);
            for _ in 1..buffers {
                // All buffers of a frame are published together.
                bytes.extend(self.take_buffer(used.next().unwrap()));
            }
            let frame = bytes.split_off(VNET_HEADER_BYTES);
            frames.push(ReceivedFrame {
                header: bytes.try_into().unwrap(),
                frame,
                buffers,
            });
        }
        frames
    }

    fn take_buffer(&mut self, (head, length): (u16, u32)) -> Vec<u8> {
        let index = self
            .buffers
            .iter()
            .position(|(buffer, _)| *buffer == head)
            .unwrap();
        let (_, address) = self.buffers.remove(index);
        self.driver.read_bytes(address, length as usize)
    }
}
