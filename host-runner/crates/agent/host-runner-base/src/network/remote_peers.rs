//! The rest of the pool as the firewall and DNS need it: remote hosts and instances, ingress gateways and the
//! virtual IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use api::{Lan, RemoteInstance};
use uuid::Uuid;

use super::isolated_id::IsolatedNetworkId;

/// The cluster state that this host's firewall rules and DNS records depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterTopology {
    /// This host's interface in the cluster network; `None` if it has not joined.
    pub mesh: Option<MeshInterface>,
    /// The instances on peer hosts.
    pub remote_instances: Vec<RemoteInstance>,
    /// IPv4 addresses of the pool's other hosts, which instances must not reach.
    pub host_addresses: BTreeSet<Ipv4Addr>,
    /// Cluster network addresses of hosts that were removed from the pool. They reach the agent's port and nothing else.
    pub removed_hosts: BTreeSet<Ipv4Addr>,
    /// The pool's virtual IP, which any host may hold.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The clients of the open port forwards that are not public.
    pub lan: Lan,
    /// The ingress gateways' ports, whose targets may be on this host.
    pub ingress_routes: Vec<IngressRoute>,
    /// The instances' ports that have a name. Any host's load balancer may send requests to them.
    pub published_ports: BTreeSet<(Uuid, u16)>,
    /// IPv6 prefixes of the pool's other hosts. The entire prefix is blocked for instances, because hosts
    /// rotate their IPv6 addresses daily.
    pub host_prefixes6: BTreeSet<Ipv6Addr>,
    /// For each isolated network, the cluster network addresses of the other hosts that have a guest on it.
    pub isolated_networks: BTreeMap<IsolatedNetworkId, BTreeSet<Ipv4Addr>>,
}

/// A port of an ingress gateway and its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IngressRoute {
    /// The gateway's cluster network address.
    pub gateway: Ipv4Addr,
    /// The public port.
    pub port: u16,
    /// Where connections are forwarded.
    pub target: IngressTarget,
}

/// The target of an ingress port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IngressTarget {
    /// A port of an instance, on whichever host it runs.
    Instance(Uuid, u16),
    /// A service, which every host's load balancer serves on this port.
    Service(u16),
}

/// A host's addresses and peer API port in the cluster network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeshInterface {
    /// The IPv4 address.
    pub address: Ipv4Addr,
    /// The IPv6 address, if the host has IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// The TCP port of the agent's peer API.
    pub port: u16,
}
