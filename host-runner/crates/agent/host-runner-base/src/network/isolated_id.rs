//! The identity of an isolated network, and the device names that follow from it.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

pub const BRIDGE_PREFIX: &str = "pondb-";
pub const VXLAN_PREFIX: &str = "pondx-";
pub const SERVER_LINK_PREFIX: &str = "pondd-";

/// Identifies an isolated network throughout the pool: a digest of its isolation group and its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IsolatedNetworkId(pub(super) u128);

impl IsolatedNetworkId {
    /// Returns the ID of the network `name` of an isolation group.
    pub fn new(group: Option<&str>, name: &str) -> Self {
        // A name contains no slash, so the text is unambiguous.
        let text = group.map_or_else(|| name.to_owned(), |group| format!("{name}/{group}"));
        let digest = Sha256::digest(text);
        Self((digest.iter().take(16)).fold(0, |id, byte| (id << 8) | u128::from(*byte)))
    }

    /// Returns the 24-bit VNI. Two networks may have the same one, so it never decides who is connected.
    pub(super) fn vni(self) -> u32 {
        let [first, second, third, ..] = self.0.to_be_bytes();
        u32::from_be_bytes([0, first, second, third])
    }

    /// Returns whether this is a different network that cannot be on the same host as `other`.
    pub fn collides_with(self, other: Self) -> bool {
        self != other && self.vni() == other.vni()
    }

    pub(super) fn bridge_name(self) -> String {
        format!("{BRIDGE_PREFIX}{:06x}", self.vni())
    }

    pub(super) fn server_link_name(self) -> String {
        format!("{SERVER_LINK_PREFIX}{:06x}", self.vni())
    }

    pub(super) fn vxlan_name(self) -> String {
        format!("{VXLAN_PREFIX}{:06x}", self.vni())
    }
}

impl fmt::Display for IsolatedNetworkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for IsolatedNetworkId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u128::from_str_radix(text, 16).map(Self)
    }
}
