//! MAC addresses of guest network interfaces.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// MAC address of a guest's network interface. It never changes, because the guest's configuration and DHCP
/// leases depend on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MacAddress([u8; 6]);

impl MacAddress {
    /// First octet of every generated address: unicast and locally administered.
    const FIRST_OCTET: u8 = 0x52;
    /// Prefix that QEMU and libvirt use for their addresses.
    const QEMU_PREFIX: [u8; 3] = [Self::FIRST_OCTET, 0x54, 0x00];

    /// Builds an address from 40 random bits, enough to make collisions unlikely in a pool of ten thousand
    /// instances. Returns `None` if it would fall in the range of QEMU and libvirt.
    pub fn random(random_bytes: [u8; 5]) -> Option<Self> {
        let mut address = [Self::FIRST_OCTET; 6];
        address[1..].copy_from_slice(&random_bytes);
        (!address.starts_with(&Self::QEMU_PREFIX)).then_some(Self(address))
    }

    /// Returns whether a NIC can have this address: it is neither a group address nor all zeros.
    pub fn is_unicast(self) -> bool {
        self.0[0] & 1 == 0 && self != Self::default()
    }
}

impl fmt::Display for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, rest @ ..] = self.0;
        write!(f, "{first:02x}")?;
        rest.iter().try_for_each(|byte| write!(f, ":{byte:02x}"))
    }
}

impl fmt::Debug for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Error from parsing a [`MacAddress`].
#[derive(Debug, thiserror::Error)]
#[error("invalid MAC address: expected six bytes such as 52:0a:0b:0c:0d:0e")]
pub struct ParseMacAddressError;

impl FromStr for MacAddress {
    type Err = ParseMacAddressError;

    fn from_str(text: &str) -> Result<Self, ParseMacAddressError> {
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let is_byte =
                |part: &&str| part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
            let part = parts.next().filter(is_byte).ok_or(ParseMacAddressError)?;
            *byte = u8::from_str_radix(part, 16).map_err(|_| ParseMacAddressError)?;
        }
        match parts.next() {
            None => Ok(Self(bytes)),
            Some(_) => Err(ParseMacAddressError),
        }
    }
}

impl Serialize for MacAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MacAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_addresses_are_rejected() {
        for text in [
            "",
            "52:54:00:12:34",
            "52:54:00:12:34:56:78",
            "52:54:00:12:34:5",
            "52:54:00:12:34:xy",
            "+1:54:00:12:34:56",
        ] {
            assert!(text.parse::<MacAddress>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn random_address_is_local_unicast_outside_qemu_range(random_bytes in any::<[u8; 5]>()) {
            let Some(address) = MacAddress::random(random_bytes) else {
                prop_assert!(random_bytes.starts_with(&[0x54, 0x00]));
                return Ok(());
            };
            let text = address.to_string();
            prop_assert_eq!(text.parse::<MacAddress>().unwrap(), address);
            let first = u8::from_str_radix(&text[..2], 16).unwrap();
            // Bit 0 means multicast, bit 1 locally administered.
            prop_assert_eq!(first & 0b11, 0b10);
        }
    }
}
