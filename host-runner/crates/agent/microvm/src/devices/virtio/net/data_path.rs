//! Switches the virtqueues between the userspace data path and vhost-net.

use super::NetDevice;
use super::active::ActiveNetState;
use super::backend::Backend;
use super::stats::DataPath;
use super::vhost::{Vhost, VhostQueue};

impl NetDevice {
    /// Hands the active pairs to vhost-net, if it is usable. If it rejects any pair, the device permanently
    /// falls back to the userspace data path for all of them.
    pub(super) fn start_vhost(&mut self) {
        let (Some(vhost), Some(active)) = (self.vhost.as_mut(), self.active.as_mut()) else {
            return;
        };
        if !active.can_use(active.in_use) || (self.dirty_tracking && !vhost.can_log()) {
            return;
        }
        // Must be set before vhost-net first signals the interrupt, because it bypasses the status register.
        active.interrupt.set_always_used(true);
        while active.vhost_pairs < active.in_use {
            if let Err(error) = start_next_pair(vhost, active, &self.backend, self.dirty_tracking) {
                self.stop_vhost();
                self.data_path = DataPath::UserspaceFallback(format!("cannot start vhost-net: {error}"));
                self.vhost = None;
                if let Some(active) = &self.active {
                    active.interrupt.set_always_used(false);
                    active.interrupt.signal_used_buffer();
                }
                return;
            }
            active.vhost_pairs += 1;
        }
        // Stop polling the TAP queues, or every frame would wake the device thread.
        for pair in 0..active.vhost_pairs {
            if let Some(fd) = self.backend.raw_fd(pair) {
                let _best_effort = self.poller.mute(pair, fd);
            }
        }
    }

    /// Takes the virtqueues back from vhost-net, if it is running.
    pub(super) fn stop_vhost(&mut self) {
        let (Some(vhost), Some(active)) = (self.vhost.as_mut(), self.active.as_mut()) else {
            return;
        };
        for pair in 0..std::mem::take(&mut active.vhost_pairs) {
            let memory = active.memory.clone();
            if let Some(mut queues) = vhost_queues(active, pair)
                && let Err(error) = vhost.stop(pair, &memory, &mut queues)
            {
                crate::log::log_once(
                    &self.id,
                    &format!("network {}: cannot stop vhost-net: {error}", self.id),
                );
            }
            if let Some(pair) = active.pairs.get_mut(pair) {
                pair.rx.common.resync_after_vhost();
                pair.tx.common.resync_after_vhost();
            }
            if let Some(fd) = self.backend.raw_fd(pair) {
                let _best_effort = self.poller.set_interest(pair, fd, false);
            }
        }
    }
}

/// Starts vhost-net on the first pair that it does not yet serve.
fn start_next_pair(
    vhost: &mut Vhost,
    active: &mut ActiveNetState,
    backend: &Backend,
    log: bool,
) -> Result<(), vhost::Error> {
    let pair = active.vhost_pairs;
    let tap = backend.tap_queue(pair).ok_or(vhost::Error::InvalidQueue)?;
    let (memory, features) = (active.memory.clone(), active.features);
    let interrupt = std::sync::Arc::clone(&active.interrupt);
    let mut queues = vhost_queues(active, pair).ok_or(vhost::Error::InvalidQueue)?;
    vhost.start(pair, (&memory, log), features, &mut queues, tap, &interrupt)
}

/// Returns the RX and TX virtqueues of `pair` with their kick eventfds.
fn vhost_queues(active: &mut ActiveNetState, pair: usize) -> Option<[VhostQueue<'_>; 2]> {
    let [rx_kick, tx_kick] = active.queue_events.get(2 * pair..2 * pair + 2)? else {
        return None;
    };
    let pair = active.pairs.get_mut(pair)?;
    Some([
        VhostQueue {
            queue: &mut pair.rx.common.queue,
            kick: rx_kick,
        },
        VhostQueue {
            queue: &mut pair.tx.common.queue,
            kick: tx_kick,
        },
    ])
}
