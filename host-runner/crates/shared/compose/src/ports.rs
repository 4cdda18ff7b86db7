//! The entries of a service's `ports`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use crate::yaml::Node;

/// From where a published port can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Everywhere,
    /// It names an address that the user's former server had on the LAN.
    Lan,
    /// It names a loopback address, or that of a VPN or a bridge.
    Private,
}

/// `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PortMapping {
    pub address: Option<IpAddr>,
    /// Absent if Docker chooses the port.
    pub published: Option<RangeInclusive<u16>>,
    pub target: RangeInclusive<u16>,
    pub is_udp: bool,
}

impl PortMapping {
    /// Returns an entry of either syntax in the short one.
    pub(crate) fn text_of(entry: &Node) -> String {
        if entry.entries.is_empty() {
            return entry.text.clone();
        }

        let [address, published, target, protocol] =
            ["host_ip", "published", "target", "protocol"].map(|key| entry.text_of(key));
        let mapping = match (address, published) {
            ("", "") => target.to_owned(),
            ("", _) => format!("{published}:{target}"),
            _ => format!("{address}:{published}:{target}"),
        };
        format!("{mapping}/{protocol}").trim_end_matches('/').to_owned()
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (mapping, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let is_udp = protocol.eq_ignore_ascii_case("udp");
        if !is_udp && !protocol.eq_ignore_ascii_case("tcp") {
            return None;
        }

        let mut parts = mapping.rsplitn(3, ':');
        let target = parse_range(parts.next()?)?;
        let published = match parts.next().unwrap_or_default() {
            "" | "0" => None,
            range => Some(parse_range(range)?),
        };
        let address = match parts.next().unwrap_or_default().trim_matches(['[', ']']) {
            "" => None,
            address => Some(address.parse().ok()?),
        };

        Some(Self {
            address,
            published,
            target,
            is_udp,
        })
    }

    pub(crate) fn reach(&self) -> Reach {
        match self.address {
            None => Reach::Everywhere,
            Some(address) if address.is_unspecified() => Reach::Everywhere,
            // 172.16.0.0/12 is more often a bridge of Docker than a LAN. In doubt, the port stays closed.
            Some(IpAddr::V4(address)) if address.is_private() && address.octets()[0] != 172 => Reach::Lan,
            Some(_) => Reach::Private,
        }
    }

    /// Replaces an address that the instance does not have with one of the same reach.
    pub(crate) fn with_guest_address(self) -> Self {
        let address = match self.reach() {
            Reach::Everywhere => self.address,
            Reach::Lan => None,
            Reach::Private => Some(Ipv4Addr::LOCALHOST.into()),
        };
        Self { address, ..self }
    }
}

impl fmt::Display for PortMapping {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let published = self.published.as_ref().map(format_range).unwrap_or_default();
        match self.address {
            Some(IpAddr::V4(address)) => write!(formatter, "{address}:{published}:")?,
            Some(IpAddr::V6(address)) => write!(formatter, "[{address}]:{published}:")?,
            None if published.is_empty() => {}
            None => write!(formatter, "{published}:")?,
        }

        let protocol = if self.is_udp { "/udp" } else { "" };
        write!(formatter, "{}{protocol}", format_range(&self.target))
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty() && *range.start() > 0).then_some(range)
}

fn format_range(range: &RangeInclusive<u16>) -> String {
    match (range.start(), range.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    }
}
