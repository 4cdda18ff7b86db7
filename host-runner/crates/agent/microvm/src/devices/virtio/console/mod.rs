//! Virtio console (5.3) with a single port, `hvc0`.
//!
//! Guest output goes to a [`ConsoleHub`], which never blocks. Viewer input stays in the hub until the guest
//! provides receive buffers.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
#[cfg(test)]
mod tests;

use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use virtio_queue::Queue;

use super::ring::{self, ChainOutcome, ParsedChain, SegmentList, Vring};
use super::{ActivateError, Activation, DeviceType, Interrupt, VirtioDevice};
use crate::devices::event_loop::EventSource;
use crate::devices::hub::{ConsoleHub, SCROLLBACK_BYTES};
use crate::memory::GuestMemory;

const QUEUE_SIZE: u16 = 64;
const RECEIVE_QUEUE: usize = 0;
const TRANSMIT_QUEUE: usize = 1;
/// Maximum output taken from one chain. More would only overwrite itself in the hub's ring buffer.
const CHAIN_BYTES_MAX: u64 = SCROLLBACK_BYTES as u64;
/// Output is flushed to viewers after this many bytes, so that a viewer that keeps reading misses nothing.
const FLUSH_THRESHOLD_BYTES: u64 = SCROLLBACK_BYTES as u64 / 2;
/// Size of the stack buffer through which data is copied.
const CHUNK_BYTES: usize = 1 << 10;

/// The virtio console device.
pub struct Console {
    hub: Arc<ConsoleHub>,
    active: Option<ActiveConsole>,
    paused: bool,
}

struct ActiveConsole {
    memory: GuestMemory,
    interrupt: Arc<Interrupt>,
    receive: Vring,
    transmit: Vring,
}

impl Console {
    /// Creates a console connected to `hub`.
    pub fn new(hub: Arc<ConsoleHub>) -> Self {
        Self {
            hub,
            active: None,
            paused: false,
        }
    }

    /// Returns the hub that carries the console's input and output.
    pub fn hub(&self) -> &Arc<ConsoleHub> {
        &self.hub
    }

    fn running(&mut self) -> Option<&mut ActiveConsole> {
        self.active.as_mut().filter(|_| !self.paused)
    }

    /// Forwards guest output from the transmit queue to the hub.
    fn transmit(&mut self) {
        let hub = Arc::clone(&self.hub);
        let Some(active) = self.running() else {
            return;
        };
        let mut unflushed = 0;
        let memory = &active.memory;
        active.transmit.process(memory, &active.interrupt, |chain| {
            unflushed += copy_output(&chain.readable, memory, &hub);
            if unflushed >= FLUSH_THRESHOLD_BYTES {
                hub.process_events();
                unflushed = 0;
            }
            ChainOutcome::Used(0)
        });
    }

    /// Delivers pending input to the guest while receive buffers are available.
    fn receive(&mut self) {
        let hub = Arc::clone(&self.hub);
        let Some(active) = self.running() else {
            return;
        };
        let memory = &active.memory;
        active.receive.process(memory, &active.interrupt, |chain| {
            if hub.has_input() {
                ChainOutcome::Used(copy_input(chain, memory, &hub))
            } else {
                ChainOutcome::Deferred
            }
        });
    }
}

/// Copies guest output to the hub and returns the number of bytes copied.
fn copy_output(buffers: &SegmentList, memory: &GuestMemory, hub: &ConsoleHub) -> u64 {
    let bytes = buffers.total_bytes().min(CHAIN_BYTES_MAX);
    let mut scratch = [0; CHUNK_BYTES];
    let mut copied = 0;
    while copied < bytes {
        let chunk_len = usize::try_from(bytes - copied)
            .unwrap_or(CHUNK_BYTES)
            .min(CHUNK_BYTES);
        let (chunk, _) = scratch.split_at_mut(chunk_len);
        // Stop at a buffer outside guest memory. The protocol has no way to report an error.
        if buffers.read(memory, copied, chunk).is_err() {
            break;
        }
        hub.append(chunk);
        copied += chunk_len as u64;
    }
    copied
}

/// Copies pending input from the hub into `chain` and returns the number of bytes copied.
fn copy_input(chain: &ParsedChain, memory: &GuestMemory, hub: &ConsoleHub) -> u32 {
    let capacity = chain.writable.total_bytes();
    let mut scratch = [0; CHUNK_BYTES];
    let mut copied = 0;
    loop {
        let chunk_len = usize::try_from(capacity - u64::from(copied))
            .unwrap_or(CHUNK_BYTES)
            .min(CHUNK_BYTES);
        let (chunk, _) = scratch.split_at_mut(chunk_len);
        let count = hub.read_input(chunk);
        let (input, _) = chunk.split_at(count);
        if input.is_empty() || chain.writable.write(memory, copied.into(), input).is_err() {
            return copied;
        }
        // Bounded by the size of the hub's input buffer.
        copied += u32::try_from(count).unwrap_or(0);
    }
}

impl VirtioDevice for Console {
    fn device_type(&self) -> DeviceType {
        DeviceType::Console
    }

    fn name(&self) -> String {
        "console".to_owned()
    }

    fn features(&self) -> u64 {
        ring::FEATURES
    }

    fn queue_sizes(&self) -> Vec<u16> {
        vec![QUEUE_SIZE; 2]
    }

    // No configuration field is valid, because the size, multiport and emergency write features are not
    // offered.
    fn read_config(&self, _offset: u64, _data: &mut [u8]) {}

    fn sources(&self) -> Vec<EventSource> {
        vec![EventSource {
            fd: self.hub.as_raw_fd(),
            token: 0,
            edge_triggered: false,
        }]
    }

    fn activate(&mut self, mut activation: Activation) -> Result<(), ActivateError> {
        let [receive, transmit] = Vring::take_all(&mut activation, &self.name())?;
        self.active = Some(ActiveConsole {
            memory: activation.memory,
            interrupt: activation.interrupt,
            receive,
            transmit,
        });
        self.resume();
        Ok(())
    }

    fn reset(&mut self) {
        self.active = None;
        self.paused = false;
    }

    fn queue_notify(&mut self, queue: usize) {
        match queue {
            RECEIVE_QUEUE => self.receive(),
            TRANSMIT_QUEUE => self.transmit(),
            _ => {}
        }
    }

    fn source_ready(&mut self, _token: u32) {
        if self.hub.process_events() {
            self.receive();
        }
    }

    fn pause(&mut self) {
        self.paused = true;
    }

    fn resume(&mut self) {
        self.paused = false;
        self.transmit();
        self.receive();
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        let active = self.active.as_ref()?;
        Some(vec![active.receive.queue(), active.transmit.queue()])
    }
}
