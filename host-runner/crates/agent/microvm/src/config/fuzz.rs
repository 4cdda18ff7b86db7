//! Fuzz target for the VM configuration.

use super::{NetworkConfig, VmConfig, validate};
use crate::devices::virtio::net::MacAddr;

/// Parses and validates `data` as a VM configuration.
///
/// # Panics
///
/// Panics if a valid configuration does not survive a JSON round trip.
pub fn fuzz(data: &[u8]) {
    let Ok(config) = serde_json::from_slice::<VmConfig>(data) else {
        return;
    };
    if validate(&config).is_err() {
        return;
    }
    let has_valid_mac = |network: &NetworkConfig| network.mac.parse::<MacAddr>().is_ok();
    let _all_valid = config.networks.iter().all(has_valid_mac);
    // Serialization cannot fail: paths parsed from JSON are valid UTF-8.
    let json = serde_json::to_vec(&config);
    let parsed = json.and_then(|json| serde_json::from_slice::<VmConfig>(&json));
    assert_eq!(parsed.ok().as_ref(), Some(&config));
}
