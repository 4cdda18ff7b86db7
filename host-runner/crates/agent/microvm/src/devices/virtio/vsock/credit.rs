//! Credit-based flow control (section 5.10.6.3). Pure arithmetic on counters that wrap at 2^32.

/// Per-connection buffer space for guest data that the host process has not read, advertised as `buf_alloc`.
pub const BUF_ALLOC_BYTES: u32 = 64 << 10;

/// Flow control counters of one connection. The peer is the guest.
#[derive(Debug, Clone, Copy, Default)]
pub struct Credit {
    /// Bytes received from the guest.
    received: u32,
    /// Bytes forwarded to the host socket.
    forwarded: u32,
    /// The forwarded count last advertised to the guest.
    advertised: u32,
    /// Bytes sent to the guest.
    sent: u32,
    /// Size of the guest's receive buffer.
    peer_buf_alloc: u32,
    /// Bytes that the guest reports as consumed.
    peer_fwd_cnt: u32,
    /// A credit request was sent, and the guest has not granted any credit since.
    request_outstanding: bool,
}

impl Credit {
    /// Records the credit fields of a guest packet.
    pub fn update_peer(&mut self, buf_alloc: u32, fwd_cnt: u32) {
        self.peer_buf_alloc = buf_alloc;
        self.peer_fwd_cnt = fwd_cnt;
        // A guest whose reader is asleep replies with zero credit, and asking again would cause a busy loop.
        // The guest sends an update unprompted once its reader has consumed data (section 5.10.6.3).
        if self.peer_free() > 0 {
            self.request_outstanding = false;
        }
    }

    /// Returns whether to send a credit request, which happens only once until the guest grants credit.
    pub fn try_request(&mut self) -> bool {
        !std::mem::replace(&mut self.request_outstanding, true)
    }

    /// Accounts for data from the guest. Returns `false` if it exceeds the guest's credit.
    pub fn try_receive(&mut self, bytes: u32) -> bool {
        let buffered = self.received.wrapping_sub(self.forwarded);
        let fits = BUF_ALLOC_BYTES
            .checked_sub(buffered)
            .is_some_and(|free| bytes <= free);
        if fits {
            self.received = self.received.wrapping_add(bytes);
        }
        fits
    }

    /// Accounts for data written to the host socket.
    pub fn record_forwarded(&mut self, bytes: u32) {
        self.forwarded = self.forwarded.wrapping_add(bytes);
    }

    /// Returns `fwd_cnt` for a packet header and records it as advertised.
    pub fn advertise(&mut self) -> u32 {
        self.advertised = self.forwarded;
        self.forwarded
    }

    /// Returns whether to send a credit update immediately: the guest sees less than half of the buffer as
    /// free, and more has been forwarded since.
    pub fn needs_update(&self) -> bool {
        let used_in_guest_view = self.received.wrapping_sub(self.advertised);
        used_in_guest_view > BUF_ALLOC_BYTES / 2 && self.advertised != self.forwarded
    }

    /// Returns the number of bytes that may be sent to the guest.
    pub fn peer_free(&self) -> u32 {
        let in_flight = self.sent.wrapping_sub(self.peer_fwd_cnt);
        self.peer_buf_alloc.saturating_sub(in_flight)
    }

    /// Accounts for data sent to the guest.
    pub fn record_sent(&mut self, bytes: u32) {
        self.sent = self.sent.wrapping_add(bytes);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn buffered_data_never_exceeds_buf_alloc(steps in prop::collection::vec((any::<bool>(), 0..BUF_ALLOC_BYTES * 2), 0..50)) {
            let mut credit = Credit { received: u32::MAX - 9, forwarded: u32::MAX - 9, advertised: u32::MAX - 9, ..Credit::default() };
            let mut buffered = 0;
            for (is_receive, bytes) in steps {
                if is_receive {
                    let fits = buffered + bytes <= BUF_ALLOC_BYTES;
                    prop_assert_eq!(credit.try_receive(bytes), fits);
                    buffered += if fits { bytes } else { 0 };
                } else {
                    let forwarded = bytes.min(buffered);
                    credit.record_forwarded(forwarded);
                    buffered -= forwarded;
                }
                if credit.needs_update() {
                    credit.advertise();
                    prop_assert!(!credit.needs_update());
                }
            }
        }

        #[test]
        fn sent_data_never_exceeds_peer_credit(buf_alloc in any::<u32>(), fwd_cnt in any::<u32>(), sent in any::<u32>()) {
            let mut credit = Credit { sent, ..Credit::default() };
            credit.update_peer(buf_alloc, fwd_cnt);
            let free = credit.peer_free();
            prop_assert!(free <= buf_alloc);
            credit.record_sent(free);
            prop_assert_eq!(credit.peer_free(), 0);
        }
    }

    #[test]
    fn credit_update_is_due_before_guest_stalls() {
        let mut credit = Credit::default();
        assert!(credit.try_receive(BUF_ALLOC_BYTES / 2));
        credit.record_forwarded(BUF_ALLOC_BYTES / 2);
        assert!(!credit.needs_update());
        assert!(credit.try_receive(1));
        assert!(credit.needs_update());
        assert_eq!(credit.advertise(), BUF_ALLOC_BYTES / 2);
        assert!(!credit.needs_update());
    }
}
