//! Tracks whether a WireGuard peer is reachable and decides which endpoint to try next. Does no I/O.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use api::PeerState;
use wireguard_uapi::get;

use crate::host::LocalAddress;

/// WireGuard's persistent keepalive interval, short enough to keep NAT mappings open.
pub const KEEPALIVE_INTERVAL_S: u16 = 25;
/// A peer that sends nothing for this long is unreachable.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Time to wait for a response at one endpoint. WireGuard retries its handshake after 5 s.
const RETRY_INTERVAL: Duration = Duration::from_secs(6);
/// Upper limit of the retry interval as it backs off.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The retry interval grows after this many attempts.
const ATTEMPTS_PER_BACKOFF_STEP: u32 = 20;

/// Liveness and retry state for one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointDiscovery {
    started_at: Instant,
    /// The peer's receive counter at the last poll.
    rx_bytes: u64,
    last_rx_at: Option<Instant>,
    /// Number of endpoints tried since the peer last sent anything.
    attempts: u32,
    last_attempt_at: Instant,
    /// Whether this host has lost the address over which it reached the peer, and has heard nothing since.
    is_path_lost: bool,
}

impl EndpointDiscovery {
    /// Starts discovery; the caller is expected to try the first endpoint immediately.
    pub fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            rx_bytes: 0,
            last_rx_at: None,
            attempts: 0,
            last_attempt_at: now,
            is_path_lost: false,
        }
    }

    /// Records the peer's receive counter. Any increase shows that the peer is up.
    pub fn record_rx_bytes(&mut self, rx_bytes: u64, now: Instant) {
        if rx_bytes > self.rx_bytes {
            self.last_rx_at = Some(now);
            (self.attempts, self.is_path_lost) = (0, false);
        }
        self.rx_bytes = rx_bytes;
    }

    /// Records WireGuard's view of a peer, given this host's addresses in the previous pass and in this one.
    pub fn observe(
        &mut self,
        peer: &get::Peer,
        (before, after): (&[LocalAddress], &[LocalAddress]),
        now: Instant,
    ) {
        // Anyone on the LAN can replay a broadcast initiation, which WireGuard counts as received. Only the
        // holder of the key can complete the handshake.
        if !peer.last_handshake_time.is_zero() {
            self.record_rx_bytes(peer.rx_bytes, now);
        }
        if before != after {
            let mut lost = before.iter().filter(|local| !after.contains(local));
            self.is_path_lost |=
                (peer.endpoint).is_some_and(|endpoint| lost.any(|local| local.is_same_subnet(endpoint.ip())));
            self.attempts = 0;
        }
    }

    /// Returns whether the peer is up, still connecting, or unreachable.
    pub fn state(&self, now: Instant) -> PeerState {
        let since = |then: Instant| now.saturating_duration_since(then);
        match self.last_rx_at {
            Some(last_rx_at) if since(last_rx_at) <= LIVENESS_TIMEOUT => PeerState::Up,
            None if since(self.started_at) <= LIVENESS_TIMEOUT => PeerState::Connecting,
            _ => PeerState::Silent,
        }
    }

    /// Returns the sequence number of the next attempt, or `None` if the peer is up or no attempt is due yet.
    pub fn next_attempt(&mut self, now: Instant) -> Option<usize> {
        let interval = RETRY_INTERVAL
            .saturating_mul(1 + self.attempts / ATTEMPTS_PER_BACKOFF_STEP)
            .min(RETRY_INTERVAL_MAX);
        let is_up = self.state(now) == PeerState::Up && !self.is_path_lost;
        if is_up || now.saturating_duration_since(self.last_attempt_at) < interval {
            return None;
        }
        self.attempts = self.attempts.saturating_add(1);
        self.last_attempt_at = now;
        // An attempt recreates the peer, which resets its counter.
        self.rx_bytes = 0;
        usize::try_from(self.attempts).ok()
    }
}

/// Lists the endpoints to try for a host with these `addresses`: the most likely of them, the broadcast
/// addresses of this host's subnets, and the rest. Empty if the peer publishes no addresses, like a gateway.
///
/// A broadcast finds a peer whose address has changed, and needs no listener or protocol besides WireGuard:
/// only the holder of the peer's key can read the handshake, and its response reveals its address.
pub fn endpoint_candidates(addresses: &[IpAddr], port: u16, local: &[LocalAddress]) -> Vec<SocketAddr> {
    let known = addresses.iter().map(|address| SocketAddr::new(*address, port));
    let mut candidates = order_endpoints(known.collect(), local);
    let mut position = candidates.len().min(1);
    for broadcast in local.iter().filter_map(|local| broadcast_address(*local)) {
        let broadcast = SocketAddr::from((broadcast, port));
        if !addresses.is_empty() && !candidates.contains(&broadcast) {
            candidates.insert(position, broadcast);
            position += 1;
        }
    }
    candidates
}

/// Returns the broadcast address of an IPv4 subnet, unless it is a link between two hosts.
pub fn broadcast_address(local: LocalAddress) -> Option<Ipv4Addr> {
    match local.address {
        IpAddr::V4(address) if local.prefix < 30 => Some(Ipv4Addr::from_bits(
            address.to_bits() | (u32::MAX >> local.prefix),
        )),
        _ => None,
    }
}

/// Orders endpoints for trying, with those on this host's subnets first. Drops duplicates and this host's own
/// addresses.
pub fn order_endpoints(mut endpoints: Vec<SocketAddr>, local: &[LocalAddress]) -> Vec<SocketAddr> {
    endpoints.retain(|endpoint| !local.iter().any(|local| local.address == endpoint.ip()));
    // The sort is stable, so the peer's own order is otherwise preserved.
    endpoints.sort_by_key(|endpoint| !local.iter().any(|local| local.is_same_subnet(endpoint.ip())));
    let mut unique = Vec::new();
    for endpoint in endpoints {
        if !unique.contains(&endpoint) {
            unique.push(endpoint);
        }
    }
    unique
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_only_while_peer_is_not_up() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut discovery = EndpointDiscovery::new(start);
        assert_eq!(
            (discovery.state(at(1)), discovery.next_attempt(at(1))),
            (PeerState::Connecting, None)
        );
        assert_eq!(
            (
                discovery.next_attempt(at(6)),
                discovery.next_attempt(at(7)),
                discovery.next_attempt(at(12))
            ),
            (Some(1), None, Some(2))
        );
        discovery.record_rx_bytes(148, at(13));
        assert_eq!(
            (discovery.state(at(60)), discovery.next_attempt(at(60))),
            (PeerState::Up, None)
        );
        discovery.record_rx_bytes(148, at(80));
        assert_eq!(
            (discovery.state(at(80)), discovery.next_attempt(at(80))),
            (PeerState::Silent, Some(1))
        );
        // The peer was recreated, so its counter is lower than before.
        discovery.record_rx_bytes(92, at(81));
        assert_eq!(discovery.state(at(81)), PeerState::Up);
    }

    fn local(address: &str, prefix: u8) -> LocalAddress {
        let address = address.parse().unwrap();
        LocalAddress { address, prefix }
    }

    fn peer(rx_bytes: u64, has_session: bool) -> get::Peer {
        get::Peer {
            public_key: [0; 32],
            preshared_key: [0; 32],
            endpoint: "192.168.1.7:7766".parse().ok(),
            persistent_keepalive_interval: KEEPALIVE_INTERVAL_S,
            last_handshake_time: Duration::from_secs(has_session.into()),
            rx_bytes,
            tx_bytes: 0,
            allowed_ips: Vec::new(),
            protocol_version: 1,
        }
    }

    #[test]
    fn replayed_initiation_does_not_end_the_search() {
        let start = Instant::now();
        let mut discovery = EndpointDiscovery::new(start);
        discovery.observe(&peer(148, false), (&[], &[]), start);
        assert_eq!(discovery.next_attempt(start + RETRY_INTERVAL), Some(1));
    }

    #[test]
    fn search_starts_at_once_when_the_address_that_reached_the_peer_is_lost() {
        let (lan, vpn) = (local("192.168.1.4", 24), local("100.64.0.1", 24));
        let start = Instant::now();
        let now = start + RETRY_INTERVAL;
        for (remaining, expected) in [(lan, None), (vpn, Some(1))] {
            let mut discovery = EndpointDiscovery::new(start);
            discovery.observe(&peer(148, true), (&[lan, vpn], &[remaining]), now);
            assert_eq!(discovery.next_attempt(now), expected);
            discovery.observe(&peer(200, true), (&[remaining], &[remaining]), now);
            assert_eq!(discovery.next_attempt(now + RETRY_INTERVAL), None);
        }
    }

    #[test]
    fn lan_is_searched_after_the_most_likely_address() {
        let own = [
            local("10.0.3.4", 22),
            local("10.0.3.5", 22),
            local("172.16.0.1", 30),
            local("2001:db8::4", 64),
        ];
        let addresses = ["192.168.1.7", "2001:db9::7"].map(|address| address.parse().unwrap());
        let expected = ["192.168.1.7:7767", "10.0.3.255:7767", "[2001:db9::7]:7767"];
        assert_eq!(
            endpoint_candidates(&addresses, 7767, &own),
            expected.map(|endpoint| endpoint.parse::<SocketAddr>().unwrap())
        );
        assert_eq!(endpoint_candidates(&[], 7767, &own), []);
    }

    #[test]
    fn retry_interval_backs_off() {
        let start = Instant::now();
        let mut discovery = EndpointDiscovery::new(start);
        let mut attempts = Vec::new();
        for second in 0..3_600 {
            if discovery
                .next_attempt(start + Duration::from_secs(second))
                .is_some()
            {
                attempts.push(second);
            }
        }
        assert_eq!(attempts[1] - attempts[0], 6);
        let [.., before, last] = attempts[..] else {
            panic!()
        };
        assert_eq!(last - before, 30);
        assert_eq!(
            discovery.state(start + Duration::from_secs(3_600)),
            PeerState::Silent
        );
    }

    #[test]
    fn local_subnets_come_first_and_own_addresses_are_dropped() {
        let endpoint = |text: &str| text.parse::<SocketAddr>().unwrap();
        let local_addrs = [
            LocalAddress {
                address: "192.168.1.4".parse().unwrap(),
                prefix: 24,
            },
            LocalAddress {
                address: "172.16.0.1".parse().unwrap(),
                prefix: 16,
            },
        ];
        let endpoints = [
            "203.0.113.9:7766",
            "172.16.0.1:7766",
            "192.168.1.7:7766",
            "203.0.113.9:7766",
            "[2001:db8::7]:7766",
        ];
        let expected = ["192.168.1.7:7766", "203.0.113.9:7766", "[2001:db8::7]:7766"];
        assert_eq!(
            order_endpoints(endpoints.map(endpoint).to_vec(), &local_addrs),
            expected.map(endpoint)
        );
    }
}
