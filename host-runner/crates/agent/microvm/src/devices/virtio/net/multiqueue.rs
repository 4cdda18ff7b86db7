//! Changes the number of active queue pairs in response to control queue commands (section 5.1.6.5.5).

use std::sync::Arc;

use super::NetDevice;
use super::chain::Direction;
use super::control::{self, ControlAck, ControlCommand};
use crate::devices::virtio::ring::{ChainOutcome, ParsedChain};
use crate::memory::GuestMemory;

impl NetDevice {
    /// Executes the commands in the control queue.
    pub(super) fn process_control_queue(&mut self) {
        if self.paused {
            return;
        }
        let Some(active) = &mut self.active else {
            return;
        };
        let (memory, interrupt) = (active.memory.clone(), Arc::clone(&active.interrupt));
        // Commands need `&mut self`, so take the queue out of the device while they run.
        let Some(mut ring) = active.control.take() else {
            return;
        };
        ring.process(&memory, &interrupt, |chain| self.execute_command(chain, &memory));
        if let Some(active) = &mut self.active {
            active.control = Some(ring);
        }
    }

    fn execute_command(&mut self, chain: &ParsedChain, memory: &GuestMemory) -> ChainOutcome {
        // Write an error ack first. If that fails, skip the command, because the driver could not learn its
        // result.
        let length = ControlAck::Error.write(chain, memory);
        if length == 0 {
            return ChainOutcome::Used(0);
        }
        let ack = match control::read_command(&chain.readable, memory) {
            Some(ControlCommand::SetPairs(pairs)) => match self.set_pairs(pairs.into()) {
                Some(ack) => ack,
                None => return ChainOutcome::Deferred,
            },
            None => ControlAck::Error,
        };
        ChainOutcome::Used(ack.write(chain, memory))
    }

    /// Validates and applies a new number of active pairs. Returns `None` if the change is rate-limited; the
    /// limiter's timer then triggers a retry.
    fn set_pairs(&mut self, pairs: usize) -> Option<ControlAck> {
        let active = self.active.as_ref()?;
        if active.in_use == pairs {
            return Some(ControlAck::Ok);
        }
        if !active.can_use(pairs) {
            return Some(ControlAck::Error);
        }
        if !self.pair_change_limiter.try_consume(1, 0) {
            return None;
        }
        Some(self.change_pairs(pairs))
    }

    fn change_pairs(&mut self, pairs: usize) -> ControlAck {
        self.stop_vhost();
        let previous = self.active.as_ref().map_or(0, |active| active.in_use);
        for pair in pairs..previous {
            // Transmit what the driver queued on this pair before the command.
            self.process_queue(Direction::Tx, pair);
        }
        let result = self.backend.set_active_pairs(pairs);
        if let Err(err) = &result {
            crate::log::log_once(
                &self.id,
                &format!("network {}: cannot switch to {pairs} TAP queues: {err}", self.id),
            );
            // Roll back. These queues were attached successfully before.
            let _rollback = self.backend.set_active_pairs(previous);
        } else if let Some(active) = &mut self.active {
            active.in_use = pairs;
            for (queue_pair, counters) in active.pairs.iter_mut().zip(&mut self.counters).skip(pairs) {
                queue_pair.rx.release_prefetched(&mut counters.received);
            }
            self.rx_limiter.retain_below(pairs);
            self.tx_limiter.retain_below(pairs);
        }
        self.start_vhost();
        self.process_pairs();
        match result {
            Ok(()) => ControlAck::Ok,
            Err(_) => ControlAck::Error,
        }
    }
}
