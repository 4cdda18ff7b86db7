//! MAC address parsing and validation.

use std::fmt;
use std::str::FromStr;

/// A unicast MAC (EUI-48) address.
///
/// The address is advertised to the guest but not enforced. To prevent spoofing, filter on the host side of
/// the TAP interface: with nftables (`ether saddr` in the bridge family), or with `learning off` and static
/// entries on the bridge port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MacAddr([u8; 6]);

/// Errors from parsing or validating a MAC address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MacAddrError {
    /// The text is not six colon-separated octets.
    #[error("expected six colon-separated pairs of hexadecimal digits, such as 52:54:00:12:34:56")]
    Malformed,
    /// The group bit is set.
    #[error("multicast addresses are not allowed; the first octet must be even, as in 52:54:00:12:34:56")]
    Multicast,
    /// All octets are zero.
    #[error("00:00:00:00:00:00 is not a usable address")]
    Zero,
}

impl MacAddr {
    /// Returns the octets in transmission order.
    pub fn octets(self) -> [u8; 6] {
        self.0
    }
}

impl TryFrom<[u8; 6]> for MacAddr {
    type Error = MacAddrError;

    fn try_from(bytes: [u8; 6]) -> Result<Self, MacAddrError> {
        let [first, ..] = bytes;
        if first & 1 != 0 {
            return Err(MacAddrError::Multicast);
        }
        if bytes == [0; 6] {
            return Err(MacAddrError::Zero);
        }
        Ok(Self(bytes))
    }
}

impl FromStr for MacAddr {
    type Err = MacAddrError;

    fn from_str(text: &str) -> Result<Self, MacAddrError> {
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let part = parts.next().ok_or(MacAddrError::Malformed)?;
            // `from_str_radix` alone would accept "+f".
            if part.len() != 2 || !part.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Err(MacAddrError::Malformed);
            }
            *byte = u8::from_str_radix(part, 16).map_err(|_| MacAddrError::Malformed)?;
        }
        if parts.next().is_some() {
            return Err(MacAddrError::Malformed);
        }
        Self::try_from(bytes)
    }
}

impl fmt::Display for MacAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            let colon = if index == 0 { "" } else { ":" };
            write!(f, "{colon}{byte:02x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_only_six_colon_separated_octets() {
        let mac: MacAddr = "52:54:00:aB:Cd:56".parse().unwrap();
        assert_eq!(mac.octets(), [0x52, 0x54, 0, 0xab, 0xcd, 0x56]);
        assert_eq!(mac.to_string(), "52:54:00:ab:cd:56");
        for text in [
            "",
            "52:54:00:12:34",
            "52:54:00:12:34:56:78",
            "52:54:00:12:34:5",
            "52:54:00:12:34:+6",
            "52-54-00-12-34-56",
            "525400123456",
            "52:54:00:12:34:56 ",
            "52:54:00:12:34:5g",
            "52:54:00:12:34:é",
        ] {
            assert_eq!(text.parse::<MacAddr>(), Err(MacAddrError::Malformed), "{text:?}");
        }
    }

    #[test]
    fn rejects_multicast_and_zero_addresses() {
        assert_eq!(
            "ff:ff:ff:ff:ff:ff".parse::<MacAddr>(),
            Err(MacAddrError::Multicast)
        );
        assert_eq!(
            "01:00:5e:00:00:01".parse::<MacAddr>(),
            Err(MacAddrError::Multicast)
        );
        assert_eq!("00:00:00:00:00:00".parse::<MacAddr>(), Err(MacAddrError::Zero));
    }

    proptest! {
        #[test]
        fn display_and_parse_round_trip(bytes: [u8; 6]) {
            if let Ok(mac) = MacAddr::try_from(bytes) {
                prop_assert_eq!(mac.to_string().parse(), Ok(mac));
            } else {
                prop_assert!(bytes[0] & 1 != 0 || bytes == [0; 6]);
            }
        }

        #[test]
        fn parse_never_panics(text: String) {
            let _result = text.parse::<MacAddr>();
        }
    }
}
