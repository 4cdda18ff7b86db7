//! Probes the links to each peer that has several, and moves its tunnel to the one that `link_choice` picks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{MEMBER_ADDRESSES_MAX, PeerLink, WiredAddress};
use futures::future::join_all;
use if_addrs::IfAddr;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::ClusterNetworkError;
use super::keys::WireGuardKey;
use super::link_choice::{LinkChooser, shared_links};
use super::wireguard::{self, PeerChange};
use crate::host::LocalAddress;
use crate::network::{is_unplugged, wired_speed};
use crate::sys::ping::{Pinger, SMALL_PACKET_BYTES};

/// The length of a round of probes, and so the time that a probe has for its answer.
const ROUND: Duration = Duration::from_millis(250);

/// The WireGuard tunnel to a peer that is up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tunnel {
    pub(super) key: WireGuardKey,
    pub(super) port: u16,
    /// The peer's address on the cluster network.
    pub(super) address: Ipv4Addr,
}

/// One ping of a round.
struct Probe {
    host: Uuid,
    source: Ipv4Addr,
    destination: Ipv4Addr,
}

impl Probe {
    async fn is_answered(&self) -> bool {
        let Ok(pinger) = Pinger::open(self.source, self.destination) else {
            return false;
        };
        pinger.echo(SMALL_PACKET_BYTES, ROUND).await.is_some()
    }
}

/// The links between this host and its peers.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// What this host announces.
    pub(super) own: watch::Sender<Vec<WiredAddress>>,
    announced: Mutex<BTreeMap<Uuid, Vec<WiredAddress>>>,
    /// The peers to which there are several links.
    peers: Mutex<BTreeMap<Uuid, (Tunnel, LinkChooser)>>,
    has_peers: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Links {
    pub(super) fn set_announced(&self, host: Uuid, mut addresses: Vec<WiredAddress>) {
        addresses.truncate(MEMBER_ADDRESSES_MAX);
        lock(&self.announced).insert(host, addresses);
    }

    /// Finds the links to the peers that are up. Endpoint discovery looks after the others.
    pub(super) fn update(&self, local_addrs: &[LocalAddress], tunnels: BTreeMap<Uuid, Tunnel>) {
        let own = keep_unplugged(
            read_wired_addresses(local_addrs),
            &self.own.borrow(),
            is_unplugged,
        );
        self.own
            .send_if_modified(|known| std::mem::replace(known, own.clone()) != own);

        let announced = lock(&self.announced);
        let mut peers = lock(&self.peers);
        let mut previous = std::mem::take(&mut *peers);
        for (host, tunnel) in tunnels {
            let mut chooser = previous
                .remove(&host)
                .map(|(_, chooser)| chooser)
                .unwrap_or_default();
            chooser.set_links(shared_links(
                &own,
                announced.get(&host).map_or(&[][..], Vec::as_slice),
            ));
            if chooser.has_choice() {
                peers.insert(host, (tunnel, chooser));
                self.has_peers.notify_one();
            }
        }
    }

    /// Returns the links to a peer, or none unless there is a choice.
    pub(super) fn status(&self, host: Uuid) -> Vec<PeerLink> {
        let peers = lock(&self.peers);
        peers
            .get(&host)
            .map(|(_, chooser)| chooser.status())
            .unwrap_or_default()
    }

    /// Runs rounds of probes until the future is dropped. `address` is this host's on the cluster network.
    pub(super) async fn monitor(&self, address: Ipv4Addr) {
        loop {
            if lock(&self.peers).is_empty() {
                self.has_peers.notified().await;
                continue;
            }

            // The probes follow a move at once, because the peer learns of it from the next packet.
            if let Err(error) = self.move_tunnels(address).await {
                tracing::debug!(%error, "cannot choose the links to the peers");
            }
            let round_end = Instant::now() + ROUND;
            self.probe(address).await;
            sleep_until(round_end).await;
        }
    }

    async fn move_tunnels(&self, own_address: Ipv4Addr) -> Result<(), ClusterNetworkError> {
        let device = wireguard::read().await?;

        let mut changes = Vec::new();
        for (host, (tunnel, chooser)) in &mut *lock(&self.peers) {
            let Some(peer) = device.peers.iter().find(|peer| peer.public_key == tunnel.key) else {
                continue;
            };
            let endpoint = peer.endpoint.map(|endpoint| endpoint.ip());
            if let Some(address) = chooser.choose(endpoint, peer.rx_bytes, own_address < tunnel.address) {
                tracing::info!(%host, %address, "moving the tunnel to another link");
                changes.push(PeerChange::Move(
                    tunnel.key,
                    SocketAddr::from((address, tunnel.port)),
                ));
            }
        }

        if changes.is_empty() {
            return Ok(());
        }
        wireguard::apply_changes(changes).await
    }

    async fn probe(&self, own_address: Ipv4Addr) {
        let probes = self.list_probes(own_address);
        let answers = join_all(probes.iter().map(Probe::is_answered)).await;

        let mut peers = lock(&self.peers);
        for (probe, has_answered) in probes.iter().zip(answers) {
            if let Some((_, chooser)) = peers.get_mut(&probe.host) {
                chooser.record_probe(probe.destination, has_answered);
            }
        }
    }

    fn list_probes(&self, own_address: Ipv4Addr) -> Vec<Probe> {
        let mut probes = Vec::new();
        for (host, (tunnel, chooser)) in &*lock(&self.peers) {
            let links = chooser.links_to_probe().map(|link| (link.local, link.remote));
            // The ping through the tunnel makes a tunnel that works receive something in every round.
            let through_tunnel = chooser
                .links_to_probe()
                .take(1)
                .map(|_| (own_address, tunnel.address));
            let paths = links.chain(through_tunnel);
            probes.extend(paths.map(|(source, destination)| Probe {
                host: *host,
                source,
                destination,
            }));
        }
        probes
    }
}

/// Returns those of this host's addresses that are IPv4 and on a wired interface.
fn read_wired_addresses(local_addrs: &[LocalAddress]) -> Vec<WiredAddress> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let wired = interfaces
        .filter(|interface| local_addrs.iter().any(|local| local.address == interface.ip()))
        .filter_map(|interface| {
            let IfAddr::V4(local) = interface.addr else {
                return None;
            };
            Some(WiredAddress {
                mbit_per_s: wired_speed(&interface.name)?,
                interface: interface.name,
                address: local.ip,
                prefix_len: local.prefixlen,
            })
        });
    wired.collect()
}

/// Keeps the `previous` addresses of unplugged interfaces. Those lose their speed, and under most network managers
/// their address, but their link is down and not gone.
fn keep_unplugged(
    mut current: Vec<WiredAddress>,
    previous: &[WiredAddress],
    is_unplugged: impl Fn(&str) -> bool,
) -> Vec<WiredAddress> {
    let kept: Vec<&WiredAddress> = previous
        .iter()
        .filter(|known| is_unplugged(&known.interface))
        .collect();
    current.retain(|address| kept.iter().all(|known| known.interface != address.interface));
    current.extend(kept.into_iter().cloned());
    current.sort();
    current
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unplugged_interface_keeps_its_address_and_speed() {
        let cable = |mbit_per_s| WiredAddress {
            interface: "cable".to_owned(),
            address: Ipv4Addr::new(10, 0, 0, 1),
            prefix_len: 30,
            mbit_per_s,
        };
        let previous = [cable(10_000)];

        assert_eq!(keep_unplugged(vec![cable(0)], &previous, |_| true), previous);
        assert_eq!(keep_unplugged(Vec::new(), &previous, |_| true), previous);
        assert_eq!(keep_unplugged(Vec::new(), &previous, |_| false), []);
    }
}
