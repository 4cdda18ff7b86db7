//! Doorbell register through which the guest requests and acknowledges its identity. See
//! [`identity_handshake`](crate::identity_handshake) for the protocol.
//!
//! Threat: a guest can write to the register endlessly. Each of the two events reaches the state driver only
//! once.

use std::sync::atomic::{AtomicBool, Ordering};

use vm_device::DeviceMmio;
use vm_device::bus::{MmioAddress, MmioAddressOffset};

use crate::guest_event::{GuestEvent, GuestEventSender};

/// Guest-physical address of the register: in the MMIO gap, after the last virtio device.
pub const ADDRESS: u64 = 0xd010_0000;
/// Size of the register, in bytes.
pub const LENGTH: u64 = 1;

/// Written by the guest to request its identity.
const IDENTITY_REQUEST: u8 = 1;
/// Written by the guest after it has applied its identity.
const IDENTITY_ACK: u8 = 2;

/// The write-only doorbell register.
pub struct Doorbell {
    events: GuestEventSender,
    request_sent: AtomicBool,
    ack_sent: AtomicBool,
}

impl Doorbell {
    /// Creates a doorbell that sends its events to the state driver.
    pub fn new(events: GuestEventSender) -> Self {
        Self {
            events,
            request_sent: AtomicBool::new(false),
            ack_sent: AtomicBool::new(false),
        }
    }
}

impl DeviceMmio for Doorbell {
    fn mmio_read(&self, _base: MmioAddress, _offset: MmioAddressOffset, data: &mut [u8]) {
        data.fill(0);
    }

    fn mmio_write(&self, _base: MmioAddress, _offset: MmioAddressOffset, data: &[u8]) {
        let (already_sent, event) = match *data {
            [IDENTITY_REQUEST] => (&self.request_sent, GuestEvent::IdentityRequested),
            [IDENTITY_ACK] => (&self.ack_sent, GuestEvent::IdentityAcknowledged),
            _ => return,
        };
        // If the event queue is full, clear the flag so that the guest can retry.
        if !already_sent.swap(true, Ordering::AcqRel) && self.events.try_send(event).is_err() {
            already_sent.store(false, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use super::*;

    fn ring(doorbell: &Doorbell, data: &[u8]) {
        doorbell.mmio_write(MmioAddress(ADDRESS), 0, data);
    }

    #[test]
    fn delivers_each_event_once_and_ignores_other_writes() {
        let (sender, events) = sync_channel::<GuestEvent>(8);
        let doorbell = Doorbell::new(GuestEventSender::new(sender));
        for _ in 0..100 {
            for data in [
                &[][..],
                &[0],
                &[IDENTITY_REQUEST],
                &[3],
                &[IDENTITY_ACK, 0],
                &[IDENTITY_ACK],
            ] {
                ring(&doorbell, data);
            }
        }
        let received: Vec<GuestEvent> = events.try_iter().collect();
        assert!(
            matches!(
                received[..],
                [GuestEvent::IdentityRequested, GuestEvent::IdentityAcknowledged]
            ),
            "{received:?}"
        );
    }

    #[test]
    fn request_can_be_retried_after_full_event_queue() {
        let (sender, events) = sync_channel(1);
        sender.send(GuestEvent::Reset).unwrap();
        let doorbell = Doorbell::new(GuestEventSender::new(sender));
        ring(&doorbell, &[IDENTITY_REQUEST]);
        assert!(matches!(events.try_recv(), Ok(GuestEvent::Reset)));
        ring(&doorbell, &[IDENTITY_REQUEST]);
        assert!(matches!(events.try_recv(), Ok(GuestEvent::IdentityRequested)));
    }
}
