//! Host side of the vsock device: multiplexes Unix socket connections onto the guest's virtqueues.
//!
//! - Host-initiated: a process connects to the device's socket `PATH` and sends `CONNECT 52\n`. If the guest
//!   accepts on port 52, the process receives `OK 1073741824\n` (its host port), followed by the data stream.
//! - Guest-initiated: a connection to host port 1024 is forwarded to the Unix socket `PATH_1024`, on which a
//!   host process must be listening.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::net::{AddressFamily, RecvFlags, SocketAddrUnix, SocketFlags, SocketType};
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};

use super::connection::{ConnectionAction, RxOutcome, VsockConnection};
use super::packet::{HEADER_BYTES, HOST_CID, PacketHeader, PacketOp, TYPE_STREAM};
use crate::devices::hub::{ListenError, listen};
use crate::devices::virtio::ring::ParsedChain;
use crate::memory::GuestMemory;

/// Maximum number of connections, including those still in the handshake.
pub const CONNECTIONS_MAX: usize = 256;
/// Maximum number of resets waiting for RX buffers. Further resets are dropped.
const PENDING_RESETS_MAX: usize = 256;
/// Length of the longest handshake line, `CONNECT 4294967295\n`.
const CONNECT_LINE_BYTES_MAX: usize = 19;
/// Host ports assigned to host-initiated connections, far from those that a guest would connect to.
const EPHEMERAL_PORTS: Range<u32> = 1 << 30..1 << 31;
/// The wildcard port (`VMADDR_PORT_ANY`), which no connection uses.
const ANY_PORT: u32 = u32::MAX;
/// Events fetched per `epoll_wait`.
const EVENTS_PER_WAIT: usize = 32;
/// Calls to `epoll_wait` per poll: enough for one event from every descriptor.
const WAITS_PER_POLL: usize = CONNECTIONS_MAX / EVENTS_PER_WAIT + 1;

/// Identifies a connection by its host and guest ports. Also serves as its epoll token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PortPair {
    host: u32,
    guest: u32,
}

impl PortPair {
    fn token(self) -> u64 {
        u64::from(self.host) << 32 | u64::from(self.guest)
    }

    fn from_token(token: u64) -> Self {
        Self {
            host: u32::try_from(token >> 32).unwrap_or(ANY_PORT),
            guest: u32::try_from(token & u64::from(u32::MAX)).unwrap_or(ANY_PORT),
        }
    }
}

/// Epoll token of the listener. Other tokens with this host port identify clients that are still in the
/// handshake.
const LISTENER_TOKEN: PortPair = PortPair {
    host: ANY_PORT,
    guest: ANY_PORT,
};

/// vsock counters reported by the API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct VsockStats {
    /// Current connections, including those still in the handshake.
    pub connections: usize,
    /// Connection attempts since the VMM started, whether accepted or refused.
    #[serde(rename = "begun")]
    pub attempts: u64,
    /// Attempts that the device refused, in either direction.
    pub refused: u64,
    /// Payload bytes sent to the guest.
    pub to_guest_bytes: u64,
    /// Payload bytes received from the guest.
    pub from_guest_bytes: u64,
}

/// A reset to send to the guest in reply to an invalid packet or for a closed connection.
#[derive(Debug, Clone, Copy)]
struct PendingReset {
    /// The CID that the guest addressed, from which the reset must appear to come.
    source_cid: u64,
    ports: PortPair,
}

/// Owns the host sockets and routes packets between them and the guest.
#[derive(Debug)]
pub struct VsockMuxer {
    guest_cid: u64,
    epoll: Epoll,
    listener: Option<UnixListener>,
    path: PathBuf,
    /// Clients that have not completed their handshake line, by handshake ID.
    handshakes: BTreeMap<u32, UnixStream>,
    connections: BTreeMap<PortPair, VsockConnection>,
    /// Connections that may have a packet for the guest, served round-robin.
    rx_queue: VecDeque<PortPair>,
    resets: VecDeque<PendingReset>,
    next_port: u32,
    stats: VsockStats,
}

impl VsockMuxer {
    /// Creates a muxer that listens on the Unix socket at `path`.
    pub fn new(guest_cid: u32, path: &Path) -> Result<Self, ListenError> {
        let io_error = |err: io::Error| ListenError::Io {
            path: path.to_owned(),
            err,
        };
        let listener = listen(path)?;
        let fd = listener.as_raw_fd();
        let muxer = Self::with_listener(guest_cid, path, Some(listener)).map_err(io_error)?;
        let event = EpollEvent::new(EventSet::IN, LISTENER_TOKEN.token());
        muxer
            .epoll
            .ctl(ControlOperation::Add, fd, event)
            .map_err(io_error)?;
        Ok(muxer)
    }

    /// Creates a muxer without registering `listener` for polling. Without a listener, clients can be passed
    /// to [`add_client`](Self::add_client).
    pub fn with_listener(guest_cid: u32, path: &Path, listener: Option<UnixListener>) -> io::Result<Self> {
        Ok(Self {
            guest_cid: guest_cid.into(),
            epoll: Epoll::new()?,
            listener,
            path: path.to_owned(),
            handshakes: BTreeMap::new(),
            connections: BTreeMap::new(),
            rx_queue: VecDeque::new(),
            resets: VecDeque::new(),
            next_port: EPHEMERAL_PORTS.start,
            stats: VsockStats::default(),
        })
    }

    pub fn stats(&self) -> VsockStats {
        VsockStats {
            connections: self.connection_count(),
            ..self.stats
        }
    }

    /// Returns whether any connection has guest data waiting for a host process.
    #[cfg(test)]
    pub fn has_buffered_tx(&self) -> bool {
        self.connections.values().any(VsockConnection::has_buffered_tx)
    }

    fn connection_count(&self) -> usize {
        self.handshakes.len() + self.connections.len()
    }

    /// Closes all connections without notifying the guest.
    pub fn clear(&mut self) {
        self.handshakes.clear();
        self.connections.clear();
        self.rx_queue.clear();
        self.resets.clear();
    }

    /// Handles socket events without blocking. Returns whether more may be pending.
    pub fn poll(&mut self) -> bool {
        for _ in 0..WAITS_PER_POLL {
            let mut events = [EpollEvent::default(); EVENTS_PER_WAIT];
            // If the call is interrupted, return `true` so that the caller polls again.
            let Ok(count) = self.epoll.wait(0, &mut events) else {
                return true;
            };
            for event in events.iter().take(count) {
                self.handle_event(PortPair::from_token(event.data()), event.event_set());
            }
            if count < EVENTS_PER_WAIT {
                return false;
            }
        }
        true
    }

    fn handle_event(&mut self, ports: PortPair, events: EventSet) {
        if ports == LISTENER_TOKEN {
            self.accept_clients();
        } else if ports.host == ANY_PORT {
            let input_closed =
                events.intersects(EventSet::READ_HANG_UP | EventSet::HANG_UP | EventSet::ERROR);
            self.continue_handshake(ports.guest, input_closed);
        } else if let Some(connection) = self.connections.get_mut(&ports) {
            let readable = events.intersects(EventSet::IN | EventSet::READ_HANG_UP);
            let hung_up = events.intersects(EventSet::HANG_UP | EventSet::ERROR);
            let action = connection.handle_socket_event(readable, events.contains(EventSet::OUT), hung_up);
            self.apply_action(ports, action);
        }
    }

    /// Returns whether another connection may be added. At the limit, evicts a draining connection if there
    /// is one.
    fn reserve_slot(&mut self) -> bool {
        if self.connection_count() < CONNECTIONS_MAX {
            return true;
        }
        let mut draining = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.is_draining());
        let evicted = draining.next().map(|(ports, _)| *ports);
        if let Some(ports) = evicted {
            self.remove_connection(ports);
        }
        evicted.is_some()
    }

    fn accept_clients(&mut self) {
        // Bounded: clients over the limit are closed, and the backlog is short. The next poll accepts the
        // rest.
        for _ in 0..CONNECTIONS_MAX {
            let Some(Ok((socket, _))) = self.listener.as_ref().map(UnixListener::accept) else {
                return;
            };
            self.add_client(socket);
        }
    }

    /// Starts the handshake with a new client, or closes it if the connection limit is reached.
    pub fn add_client(&mut self, socket: UnixStream) {
        self.stats.attempts += 1;
        let free_id = (0..ANY_PORT).find(|handshake_id| !self.handshakes.contains_key(handshake_id));
        let Some(handshake_id) = free_id.filter(|_| self.reserve_slot()) else {
            self.stats.refused += 1;
            return;
        };
        let ports = PortPair {
            host: ANY_PORT,
            guest: handshake_id,
        };
        if socket.set_nonblocking(true).is_ok()
            && self.register(ControlOperation::Add, &socket, ports).is_ok()
        {
            self.handshakes.insert(handshake_id, socket);
            // Most clients have already sent their handshake line. The next poll reports an earlier hang-up.
            self.continue_handshake(handshake_id, false);
        }
    }

    fn register(&self, operation: ControlOperation, socket: &UnixStream, ports: PortPair) -> io::Result<()> {
        let events = EventSet::IN | EventSet::OUT | EventSet::READ_HANG_UP | EventSet::EDGE_TRIGGERED;
        self.epoll.ctl(
            operation,
            socket.as_raw_fd(),
            EpollEvent::new(events, ports.token()),
        )
    }

    /// Reads a client's handshake line and, once it is complete, queues a connection request for the guest.
    ///
    /// `input_closed` is whether the client has stopped sending. A partial line stays in the socket, so
    /// peeking never reaches the end of the stream and only epoll reveals this.
    fn continue_handshake(&mut self, handshake_id: u32, input_closed: bool) {
        let Some(socket) = self.handshakes.remove(&handshake_id) else {
            return;
        };
        match read_connect_line(&socket) {
            ConnectLine::Incomplete if !input_closed => {
                self.handshakes.insert(handshake_id, socket);
            }
            ConnectLine::Incomplete | ConnectLine::Invalid => self.stats.refused += 1,
            ConnectLine::Port(guest_port) => {
                let ports = PortPair {
                    host: self.allocate_host_port(guest_port),
                    guest: guest_port,
                };
                if self.register(ControlOperation::Modify, &socket, ports).is_ok() {
                    self.connections.insert(ports, VsockConnection::new(socket, true));
                    self.enqueue_rx(ports);
                }
            }
        }
    }

    /// Returns a host port that no connection to `guest_port` uses.
    fn allocate_host_port(&mut self, guest_port: u32) -> u32 {
        loop {
            let host_port = self.next_port;
            self.next_port = if host_port + 1 < EPHEMERAL_PORTS.end {
                host_port + 1
            } else {
                EPHEMERAL_PORTS.start
            };
            // Terminates because there are more ports than connections.
            if !self.connections.contains_key(&PortPair {
                host: host_port,
                guest: guest_port,
            }) {
                return host_port;
            }
        }
    }

    /// Validates a packet from the guest and routes it to its connection.
    pub fn handle_tx_packet(&mut self, chain: &ParsedChain, memory: &GuestMemory) {
        let mut bytes = [0; HEADER_BYTES];
        if chain.readable.read(memory, 0, &mut bytes).is_err() {
            return;
        }
        let header = PacketHeader::parse(&bytes);
        // Ignore packets with a spoofed source CID (section 5.10.6.4.1).
        if header.source_cid != self.guest_cid {
            return;
        }
        let ports = PortPair {
            host: header.destination_port,
            guest: header.source_port,
        };
        let payload_bytes = chain.readable.total_bytes() - HEADER_BYTES as u64;
        let valid = header.destination_cid == HOST_CID
            && header.socket_type == TYPE_STREAM
            && u64::from(header.length) <= payload_bytes
            && ports.host != ANY_PORT
            && ports.guest != ANY_PORT;
        if !valid {
            self.remove_connection(ports);
            self.reply_with_reset(header.destination_cid, &header, ports);
            return;
        }
        let Some(connection) = self
            .connections
            .get_mut(&ports)
            .filter(|connection| !connection.is_draining())
        else {
            match header.operation {
                Some(PacketOp::Request) => self.connect_to_host(&header, ports),
                _ => self.reply_with_reset(HOST_CID, &header, ports),
            }
            return;
        };
        let action = connection.handle_tx_packet(&header, ports.host, &chain.readable, memory);
        if header.operation == Some(PacketOp::Data) && action == ConnectionAction::Keep {
            self.stats.from_guest_bytes += u64::from(header.length);
        }
        self.apply_action(ports, action);
    }

    /// Handles a connection request from the guest by connecting to the host port's Unix socket.
    fn connect_to_host(&mut self, header: &PacketHeader, ports: PortPair) {
        self.stats.attempts += 1;
        if self.reserve_slot()
            && let Ok(socket) = connect_unix_port(&self.path, ports.host)
            && self.register(ControlOperation::Add, &socket, ports).is_ok()
        {
            // Replace any draining connection with the same ports.
            self.remove_connection(ports);
            let mut connection = VsockConnection::new(socket, false);
            connection.update_peer_credit(header);
            self.connections.insert(ports, connection);
            self.enqueue_rx(ports);
            return;
        }
        self.stats.refused += 1;
        self.reply_with_reset(HOST_CID, header, ports);
    }

    fn apply_action(&mut self, ports: PortPair, action: ConnectionAction) {
        match action {
            ConnectionAction::Keep => self.enqueue_rx(ports),
            ConnectionAction::Remove => self.remove_connection(ports),
            ConnectionAction::Reset => {
                self.remove_connection(ports);
                self.push_reset(HOST_CID, ports);
            }
        }
    }

    /// Adds a connection to the RX queue if it may have a packet for the guest.
    fn enqueue_rx(&mut self, ports: PortPair) {
        if let Some(connection) = self.connections.get_mut(&ports)
            && !connection.queued
            && connection.has_pending_rx()
        {
            connection.queued = true;
            self.rx_queue.push_back(ports);
        }
    }

    fn remove_connection(&mut self, ports: PortPair) {
        let removed = self.connections.remove(&ports);
        if removed.is_some_and(|connection| connection.queued) {
            self.rx_queue.retain(|queued| *queued != ports);
        }
    }

    /// Queues a reset in reply to `header`, unless that packet is itself a reset.
    fn reply_with_reset(&mut self, source_cid: u64, header: &PacketHeader, ports: PortPair) {
        if header.operation != Some(PacketOp::Reset) {
            self.push_reset(source_cid, ports);
        }
    }

    fn push_reset(&mut self, source_cid: u64, ports: PortPair) {
        if self.resets.len() < PENDING_RESETS_MAX {
            self.resets.push_back(PendingReset { source_cid, ports });
        }
    }

    /// Returns whether [`fill_rx_chain`](Self::fill_rx_chain) may have a packet.
    pub fn has_pending_rx(&self) -> bool {
        !self.resets.is_empty() || !self.rx_queue.is_empty()
    }

    /// Writes the next packet for the guest into `chain`. Returns the used length, which is 0 if the chain is
    /// invalid, or `None` if there is no packet.
    pub fn fill_rx_chain(&mut self, chain: &ParsedChain, memory: &GuestMemory) -> Option<u32> {
        if !self.has_pending_rx() {
            return None;
        }
        let buffers = &chain.writable;
        // Check that the header is writable before reading from a socket, because a read cannot be undone.
        let usable = buffers.total_bytes() > HEADER_BYTES as u64;
        if !usable || buffers.write(memory, 0, &[0; HEADER_BYTES]).is_err() {
            return Some(0);
        }
        let header = match self.next_rx_packet(chain, memory)? {
            RxFill::Packet(header) => header,
            RxFill::InvalidBuffer => return Some(0),
        };
        // Cannot fail: the same write just succeeded, and the memory layout is fixed.
        let _written = buffers.write(memory, 0, &header.encode());
        self.stats.to_guest_bytes += u64::from(header.length);
        // The payload is at most 64 KiB.
        Some(
            header
                .length
                .saturating_add(u32::try_from(HEADER_BYTES).unwrap_or(0)),
        )
    }

    fn next_rx_packet(&mut self, chain: &ParsedChain, memory: &GuestMemory) -> Option<RxFill> {
        if let Some(reset) = self.resets.pop_front() {
            return Some(RxFill::Packet(PacketHeader {
                source_cid: reset.source_cid,
                operation: Some(PacketOp::Reset),
                ..self.base_header(reset.ports)
            }));
        }
        // Terminates because each iteration dequeues a connection, and every path that requeues one returns.
        while let Some(ports) = self.rx_queue.pop_front() {
            let base = self.base_header(ports);
            let Some(connection) = self.connections.get_mut(&ports) else {
                continue;
            };
            connection.queued = false;
            match connection.next_rx_packet(&chain.writable, memory) {
                RxOutcome::Empty => {}
                RxOutcome::InvalidBuffer => {
                    self.enqueue_rx(ports);
                    return Some(RxFill::InvalidBuffer);
                }
                RxOutcome::Closed => {
                    self.remove_connection(ports);
                    let header = PacketHeader {
                        operation: Some(PacketOp::Reset),
                        ..base
                    };
                    return Some(RxFill::Packet(header));
                }
                RxOutcome::Packet(packet) => {
                    let (buf_alloc, fwd_cnt) = connection.advertise_credit();
                    let header = PacketHeader {
                        operation: Some(packet.operation),
                        flags: packet.flags,
                        length: packet.length,
                        buf_alloc,
                        fwd_cnt,
                        ..base
                    };
                    self.enqueue_rx(ports);
                    return Some(RxFill::Packet(header));
                }
            }
        }
        None
    }

    /// Returns a header with the fields common to all packets to the guest on `ports`.
    fn base_header(&self, ports: PortPair) -> PacketHeader {
        PacketHeader {
            source_cid: HOST_CID,
            destination_cid: self.guest_cid,
            source_port: ports.host,
            destination_port: ports.guest,
            length: 0,
            socket_type: TYPE_STREAM,
            operation: None,
            flags: 0,
            buf_alloc: 0,
            fwd_cnt: 0,
        }
    }
}

impl AsRawFd for VsockMuxer {
    /// Readable when [`poll`](VsockMuxer::poll) has events to handle.
    fn as_raw_fd(&self) -> RawFd {
        self.epoll.as_raw_fd()
    }
}

impl Drop for VsockMuxer {
    fn drop(&mut self) {
        if self.listener.is_some() {
            // Best effort: the next listener replaces a stale socket file anyway.
            let _best_effort = std::fs::remove_file(&self.path);
        }
    }
}

/// Result of filling an RX chain.
enum RxFill {
    Packet(PacketHeader),
    InvalidBuffer,
}

/// Result of reading a client's handshake line, `CONNECT <port>\n`.
enum ConnectLine {
    Incomplete,
    Invalid,
    Port(u32),
}

/// Reads a client's handshake line and nothing more, because any further bytes are data for the guest.
fn read_connect_line(mut socket: &UnixStream) -> ConnectLine {
    let mut bytes = [0; CONNECT_LINE_BYTES_MAX];
    let peeked = match rustix::net::recv(
        socket,
        bytes.as_mut_slice(),
        RecvFlags::PEEK | RecvFlags::DONTWAIT,
    ) {
        Ok((_, count)) => count,
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => return ConnectLine::Incomplete,
        Err(_) => return ConnectLine::Invalid,
    };
    let Some(end) = bytes.iter().take(peeked).position(|byte| *byte == b'\n') else {
        let eof_or_too_long = peeked == 0 || peeked == bytes.len();
        return if eof_or_too_long {
            ConnectLine::Invalid
        } else {
            ConnectLine::Incomplete
        };
    };
    let (line, _) = bytes.split_at_mut((end + 1).min(CONNECT_LINE_BYTES_MAX));
    if socket.read_exact(line).is_err() {
        return ConnectLine::Invalid;
    }
    let port = str::from_utf8(line)
        .ok()
        .and_then(|line| line.strip_prefix("CONNECT ")?.strip_suffix('\n')?.parse().ok())
        .filter(|port| *port != ANY_PORT);
    port.map_or(ConnectLine::Invalid, ConnectLine::Port)
}

/// Connects to `{path}_{port}` without blocking. A full backlog counts as a refusal.
fn connect_unix_port(path: &Path, port: u32) -> io::Result<UnixStream> {
    let mut name = path.as_os_str().to_owned();
    name.push(format!("_{port}"));
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(Path::new(&name))?)?;
    Ok(socket.into())
}
