//! virtio-vsock device (virtio 1.2, section 5.10). Bridges stream sockets in the guest to Unix sockets on the
//! host.
//!
//! # Threat model
//!
//! The guest controls packet headers, ports and credit values. It can have at most
//! [`CONNECTIONS_MAX`](muxer::CONNECTIONS_MAX) connections. Each buffers a bounded amount of data for the
//! host, which is advertised to the guest as credit; exceeding it resets the connection. A host or guest
//! process that does not read stalls only its own connection.

mod connection;
mod credit;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod muxer;
mod packet;
#[cfg(test)]
mod tests;

use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use virtio_queue::Queue;

use muxer::VsockMuxer;
pub use muxer::VsockStats;

use super::ring::{self, ChainOutcome, Vring};
use super::{ActivateError, Activation, DeviceStateError, DeviceType, Interrupt, VirtioDevice};
use crate::config::VsockConfig;
use crate::devices::event_loop::EventSource;
use crate::devices::hub::ListenError;
use crate::memory::GuestMemory;

const QUEUE_SIZE: u16 = 128;
const QUEUE_COUNT: usize = 3;
/// `VIRTIO_VSOCK_EVENT_TRANSPORT_RESET`: after a restore, notifies the guest that all its connections are
/// closed (section 5.10.6.7).
const TRANSPORT_RESET_EVENT: [u8; 4] = [0; 4];

/// A virtio-vsock device.
pub struct Vsock {
    guest_cid: u32,
    muxer: VsockMuxer,
    active: Option<ActiveVsockState>,
    paused: bool,
    /// A transport reset event has yet to be delivered.
    transport_reset_pending: bool,
}

/// State of an activated vsock device.
struct ActiveVsockState {
    memory: GuestMemory,
    interrupt: Arc<Interrupt>,
    rx: Vring,
    tx: Vring,
    events: Vring,
}

impl Vsock {
    /// Creates the device and starts listening on its host socket.
    pub fn new(config: &VsockConfig) -> Result<Self, ListenError> {
        Ok(Self::with_muxer(
            config.cid,
            VsockMuxer::new(config.cid, &config.path)?,
        ))
    }

    fn with_muxer(guest_cid: u32, muxer: VsockMuxer) -> Self {
        Self {
            guest_cid,
            muxer,
            active: None,
            paused: false,
            transport_reset_pending: false,
        }
    }

    pub fn stats(&self) -> VsockStats {
        self.muxer.stats()
    }

    /// Polls the host sockets and processes all virtqueues. TX comes first, because guest packets may grant
    /// credit.
    fn process(&mut self) {
        let Some(active) = self.active.as_mut().filter(|_| !self.paused) else {
            return;
        };
        let (muxer, memory, interrupt) = (&mut self.muxer, &active.memory, &active.interrupt);
        let more = muxer.poll();
        active.tx.process(memory, interrupt, |chain| {
            muxer.handle_tx_packet(chain, memory);
            ChainOutcome::Used(0)
        });
        if muxer.has_pending_rx() {
            active.rx.process(memory, interrupt, |chain| {
                muxer
                    .fill_rx_chain(chain, memory)
                    .map_or(ChainOutcome::Deferred, ChainOutcome::Used)
            });
        }
        if self.transport_reset_pending {
            let pending = &mut self.transport_reset_pending;
            active.events.process(memory, interrupt, |chain| {
                if !*pending {
                    return ChainOutcome::Deferred;
                }
                let written = chain.writable.write(memory, 0, &TRANSPORT_RESET_EVENT).is_ok();
                *pending = !written;
                ChainOutcome::Used(if written { 4 } else { 0 })
            });
        }
        if more {
            active.tx.reschedule();
        }
    }
}

impl VirtioDevice for Vsock {
    fn device_type(&self) -> DeviceType {
        DeviceType::Socket
    }

    fn name(&self) -> String {
        "vsock".to_owned()
    }

    fn features(&self) -> u64 {
        ring::FEATURES
    }

    fn queue_sizes(&self) -> Vec<u16> {
        vec![QUEUE_SIZE; QUEUE_COUNT]
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let cid_bytes = u64::from(self.guest_cid).to_le_bytes();
        let start = usize::try_from(offset).unwrap_or(cid_bytes.len());
        for (byte, value) in data.iter_mut().zip(cid_bytes.iter().skip(start)) {
            *byte = *value;
        }
    }

    fn sources(&self) -> Vec<EventSource> {
        // Edge-triggered, so that a client that connects while the device is inactive or paused does not
        // cause a busy loop.
        vec![EventSource {
            fd: self.muxer.as_raw_fd(),
            token: 0,
            edge_triggered: true,
        }]
    }

    fn activate(&mut self, mut activation: Activation) -> Result<(), ActivateError> {
        let [rx, tx, events] = Vring::take_all(&mut activation, &self.name())?;
        self.active = Some(ActiveVsockState {
            memory: activation.memory,
            interrupt: activation.interrupt,
            rx,
            tx,
            events,
        });
        self.resume();
        Ok(())
    }

    fn reset(&mut self) {
        self.active = None;
        self.paused = false;
        self.transport_reset_pending = false;
        self.muxer.clear();
    }

    fn queue_notify(&mut self, _queue: usize) {
        self.process();
    }

    fn source_ready(&mut self, _token: u32) {
        self.process();
    }

    fn pause(&mut self) {
        self.paused = true;
    }

    fn resume(&mut self) {
        self.paused = false;
        self.process();
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        let active = self.active.as_ref()?;
        let rings = [&active.rx, &active.tx, &active.events];
        Some(rings.map(Vring::queue).to_vec())
    }

    // The saved state is empty. Connections do not survive a restore, because their peers are processes on
    // the original host.
    fn restore(&mut self, state: &[u8]) -> Result<(), DeviceStateError> {
        if !state.is_empty() {
            return Err(DeviceStateError::invalid_format(self));
        }
        self.transport_reset_pending = true;
        Ok(())
    }
}
