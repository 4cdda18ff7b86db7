//! Determines whether a peer's uplink is on this host's LAN.

use std::net::IpAddr;

use uuid::Uuid;

use super::keys::decode_key;
use super::{ClusterNetwork, wireguard};
use crate::host::{LocalAddress, local_addresses};

impl ClusterNetwork {
    /// Returns whether `host` is known to have its uplink on the same LAN as this host.
    pub async fn is_on_same_lan(&self, host: Uuid) -> bool {
        let (Ok(pool), Ok(device)) = (self.host_info.cluster_config(), wireguard::read().await) else {
            return false;
        };
        let Some(member) = pool.member(host) else {
            return false;
        };
        let key = member.link.as_ref().and_then(|link| decode_key(&link.key));
        let peer = device.peers.iter().find(|peer| Some(peer.public_key) == key);
        let endpoint = peer.and_then(|peer| peer.endpoint);
        endpoint.is_some_and(|endpoint| is_same_lan(&local_addresses(), &member.addresses, endpoint.ip()))
    }
}

/// Compares two hosts' addresses, of which the first is the uplink's. Separate sites often use the same private
/// subnet, so the peer must also be reached at one of its own addresses, and without a router.
fn is_same_lan(local: &[LocalAddress], remote: &[IpAddr], endpoint: IpAddr) -> bool {
    let uplinks = local.first().zip(remote.first());
    uplinks.is_some_and(|(local, remote)| local.is_same_subnet(*remote))
        && remote.contains(&endpoint)
        && local.iter().any(|local| local.is_same_subnet(endpoint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_subnet_at_another_site_is_another_lan() {
        let parse = |text: &str| text.parse::<IpAddr>().unwrap();
        let local = ["192.168.1.10", "10.9.0.1"].map(|address| LocalAddress {
            address: parse(address),
            prefix: 24,
        });
        for (remote, endpoint, expected) in [
            (["192.168.1.11", "10.9.0.2"], "192.168.1.11", true),
            (["192.168.1.11", "10.9.0.2"], "10.9.0.2", true),
            (["192.168.1.11", "10.9.0.2"], "203.0.113.7", false),
            (["192.168.2.11", "10.9.0.2"], "10.9.0.2", false),
        ] {
            assert_eq!(
                is_same_lan(&local, &remote.map(parse), parse(endpoint)),
                expected,
                "{endpoint}"
            );
        }
    }
}
