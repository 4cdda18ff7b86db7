//! Event handling and batch scheduling for the userspace data path.
//!
//! The device thread calls in here for each event: a kick, a ready backend or an expired rate limiter timer.
//! It processes a bounded batch of frames for one pair and direction, then continues with the next event of
//! this or another device.

use super::NetDevice;
use super::chain::Direction;
use super::poller::NetEvent;
use super::queue_common::BatchOutcome;
use super::shared_limiter::SharedRateLimiter;
use super::stats::TrafficCounters;
use virtio_bindings::virtio_net::VIRTIO_NET_F_STATUS;

impl NetDevice {
    /// Returns whether the userspace data path currently serves `pair`.
    fn is_served_in_userspace(&self, pair: usize) -> bool {
        let active = self.active.as_ref();
        !self.paused && active.is_some_and(|active| active.vhost_pairs == 0 && pair < active.in_use)
    }

    fn limiter(&mut self, direction: Direction) -> &mut SharedRateLimiter {
        match direction {
            Direction::Rx => &mut self.rx_limiter,
            Direction::Tx => &mut self.tx_limiter,
        }
    }

    /// Processes one batch for `pair`, unless other pairs are already waiting for the rate limiter.
    pub(super) fn process_queue(&mut self, direction: Direction, pair: usize) {
        if self.is_served_in_userspace(pair)
            && self.limiter(direction).admit_or_enqueue(pair)
            && self.run_batch(direction, pair) == BatchOutcome::RateLimited
        {
            self.limiter(direction).enqueue(pair);
        }
    }

    /// Retries throttled pairs in FIFO order. Stops at the first that makes no progress, for which the
    /// limiter's timer is then armed.
    pub(super) fn retry_throttled(&mut self, direction: Direction) {
        for _ in 0..self.limiter(direction).waiter_count() {
            let Some(pair) = self.limiter(direction).dequeue() else {
                return;
            };
            if !self.is_served_in_userspace(pair) {
                continue;
            }
            let before = self.counters_for(direction, pair);
            if self.run_batch(direction, pair) != BatchOutcome::RateLimited {
                continue;
            }
            if self.counters_for(direction, pair) == before {
                self.limiter(direction).requeue_front(pair);
                return;
            }
            self.limiter(direction).enqueue(pair);
        }
        if self.limiter(direction).waiter_count() > 1 {
            // Every waiter made progress. The timer is armed for the last one, but the first may be able to
            // run sooner.
            self.poller.reschedule();
        }
    }

    fn counters_for(&self, direction: Direction, pair: usize) -> Option<TrafficCounters> {
        let counters = self.counters.get(pair)?;
        Some(match direction {
            Direction::Rx => counters.received,
            Direction::Tx => counters.sent,
        })
    }

    /// Runs one batch and schedules any follow-up. Requires
    /// [`is_served_in_userspace`](Self::is_served_in_userspace).
    fn run_batch(&mut self, direction: Direction, pair: usize) -> BatchOutcome {
        let Some(active) = self.active.as_mut() else {
            return BatchOutcome::Idle;
        };
        let (Some(queue_pair), Some(counters)) = (active.pairs.get_mut(pair), self.counters.get_mut(pair))
        else {
            return BatchOutcome::Idle;
        };
        let (backend, interrupt) = (&mut self.backend, &active.interrupt);
        let outcome = match direction {
            Direction::Rx => {
                let limiter = &mut self.rx_limiter.limiter;
                let outcome = queue_pair
                    .rx
                    .process(backend, limiter, &mut counters.received, interrupt);
                queue_pair.rx_pending = outcome == BatchOutcome::Yielded;
                outcome
            }
            Direction::Tx => {
                let limiter = &mut self.tx_limiter.limiter;
                let outcome = queue_pair
                    .tx
                    .process(backend, limiter, &mut counters.sent, interrupt);
                queue_pair.tx_pending = outcome == BatchOutcome::Yielded;
                outcome
            }
        };
        if outcome == BatchOutcome::Yielded {
            self.poller.reschedule();
        }
        if direction == Direction::Tx && (outcome == BatchOutcome::BackendFull || self.backend.has_unsent()) {
            self.poll_writable(pair, true);
        }
        outcome
    }

    /// Starts or stops polling the backend of `pair` for writability.
    fn poll_writable(&mut self, pair: usize, enable: bool) {
        let Some(fd) = self.backend.raw_fd(pair) else {
            return;
        };
        if self.poller.set_interest(pair, fd, enable).is_err() {
            // Retry unconditionally: a spurious batch is better than a stalled queue.
            if let Some(queue_pair) = self.active.as_mut().and_then(|active| active.pairs.get_mut(pair)) {
                queue_pair.tx_pending = true;
            }
            self.poller.reschedule();
        }
    }

    /// Handles the poller's pending events.
    pub(super) fn handle_events(&mut self) {
        for event in self.poller.take_events() {
            match event {
                NetEvent::Rescheduled => self.resume_yielded(),
                NetEvent::ReconnectTimer => self.reconnect(),
                NetEvent::Backend {
                    pair,
                    readable,
                    writable,
                    hung_up,
                } => {
                    if writable {
                        self.poll_writable(pair, false);
                        let _disconnects_on_failure = self.backend.flush();
                    }
                    if readable {
                        self.process_queue(Direction::Rx, pair);
                    }
                    if writable {
                        self.process_queue(Direction::Tx, pair);
                    }
                    if hung_up {
                        // Remaining input was read above, as far as the guest had buffers for it.
                        self.backend.disconnect();
                    }
                }
            }
        }
        self.update_link_status();
    }

    /// Runs another batch on each queue that yielded with work remaining, then retries throttled pairs.
    fn resume_yielded(&mut self) {
        for pair in 0..self.counters.len() {
            let Some(queue_pair) = self.active.as_mut().and_then(|active| active.pairs.get_mut(pair)) else {
                break;
            };
            let (rx_pending, tx_pending) = (
                std::mem::take(&mut queue_pair.rx_pending),
                std::mem::take(&mut queue_pair.tx_pending),
            );
            if rx_pending {
                self.process_queue(Direction::Rx, pair);
            }
            if tx_pending {
                self.process_queue(Direction::Tx, pair);
            }
        }
        self.retry_throttled(Direction::Rx);
        self.retry_throttled(Direction::Tx);
    }

    /// Notifies the driver if the link status has changed.
    pub(super) fn update_link_status(&mut self) {
        let up = self.backend.is_up();
        let Some(active) = self.active.as_mut().filter(|active| active.link_up != up) else {
            return;
        };
        if !self.paused {
            active.link_up = up;
            if active.features & 1 << VIRTIO_NET_F_STATUS != 0 {
                active.interrupt.signal_config_change();
            }
            // Frames that were waiting for the backend can now be sent or, if the link is down, dropped.
            self.process_direction(Direction::Tx);
        }
    }

    fn reconnect(&mut self) {
        if let super::Backend::Stream(stream) = &mut self.backend
            && let Some(socket) = stream.reconnect()
            && self.poller.register_backend(0, socket).is_err()
        {
            stream.disconnect();
        }
    }

    fn process_direction(&mut self, direction: Direction) {
        for pair in 0..self.counters.len() {
            self.process_queue(direction, pair);
        }
    }

    /// Processes both directions of every active pair.
    pub(super) fn process_pairs(&mut self) {
        self.process_direction(Direction::Rx);
        self.process_direction(Direction::Tx);
    }

    /// Processes all pending work, as needed after activation or resume.
    pub(super) fn process_all(&mut self) {
        let _disconnects_on_failure = self.backend.flush();
        self.process_pairs();
        self.process_control_queue();
        self.update_link_status();
    }

    /// Stops vhost-net, returns prefetched chains to the rings and clears the rate limiters' wait queues, so
    /// that nothing is in flight.
    pub(super) fn quiesce(&mut self) {
        self.stop_vhost();
        if let Some(active) = &mut self.active {
            for (queue_pair, counters) in active.pairs.iter_mut().zip(&mut self.counters) {
                queue_pair.rx.release_prefetched(&mut counters.received);
            }
        }
        self.rx_limiter.retain_below(0);
        self.tx_limiter.retain_below(0);
    }
}
