//! The state of an instance that is a copy in a rehearsal, and the rule by which it expires.

use api::{FixedAddress, RehearsalCopy, Timestamp};
use serde::{Deserialize, Serialize};

use super::InstanceRecord;
use crate::state::mac_address::MacAddress;

const WARNING_S_MAX: u32 = 60 * 60;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalRecord {
    pub copy: RehearsalCopy,
    /// The original's, which the guest sees. The record has others, because a host gives an arriving instance new
    /// addresses if its own are in use, and that must never happen to the original.
    pub macs: Vec<MacAddress>,
    /// The NIC that gets the LAN address.
    pub lan_nic: Option<usize>,
    /// The fixed address that each of the original's NICs has.
    #[serde(default)]
    pub fixed_addresses: Vec<Option<FixedAddress>>,
    /// From the start or the last extension.
    pub lifetime_s: u32,
}

/// What the passing of time asks of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryStep {
    Warn,
    Discard,
}

fn after(time: Timestamp, seconds: u32) -> Timestamp {
    Timestamp::from_unix_ms(time.unix_ms() + i64::from(seconds) * 1000).unwrap_or(time)
}

impl RehearsalRecord {
    /// Lets the copy last for at least `lifetime_s` from `now`.
    pub fn extend(&mut self, lifetime_s: u32, now: Timestamp) {
        let end = after(now, lifetime_s);
        if end <= self.copy.expires_at {
            return;
        }

        self.lifetime_s = lifetime_s;
        self.copy.expires_at = end;
        self.copy.is_expiring = false;
    }

    /// The end of a warning that begins at `now`.
    fn warning_end(&self, now: Timestamp) -> Timestamp {
        after(now, WARNING_S_MAX.min(self.lifetime_s / 2))
    }

    pub fn due_step(&self, now: Timestamp) -> Option<ExpiryStep> {
        if self.copy.is_expiring {
            (now >= self.copy.expires_at).then_some(ExpiryStep::Discard)
        } else {
            (self.warning_end(now) >= self.copy.expires_at).then_some(ExpiryStep::Warn)
        }
    }

    /// Begins the warning. It has its full length even if it is late, as after the host was off.
    pub fn warn(&mut self, now: Timestamp) {
        self.copy.expires_at = self.copy.expires_at.max(self.warning_end(now));
        self.copy.is_expiring = true;
    }

    /// Returns what DHCP gives the NIC at `index`, if the original's is on a LAN and its address is known.
    pub fn lan_address_of(&self, index: usize) -> Option<FixedAddress> {
        if let Some(Some(fixed)) = self.fixed_addresses.get(index) {
            return Some(fixed.clone());
        }

        // The LAN's own mask is unknown. One as wide as the pool's keeps all copies in reach of each other.
        Some(FixedAddress {
            address: self.copy.lan_address.filter(|_| self.lan_nic == Some(index))?,
            prefix_len: 16,
            gateway: None,
            dns: Vec::new(),
        })
    }
}

impl InstanceRecord {
    /// Makes a new instance a copy in a rehearsal. An app's containers still run in it, but the agent could neither reach
    /// nor update them.
    pub fn join_rehearsal(&mut self, rehearsal: RehearsalRecord) {
        self.intent.rehearsal = Some(Box::new(rehearsal));
        self.intent.app = None;
    }

    /// Returns the MAC address that the guest sees on each NIC.
    pub fn guest_macs(&self) -> Vec<MacAddress> {
        let kept = self.intent.rehearsal.iter().flat_map(|rehearsal| &rehearsal.macs);

        let mut macs = self.macs.clone();
        for (mac, kept) in macs.iter_mut().zip(kept) {
            *mac = *kept;
        }
        macs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::testing::rehearsal;

    const HOUR_S: u32 = 60 * 60;

    fn at_hour(hour: u32) -> Timestamp {
        after(Timestamp::default(), hour * HOUR_S)
    }

    fn for_a_day() -> RehearsalRecord {
        let mut record = rehearsal("web", None);
        record.extend(24 * HOUR_S, at_hour(0));
        record
    }

    #[test]
    fn copy_is_warned_an_hour_ahead_and_an_extension_ends_the_warning() {
        let mut record = for_a_day();
        assert_eq!(record.due_step(at_hour(22)), None);
        assert_eq!(record.due_step(at_hour(23)), Some(ExpiryStep::Warn));

        record.warn(at_hour(23));
        assert_eq!(record.due_step(at_hour(23)), None);
        assert_eq!(record.due_step(at_hour(24)), Some(ExpiryStep::Discard));

        record.extend(24 * HOUR_S, at_hour(24));
        assert_eq!(record.due_step(at_hour(25)), None);
    }

    #[test]
    fn extension_never_brings_the_end_forward() {
        let mut record = for_a_day();
        record.extend(HOUR_S, at_hour(1));
        assert_eq!(record, for_a_day());
    }

    #[test]
    fn copy_on_a_host_that_was_off_still_gets_its_whole_warning() {
        let mut record = for_a_day();
        assert_eq!(record.due_step(at_hour(100)), Some(ExpiryStep::Warn));

        record.warn(at_hour(100));
        assert_eq!(record.copy.expires_at, at_hour(101));
        assert_eq!(record.due_step(at_hour(100)), None);
    }
}
