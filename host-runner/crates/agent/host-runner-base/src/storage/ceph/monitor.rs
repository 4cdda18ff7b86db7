//! Monitor addresses, in the notations of Ceph's `mon_host` option.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::storage::host_name;

/// The ports of versions 2 and 1 of Ceph's protocol.
const DEFAULT_PORTS: [u16; 2] = [3300, 6789];

/// The address of a monitor. Ceph detects the protocol version of the port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitor {
    /// Host name or IP address, without brackets.
    pub host: String,
    /// `None` for both default ports.
    pub port: Option<u16>,
}

impl Monitor {
    /// Parses a list such as `[v2:10.0.0.1:3300/0,v1:10.0.0.1:6789/0] mon-b, [fd00::3]:6789`. An invalid
    /// entry yields `None`.
    pub(super) fn parse_list(text: &str) -> Vec<Option<Self>> {
        split_outside_brackets(text).map(Self::parse_entry).collect()
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        self.port.map_or(DEFAULT_PORTS.to_vec(), |port| vec![port])
    }

    /// Parses an address, or an address vector, whose members all belong to one monitor.
    fn parse_entry(entry: &str) -> Option<Self> {
        Self::parse_address(entry).or_else(|| {
            let vector = entry.strip_prefix('[')?.strip_suffix(']')?;
            let preferred = split_outside_brackets(vector).min_by_key(|address| !address.starts_with("v2:"));
            Self::parse_address(preferred?)
        })
    }

    /// Parses `[TYPE:]HOST[:PORT][/NONCE]`.
    fn parse_address(text: &str) -> Option<Self> {
        let untyped = ["v2:", "v1:", "any:"]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix));
        let text = untyped.unwrap_or(text);
        let text = text.strip_suffix("/0").unwrap_or(text);
        if let Some(host) = host_name::parse(text) {
            return Some(Self { host, port: None });
        }
        let (host, port) = text.rsplit_once(':')?;
        Some(Self {
            host: host_name::parse(host)?,
            port: Some(port.parse::<u16>().ok()?).filter(|port| *port != 0),
        })
    }
}

impl fmt::Display for Monitor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&host_name::bracketed(&self.host))?;
        self.port.map_or(Ok(()), |port| write!(formatter, ":{port}"))
    }
}

fn split_outside_brackets(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_usize;
    let is_separator = move |character: char| {
        match character {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && (character.is_whitespace() || ",;".contains(character))
    };
    text.split(is_separator).filter(|entry| !entry.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(text: &str) -> String {
        let format = |monitor: Option<Monitor>| monitor.map_or("?".to_owned(), |monitor| monitor.to_string());
        let monitors: Vec<String> = Monitor::parse_list(text).into_iter().map(format).collect();
        monitors.join(" ")
    }

    #[test]
    fn every_notation_of_mon_host_is_accepted() {
        for (text, expected) in [
            (
                "10.0.0.1, 10.0.0.2;Mon-C.lan\t10.0.0.4:6789",
                "10.0.0.1 10.0.0.2 mon-c.lan 10.0.0.4:6789",
            ),
            (
                "[v2:10.0.0.1:3300/0,v1:10.0.0.1:6789/0] [v1:10.0.0.2:6789, v2:10.0.0.2:3300]",
                "10.0.0.1:3300 10.0.0.2:3300",
            ),
            (
                "[v1:10.0.0.1:6789/0],v2:10.0.0.2:3300,10.0.0.3:0",
                "10.0.0.1:6789 10.0.0.2:3300 10.0.0.3",
            ),
            ("[v2:[fd00::1]:3300/0,v1:[fd00::1]:6789/0]", "[fd00::1]:3300"),
            (
                "fd00::1 [fd00::2] [fd00::3]:6789",
                "[fd00::1] [fd00::2] [fd00::3]:6789",
            ),
        ] {
            assert_eq!(normalized(text), expected);
            assert_eq!(normalized(expected), expected);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "--keyfile=x",
            "mon:99999",
            "mon:",
            "[]",
            "[v2:mon:3300",
            "http://mon",
            "a=b",
        ] {
            assert_eq!(normalized(text), "?", "{text}");
        }
    }
}
