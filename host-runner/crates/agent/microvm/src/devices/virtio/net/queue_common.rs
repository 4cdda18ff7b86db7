//! State and batch handling shared by the RX and TX queues.

use virtio_queue::Queue;

use super::iovec::IoVecBuffer;
use super::stats::TrafficCounters;
use super::used_ring::{InvalidRing, UsedRing};
use crate::devices::virtio::Interrupt;
use crate::memory::GuestMemory;

/// Why a batch of frames ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchOutcome {
    /// There is nothing more to do until the next event.
    Idle,
    /// Work remains, but other queues and devices run first.
    Yielded,
    /// The rate limiter is out of tokens. Its timer resumes processing.
    RateLimited,
    /// The backend would block. Processing resumes when it becomes writable.
    BackendFull,
}

/// A virtqueue and the buffers popped from it.
pub struct QueueCommon {
    /// After vhost-net has served this queue, call [`resync_after_vhost`](Self::resync_after_vhost).
    pub queue: Queue,
    /// Buffers of the chains that have been popped but not yet used.
    pub iovec: IoVecBuffer,
    used: UsedRing,
    /// The queue is not ready or its ring is invalid, so it is ignored until the next reset.
    stopped: bool,
}

impl QueueCommon {
    /// Wraps `queue` at its current position.
    pub fn new(queue: Queue, memory: GuestMemory) -> Self {
        use virtio_queue::QueueT as _;
        Self {
            used: UsedRing::new(&queue),
            stopped: !queue.ready(),
            queue,
            iovec: IoVecBuffer::new(memory),
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Adopts the position at which vhost-net left the queue. The driver has already been notified up to
    /// there.
    pub fn resync_after_vhost(&mut self) {
        self.used = UsedRing::new(&self.queue);
    }

    /// Sends a used buffer notification unless the driver has suppressed it.
    pub fn notify_driver(&mut self, interrupt: &Interrupt) -> Result<(), InvalidRing> {
        if self.used.needs_interrupt(self.iovec.memory(), &self.queue)? {
            interrupt.signal_used_buffer();
        }
        Ok(())
    }

    /// Notifies the driver at the end of a batch. If the ring is invalid, stops the queue and counts an
    /// error.
    pub fn finish_batch(
        &mut self,
        result: Result<BatchOutcome, InvalidRing>,
        counters: &mut TrafficCounters,
        interrupt: &Interrupt,
    ) -> BatchOutcome {
        let notified = self.notify_driver(interrupt);
        result
            .and_then(|outcome| notified.map(|()| outcome))
            .unwrap_or_else(|InvalidRing| {
                self.stopped = true;
                counters.errors += 1;
                BatchOutcome::Idle
            })
    }
}
