//! Saved state of a virtio-net device. The transport saves the virtqueues and features, and the offloads are
//! derived from the features.

use serde::{Deserialize, Serialize};

use super::mac::MacAddr;
use crate::devices::virtio::DeviceStateError;

/// Upper bound on the encoded size, in any version.
const STATE_BYTES_MAX: usize = 64;
/// First byte of a state that includes queue pairs. In state file version 2 the state started with the MAC
/// address, whose first octet is even, so the two formats cannot be confused.
const MULTIQUEUE_FORMAT_TAG: u8 = 1;

/// The configuration that the driver has read and cached, and the number of pairs that it activated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkState {
    advertised: AdvertisedConfig,
    /// Number of queue pairs advertised to the driver.
    pub pairs: u16,
    /// Number of active queue pairs.
    pub pairs_in_use: u16,
}

/// The MAC address and MTU. This is the entire state in file version 2, which had a single queue pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct AdvertisedConfig {
    mac: [u8; 6],
    mtu: Option<u16>,
}

impl NetworkState {
    pub fn new(mac: MacAddr, mtu: Option<u16>, (pairs, pairs_in_use): (usize, usize)) -> Self {
        // At most `QUEUE_PAIRS_MAX`.
        let [pairs, pairs_in_use] = [pairs, pairs_in_use].map(|count| u16::try_from(count).unwrap_or(1));
        Self {
            advertised: AdvertisedConfig {
                mac: mac.octets(),
                mtu,
            },
            pairs,
            pairs_in_use,
        }
    }

    /// Returns the MTU advertised to the driver.
    pub fn mtu(&self) -> Option<u16> {
        self.advertised.mtu
    }

    /// Encodes the state. `device` names the device in errors.
    pub fn encode(self, device: &str) -> Result<Vec<u8>, DeviceStateError> {
        postcard::to_extend(&self, vec![MULTIQUEUE_FORMAT_TAG])
            .map_err(|err| state_error(device, &format!("cannot be encoded: {err}")))
    }

    /// Decodes a state from untrusted bytes.
    pub fn decode(bytes: &[u8], device: &str) -> Result<Self, DeviceStateError> {
        if bytes.len() > STATE_BYTES_MAX {
            return Err(state_error(device, "is too long"));
        }
        match bytes.split_first() {
            Some((&MULTIQUEUE_FORMAT_TAG, state)) => decode_exact(state, device),
            _ => decode_exact(bytes, device).map(|advertised| Self {
                advertised,
                pairs: 1,
                pairs_in_use: 1,
            }),
        }
    }

    /// Checks that the pair counts are consistent and that a backend with `backend_pairs` queue pairs can
    /// serve them.
    pub fn check_pairs(&self, backend_pairs: usize, device: &str) -> Result<(), DeviceStateError> {
        let (pairs, in_use) = (self.pairs, self.pairs_in_use);
        if !(1..=pairs).contains(&in_use) {
            return Err(state_error(
                device,
                &format!("has an invalid number of active queue pairs ({in_use} of {pairs})"),
            ));
        }
        if usize::from(pairs) > backend_pairs {
            return Err(state_error(
                device,
                &format!(
                    "has {pairs} queue pairs, but the backend supports only {backend_pairs}; for one pair per \
                     vCPU, create the TAP interface with: ip tuntap add dev NAME mode tap multi_queue"
                ),
            ));
        }
        Ok(())
    }

    /// Checks that the saved MAC address equals `mac`, because the driver does not read it again.
    pub fn check_mac(&self, mac: MacAddr, device: &str) -> Result<(), DeviceStateError> {
        if self.advertised.mac == mac.octets() {
            return Ok(());
        }
        match MacAddr::try_from(self.advertised.mac) {
            Ok(saved) => Err(state_error(
                device,
                &format!("has MAC address {saved}, but the device is configured with {mac}"),
            )),
            Err(err) => Err(state_error(device, &format!("has an invalid MAC address: {err}"))),
        }
    }
}

fn decode_exact<'a, T: Deserialize<'a>>(bytes: &'a [u8], device: &str) -> Result<T, DeviceStateError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(state_error(device, "has trailing bytes")),
        Err(err) => Err(state_error(device, &format!("cannot be decoded: {err}"))),
    }
}

fn state_error(device: &str, reason: &str) -> DeviceStateError {
    DeviceStateError {
        device: device.to_owned(),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: [u8; 6] = [0x52, 0x54, 0, 0x12, 0x34, 0x56];

    fn state(pairs: (usize, usize)) -> NetworkState {
        NetworkState::new(MAC.try_into().unwrap(), Some(1500), pairs)
    }

    #[test]
    fn state_round_trips_and_rejects_truncation() {
        let bytes = state((4, 3)).encode("net0").unwrap();
        assert_eq!(NetworkState::decode(&bytes, "net0").unwrap(), state((4, 3)));
        for length in 0..bytes.len() {
            assert!(
                NetworkState::decode(&bytes[..length], "net0").is_err(),
                "{length}"
            );
        }
    }

    #[test]
    fn version_2_state_has_one_pair() {
        for mtu in [None, Some(68), Some(1500), Some(u16::MAX)] {
            let old = postcard::to_stdvec(&AdvertisedConfig { mac: MAC, mtu }).unwrap();
            let restored = NetworkState::decode(&old, "net0").unwrap();
            assert_eq!(
                (restored.mtu(), restored.pairs, restored.pairs_in_use),
                (mtu, 1, 1)
            );
        }
    }

    #[test]
    fn invalid_pair_counts_are_rejected() {
        let error_text = |pairs, backend_pairs| {
            state(pairs)
                .check_pairs(backend_pairs, "net0")
                .unwrap_err()
                .to_string()
        };
        assert!(state((4, 4)).check_pairs(4, "net0").is_ok());
        assert!(state((2, 1)).check_pairs(4, "net0").is_ok());
        assert!(error_text((4, 1), 1).contains("has 4 queue pairs, but the backend supports only 1"));
        assert!(error_text((4, 0), 4).contains("invalid number of active queue pairs (0 of 4)"));
        assert!(error_text((2, 3), 4).contains("invalid number of active queue pairs (3 of 2)"));
    }
}
