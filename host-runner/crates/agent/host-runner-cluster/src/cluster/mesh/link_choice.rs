//! Decides which of the links between two hosts carries their WireGuard tunnel. Does no I/O. See decision 74.
//!
//! Time is counted in rounds of probes, so that a stall of this agent does not look like a failed link.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr};

use api::{PeerLink, PeerState, WiredAddress};

use crate::host::LocalAddress;

/// Consecutive rounds without an answer after which a link has failed.
const FAILURE_ROUNDS: u32 = 4;
/// Consecutive answers after which a link is trusted again.
const RECOVERY_ROUNDS: u32 = 40;
/// Longest pause between attempts to move to a better link, in rounds.
const RETRY_ROUNDS_MAX: u32 = 240;
/// A subnet with this prefix length has room for only two hosts.
const DIRECT_PREFIX_LEN: u8 = 30;

/// A subnet in which two hosts both have a wired interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// This host's interface.
    interface: String,
    pub local: Ipv4Addr,
    pub remote: Ipv4Addr,
    rank: Rank,
}

/// How good a link is. Both of its ends compute the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The speed of the slower end, or zero if one does not know its own.
    mbit_per_s: u32,
    is_direct: bool,
}

/// Returns the links between two hosts, best first, and in the same order on both.
pub fn shared_links(own: &[WiredAddress], peer: &[WiredAddress]) -> Vec<Link> {
    let pairs = own
        .iter()
        .flat_map(|own| peer.iter().map(move |peer| (own, peer)));
    let mut pairs: Vec<_> = pairs
        .filter(|(own, peer)| own.address != peer.address && includes(own, peer) && includes(peer, own))
        .collect();
    pairs.sort_by_key(|(own, peer)| {
        let (low, high) = (own.address.min(peer.address), own.address.max(peer.address));
        (Reverse(rank(own, peer)), low, high)
    });

    // A second address on an interface is no second cable, and routing cannot tell two cables in one subnet apart.
    let mut distinct: Vec<(&WiredAddress, &WiredAddress)> = Vec::new();
    for (own, peer) in pairs {
        let overlaps = distinct.iter().any(|(other_own, other_peer)| {
            other_own.interface == own.interface
                || other_peer.interface == peer.interface
                || includes(other_own, own)
        });
        if !overlaps {
            distinct.push((own, peer));
        }
    }

    let links = distinct.into_iter().map(|(own, peer)| Link {
        interface: own.interface.clone(),
        local: own.address,
        remote: peer.address,
        rank: rank(own, peer),
    });
    links.collect()
}

fn includes(subnet: &WiredAddress, other: &WiredAddress) -> bool {
    let subnet = LocalAddress {
        address: subnet.address.into(),
        prefix: subnet.prefix_len,
    };
    subnet.is_same_subnet(other.address.into())
}

fn rank(own: &WiredAddress, peer: &WiredAddress) -> Rank {
    Rank {
        mbit_per_s: own.mbit_per_s.min(peer.mbit_per_s),
        is_direct: own.prefix_len.min(peer.prefix_len) >= DIRECT_PREFIX_LEN,
    }
}

/// What the probes of one link have shown.
#[derive(Debug, Clone, Copy)]
struct LinkHealth {
    /// `Connecting` until the first answer: the address may be on another cable, or ignore pings.
    state: PeerState,
    answers: u32,
    misses: u32,
}

impl LinkHealth {
    const UNTESTED: Self = Self {
        state: PeerState::Connecting,
        answers: 0,
        misses: 0,
    };

    fn record(&mut self, has_answered: bool) {
        (self.answers, self.misses) = if has_answered {
            (self.answers.saturating_add(1), 0)
        } else {
            (0, self.misses.saturating_add(1))
        };
        self.state = match self.state {
            PeerState::Connecting if has_answered => PeerState::Up,
            PeerState::Up if self.has_failed() => PeerState::Silent,
            PeerState::Silent if self.is_steady() => PeerState::Up,
            unchanged => unchanged,
        };
    }

    fn has_failed(self) -> bool {
        self.state != PeerState::Connecting && self.misses >= FAILURE_ROUNDS
    }

    fn is_steady(self) -> bool {
        self.answers >= RECOVERY_ROUNDS
    }
}

/// Chooses among the links to one peer.
#[derive(Debug, Default)]
pub struct LinkChooser {
    /// Best first.
    links: Vec<(Link, LinkHealth)>,
    /// The peer's address on the link that the tunnel uses, if it uses one of `links`.
    active: Option<Ipv4Addr>,
    rx_bytes: u64,
    /// Rounds since the tunnel last received anything.
    silent_rounds: u32,
    /// Rounds between the attempts to move to a better link, and those left until the next.
    retry_rounds: u32,
    rounds_until_retry: u32,
}

impl LinkChooser {
    /// Replaces the links, unless the tunnel still has to leave one that is gone.
    pub fn set_links(&mut self, links: Vec<Link>) {
        let is_kept = |active: Ipv4Addr| links.iter().any(|link| link.remote == active);
        if !self.active.is_none_or(is_kept) {
            return;
        }

        let with_health = |link: Link| {
            let known = self.links.iter().find(|(known, _)| known.remote == link.remote);
            (link, known.map_or(LinkHealth::UNTESTED, |(_, health)| *health))
        };
        self.links = links.into_iter().map(with_health).collect();
        if !self.has_choice() {
            self.active = None;
        }
    }

    pub fn has_choice(&self) -> bool {
        self.links.len() > 1
    }

    /// Returns the links to probe. There are none while the peer is reached in another way, because separate sites
    /// often use the same private subnets.
    pub fn links_to_probe(&self) -> impl Iterator<Item = &Link> {
        let links = self.links.iter().filter(|_| self.active.is_some());
        links.map(|(link, _)| link)
    }

    /// Records whether the peer's address `remote` has answered this round's probe.
    pub fn record_probe(&mut self, remote: Ipv4Addr, has_answered: bool) {
        if let Some((_, health)) = self.links.iter_mut().find(|(link, _)| link.remote == remote) {
            health.record(has_answered);
        }
    }

    /// Takes WireGuard's endpoint and receive counter for the peer, once per round. Returns the address to which the
    /// tunnel should move. Both ends leave a link that fails, but only the one that `leads` tries a better one.
    pub fn choose(&mut self, endpoint: Option<IpAddr>, rx_bytes: u64, leads: bool) -> Option<Ipv4Addr> {
        let has_received = std::mem::replace(&mut self.rx_bytes, rx_bytes) != rx_bytes;
        let mut links = self.links.iter_mut();
        let active = links.find(|(link, _)| endpoint == Some(IpAddr::V4(link.remote)));
        self.active = active.as_ref().map(|(link, _)| link.remote);
        let (link, health) = active?;
        let (active, active_rank) = (link.remote, link.rank);

        // Pings are not authenticated, and a firewall may pass only them, so the tunnel's silence overrules them.
        self.silent_rounds = if has_received { 0 } else { self.silent_rounds + 1 };
        if health.has_failed() || self.silent_rounds >= FAILURE_ROUNDS {
            (health.answers, self.silent_rounds) = (0, 0);
            let mut others = self.links.iter().filter(|(link, _)| link.remote != active);
            return others
                .find(|(_, health)| health.answers > 0)
                .map(|(link, _)| link.remote);
        }

        let mut better = self.links.iter().filter(|(link, _)| link.rank > active_rank);
        let Some((link, _)) = better.find(|(_, health)| leads && health.is_steady()) else {
            if has_received {
                (self.retry_rounds, self.rounds_until_retry) = (0, 0);
            }
            return None;
        };

        // The peer's next packet on the old link undoes the move. That repairs an attempt on a link that carries no
        // tunnel, but also defeats a good one now and then, so attempts repeat at growing intervals.
        if self.rounds_until_retry > 0 {
            self.rounds_until_retry -= 1;
            return None;
        }
        self.retry_rounds = (self.retry_rounds * 2).clamp(1, RETRY_ROUNDS_MAX);
        self.rounds_until_retry = self.retry_rounds;
        Some(link.remote)
    }

    /// Describes the links, or none if they are not being probed.
    pub fn status(&self) -> Vec<PeerLink> {
        let links = self.links.iter().filter(|_| self.active.is_some());
        let described = links.map(|(link, health)| PeerLink {
            interface: link.interface.clone(),
            address: link.remote,
            mbit_per_s: Some(link.rank.mbit_per_s).filter(|speed| *speed > 0),
            state: health.state,
            is_active: self.active == Some(link.remote),
        });
        described.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 2);
    const CABLE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    fn wired(interface: &str, address: &str, prefix_len: u8, mbit_per_s: u32) -> WiredAddress {
        WiredAddress {
            interface: interface.to_owned(),
            address: address.parse().unwrap(),
            prefix_len,
            mbit_per_s,
        }
    }

    fn office_host(number: u8, cable_prefix_len: u8, cable_speed: u32) -> [WiredAddress; 2] {
        [
            wired("lan", &format!("192.168.1.{number}"), 24, 1000),
            wired(
                "cable",
                &format!("10.0.0.{number}"),
                cable_prefix_len,
                cable_speed,
            ),
        ]
    }

    fn interfaces(own: &[WiredAddress], peer: &[WiredAddress]) -> Vec<String> {
        shared_links(own, peer)
            .into_iter()
            .map(|link| link.interface)
            .collect()
    }

    /// One end of a tunnel whose peer sends in every round.
    struct Tunnel {
        chooser: LinkChooser,
        endpoint: Ipv4Addr,
        rx_bytes: u64,
        leads: bool,
    }

    impl Tunnel {
        fn new(cable_prefix_len: u8, cable_speed: u32) -> Self {
            let [own, peer] = [1, 2].map(|number| office_host(number, cable_prefix_len, cable_speed));
            let mut chooser = LinkChooser::default();
            chooser.set_links(shared_links(&own, &peer));
            Self {
                chooser,
                endpoint: LAN,
                rx_bytes: 0,
                leads: true,
            }
        }

        fn on_cable() -> Self {
            let mut tunnel = Self::new(24, 10_000);
            assert_eq!(
                tunnel.run(100, &[LAN, CABLE], &[LAN, CABLE]),
                [(RECOVERY_ROUNDS, CABLE)]
            );
            tunnel
        }

        /// Runs rounds in which some links answer pings and some carry the tunnel. Returns each move with its round.
        fn run(
            &mut self,
            rounds: u32,
            answering: &[Ipv4Addr],
            carrying: &[Ipv4Addr],
        ) -> Vec<(u32, Ipv4Addr)> {
            let mut moves = Vec::new();
            for round in 0..rounds {
                if let Some(address) =
                    self.chooser
                        .choose(Some(self.endpoint.into()), self.rx_bytes, self.leads)
                {
                    self.endpoint = address;
                    moves.push((round, address));
                }
                for address in [LAN, CABLE] {
                    self.chooser.record_probe(address, answering.contains(&address));
                }
                self.rx_bytes += u64::from(carrying.contains(&self.endpoint));
            }
            moves
        }

        fn cable_state(&self) -> PeerState {
            self.chooser.status()[0].state
        }
    }

    #[test]
    fn both_ends_rank_a_link_by_its_slower_end() {
        for (speed, expected) in [
            (2500, ["cable", "lan"]),
            (100, ["lan", "cable"]),
            (0, ["lan", "cable"]),
        ] {
            let (own, peer) = (office_host(1, 24, 10_000), office_host(2, 24, speed));
            assert_eq!(interfaces(&own, &peer), expected);
            assert_eq!(interfaces(&peer, &own), expected);
        }
    }

    #[test]
    fn aliases_shared_subnets_and_equal_addresses_are_no_second_link() {
        let peer = office_host(2, 24, 1000);
        for second in [
            wired("lan", "10.0.0.1", 24, 1000),
            wired("other", "192.168.1.3", 24, 1000),
            wired("cable", "10.0.0.2", 24, 1000),
            wired("cable", "10.0.1.1", 16, 1000),
        ] {
            let own = [wired("lan", "192.168.1.1", 24, 1000), second];
            assert_eq!(interfaces(&own, &peer), ["lan"], "{own:?}");
        }
    }

    #[test]
    fn link_of_equal_speed_is_preferred_only_if_direct() {
        let both = [LAN, CABLE];
        assert_eq!(Tunnel::new(24, 1000).run(100, &both, &both), []);
        assert_eq!(
            Tunnel::new(30, 1000).run(100, &both, &both),
            [(RECOVERY_ROUNDS, CABLE)]
        );
    }

    #[test]
    fn failed_link_is_left_at_once_and_used_again_when_steady() {
        // A link that fails in one direction may still deliver the peer's packets.
        for carrying in [&[LAN][..], &[LAN, CABLE][..]] {
            let mut tunnel = Tunnel::on_cable();
            assert_eq!(tunnel.run(100, &[LAN], carrying), [(FAILURE_ROUNDS, LAN)]);
            assert_eq!(tunnel.cable_state(), PeerState::Silent);

            assert_eq!(
                tunnel.run(100, &[LAN, CABLE], &[LAN, CABLE]),
                [(RECOVERY_ROUNDS, CABLE)]
            );
            assert_eq!(tunnel.cable_state(), PeerState::Up);
        }
    }

    #[test]
    fn flapping_link_stays_unused_and_short_loss_moves_nothing() {
        let both = [LAN, CABLE];
        let mut tunnel = Tunnel::on_cable();
        assert_eq!(tunnel.run(FAILURE_ROUNDS - 1, &[LAN], &[LAN]), []);
        assert_eq!(tunnel.run(10, &both, &both), []);

        tunnel.run(10, &[LAN], &[LAN]);
        for _ in 0..10 {
            assert_eq!(tunnel.run(RECOVERY_ROUNDS - 1, &both, &both), []);
            assert_eq!(tunnel.run(1, &[LAN], &[LAN]), []);
        }
        assert_eq!((tunnel.endpoint, tunnel.cable_state()), (LAN, PeerState::Silent));
    }

    #[test]
    fn link_that_passes_only_pings_is_left_and_tried_ever_more_rarely() {
        let both = [LAN, CABLE];
        let mut tunnel = Tunnel::on_cable();
        assert_eq!(tunnel.run(10, &both, &[LAN]), [(FAILURE_ROUNDS, LAN)]);

        let mut attempts = Vec::new();
        for round in 0..2000 {
            if !tunnel.run(1, &both, &both).is_empty() {
                attempts.push(round);
            }
            // The peer's packets take the endpoint back.
            tunnel.endpoint = LAN;
        }
        let pauses: Vec<u32> = attempts.windows(2).map(|pair| pair[1] - pair[0] - 1).collect();
        assert_eq!((pauses[0], pauses.last()), (1, Some(&RETRY_ROUNDS_MAX)));
    }

    #[test]
    fn follower_only_leaves_a_failed_link() {
        let mut tunnel = Tunnel::new(24, 10_000);
        tunnel.leads = false;
        assert_eq!(tunnel.run(100, &[LAN, CABLE], &[LAN, CABLE]), []);
        assert_eq!(tunnel.run(100, &[CABLE], &[CABLE]), [(FAILURE_ROUNDS, CABLE)]);
    }

    #[test]
    fn link_that_ignores_pings_is_kept_while_it_carries_the_tunnel() {
        let mut tunnel = Tunnel::new(24, 100);
        assert_eq!(tunnel.run(100, &[CABLE], &[LAN, CABLE]), []);
    }

    #[test]
    fn peer_at_another_site_is_neither_probed_nor_moved() {
        let mut tunnel = Tunnel::new(24, 10_000);
        tunnel.endpoint = Ipv4Addr::new(203, 0, 113, 7);
        assert_eq!(tunnel.run(100, &[LAN, CABLE], &[]), []);
        assert_eq!(tunnel.chooser.links_to_probe().count(), 0);
    }

    #[test]
    fn removed_link_is_forgotten_once_the_tunnel_has_left_it() {
        let lan_only = || shared_links(&office_host(1, 24, 0)[..1], &office_host(2, 24, 0));
        let mut tunnel = Tunnel::on_cable();
        tunnel.chooser.set_links(lan_only());
        assert_eq!(tunnel.run(10, &[LAN], &[LAN]), [(FAILURE_ROUNDS, LAN)]);

        tunnel.chooser.set_links(lan_only());
        assert!(!tunnel.chooser.has_choice());
        assert_eq!(tunnel.chooser.status(), []);
    }
}
