//! Load balancer backends: the ports that this host serves, and the servers behind each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use api::{BootProgress, Lan, Service};
use uuid::Uuid;

use crate::cluster::names::{GATEWAY_PROXY_PORT, HTTPS_PORT};
use crate::state::db::InstanceRecord;

/// A service member on any host, with the addresses at which this host reaches it.
#[derive(Debug, Clone)]
pub struct MemberEndpoint {
    pub service: Uuid,
    pub instance: Uuid,
    pub name: String,
    pub host: Uuid,
    /// Revision of the member spec from which it was created.
    pub revision: u32,
    /// `None` until the member has started, or if it has no address of its own.
    pub address: Option<IpAddr>,
    /// Host port for each forwarded guest port. Used if the member has no address.
    pub port_forwards: BTreeMap<u16, u16>,
    /// Whether the guest is known to be booting. Always false for a member on another host.
    pub is_booting: bool,
}

/// Describes a local instance as a member. Returns `None` unless it is serving a service.
pub fn local_member(record: &InstanceRecord, local_host: Uuid) -> Option<MemberEndpoint> {
    let service = record.spec.placement.service.filter(|_| record.is_serving())?;
    let launch = record.launch.as_ref().filter(|launch| !launch.ended);
    let port_forwards = launch.into_iter().flat_map(|launch| &launch.ports);
    Some(MemberEndpoint {
        service,
        instance: record.id,
        name: record.spec.name.clone(),
        host: local_host,
        revision: record.spec.placement.revision,
        address: launch
            .filter(|launch| launch.has_port)
            .and_then(|launch| launch.address)
            .map(IpAddr::from),
        port_forwards: port_forwards.map(|port| (port.guest, port.host)).collect(),
        is_booting: launch.is_none_or(|launch| launch.progress != BootProgress::Ready),
    })
}

/// A port on this host and the servers behind it: a service's members or, on an ingress gateway, the pool's
/// hosts.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Backend {
    /// The service ID, or an ID derived from the ingress port.
    pub id: Uuid,
    /// Name for messages.
    pub name: String,
    /// `None` if the members are only health-checked.
    pub port: Option<u16>,
    /// Whether the port is also served on the host's IPv6 addresses.
    pub listens_on_ipv6: bool,
    /// The only clients that the port admits. `None` admits the Internet too.
    pub lan_only: Option<Lan>,
    pub is_http: bool,
    /// Path of the HTTP health check. With `None`, accepting a TCP connection counts as healthy.
    pub check_path: Option<String>,
    /// Path that only the primary serves successfully. With `None`, all members share the traffic.
    pub primary_path: Option<String>,
    /// The member that last passed the primary check.
    pub primary: Option<Uuid>,
    /// Whether a client stays with the same member.
    pub is_sticky: bool,
    /// Certificate chain and private key for TLS termination; `None` for plain text.
    pub certificate: Option<String>,
    pub members: Vec<BackendServer>,
    pub scales_to_zero: bool,
    /// Socket on which the activator holds requests while the service has no healthy member.
    pub activator_socket: Option<PathBuf>,
    pub acme: Option<AcmeResponder>,
    /// Passes each request on to another backend, by its host name. This one then has no members.
    pub router: Option<NameRouter>,
    pub transport: ServerTransport,
    /// IPv4 networks, and whether their HTTP requests are allowed. The first that has the client decides.
    pub client_rules: Vec<(String, bool)>,
}

/// How the load balancer connects to a backend's servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ServerTransport {
    #[default]
    Plain,
    /// A published name's instance. Its requests may take long, as when it processes an upload.
    Published { uses_tls: bool },
    /// This host's web console.
    WebConsole,
}

/// The routes of the published names, for each kind of client.
#[derive(Debug, Clone, Default)]
pub struct NameRouter {
    /// Of these clients, only the first rule that matches applies.
    pub rules: Vec<RoutingRule>,
    /// If present, only these clients can connect, and each names the real one by the PROXY protocol.
    pub proxies: Option<String>,
}

#[derive(Debug, Clone)]
pub struct RoutingRule {
    /// Networks. Empty for all clients.
    pub clients: Vec<String>,
    /// Backend IDs by host name.
    pub routes: BTreeMap<String, Uuid>,
}

/// The ACME challenges that the load balancer answers by itself. Those for other domains reach the members.
#[derive(Debug, Clone)]
pub struct AcmeResponder {
    pub domains: Vec<String>,
    /// Of the pool's account key.
    pub thumbprint: String,
}

/// A server of a backend, in HAProxy's sense.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendServer {
    /// Instance ID, or host ID behind an ingress gateway.
    pub id: Uuid,
    /// Destination of the traffic.
    pub address: SocketAddr,
    /// Destination of the health checks.
    pub check_address: SocketAddr,
    /// Whether the server is at another site and gets traffic only while no local one is healthy.
    pub is_remote_backup: bool,
    /// Whether it is told the client's address by the PROXY protocol.
    pub sends_proxy_header: bool,
}

impl BackendServer {
    /// Creates a server that is health-checked at its traffic address.
    pub fn new(id: Uuid, address: SocketAddr) -> Self {
        Self {
            id,
            address,
            check_address: address,
            is_remote_backup: false,
            sends_proxy_header: false,
        }
    }
}

impl Backend {
    /// Creates a plain TCP backend without servers.
    pub fn new(id: Uuid, name: &str, port: Option<u16>) -> Self {
        Self {
            id,
            name: name.to_owned(),
            port,
            ..Self::default()
        }
    }

    /// Builds a service's backend from those `members` that belong to it and have started. `other_sites`
    /// holds the hosts at other sites.
    pub fn for_service(
        Service { id, spec, .. }: &Service,
        members: &[MemberEndpoint],
        other_sites: &BTreeSet<Uuid>,
        lan: &Lan,
    ) -> Self {
        let address_of = |member: &MemberEndpoint, port: u16| match member.address {
            Some(address) => Some(SocketAddr::new(address, port)),
            None => Some(SocketAddr::from((
                Ipv4Addr::LOCALHOST,
                *member.port_forwards.get(&port)?,
            ))),
        };
        let server = |member: &MemberEndpoint| {
            Some(BackendServer {
                id: member.instance,
                address: address_of(member, spec.member_port)?,
                check_address: address_of(member, spec.check_port.unwrap_or(spec.member_port))?,
                is_remote_backup: spec.sites.nearest_first && other_sites.contains(&member.host),
                sends_proxy_header: false,
            })
        };
        let service_members = members.iter().filter(|member| member.service == *id);
        let mut members: Vec<BackendServer> = service_members.filter_map(server).collect();
        members.sort_unstable();
        Self {
            listens_on_ipv6: true,
            lan_only: (!spec.is_public()).then(|| lan.clone()),
            is_http: spec.is_http(),
            check_path: spec.check_path.clone(),
            primary_path: spec.primary_path.clone(),
            is_sticky: spec.sticky,
            certificate: spec.certificate.clone(),
            members,
            scales_to_zero: spec.scale.members_min == 0,
            ..Self::new(*id, &spec.name, spec.port)
        }
    }

    /// Builds the backend of an ingress port. Every host of the pool is a server; only those that serve the
    /// port pass the health check.
    pub fn for_ingress_port((port, hosts): (u16, Vec<(Uuid, Ipv4Addr)>)) -> Self {
        let server = |&(host, address): &(Uuid, Ipv4Addr), port| {
            BackendServer::new(host, SocketAddr::from((address, port)))
        };
        let mut members: Vec<_> = hosts.iter().map(|host| server(host, port)).collect();

        // A gateway does not know what is behind a port. Only hosts that have the pool's names there open the other one.
        if port == HTTPS_PORT {
            for member in &mut members {
                member.is_remote_backup = true;
            }
            members.extend(hosts.iter().map(|host| BackendServer {
                id: Uuid::from_u128(!host.0.as_u128()),
                sends_proxy_header: true,
                ..server(host, GATEWAY_PROXY_PORT)
            }));
        }

        Self {
            members,
            ..Self::new(Uuid::from_u128(port.into()), "the ingress gateway", Some(port))
        }
    }
}
