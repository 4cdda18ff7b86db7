//! Device state that exists only between activation and reset: the virtqueues, the interrupt and the
//! negotiated features.

use std::sync::Arc;

use virtio_queue::{Queue, QueueT as _};
use vmm_sys_util::eventfd::EventFd;

use super::features;
use super::rx::RxQueue;
use super::tx::TxQueue;
use crate::devices::virtio::ring::Vring;
use crate::devices::virtio::{Activation, Interrupt};
use crate::memory::GuestMemory;

/// A receive queue and its transmit queue (section 5.1.2).
pub struct QueuePair {
    /// Virtqueue `2 * pair`.
    pub rx: RxQueue,
    /// Virtqueue `2 * pair + 1`.
    pub tx: TxQueue,
    /// The last RX batch ended with work remaining.
    pub rx_pending: bool,
    /// The last TX batch ended with work remaining.
    pub tx_pending: bool,
}

impl QueuePair {
    /// Returns whether the driver has set up both queues.
    pub fn is_ready(&self) -> bool {
        self.rx.common.queue.ready() && self.tx.common.queue.ready()
    }
}

/// State of an activated virtio-net device.
pub struct ActiveNetState {
    pub memory: GuestMemory,
    /// All pairs available to the driver.
    pub pairs: Vec<QueuePair>,
    /// Number of active pairs, counted from the first.
    pub in_use: usize,
    /// The control queue, if negotiated. Taken out while its commands are executed.
    pub control: Option<Vring>,
    /// Trailing virtqueues that the negotiated features leave unused.
    unused: Vec<Queue>,
    /// Kick eventfds, indexed by virtqueue.
    pub queue_events: Vec<Arc<EventFd>>,
    pub interrupt: Arc<Interrupt>,
    pub features: u64,
    /// Number of pairs served by vhost-net: all active pairs or none.
    pub vhost_pairs: usize,
    /// Link status last reported to the driver.
    pub link_up: bool,
}

impl ActiveNetState {
    /// Takes over the virtqueues of `activation`. `max_pairs` pairs were advertised to the driver, and
    /// `in_use` of them start out active. RX buffers are prefetched for frames of `prefetch_bytes`.
    ///
    /// # Errors
    /// Returns a description of the mismatch if the queues and features do not support that many pairs.
    pub fn new(
        mut activation: Activation,
        (max_pairs, in_use): (usize, usize),
        prefetch_bytes: usize,
        link_up: bool,
    ) -> Result<Self, String> {
        let features = activation.features;
        let count = features::usable_pairs(features, max_pairs);
        if !(1..=count).contains(&in_use) {
            return Err(format!(
                "cannot activate {in_use} queue pairs: the driver negotiated {count}"
            ));
        }
        let control = match features::control_queue_index(features, max_pairs) {
            Some(index) => Some(Vring::take(&mut activation, index).ok_or("the control queue is missing")?),
            None => None,
        };
        let memory = activation.memory;
        let mut queues = activation.queues.into_iter();
        let mut pairs = Vec::new();
        for pair in 0..count {
            let (Some(rx), Some(tx)) = (queues.next(), queues.next()) else {
                return Err(format!("not enough virtqueues for {count} queue pairs"));
            };
            pairs.push(QueuePair {
                rx: RxQueue::new(pair, rx, memory.clone(), features, prefetch_bytes),
                tx: TxQueue::new(pair, tx, memory.clone()),
                rx_pending: false,
                tx_pending: false,
            });
        }
        Ok(Self {
            memory,
            pairs,
            in_use,
            // Skip the placeholder that the control queue, if any, left after the pairs.
            unused: queues.skip(control.iter().count()).collect(),
            control,
            queue_events: activation.queue_events,
            interrupt: activation.interrupt,
            features,
            vhost_pairs: 0,
            link_up,
        })
    }

    /// Returns all virtqueues in index order.
    pub fn queues(&self) -> Vec<&Queue> {
        let pairs = self
            .pairs
            .iter()
            .flat_map(|pair| [&pair.rx.common.queue, &pair.tx.common.queue]);
        let control = self.control.iter().map(Vring::queue);
        pairs.chain(control).chain(&self.unused).collect()
    }

    /// Returns the control queue's index, which never belongs to a pair even if there is no control queue.
    pub fn control_queue_index(&self) -> usize {
        2 * self.pairs.len()
    }

    /// Returns whether the first `pairs` pairs were advertised and the driver has set them up (section
    /// 5.1.6.5.5.1).
    pub fn can_use(&self, pairs: usize) -> bool {
        let requested = self.pairs.get(..pairs).unwrap_or_default();
        !requested.is_empty() && requested.iter().all(QueuePair::is_ready)
    }
}
