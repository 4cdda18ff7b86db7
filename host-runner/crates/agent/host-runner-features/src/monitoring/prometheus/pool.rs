//! Metrics of the pool as this host sees it: the cluster network, HA and services.

use api::{HaState, HostInfo, PeerState};

use super::exposition::{Exposition, object_labels};

pub fn collect(out: &mut Exposition, host: &HostInfo) {
    collect_cluster_network(out, host);
    collect_ha(out, host);
    collect_services(out, host);
}

fn collect_cluster_network(out: &mut Exposition, host: &HostInfo) {
    out.for_one(host.links.as_ref()).gauge(
        "cluster_network_up",
        "Whether the cluster network is up on this host.",
        |network| network.trouble.is_none(),
    );
    let peers = host.links.iter().flat_map(|network| &network.machines);
    let mut group = out.for_each(peers.map(|peer| (object_labels(peer.machine, &peer.name), peer)));
    group.gauge("peer_up", "Whether this host reaches the other host.", |peer| {
        peer.state == PeerState::Up
    });
    group.gauge(
        "peer_suspended",
        "Whether power saving has suspended the other host.",
        |peer| (host.pool.as_ref()).is_some_and(|pool| pool.asleep.contains(&peer.machine)),
    );
}

fn collect_ha(out: &mut Exposition, host: &HostInfo) {
    out.for_one(Some(host))
        .gauge("ha_enabled", "Whether HA is enabled for the pool.", |host| {
            host.failover.is_some()
        });
    let missing_witness = host.joined_witness().filter(|_| host.voting_witness().is_none());
    let mut group = out.for_one(host.failover.as_ref());
    group.gauge(
        "ha_quorum",
        "Whether this host reaches a majority of the cluster store.",
        |ha| ha.state == HaState::Ready,
    );
    group.gauge("ha_leader", "Whether this host is the cluster leader.", |ha| {
        ha.decides == Some(host.id)
    });
    group.gauge("ha_voters", "Number of hosts that run the cluster store.", |ha| {
        ha.machines.len()
    });
    group.gauge(
        "ha_voters_unreachable",
        "Number of unreachable hosts among those that run the cluster store.",
        |ha| {
            ha.machines
                .iter()
                .filter(|&voter| ha.silent.contains(voter) || missing_witness == Some(*voter))
                .count()
        },
    );
}

fn collect_services(out: &mut Exposition, host: &HostInfo) {
    let services = host.services.iter();
    let mut group = out.for_each(services.map(|service| (object_labels(service.id, &service.name), service)));
    group.gauge("service_members", "Number of members.", |service| {
        service.members.len()
    });
    group.gauge(
        "service_members_healthy",
        "Number of healthy members.",
        |service| service.members.iter().filter(|member| member.answers).count(),
    );
    group.gauge("service_members_min", "Minimum number of members.", |service| {
        service.scale.members_min
    });
    group.gauge("service_members_max", "Maximum number of members.", |service| {
        service.scale.members_max
    });
    group.gauge(
        "service_request_rate",
        "Requests per second that this host sends to the members.",
        |service| {
            let rates = service
                .members
                .iter()
                .filter_map(|member| member.requests_per_min);
            rates
                .map(|per_minute| f64::from(per_minute) / 60.0)
                .reduce(|sum, rate| sum + rate)
        },
    );
    group.gauge(
        "service_requests_waiting",
        "Requests on this host that wait for a member to start.",
        |service| service.waiting,
    );
    group.gauge(
        "service_failing",
        "Whether an error affects the service.",
        |service| service.problem.is_some(),
    );
}
