//! The [`VirtioDevice`] implementation of virtio-net: activation, reset, event dispatch, pause, save and
//! restore.

use virtio_queue::Queue;

use super::active::ActiveNetState;
use super::chain::Direction;
use super::rx::VNET_FRAME_BYTES_MAX;
use super::state::NetworkState;
use super::{MTU_DEFAULT, NetDevice, QUEUE_SIZE, VNET_HEADER_BYTES, features};
use crate::devices::event_loop::EventSource;
use crate::devices::virtio::{ActivateError, Activation, DeviceStateError, DeviceType, VirtioDevice};

/// Event source token of the device's poller. The rate limiters' tokens follow.
pub const POLLER_TOKEN: u32 = 0;
const RX_LIMITER_TOKEN: u32 = 1;
const TX_LIMITER_TOKEN: u32 = 2;
const PAIR_CHANGE_LIMITER_TOKEN: u32 = 3;

impl NetDevice {
    /// Returns the RX buffer space needed for the largest frame expected with these features.
    fn rx_prefetch_bytes(&self, features: u64) -> usize {
        if features::guest_accepts_gso(features) {
            VNET_FRAME_BYTES_MAX
        } else {
            VNET_HEADER_BYTES + 18 + self.mtu.map_or(MTU_DEFAULT, usize::from)
        }
    }
}

impl VirtioDevice for NetDevice {
    fn device_type(&self) -> DeviceType {
        DeviceType::Network
    }

    fn name(&self) -> String {
        format!("network {}", self.id)
    }

    fn features(&self) -> u64 {
        self.offered_features
    }

    fn queue_sizes(&self) -> Vec<u16> {
        // With multiple pairs, the control queue follows them. Its index depends on the negotiated features,
        // so all queues have the same size.
        let pairs = self.backend.max_pairs();
        vec![QUEUE_SIZE; 2 * pairs + usize::from(pairs > 1)]
    }

    fn is_offloaded(&self, queue: usize) -> bool {
        self.active
            .as_ref()
            .is_some_and(|active| queue < 2 * active.vhost_pairs)
    }

    fn read_config(&self, offset: u64, data: &mut [u8]) {
        let space = self.config_space();
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|offset| space.get(offset..));
        for (dest, byte) in data.iter_mut().zip(rest.unwrap_or_default()) {
            *dest = *byte;
        }
    }

    fn sources(&self) -> Vec<EventSource> {
        // The backend is registered with the device's own poller because its descriptor changes on reconnect
        // and is not polled while vhost-net drains the TAP queue. The poller is edge-triggered, so frames for
        // which the guest has no buffers cause no repeated wakeups.
        let poller = EventSource {
            fd: self.poller.raw_fd(),
            token: POLLER_TOKEN,
            edge_triggered: false,
        };
        let limiters = [
            self.rx_limiter.limiter.event_source(RX_LIMITER_TOKEN),
            self.tx_limiter.limiter.event_source(TX_LIMITER_TOKEN),
            self.pair_change_limiter.event_source(PAIR_CHANGE_LIMITER_TOKEN),
        ];
        [Some(poller)].into_iter().chain(limiters).flatten().collect()
    }

    fn activate(&mut self, activation: Activation) -> Result<(), ActivateError> {
        let device = self.name();
        let activate_error = |reason: String| ActivateError { device, reason };
        let features = activation.features;
        // Only the first activation after a restore can start with more than one pair.
        let pairs = std::mem::replace(&mut self.initial_pairs, 1);
        let active = ActiveNetState::new(
            activation,
            (self.max_pairs, pairs),
            self.rx_prefetch_bytes(features),
            self.backend.is_up(),
        );
        let active = match active {
            Ok(active) => active,
            Err(reason) => return Err(activate_error(reason)),
        };
        if let Err(err) = self.backend.set_features(features) {
            return Err(activate_error(format!(
                "cannot set offloads on the TAP interface: {err}"
            )));
        }
        if let Err(err) = self.backend.set_active_pairs(pairs) {
            return Err(activate_error(format!("cannot attach {pairs} TAP queues: {err}")));
        }
        self.active = Some(active);
        self.paused = false;
        self.start_vhost();
        self.process_all();
        Ok(())
    }

    fn reset(&mut self) {
        // Userspace I/O is synchronous, so nothing is in flight once vhost-net has stopped.
        self.quiesce();
        self.active = None;
        self.paused = false;
        if let Err(err) = self.backend.set_active_pairs(1) {
            let device = self.name();
            crate::log::log_once(
                &device,
                &format_args!("{device}: cannot detach TAP queues on reset: {err}"),
            );
        }
    }

    fn queue_notify(&mut self, queue: usize) {
        let Some(active) = &self.active else {
            return;
        };
        if queue == active.control_queue_index() {
            self.process_control_queue();
        } else if queue.is_multiple_of(2) {
            self.process_queue(Direction::Rx, queue / 2);
        } else {
            self.process_queue(Direction::Tx, queue / 2);
        }
        self.update_link_status();
    }

    fn source_ready(&mut self, token: u32) {
        match token {
            RX_LIMITER_TOKEN => self.retry_throttled(Direction::Rx),
            TX_LIMITER_TOKEN => self.retry_throttled(Direction::Tx),
            PAIR_CHANGE_LIMITER_TOKEN => self.process_control_queue(),
            _ => self.handle_events(),
        }
    }

    fn pause(&mut self) {
        self.quiesce();
        self.paused = true;
    }

    fn resume(&mut self) {
        self.paused = false;
        self.start_vhost();
        if let Some(active) = &self.active {
            // An interrupt edge may have been lost while paused, and a spurious one is harmless.
            active.interrupt.signal_used_buffer();
        }
        self.process_all();
    }

    fn queues(&self) -> Option<Vec<&Queue>> {
        self.active.as_ref().map(ActiveNetState::queues)
    }

    fn set_dirty_tracking(&mut self, enable: bool) {
        if self.dirty_tracking != enable {
            self.dirty_tracking = enable;
            if self.is_offloaded(0) {
                self.stop_vhost();
                self.start_vhost();
                self.process_all();
            }
        }
    }

    fn save(&self) -> Result<Vec<u8>, DeviceStateError> {
        let in_use = self.active.as_ref().map_or(1, |active| active.in_use);
        NetworkState::new(self.mac, self.mtu, (self.max_pairs, in_use)).encode(&self.name())
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), DeviceStateError> {
        let device = self.name();
        let state = NetworkState::decode(state, &device)?;
        state.check_mac(self.mac, &device)?;
        state.check_pairs(self.backend.max_pairs(), &device)?;
        // Keep the MTU and pair count that the driver has already read, even if this backend supports more.
        self.mtu = state.mtu().or(self.mtu);
        self.max_pairs = state.pairs.into();
        self.initial_pairs = state.pairs_in_use.into();
        Ok(())
    }
}
