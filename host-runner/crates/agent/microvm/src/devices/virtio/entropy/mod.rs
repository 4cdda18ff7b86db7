//! Virtio entropy device (5.4), backed by the host's random number generator.
//!
//! Threat: a guest can request entropy endlessly. Request size, byte rate and request rate are all limited;
//! excess requests wait in the queue.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use rand::TryRng as _;
use rand::rngs::SysRng;
use virtio_queue::Queue;

use super::ring::{self, ChainOutcome, SegmentList, Vring};
use super::{ActivateError, Activation, DeviceType, Interrupt, VirtioDevice};
use crate::config::{BucketConfig, RateLimits};
use crate::devices::event_loop::EventSource;
use crate::devices::rate_limit::RateLimiter;
use crate::memory::GuestMemory;

const QUEUE_SIZE: u16 = 64;
/// Maximum number of bytes returned per request. Drivers must accept a partly filled buffer (5.4.6).
const REQUEST_BYTES_MAX: u64 = 64 << 10;
/// Number of bytes read from the host at a time.
const CHUNK_BYTES: usize = 1 << 10;
/// Sustained rate limit. A guest kernel needs only a few dozen bytes.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// Burst allowed after an idle period.
const BURST_BYTES: u64 = 1 << 20;
/// Requests are limited separately, because even an empty one costs CPU time.
const REQUESTS_PER_SECOND: u64 = 10_000;

/// The virtio entropy device.
pub struct Entropy {
    limiter: RateLimiter,
    active: Option<ActiveEntropy>,
    paused: bool,
    delivered_bytes: u64,
}

struct ActiveEntropy {
    memory: GuestMemory,
    interrupt: Arc<Interrupt>,
    requests: Vring,
}

impl Entropy {
    /// Creates the device. Fails if the rate limiter's timer cannot be created.
    pub fn new() -> io::Result<Self> {
        let limits = RateLimits {
            bytes: Some(BucketConfig {
                per_second: BYTES_PER_SECOND,
                burst: BURST_BYTES,
            }),
            operations: Some(BucketConfig {
                per_second: REQUESTS_PER_SECOND,
                burst: REQUESTS_PER_SECOND,
            }),
        };
        Ok(Self {
            limiter: RateLimiter::new(&limits)?,
            active: None,
            paused: false,
            delivered_bytes: 0,
        })
    }

    /// Returns the total number of bytes delivered to the guest.
    pub fn delivered_bytes(&self) -> u64 {
        self.delivered_bytes
    }

    fn process_requests(&mut self) {
        let Some(active) = self.active.as_mut().filter(|_| !self.paused) else {
            return;
        };
        let (limiter, delivered_bytes) = (&mut self.limiter, &mut self.delivered_bytes);
        let memory = &active.memory;
        active.requests.process(memory, &active.interrupt, |chain| {
            let bytes = chain.writable.total_bytes().min(REQUEST_BYTES_MAX);
            if !limiter.try_consume(1, bytes) {
                return ChainOutcome::Deferred;
            }
            let written = fill_random(&chain.writable, memory, bytes);
            *delivered_bytes += u64::from(written);
            ChainOutcome::Used(written)
        });
    }
}

/// Fills `buffers` with `bytes` random bytes and returns the number written. Stops early if a buffer is
/// outside guest memory or the host's generator fails.
fn fill_random(buffers: &SegmentList, memory: &GuestMemory, bytes: u64) -> u32 {
    let mut scratch = [0; CHUNK_BYTES];
    let mut written: u32 = 0;
    while u64::from(written) < bytes {
        let chunk_len = usize::try_from(bytes - u64::from(written))
            .unwrap_or(CHUNK_BYTES)
            .min(CHUNK_BYTES);
        let (chunk, _) = scratch.split_at_mut(chunk_len);
        if SysRng.try_fill_bytes(chunk).is_err() || buffers.write(memory, written.into(), chunk).is_err() {
            break;
        }
        // The total is at most `REQUEST_BYTES_MAX`.
        written += u32::try_from(chunk_len).unwrap_or(0);
    }
    written
}

impl VirtioDevice for Entropy {
    fn device_type(&self) -> DeviceType {
        DeviceType::Entropy
    }

    fn name(&self) -> String {
        "entropy".to_owned()
    }

    fn features(&self) -> u64 {
        ring::FEATURES
    }

    fn queue_sizes(&self) -> Vec<u16> {
        vec![QUEUE_SIZE]
    }

    // The device has no configuration space (5.4.4).
    fn read_config(&self, _offset: u64, _data: &mut [u8]) {}

    fn sources(&self) -> Vec<EventSource> {
        self.limiter.event_source(0).into_iter().collect()
    }

    fn activate(&mut self, mut activation: Activation) -> Result<(), ActivateError> {
        let [requests] = Vring::take_all(&mut activation, &self.name())?;
        self.active = Some(ActiveEntropy {
            memory: activation.memory,
            interrupt: activation.interrupt,
            requests,
        });
        self.resume();
        Ok(())
    }

    fn reset(&mut self) {
        self.active = None;
        self.paused = false;
    }

    fn queue_notify(&mut self, _queue: usize) {
        self.process_requests();
    }

    fn source_ready(&mut self, _token: u32) {
        self.process_requests();
    }

    fn pause(&mut self) {
        self.paused = true;
    }

    fn resume(&mut self) {
        self.paused = false;
        self.process_requests();
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        self.active.as_ref().map(|active| vec![active.requests.queue()])
    }
}
