//! Reports the failed links to hosts that are still reached over another.

use std::collections::BTreeMap;

use api::{ClusterNetworkStatus, PeerState, Problem};

/// Returns one problem for each of this host's interfaces with a failed link.
pub(super) fn problems(network: Option<&ClusterNetworkStatus>) -> Vec<Problem> {
    let mut hosts_by_interface: BTreeMap<&str, Vec<String>> = BTreeMap::new();

    // A host that answers on no link is unreachable, which is another problem.
    let peers = network.into_iter().flat_map(|network| &network.machines);
    for peer in peers.filter(|peer| peer.links.iter().any(|link| link.state == PeerState::Up)) {
        for link in peer.links.iter().filter(|link| link.state == PeerState::Silent) {
            let hosts = hosts_by_interface.entry(link.interface.as_str()).or_default();
            hosts.push(peer.name.clone());
        }
    }

    let problems = hosts_by_interface
        .into_iter()
        .map(|(interface, hosts)| Problem::ClusterLinkDown {
            interface: interface.to_owned(),
            hosts,
        });
    problems.collect()
}
