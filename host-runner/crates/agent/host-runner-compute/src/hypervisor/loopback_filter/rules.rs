//! Decides which of a guest's frames may reach its backend.
//!
//! Sources: `sotranslate_out4` and `sotranslate_out6` in libslirp's `socket.c`; `fwd_nat_from_tap` in passt's `fwd.c`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::packet::{ETHER_TYPE_ARP, ICMP, ICMP_V6, Packet, TCP, TCP_ACK, TCP_SYN, UDP, ether_type};

/// Both backends turn this address into 127.0.0.1, and show the host's own clients of a port forward at it.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);
const SLIRP_RESOLVER: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 3);
const SLIRP_RESOLVER_V6: Ipv6Addr = Ipv6Addr::new(0xfec0, 0, 0, 0, 0, 0, 0, 3);
/// After a datagram to this address, slirp shows whoever sends to that socket as the gateway.
const SLIRP_BROADCAST: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 255);

const DNS_PORT: u16 = 53;
const DHCP_SERVER_PORT: u16 = 67;

/// How long a guest may answer a datagram from the host. The sender's port may later belong to another program.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(180);

/// The program that turns a guest's frames into connections of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Backend {
    /// QEMU's own user-mode network
    Slirp,
    /// passt, for microVMs
    Passt,
}

impl Backend {
    /// Returns the value of `--backend`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Slirp => "slirp",
            Self::Passt => "passt",
        }
    }
}

/// Where the backend would send a packet.
enum Destination {
    /// To that address, on the LAN or the Internet.
    Outside,
    /// To that address, which means loopback on the host.
    Loopback,
    /// To loopback, except for what the backend answers itself.
    Backend,
}

/// The rules for one guest.
pub struct Rules {
    backend: Backend,
    /// When each UDP port of the host last sent to the guest.
    udp_clients: Mutex<HashMap<u16, Instant>>,
}

impl Rules {
    pub fn new(backend: Backend) -> Self {
        Self {
            backend,
            udp_clients: Mutex::default(),
        }
    }

    /// Remembers the host's clients of UDP port forwards, so that the guest can answer them.
    pub fn observe_inbound(&self, frame: &[u8], now: Instant) {
        let from_host =
            Packet::parse(frame).filter(|packet| packet.protocol == UDP && packet.source == GATEWAY);
        if let Some(port) = from_host.and_then(|packet| packet.source_port()) {
            self.udp_clients().insert(port, now);
        }
    }

    /// Returns whether a frame from the guest may pass. One that cannot be parsed may not.
    pub fn permits_outbound(&self, frame: &[u8], now: Instant) -> bool {
        let Some(packet) = Packet::parse(frame) else {
            return ether_type(frame) == Some(ETHER_TYPE_ARP);
        };

        match self.classify(packet.destination) {
            Destination::Outside => true,
            Destination::Loopback => false,
            Destination::Backend => self.permits_to_backend(&packet, now),
        }
    }

    fn classify(&self, destination: IpAddr) -> Destination {
        match destination {
            // Linux takes a connection to 0.0.0.0 or :: for one to loopback.
            IpAddr::V4(address) if matches!(address.octets(), [0 | 127, ..]) => Destination::Loopback,
            IpAddr::V4(GATEWAY | Ipv4Addr::BROADCAST) => Destination::Backend,
            IpAddr::V4(SLIRP_RESOLVER | SLIRP_BROADCAST) if self.backend == Backend::Slirp => {
                Destination::Backend
            }
            IpAddr::V4(_) => Destination::Outside,
            IpAddr::V6(address) => match address.segments() {
                // Includes ::ffff:127.0.0.1.
                [0, 0, 0, 0, 0, ..] => Destination::Loopback,
                // slirp turns its whole network, and the address of all nodes, into ::1.
                [0xfec0, 0, 0, 0, ..] | [0xff02, 0, 0, 0, 0, 0, 0, 1] => Destination::Backend,
                _ => Destination::Outside,
            },
        }
    }

    fn permits_to_backend(&self, packet: &Packet<'_>, now: Instant) -> bool {
        if packet.is_later_fragment {
            // slirp reassembles a datagram only if its first fragment has passed. A TCP fragment could overwrite the
            // flags, and passt of 2023 takes every fragment for a whole packet.
            return self.backend == Backend::Slirp && packet.protocol == UDP;
        }

        let is_to_gateway = packet.destination == GATEWAY;
        let is_dns = packet.destination_port() == Some(DNS_PORT) && self.is_resolver(packet.destination);
        match packet.protocol {
            // Only a SYN without ACK makes a backend connect. The rest belongs to connections from the host.
            TCP => {
                is_dns
                    || packet
                        .tcp_flags()
                        .is_some_and(|flags| flags & (TCP_SYN | TCP_ACK) != TCP_SYN)
            }
            UDP => is_dns || is_dhcp(packet) || (is_to_gateway && self.is_answer(packet, now)),
            // slirp may relay a ping to any other address as UDP.
            ICMP => is_to_gateway || packet.destination == SLIRP_RESOLVER,
            ICMP_V6 => packet.destination.is_ipv6(),
            _ => false,
        }
    }

    /// Returns whether the backend offers the host's DNS resolver at this address.
    fn is_resolver(&self, address: IpAddr) -> bool {
        match self.backend {
            Backend::Slirp => address == SLIRP_RESOLVER || address == SLIRP_RESOLVER_V6,
            Backend::Passt => address == GATEWAY,
        }
    }

    fn is_answer(&self, packet: &Packet<'_>, now: Instant) -> bool {
        let asked_at = packet
            .destination_port()
            .and_then(|port| self.udp_clients().get(&port).copied());
        asked_at.is_some_and(|asked_at| now.saturating_duration_since(asked_at) < ANSWER_TIMEOUT)
    }

    fn udp_clients(&self) -> MutexGuard<'_, HashMap<u16, Instant>> {
        self.udp_clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a UDP packet is for the backend's own DHCP server.
fn is_dhcp(packet: &Packet<'_>) -> bool {
    let is_to_server = matches!(packet.destination, IpAddr::V4(GATEWAY | Ipv4Addr::BROADCAST));
    is_to_server && packet.destination_port() == Some(DHCP_SERVER_PORT)
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::SocketAddr;

    use super::super::packet::{ETHER_TYPE_IPV4, ETHER_TYPE_IPV6};
    use super::*;

    const TCP_RST: u8 = 0x04;
    /// Offsets in a frame with an IPv4 packet.
    const IP_HEADER: usize = 14;
    const TOTAL_LENGTH_LOW: usize = IP_HEADER + 3;
    const FRAGMENT_OFFSET_LOW: usize = IP_HEADER + 7;

    /// Builds a frame with 20 bytes of transport header, and without checksums.
    fn frame(protocol: u8, from: &str, to: &str, tcp_flags: u8) -> Vec<u8> {
        let [from, to] = [from, to].map(|address| address.parse::<SocketAddr>().unwrap());
        let mut transport = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
        transport.resize(20, 0);
        transport[13] = tcp_flags;

        let (ether_type, header) = match (from.ip(), to.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let fields = [0x45, 0, 0, 40, 0, 0, 0, 0, 64, protocol, 0, 0];
                (
                    ETHER_TYPE_IPV4,
                    [&fields[..], &from.octets(), &to.octets()].concat(),
                )
            }
            (_, IpAddr::V6(to)) => {
                let fields = [0x60, 0, 0, 0, 0, 20, protocol, 64];
                (ETHER_TYPE_IPV6, [&fields[..], &[0; 16], &to.octets()].concat())
            }
            _ => panic!("{from} cannot send to {to}"),
        };
        [vec![0; 12], ether_type.to_be_bytes().to_vec(), header, transport].concat()
    }

    pub fn udp(from: &str, to: &str) -> Vec<u8> {
        frame(UDP, from, to, 0)
    }

    fn from_guest(protocol: u8, to: &str, tcp_flags: u8) -> Vec<u8> {
        frame(protocol, "10.0.2.15:7", to, tcp_flags)
    }

    /// Returns the verdicts for slirp and for passt.
    fn permitted(frame: &[u8]) -> [bool; 2] {
        [Backend::Slirp, Backend::Passt]
            .map(|backend| Rules::new(backend).permits_outbound(frame, Instant::now()))
    }

    #[test]
    fn guest_connects_only_to_the_outside_and_to_dns() {
        for (to, expected) in [
            ("10.0.2.2:631", [false; 2]),
            ("127.0.0.1:631", [false; 2]),
            ("127.0.0.53:53", [false; 2]),
            ("0.0.0.0:631", [false; 2]),
            ("255.255.255.255:631", [false; 2]),
            ("255.255.255.255:53", [false; 2]),
            ("[::]:631", [false; 2]),
            ("[::1]:631", [false; 2]),
            ("[::ffff:127.0.0.1]:631", [false; 2]),
            ("[fec0::2]:53", [false; 2]),
            ("[fec0::3]:631", [false; 2]),
            ("[fec0::1234]:631", [false; 2]),
            ("[ff02::1]:631", [false; 2]),
            // To passt these are addresses of the LAN, as on a host that is itself behind slirp.
            ("10.0.2.3:631", [false, true]),
            ("10.0.2.255:631", [false, true]),
            ("10.0.2.3:53", [true; 2]),
            ("[fec0::3]:53", [true, false]),
            ("10.0.2.2:53", [false, true]),
            ("192.168.1.10:631", [true; 2]),
            ("[2001:db8::1]:443", [true; 2]),
            ("[64:ff9b::c000:201]:443", [true; 2]),
        ] {
            assert_eq!(permitted(&from_guest(TCP, to, TCP_SYN)), expected, "TCP to {to}");
            assert_eq!(permitted(&from_guest(UDP, to, 0)), expected, "UDP to {to}");
        }
    }

    #[test]
    fn guest_configures_its_network() {
        let arp = [vec![0; 12], ETHER_TYPE_ARP.to_be_bytes().to_vec(), vec![0; 28]].concat();
        for needed in [
            arp,
            udp("0.0.0.0:68", "255.255.255.255:67"),
            udp("10.0.2.15:68", "10.0.2.2:67"),
            from_guest(ICMP, "10.0.2.2:0", 0),
            from_guest(ICMP_V6, "[fec0::2]:0", 0),
            from_guest(ICMP_V6, "[ff02::2]:0", 0),
        ] {
            assert_eq!(permitted(&needed), [true; 2], "{needed:?}");
        }
        for other in [
            from_guest(TCP, "10.0.2.2:67", TCP_SYN),
            from_guest(UDP, "[fec0::2]:67", 0),
            from_guest(ICMP, "255.255.255.255:0", 0),
        ] {
            assert_eq!(permitted(&other), [false; 2], "{other:?}");
        }
    }

    #[test]
    fn guest_answers_tcp_connections_from_the_host() {
        for (flags, expected) in [
            (TCP_SYN | TCP_ACK, true),
            (TCP_ACK, true),
            (TCP_RST, true),
            (TCP_SYN | TCP_RST, false),
        ] {
            let segment = from_guest(TCP, "10.0.2.2:40000", flags);
            assert_eq!(permitted(&segment), [expected; 2], "flags {flags:#x}");
        }
    }

    #[test]
    fn guest_answers_only_recent_udp_clients_on_the_host() {
        let rules = Rules::new(Backend::Slirp);
        let now = Instant::now();
        rules.observe_inbound(&udp("10.0.2.2:40000", "10.0.2.15:7"), now);
        rules.observe_inbound(&udp("192.168.1.10:40001", "10.0.2.15:7"), now);
        rules.observe_inbound(&frame(TCP, "10.0.2.2:40002", "10.0.2.15:7", TCP_SYN), now);

        let permits = |to, at| rules.permits_outbound(&from_guest(UDP, to, 0), at);
        assert!(permits("10.0.2.2:40000", now));
        assert!(!permits("10.0.2.2:40000", now + ANSWER_TIMEOUT));
        for other in ["10.0.2.2:40001", "10.0.2.2:40002", "[fec0::2]:40000"] {
            assert!(!permits(other, now), "{other}");
        }
    }

    #[test]
    fn fragments_and_options_do_not_hide_the_transport_header() {
        let later_fragment = |mut frame: Vec<u8>| {
            frame[FRAGMENT_OFFSET_LOW] = 1;
            permitted(&frame)
        };
        assert_eq!(
            later_fragment(from_guest(TCP, "10.0.2.2:631", TCP_ACK)),
            [false; 2]
        );
        assert_eq!(later_fragment(from_guest(UDP, "10.0.2.2:53", 0)), [true, false]);
        assert_eq!(later_fragment(from_guest(UDP, "192.168.1.10:53", 0)), [true; 2]);

        // The options look like the ports of a DHCP request.
        let mut with_options = from_guest(UDP, "10.0.2.2:67", 0);
        with_options[IP_HEADER] = 0x46;
        assert_eq!(permitted(&with_options), [false; 2]);

        // The ports are in the frame's padding.
        let mut padded = from_guest(UDP, "10.0.2.2:67", 0);
        padded[TOTAL_LENGTH_LOW] = 20;
        assert_eq!(permitted(&padded), [false; 2]);

        let hop_by_hop_options = 0;
        assert_eq!(
            permitted(&from_guest(hop_by_hop_options, "[fec0::3]:53", 0)),
            [false; 2]
        );
    }

    #[test]
    fn truncated_frames_are_dropped() {
        let whole = from_guest(TCP, "192.168.1.10:80", TCP_SYN);
        for length in 0..whole.len() {
            assert_eq!(permitted(&whole[..length]), [false; 2], "{length} bytes");
        }
    }
}
