//! State machine of one connection between a guest port and a host Unix socket.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use super::credit::{BUF_ALLOC_BYTES, Credit};
use super::packet::{HEADER_BYTES, PacketHeader, PacketOp, SHUTDOWN_BOTH, SHUTDOWN_RECEIVE, SHUTDOWN_SEND};
use crate::devices::virtio::ring::{BufferError, SegmentList};
use crate::memory::GuestMemory;

/// Maximum payload of a packet to the guest.
const PAYLOAD_BYTES_MAX: u64 = 64 << 10;

/// What the muxer must do with a connection after an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionAction {
    /// Keep it open.
    Keep,
    /// Remove it. The guest already considers it closed.
    Remove,
    /// Remove it and send a reset to the guest.
    Reset,
}

/// The header fields of a packet to the guest that do not derive from the connection's ports and credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RxPacket {
    pub operation: PacketOp,
    pub flags: u32,
    /// Number of payload bytes written after the header.
    pub length: u32,
}

/// Result of polling a connection for a packet to the guest.
#[derive(Debug)]
pub enum RxOutcome {
    Packet(RxPacket),
    /// There is no packet until the next event.
    Empty,
    /// The guest's RX buffer is invalid.
    InvalidBuffer,
    /// Reading from the host socket failed, so the connection must be reset.
    Closed,
}

/// Lifecycle state of a connection. There is no closed state: a connection can be removed in any state.
///
/// ```text
/// host-initiated:  RequestPending --> RequestSent --> Established --> Draining
/// guest-initiated: ResponsePending -------------------^
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    /// A host process has connected, and the request has yet to be sent to the guest.
    RequestPending,
    /// Waiting for the guest's response.
    RequestSent,
    /// The guest has sent a request, and the response has yet to be sent.
    ResponsePending,
    Established,
    /// The guest has shut down and reset the connection. It remains only until the host process has read the
    /// buffered data.
    Draining,
}

/// A vsock stream connection.
#[derive(Debug)]
pub struct VsockConnection {
    socket: UnixStream,
    state: ConnectionState,
    credit: Credit,
    /// Guest data that the socket has not accepted yet. Unallocated as long as the host process keeps up.
    tx_buffer: VecDeque<u8>,
    /// The socket may have data or EOF to read.
    readable: bool,
    /// Shutdown flags of the host side: `SHUTDOWN_SEND` once EOF has been read, `SHUTDOWN_RECEIVE` once the
    /// process has hung up.
    host_shutdown: u32,
    /// Shutdown flags received from the guest.
    guest_shutdown: u32,
    /// Shutdown flags already sent to the guest.
    shutdown_sent: u32,
    /// The guest has requested a credit update.
    credit_requested: bool,
    /// The connection is in the muxer's RX queue.
    pub queued: bool,
}

impl VsockConnection {
    /// Creates a connection on a non-blocking `socket`.
    pub fn new(socket: UnixStream, host_initiated: bool) -> Self {
        Self {
            socket,
            state: if host_initiated {
                ConnectionState::RequestPending
            } else {
                ConnectionState::ResponsePending
            },
            credit: Credit::default(),
            tx_buffer: VecDeque::new(),
            readable: true,
            host_shutdown: 0,
            guest_shutdown: 0,
            shutdown_sent: 0,
            credit_requested: false,
            queued: false,
        }
    }

    /// Handles a packet from the guest. The payload follows the header in `buffers`, and the caller has
    /// validated its length.
    pub fn handle_tx_packet(
        &mut self,
        header: &PacketHeader,
        host_port: u32,
        buffers: &SegmentList,
        memory: &GuestMemory,
    ) -> ConnectionAction {
        self.update_peer_credit(header);
        match header.operation {
            Some(PacketOp::Response) => self.handle_response(host_port),
            // A guest that has closed its socket resets it after a timeout. Still deliver the buffered data.
            Some(PacketOp::Reset) if self.guest_shutdown == SHUTDOWN_BOTH && !self.tx_buffer.is_empty() => {
                self.state = ConnectionState::Draining;
                ConnectionAction::Keep
            }
            Some(PacketOp::Reset) => ConnectionAction::Remove,
            // No other operation is valid before the guest has accepted the connection.
            _ if matches!(
                self.state,
                ConnectionState::RequestPending | ConnectionState::RequestSent
            ) =>
            {
                ConnectionAction::Reset
            }
            Some(PacketOp::Shutdown) => {
                self.guest_shutdown |= header.flags & SHUTDOWN_BOTH;
                self.apply_guest_shutdown()
            }
            Some(PacketOp::Data) => self.forward_payload(header.length, buffers, memory),
            Some(PacketOp::CreditUpdate) => ConnectionAction::Keep,
            Some(PacketOp::CreditRequest) => {
                self.credit_requested = true;
                ConnectionAction::Keep
            }
            Some(PacketOp::Request) | None => ConnectionAction::Reset,
        }
    }

    /// Returns whether the guest has reset the connection and only buffered data remains to be delivered.
    pub fn is_draining(&self) -> bool {
        self.state == ConnectionState::Draining
    }

    /// Returns the action that closes the connection: a reset, unless the guest has already sent one.
    fn close_action(&self) -> ConnectionAction {
        if self.is_draining() {
            ConnectionAction::Remove
        } else {
            ConnectionAction::Reset
        }
    }

    /// Records the credit fields that every guest packet carries.
    pub fn update_peer_credit(&mut self, header: &PacketHeader) {
        self.credit.update_peer(header.buf_alloc, header.fwd_cnt);
    }

    /// Completes a host-initiated connection by writing the `OK` line to the host process.
    fn handle_response(&mut self, host_port: u32) -> ConnectionAction {
        if self.state != ConnectionState::RequestSent {
            return ConnectionAction::Reset;
        }
        self.state = ConnectionState::Established;
        let ok_line = format!("OK {host_port}\n");
        // Nothing has been written yet, so the whole line fits unless the peer has disconnected.
        match self.socket.write(ok_line.as_bytes()) {
            Ok(count) if count == ok_line.len() => ConnectionAction::Keep,
            _ => ConnectionAction::Reset,
        }
    }

    /// Writes a guest payload to the host socket, and buffers what cannot be written in order immediately.
    fn forward_payload(
        &mut self,
        length: u32,
        buffers: &SegmentList,
        memory: &GuestMemory,
    ) -> ConnectionAction {
        if self.guest_shutdown & SHUTDOWN_SEND != 0 || !self.credit.try_receive(length) {
            return ConnectionAction::Reset;
        }
        let mut sent = 0;
        if self.tx_buffer.is_empty() && length > 0 {
            sent = match buffers.write_to(memory, HEADER_BYTES as u64, length.into(), &mut self.socket) {
                // At most `length`.
                Ok(count) => u32::try_from(count).unwrap_or(length),
                Err(BufferError::Io(err)) if would_block(&err) => 0,
                Err(_) => return ConnectionAction::Reset,
            };
        }
        self.credit.record_forwarded(sent);
        if !self.buffer_payload(sent, length, buffers, memory) {
            return ConnectionAction::Reset;
        }
        ConnectionAction::Keep
    }

    /// Buffers the payload from offset `sent` to `length`. Returns `false` if it is outside guest memory.
    fn buffer_payload(
        &mut self,
        sent: u32,
        length: u32,
        buffers: &SegmentList,
        memory: &GuestMemory,
    ) -> bool {
        let mut scratch = [0; 1 << 10];
        let mut offset = sent;
        while offset < length {
            let count = usize::try_from(length - offset)
                .unwrap_or(scratch.len())
                .min(scratch.len());
            let (chunk, _) = scratch.split_at_mut(count);
            if buffers
                .read(memory, HEADER_BYTES as u64 + u64::from(offset), chunk)
                .is_err()
            {
                return false;
            }
            self.tx_buffer.extend(&*chunk);
            offset += u32::try_from(count).unwrap_or(length);
        }
        true
    }

    /// Handles a readiness event on the host socket.
    pub fn handle_socket_event(&mut self, readable: bool, writable: bool, hung_up: bool) -> ConnectionAction {
        self.readable |= readable || hung_up;
        if hung_up {
            self.host_shutdown |= SHUTDOWN_RECEIVE;
            // The host process disconnected before the guest responded.
            if matches!(
                self.state,
                ConnectionState::RequestPending | ConnectionState::RequestSent
            ) {
                return ConnectionAction::Reset;
            }
        }
        if writable && !self.tx_buffer.is_empty() {
            return self.flush();
        }
        ConnectionAction::Keep
    }

    /// Writes buffered data until the socket would block.
    fn flush(&mut self) -> ConnectionAction {
        while !self.tx_buffer.is_empty() {
            let (first, _) = self.tx_buffer.as_slices();
            match self.socket.write(first) {
                Ok(0) => return self.close_action(),
                Ok(count) => {
                    self.tx_buffer.drain(..count);
                    // At most `BUF_ALLOC_BYTES`.
                    self.credit
                        .record_forwarded(u32::try_from(count).unwrap_or(BUF_ALLOC_BYTES));
                }
                Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                Err(err) if would_block(&err) => return ConnectionAction::Keep,
                Err(_) => return self.close_action(),
            }
        }
        self.tx_buffer = VecDeque::new();
        self.apply_guest_shutdown()
    }

    /// Applies the guest's shutdown flags to the host socket once all buffered data has been written.
    fn apply_guest_shutdown(&mut self) -> ConnectionAction {
        if !self.tx_buffer.is_empty() {
            return ConnectionAction::Keep;
        }
        if self.guest_shutdown == SHUTDOWN_BOTH {
            return self.close_action();
        }
        // Fails only if the peer has already disconnected.
        let _best_effort = match self.guest_shutdown {
            SHUTDOWN_SEND => self.socket.shutdown(Shutdown::Write),
            SHUTDOWN_RECEIVE => self.socket.shutdown(Shutdown::Read),
            _ => Ok(()),
        };
        ConnectionAction::Keep
    }

    /// Returns whether there may be a packet for the guest.
    pub fn has_pending_rx(&self) -> bool {
        match self.state {
            ConnectionState::RequestPending | ConnectionState::ResponsePending => true,
            ConnectionState::RequestSent | ConnectionState::Draining => false,
            ConnectionState::Established => {
                self.credit_requested
                    || self.readable
                    || self.credit.needs_update()
                    || self.pending_shutdown_flags() != 0
            }
        }
    }

    /// Produces the next packet for the guest and writes its payload, if any, to `buffers` after the space
    /// for the header. `buffers` must be larger than a header.
    pub fn next_rx_packet(&mut self, buffers: &SegmentList, memory: &GuestMemory) -> RxOutcome {
        let packet = |operation, flags| {
            RxOutcome::Packet(RxPacket {
                operation,
                flags,
                length: 0,
            })
        };
        match self.state {
            ConnectionState::RequestPending => {
                self.state = ConnectionState::RequestSent;
                return packet(PacketOp::Request, 0);
            }
            ConnectionState::ResponsePending => {
                self.state = ConnectionState::Established;
                return packet(PacketOp::Response, 0);
            }
            ConnectionState::RequestSent | ConnectionState::Draining => return RxOutcome::Empty,
            ConnectionState::Established => {}
        }
        if self.readable && self.guest_shutdown & SHUTDOWN_RECEIVE == 0 {
            if self.credit.peer_free() > 0 {
                match self.read_payload(buffers, memory) {
                    RxOutcome::Empty => {}
                    outcome => return outcome,
                }
            } else if self.credit.try_request() {
                return packet(PacketOp::CreditRequest, 0);
            }
        }
        let shutdown = self.pending_shutdown_flags();
        if shutdown != 0 {
            self.shutdown_sent = shutdown;
            return packet(PacketOp::Shutdown, shutdown);
        }
        if self.credit_requested || self.credit.needs_update() {
            self.credit_requested = false;
            return packet(PacketOp::CreditUpdate, 0);
        }
        RxOutcome::Empty
    }

    /// Reads from the socket directly into the guest's buffer.
    fn read_payload(&mut self, buffers: &SegmentList, memory: &GuestMemory) -> RxOutcome {
        let capacity = buffers.total_bytes().saturating_sub(HEADER_BYTES as u64);
        let max_bytes = capacity
            .min(PAYLOAD_BYTES_MAX)
            .min(self.credit.peer_free().into());
        match buffers.read_from(memory, HEADER_BYTES as u64, max_bytes, &mut self.socket) {
            Ok(0) => {
                self.readable = false;
                self.host_shutdown |= SHUTDOWN_SEND;
                RxOutcome::Empty
            }
            Ok(count) => {
                // At most `PAYLOAD_BYTES_MAX`.
                let length = u32::try_from(count).unwrap_or(0);
                self.credit.record_sent(length);
                RxOutcome::Packet(RxPacket {
                    operation: PacketOp::Data,
                    flags: 0,
                    length,
                })
            }
            Err(BufferError::OutOfBounds) => RxOutcome::InvalidBuffer,
            Err(BufferError::Io(err)) if would_block(&err) => {
                self.readable = false;
                RxOutcome::Empty
            }
            Err(BufferError::Io(_)) => RxOutcome::Closed,
        }
    }

    /// Returns the shutdown flags to send to the guest, or 0 if it already has them.
    fn pending_shutdown_flags(&self) -> u32 {
        let hung_up = self.host_shutdown & SHUTDOWN_RECEIVE != 0;
        // Data comes first: report a shutdown only after EOF has been read, or if the guest accepts no more
        // data.
        let send_finished =
            self.host_shutdown & SHUTDOWN_SEND != 0 || hung_up && self.guest_shutdown & SHUTDOWN_RECEIVE != 0;
        let flags = match (send_finished, hung_up) {
            (true, true) => SHUTDOWN_BOTH,
            (true, false) => SHUTDOWN_SEND,
            (false, _) => 0,
        };
        if flags & !self.shutdown_sent == 0 {
            0
        } else {
            flags
        }
    }

    /// Returns whether guest data is waiting for the host process to read it.
    #[cfg(test)]
    pub fn has_buffered_tx(&self) -> bool {
        !self.tx_buffer.is_empty()
    }

    /// Returns `buf_alloc` and `fwd_cnt` for a packet to the guest, and records them as advertised.
    pub fn advertise_credit(&mut self) -> (u32, u32) {
        (BUF_ALLOC_BYTES, self.credit.advertise())
    }
}

fn would_block(err: &io::Error) -> bool {
    err.kind() == io::ErrorKind::WouldBlock
}
