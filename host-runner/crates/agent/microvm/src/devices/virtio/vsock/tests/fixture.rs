//! Test fixture: a vsock device, a simulated guest driver and helpers that act as host processes.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

use crate::config::VsockConfig;
use crate::devices::virtio::VirtioDevice as _;
use crate::devices::virtio::testing::{GuestBuffer, MockDriver};
use crate::devices::virtio::vsock::credit::BUF_ALLOC_BYTES;
use crate::devices::virtio::vsock::fuzz::TX_QUEUE;
use crate::devices::virtio::vsock::packet::{HEADER_BYTES, HOST_CID, PacketHeader, PacketOp, TYPE_STREAM};
use crate::devices::virtio::vsock::{QUEUE_COUNT, QUEUE_SIZE, Vsock};

pub const GUEST_CID: u32 = 5;
pub const RX_QUEUE: usize = 0;
pub const EVENT_QUEUE: usize = 2;
/// Port on which a guest process listens.
pub const GUEST_PORT: u32 = 52;
/// Source port of guest-initiated connections.
pub const CLIENT_PORT: u32 = 40_000;
/// Port on which a host process listens.
pub const HOST_PORT: u32 = 1024;
pub const BUFFER_BYTES: u32 = 4096;
/// Default `buf_alloc` advertised by the guest.
pub const GUEST_BUF_ALLOC: u32 = 256 << 10;

/// A vsock device with its driver and socket directory.
pub struct VsockFixture {
    pub dir: tempfile::TempDir,
    pub vsock: Vsock,
    pub driver: MockDriver,
    pub buffers: BTreeMap<u16, u64>,
    /// The guest's count of consumed bytes, sent in every header.
    pub fwd_cnt: u32,
    pub buf_alloc: u32,
}

impl VsockFixture {
    pub fn inactive() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = VsockConfig {
            cid: GUEST_CID,
            path: dir.path().join("vsock"),
        };
        Self {
            vsock: Vsock::new(&config).unwrap(),
            dir,
            driver: MockDriver::new(&[QUEUE_SIZE; QUEUE_COUNT]),
            buffers: BTreeMap::new(),
            fwd_cnt: 0,
            buf_alloc: GUEST_BUF_ALLOC,
        }
    }

    pub fn new() -> Self {
        let mut fixture = Self::inactive();
        fixture.vsock.activate(fixture.driver.activation(0)).unwrap();
        for _ in 0..16 {
            fixture.offer_buffer();
        }
        fixture
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("vsock")
    }

    pub fn offer_buffer(&mut self) {
        let address = self.driver.alloc(BUFFER_BYTES);
        self.offer_buffer_at(address);
    }

    pub fn offer_buffer_at(&mut self, address: u64) {
        let head = self
            .driver
            .add_chain(RX_QUEUE, &[GuestBuffer::writable(address, BUFFER_BYTES)]);
        self.buffers.insert(head, address);
    }

    pub fn header(&self, guest_port: u32, host_port: u32, operation: PacketOp) -> PacketHeader {
        PacketHeader {
            source_cid: GUEST_CID.into(),
            destination_cid: HOST_CID,
            source_port: guest_port,
            destination_port: host_port,
            length: 0,
            socket_type: TYPE_STREAM,
            operation: Some(operation),
            flags: 0,
            buf_alloc: self.buf_alloc,
            fwd_cnt: self.fwd_cnt,
        }
    }

    pub fn send(&mut self, header: PacketHeader, data: &[u8]) {
        let mark = self.driver.heap_mark();
        let header_address = self.driver.alloc_with(&header.encode());
        let data_address = self.driver.alloc_with(data);
        let descriptors = [
            GuestBuffer::readable(header_address, u32::try_from(HEADER_BYTES).unwrap()),
            GuestBuffer::readable(data_address, u32::try_from(data.len()).unwrap()),
        ];
        self.driver.add_chain(TX_QUEUE, &descriptors);
        self.vsock.queue_notify(TX_QUEUE);
        assert_eq!(self.driver.take_used(TX_QUEUE).len(), 1);
        self.driver.free_since(mark);
    }

    pub fn send_data(&mut self, guest_port: u32, host_port: u32, data: &[u8]) {
        let header = PacketHeader {
            length: u32::try_from(data.len()).unwrap(),
            ..self.header(guest_port, host_port, PacketOp::Data)
        };
        self.send(header, data);
    }

    /// Returns the packets that the guest has received and reposts their buffers.
    pub fn packets(&mut self) -> Vec<(PacketHeader, Vec<u8>)> {
        self.vsock.source_ready(0);
        let mut packets = Vec::new();
        loop {
            let used = self.driver.take_used(RX_QUEUE);
            if used.is_empty() {
                return packets;
            }
            for (head, length) in used {
                let address = self.buffers.remove(&head).unwrap();
                let bytes = self.driver.read_bytes(address, usize::try_from(length).unwrap());
                let (header, data) = bytes.split_first_chunk::<HEADER_BYTES>().unwrap();
                packets.push((PacketHeader::parse(header), data.to_vec()));
                self.offer_buffer_at(address);
            }
            self.vsock.queue_notify(RX_QUEUE);
        }
    }

    /// Asserts that the guest has received exactly one packet and returns its header.
    pub fn single_packet(&mut self) -> PacketHeader {
        let packets = self.packets();
        assert_eq!(packets.len(), 1, "{packets:?}");
        packets[0].0
    }

    pub fn operations(&mut self) -> Vec<PacketOp> {
        self.packets()
            .iter()
            .filter_map(|(header, _)| header.operation)
            .collect()
    }

    /// Establishes a host-initiated connection. Returns the client's socket and its host port.
    pub fn connect_from_host(&mut self) -> (UnixStream, u32) {
        let mut client = UnixStream::connect(self.path()).unwrap();
        client
            .write_all(format!("CONNECT {GUEST_PORT}\n").as_bytes())
            .unwrap();
        let request = self.single_packet();
        assert_eq!(request.operation, Some(PacketOp::Request));
        assert_eq!(
            (request.source_cid, request.destination_port),
            (HOST_CID, GUEST_PORT)
        );
        let port = request.source_port;
        self.send(self.header(GUEST_PORT, port, PacketOp::Response), &[]);
        let mut ok_line = vec![0; format!("OK {port}\n").len()];
        client.read_exact(&mut ok_line).unwrap();
        assert_eq!(ok_line, format!("OK {port}\n").as_bytes());
        (client, port)
    }

    /// Establishes a guest-initiated connection. Returns the host's end.
    pub fn connect_from_guest(&mut self) -> UnixStream {
        let listener = UnixListener::bind(format!("{}_{HOST_PORT}", self.path().display())).unwrap();
        self.send(self.header(CLIENT_PORT, HOST_PORT, PacketOp::Request), &[]);
        let response = self.single_packet();
        assert_eq!(response.operation, Some(PacketOp::Response));
        assert_eq!(response.buf_alloc, BUF_ALLOC_BYTES);
        listener.accept().unwrap().0
    }
}
