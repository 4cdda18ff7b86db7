//! Gives each NIC of an instance its MAC address: the one that the spec requests, or else a generated one.

use api::{Hardware, InstanceSpec};

use crate::state::db::InstanceRecord;
use crate::state::mac_address::MacAddress;

/// Returns the address that `hardware` requests for the NIC at `index`.
pub fn requested_mac(hardware: &Hardware, index: usize) -> Option<MacAddress> {
    hardware.nics.get(index)?.mac.as_deref()?.parse().ok()
}

/// Returns all addresses that `hardware` requests.
pub fn requested_macs(hardware: &Hardware) -> impl Iterator<Item = MacAddress> {
    (0..hardware.nics.len()).filter_map(|index| requested_mac(hardware, index))
}

/// Generates an address for which `is_used` is false.
pub fn generate_mac(is_used: impl Fn(&MacAddress) -> bool) -> MacAddress {
    loop {
        if let Some(mac) = MacAddress::random(rand::random()).filter(|mac| !is_used(mac)) {
            return mac;
        }
    }
}

impl InstanceRecord {
    /// Returns whether one of the instance's NICs has this address, or gets it with a pending change.
    pub fn claims_mac(&self, mac: MacAddress) -> bool {
        let pending = self.intent.pending_hardware.iter();
        let in_use = self.macs.iter().take(self.spec.networks.len()).copied();
        in_use
            .chain(pending.flat_map(|config| requested_macs(&config.hardware)))
            .any(|claimed| claimed == mac)
    }

    /// Replaces the spec and updates the MAC addresses to match. A NIC keeps its generated address, even while
    /// it is removed. One whose address is no longer requested gets a new one from `generate`.
    pub fn replace_spec(&mut self, spec: InstanceSpec, mut generate: impl FnMut() -> MacAddress) {
        let requested: Vec<MacAddress> = requested_macs(spec.hardware()).collect();
        let count = self.macs.len().max(spec.networks.len());
        let choose = |index: usize| {
            let was_generated = requested_mac(self.spec.hardware(), index).is_none();
            let previous = self.macs.get(index).copied();
            requested_mac(spec.hardware(), index)
                .or(previous.filter(|mac| was_generated && !requested.contains(mac)))
                .unwrap_or_else(&mut generate)
        };
        self.macs = (0..count).map(choose).collect();
        self.spec = spec;
    }

    /// Removes the spec's requests for addresses that the instance did not get, because they were in use.
    pub fn forget_replaced_macs(&mut self) {
        let nics = self
            .spec
            .hardware
            .iter_mut()
            .flat_map(|hardware| &mut hardware.nics);
        for (nic, actual) in nics.zip(&self.macs) {
            nic.mac
                .take_if(|requested| requested.parse().ok() != Some(*actual));
        }
    }
}
