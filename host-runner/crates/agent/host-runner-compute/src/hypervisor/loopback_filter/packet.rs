//! Reads the IP and transport headers of an untrusted Ethernet frame.

use std::net::IpAddr;

pub const ICMP: u8 = 1;
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
pub const ICMP_V6: u8 = 58;

pub const ETHER_TYPE_IPV4: u16 = 0x0800;
pub const ETHER_TYPE_ARP: u16 = 0x0806;
pub const ETHER_TYPE_IPV6: u16 = 0x86dd;

pub const TCP_SYN: u8 = 0x02;
pub const TCP_ACK: u8 = 0x10;

const ETHERNET_HEADER_BYTES: usize = 14;
const IPV4_HEADER_BYTES_MIN: usize = 20;
const IPV6_HEADER_BYTES: usize = 40;
const FRAGMENT_OFFSET_MASK: u16 = 0x1fff;

/// An IPv4 or IPv6 packet.
pub struct Packet<'a> {
    pub source: IpAddr,
    pub destination: IpAddr,
    /// For IPv6, the first next header: the backends do not follow extension headers either.
    pub protocol: u8,
    /// Whether this is an IPv4 fragment other than the first, which has no transport header.
    pub is_later_fragment: bool,
    payload: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Returns `None` for other protocols and for a truncated packet.
    pub fn parse(frame: &'a [u8]) -> Option<Self> {
        let ip = frame.get(ETHERNET_HEADER_BYTES..)?;
        match ether_type(frame)? {
            ETHER_TYPE_IPV4 => Self::parse_v4(ip),
            ETHER_TYPE_IPV6 => Self::parse_v6(ip),
            _ => None,
        }
    }

    fn parse_v4(ip: &'a [u8]) -> Option<Self> {
        let header_bytes = usize::from(ip.first()? & 0x0f) * 4;
        if header_bytes < IPV4_HEADER_BYTES_MIN {
            return None;
        }

        Some(Self {
            source: IpAddr::from(bytes_at::<4>(ip, 12)?),
            destination: IpAddr::from(bytes_at::<4>(ip, 16)?),
            protocol: *ip.get(9)?,
            is_later_fragment: u16_at(ip, 6)? & FRAGMENT_OFFSET_MASK != 0,
            payload: ip.get(header_bytes..usize::from(u16_at(ip, 2)?))?,
        })
    }

    fn parse_v6(ip: &'a [u8]) -> Option<Self> {
        Some(Self {
            source: IpAddr::from(bytes_at::<16>(ip, 8)?),
            destination: IpAddr::from(bytes_at::<16>(ip, 24)?),
            protocol: *ip.get(6)?,
            is_later_fragment: false,
            payload: ip.get(IPV6_HEADER_BYTES..)?,
        })
    }

    /// Returns the source port of a TCP or UDP packet.
    pub fn source_port(&self) -> Option<u16> {
        u16_at(self.transport_header()?, 0)
    }

    /// Returns the destination port of a TCP or UDP packet.
    pub fn destination_port(&self) -> Option<u16> {
        u16_at(self.transport_header()?, 2)
    }

    /// Returns the flags of a TCP packet.
    pub fn tcp_flags(&self) -> Option<u8> {
        self.transport_header()?.get(13).copied()
    }

    fn transport_header(&self) -> Option<&'a [u8]> {
        (!self.is_later_fragment).then_some(self.payload)
    }
}

/// Returns the protocol that a frame carries.
pub fn ether_type(frame: &[u8]) -> Option<u16> {
    u16_at(frame, 12)
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes_at(bytes, offset).map(u16::from_be_bytes)
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}
