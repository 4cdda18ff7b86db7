//! Cluster network: a full WireGuard mesh between the hosts of a pool, so that instances can reach each other
//! on any host.
//!
//! The hosts' public keys are part of the cluster configuration, which the desktop app delivers to each host
//! over SSH. Once two hosts are peers, their agents exchange the rest directly: their instances, with names
//! and groups, and which hosts have left the pool.
//!
//! ```text
//! STATE/link.json              this host's private keys; exists while it is joined
//! STATE/door.json              keys and configuration of an ingress gateway (not a pool member)
//! STATE/standing.json          the peers that refuse this host as removed
//! RUNTIME/neighbours.json      cached remote instances, needed after a restart until peers respond
//! pond-link                    the WireGuard interface
//! ```

mod announcements;
mod endpoint_discovery;
mod error;
mod firewall_gossip;
pub mod gossip;
mod ingress;
mod isolated_networks;
mod keys;
mod lan;
mod lan_networks;
mod link_choice;
mod links;
mod overruled;
mod peer_api;
mod peers;
mod record_gossip;
mod register_gossip;
mod removed_hosts;
mod same_lan;
mod standing;
mod tls;
mod tombstone_gossip;
mod virtual_ip_ports;
mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::Client;
use api::{
    ClusterConfig, ClusterNetworkStatus, ClusterPeer, IngressPort, IngressPortStatus, MEMBER_ADDRESSES_MAX,
    NetworkMode, OwnershipClaim, POOL_DOMAIN_ID, POOL_TEXT_CHARS_MAX, PeerConfig, PeerState, PoolMember,
    RemoteInstance,
};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use wireguard_uapi::get;

pub use self::error::ClusterNetworkError;
pub use self::keys::{EtcdCredentials, fingerprint};
pub use self::peer_api::{PeerIdentity, PeerRouters};
pub use self::standing::{PoolStanding, RemovedFromPool};
pub use self::tls::{PinnedCertificates, client_config_from_der, server_config_from_der};

use self::announcements::Announcements;
use self::endpoint_discovery::{EndpointDiscovery, endpoint_candidates, order_endpoints};
use self::gossip::Gossip;
use self::isolated_networks::PeerNetworks;
use self::keys::{MeshKeys, WireGuardKey, decode_key};
use self::links::{Links, Tunnel};
use self::peer_api::{PeerConnector, serve_peers};
use self::removed_hosts::{RemovedHost, removed_hosts};
use self::standing::StandingTracker;
use self::wireguard::{PeerChange, WireGuardPeer};
use crate::cluster::group_firewalls::GroupFirewalls;
use crate::cluster::instance_register::InstanceRegister;
use crate::cluster::names::{GATEWAY_PROXY_PORT, HTTPS_PORT, NameRouterState, PoolDomain};
use crate::cluster::records::RecordStore;
use crate::cluster::service_registry::ServiceRegistry;
use crate::host::{HostInfoCache, LocalAddress, local_addresses};
use crate::network::{
    ClusterTopology, HOST_PREFIX_LEN6, HostSubnet, IngressRoute, IngressTarget, MeshInterface,
    POOL_PREFIX_LEN6, PoolNetwork, has_ipv6, network_address6,
};
use crate::state::events::EventLog;
use crate::state::registry::InstanceRegistry;
use crate::sys::fs::FileError;
use crate::sys::paths::AgentPaths;
use crate::sys::periodic::{BackgroundTask, Periodic};
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const RECONCILE_INTERVAL: Duration = Duration::from_secs(3);
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// This host's membership in the cluster network.
#[derive(Debug)]
pub struct ClusterNetwork {
    state_dir: PathBuf,
    announced_file: StateFile<BTreeMap<Uuid, Vec<RemoteInstance>>>,
    host_info: Arc<HostInfoCache>,
    registry: Arc<InstanceRegistry>,
    events: Arc<EventLog>,
    network: Arc<PoolNetwork>,
    services: Arc<ServiceRegistry>,
    /// This host's copy of the groups' firewall rules.
    pub group_firewalls: GroupFirewalls,
    pub records: RecordStore,
    /// Exists once this host has fetched a peer's records since its boot.
    fetch_marker: PathBuf,
    pub instance_register: InstanceRegister,
    /// Whether pool networking is enabled. Without it, instances have no addresses for peers to reach.
    is_enabled: bool,
    /// The instances that each peer last announced.
    announced: Mutex<BTreeMap<Uuid, Vec<RemoteInstance>>>,
    peer_networks: PeerNetworks,
    links: Links,
    standing: StandingTracker,
    /// API clients for the peers' agents.
    clients: Mutex<BTreeMap<Uuid, Client>>,
    /// Status of this host's ports, if it is an ingress gateway.
    ingress_ports: Mutex<BTreeMap<u16, IngressPortStatus>>,
    /// What the load balancer last reported of the published names.
    name_router: Mutex<NameRouterState>,
    announcements: Announcements,
    pub gossip: Gossip,
    /// Triggers reconciliation ahead of the next interval.
    wake: Notify,
}

impl ClusterNetwork {
    /// Loads the cached remote instances and the groups' firewall rules. Does not change the host's network.
    pub fn new(
        paths: &AgentPaths,
        host_info: &Arc<HostInfoCache>,
        registry: &Arc<InstanceRegistry>,
        events: &Arc<EventLog>,
        network: &Arc<PoolNetwork>,
        services: &Arc<ServiceRegistry>,
    ) -> Result<Self, FileError> {
        let announced_file = paths.runtime_dir.join("neighbours.json");
        let announced_file =
            StateFile::declare(announced_file, 1, OnCorruption::Discard, BackupClass::Derived);
        let announced: BTreeMap<Uuid, Vec<RemoteInstance>> = announced_file.load_or_log().unwrap_or_default();
        if let Ok(pool) = host_info.cluster_config()
            && network.addresses().awaits_peers(&pool, host_info.current().id)
        {
            // After an upgrade, this cache is the only record of the addresses on hosts that are off.
            for (peer, instances) in &announced {
                network.addresses().update_for_peer(&pool, *peer, instances);
            }
        }
        let cluster_network = Self {
            state_dir: paths.state_dir.clone(),
            fetch_marker: paths.runtime_dir.join("records-fetched"),
            announced_file,
            host_info: Arc::clone(host_info),
            registry: Arc::clone(registry),
            events: Arc::clone(events),
            network: Arc::clone(network),
            services: Arc::clone(services),
            instance_register: InstanceRegister::open(&paths.state_dir, host_info.tombstones()),
            records: RecordStore::open(&paths.state_dir, host_info.tombstones(), host_info.current().id),
            group_firewalls: GroupFirewalls::open(&paths.state_dir, network, host_info.tombstones())?,
            is_enabled: false,
            announced: Mutex::new(announced),
            peer_networks: PeerNetworks::load(&paths.runtime_dir),
            links: Links::default(),
            standing: StandingTracker::open(&paths.state_dir, host_info.current().id),
            clients: Mutex::default(),
            ingress_ports: Mutex::default(),
            name_router: Mutex::default(),
            announcements: Announcements::default(),
            gossip: Gossip::default(),
            wake: Notify::new(),
        };

        // Before any instance starts.
        cluster_network.assign_lan_networks();
        Ok(cluster_network)
    }

    /// Sets whether pool networking is enabled. The cluster network depends on it.
    #[must_use]
    pub fn with_pool_networking(self, is_enabled: bool) -> Self {
        Self { is_enabled, ..self }
    }

    /// Joins this host to the cluster network. `hostnames` are names or addresses at which peers can reach it
    /// in addition to its interface addresses.
    ///
    /// # Errors
    /// Fails without changing anything if the host lacks a prerequisite.
    pub async fn join(&self, hostnames: Vec<String>) -> Result<ClusterConfig, ClusterNetworkError> {
        let hostnames = self.check_prerequisites(hostnames).await?;
        let pool = self.host_info.cluster_config()?.id;
        let keys = match MeshKeys::load(&self.state_dir) {
            Ok(Some(keys)) if keys.pool() == pool => keys,
            // Replace keys that are missing, corrupt or from another pool.
            _ => MeshKeys::generate(self.host_info.current().id, pool)?,
        };
        keys.with_hostnames(hostnames).save(&self.state_dir)?;
        let pool = self.publish_local_member()?;
        self.wake.notify_one();
        Ok(pool)
    }

    /// Checks that this host can join the cluster network. Returns the `hostnames` that it would publish.
    pub async fn check_prerequisites(
        &self,
        hostnames: Vec<String>,
    ) -> Result<Vec<String>, ClusterNetworkError> {
        if self.host_info.current().network != NetworkMode::Pool {
            return Err(ClusterNetworkError::NoPoolNetworking);
        }
        if self.host_info.current().door.is_some() {
            return Err(ClusterNetworkError::IsIngressGateway);
        }
        let hostnames = validate_hostnames(hostnames)?;
        // Creating the interface is the only reliable test for WireGuard support.
        wireguard::create().await?;
        Ok(hostnames)
    }

    /// Leaves the cluster network and deletes this host's keys.
    pub async fn leave(&self) -> Result<ClusterConfig, ClusterNetworkError> {
        let local_host = self.host_info.current().id;
        let is_peer = |member: &PoolMember| member.machine != local_host && member.link.is_some();
        let has_peers = self.host_info.cluster_config()?.active_members().any(is_peer);
        MeshKeys::remove(&self.state_dir)?;
        wireguard::remove().await?;
        if has_peers {
            self.services.clear()?;
        }
        let pool = self.publish_local_member()?;
        self.wake.notify_one();
        Ok(pool)
    }

    /// Records this host's current addresses and public keys in the cluster configuration.
    fn publish_local_member(&self) -> Result<ClusterConfig, ClusterNetworkError> {
        let addresses = local_addresses();
        let peer_config = MeshKeys::load(&self.state_dir)?.map(|keys| keys.peer_config());
        let pool = self.host_info.update_own_member(|member| {
            member.addresses = addresses.iter().map(|local| local.address).collect();
            member.link = peer_config;
        })?;
        Ok(pool)
    }

    /// Returns the cached information about this host.
    pub fn host_info(&self) -> &Arc<HostInfoCache> {
        &self.host_info
    }

    /// Returns whether the other hosts still count this one as a member.
    pub fn standing(&self) -> PoolStanding {
        match self.host_info.cluster_config() {
            Ok(pool) => self.standing.standing(&pool, Instant::now()),
            Err(_) => PoolStanding::Pending,
        }
    }

    /// Returns this host's instance network.
    pub fn network(&self) -> &Arc<PoolNetwork> {
        &self.network
    }

    /// Returns this host's etcd credentials, or `None` if it has not joined.
    pub fn etcd_credentials(&self) -> Option<EtcdCredentials> {
        MeshKeys::load(&self.state_dir).ok()??.into_etcd_credentials()
    }

    fn announced(&self) -> MutexGuard<'_, BTreeMap<Uuid, Vec<RemoteInstance>>> {
        self.announced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<Uuid, Client>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ingress_ports(&self) -> MutexGuard<'_, BTreeMap<u16, IngressPortStatus>> {
        self.ingress_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the addresses that the pool's instances keep, wherever they are.
    pub fn address_reservations(&self) -> Vec<api::AddressReservation> {
        self.network.addresses().list()
    }

    pub fn name_router_state(&self) -> NameRouterState {
        self.name_router
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub fn set_name_router_state(&self, state: NameRouterState) {
        *self.name_router.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }

    /// Resolves the ports of the pool's ingress gateways to their targets.
    fn ingress_routes(&self, pool: &ClusterConfig, domain: Option<&PoolDomain>) -> Vec<IngressRoute> {
        let services = self.services.list();
        let mut routes = Vec::new();

        for entry in pool.enabled_gateways() {
            let Some(gateway) = pool.gateway_address(entry.number) else {
                continue;
            };
            let mut add = |port, target| {
                routes.push(IngressRoute {
                    gateway,
                    port,
                    target,
                });
            };

            for &IngressPort {
                port,
                leads_to,
                guest,
            } in &entry.ports
            {
                let service = services
                    .iter()
                    .find(|service| service.id == leads_to && !service.ended);
                match (
                    domain.filter(|_| leads_to == POOL_DOMAIN_ID),
                    service.and_then(|service| service.spec.port),
                ) {
                    (Some(domain), _) => {
                        add(port, IngressTarget::Service(domain.settings.port));
                        if port == HTTPS_PORT {
                            add(GATEWAY_PROXY_PORT, IngressTarget::Service(GATEWAY_PROXY_PORT));
                        }
                    }
                    (None, Some(service_port)) => add(port, IngressTarget::Service(service_port)),
                    (None, None) => add(port, IngressTarget::Instance(leads_to, guest)),
                }
            }
        }
        routes
    }

    /// Returns a client for another host's agent, or `None` if that host is not a peer.
    pub fn client(&self, host: Uuid) -> Option<Client> {
        self.clients().get(&host).cloned()
    }

    /// Returns a client that accepts only the certificate in `member`, however the cluster configuration changes.
    pub fn pinned_client(&self, member: &PoolMember) -> Option<Client> {
        let keys = MeshKeys::load(&self.state_dir).ok()??;
        let (peer_config, _, subnet) = parse_peer(&self.host_info.cluster_config().ok()?, member)?;
        let pinned = PinnedCertificates::new(BTreeSet::from([peer_config.certificate.clone()]));
        Some(Client::new(Arc::new(PeerConnector {
            address: (subnet.mesh_address(), peer_config.port).into(),
            tls: tls::client_config(&keys, pinned).ok()?,
        })))
    }

    /// Returns the ID of the calling host, or `None` if it has just left the pool.
    pub fn caller_host(&self, caller: &PeerIdentity) -> Option<Uuid> {
        let pool = self.host_info.cluster_config().ok()?;
        let is_caller = |member: &&PoolMember| {
            let peer_config = member.link.as_ref();
            peer_config.is_some_and(|peer_config| peer_config.certificate == caller.0)
        };
        pool.active_members().find(is_caller).map(|member| member.machine)
    }

    /// Returns the highest migration count that any peer announces for an instance.
    pub fn max_migration_count(&self, instance: Uuid) -> Option<u32> {
        let announced = self.announced();
        let all = announced
            .values()
            .flatten()
            .filter(|remote| remote.id == instance);
        all.map(|remote| remote.moves).max()
    }

    /// Returns the ownership claims implied by the instances that peers announce.
    pub fn ownership_claims(&self) -> Vec<OwnershipClaim> {
        let announced = self.announced();
        let claims = announced.iter().flat_map(|(host, instances)| {
            instances.iter().map(|remote| OwnershipClaim {
                instance: remote.id,
                created_at: remote.created_at,
                epoch: remote.moves,
                host: *host,
            })
        });
        claims.collect()
    }

    /// Returns the instances on other hosts, each with its host's ID.
    pub fn remote_instances(&self) -> Vec<(Uuid, RemoteInstance)> {
        let by_host = self.remote_instances_by_host().into_iter();
        by_host
            .flat_map(|(host, instances)| instances.into_iter().map(move |remote| (host, remote)))
            .collect()
    }

    /// Groups remote instances by their current host. A migrated instance may still be announced by its
    /// previous host; the highest migration count wins.
    fn remote_instances_by_host(&self) -> BTreeMap<Uuid, Vec<RemoteInstance>> {
        let mut announced = self.announced().clone();
        let mut owners: BTreeMap<Uuid, (u32, Uuid)> = BTreeMap::new();
        for (host, instances) in &announced {
            for remote in instances {
                let owner = owners.entry(remote.id).or_default();
                *owner = (*owner).max((remote.moves, *host));
            }
        }
        for (host, instances) in &mut announced {
            instances.retain(|remote| owners.get(&remote.id) == Some(&(remote.moves, *host)));
        }
        announced
    }

    /// Brings the address reservations up to date and stores them.
    async fn reconcile_addresses(&self, pool: &ClusterConfig) {
        let (host, reservations) = (self.host_info.current().id, self.network.addresses());
        (self.registry)
            .read(|records| reservations.update(pool, host, records))
            .await;
        reservations.save().await;
        // A failed host cannot withdraw what it last announced.
        for instances in self.announced().values_mut() {
            instances.retain(|remote| !reservations.is_deleted(remote));
        }
    }

    /// Reconciles the cluster network with the cluster configuration until `cancel` fires. `routers` serve
    /// requests from other agents.
    pub fn run(self: Arc<Self>, routers: PeerRouters, cancel: CancellationToken) -> BackgroundTask {
        Box::pin(async move {
            let mut reconciler = MeshReconciler {
                cluster_network: self,
                routers,
                mesh: None,
                server: None,
                peers: BTreeMap::new(),
                gateways: BTreeMap::new(),
                ingress_backends: BTreeMap::new(),
                local_addrs: local_addresses(),
            };
            let mut schedule = Periodic::fixed_delay(RECONCILE_INTERVAL, &cancel);
            while schedule
                .next_pass_or(reconciler.cluster_network.wake.notified())
                .await
            {
                if let Some(Err(error)) = cancel.run_until_cancelled(reconciler.reconcile()).await {
                    let error = error.to_api();
                    tracing::warn!(%error, "cannot reconcile the cluster network");
                    reconciler.publish_status(Some(error.message));
                }
            }
        })
    }
}

/// Truncates the list to its maximum length and checks that each entry can be a host name or an address.
fn validate_hostnames(mut hostnames: Vec<String>) -> Result<Vec<String>, ClusterNetworkError> {
    hostnames.truncate(MEMBER_ADDRESSES_MAX);
    let is_valid = |hostname: &str| {
        let mut bytes = hostname.bytes();
        !hostname.is_empty()
            && hostname.len() <= POOL_TEXT_CHARS_MAX
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
    };
    match hostnames.iter().find(|hostname| !is_valid(hostname)) {
        Some(hostname) => Err(ClusterNetworkError::InvalidHostname {
            hostname: hostname.clone(),
        }),
        None => Ok(hostnames),
    }
}

/// The peer API server and its configuration. Runs while this host is joined.
struct PeerServer {
    keys: MeshKeys,
    mesh: MeshInterface,
    /// Certificates that may connect: those of members and of removed hosts.
    accepted: Arc<PinnedCertificates>,
    members: Arc<PinnedCertificates>,
    _server_task: AbortOnDropHandle<()>,
    _announce_task: AbortOnDropHandle<()>,
    _links_task: AbortOnDropHandle<()>,
}

/// Another host in the cluster network.
struct Peer {
    member: PoolMember,
    discovery: EndpointDiscovery,
    _poll_task: AbortOnDropHandle<()>,
}

/// Reconciles the cluster network, and holds the state that carries over between passes.
struct MeshReconciler {
    cluster_network: Arc<ClusterNetwork>,
    routers: PeerRouters,
    /// The desired configuration of the WireGuard interface.
    mesh: Option<MeshInterface>,
    server: Option<PeerServer>,
    peers: BTreeMap<Uuid, Peer>,
    /// Endpoint discovery for the pool's ingress gateways.
    gateways: BTreeMap<Uuid, EndpointDiscovery>,
    /// Liveness of the pool's hosts, if this host is an ingress gateway.
    ingress_backends: BTreeMap<Uuid, EndpointDiscovery>,
    /// This host's addresses in the previous pass.
    local_addrs: Vec<LocalAddress>,
}

impl MeshReconciler {
    async fn reconcile(&mut self) -> Result<(), ClusterNetworkError> {
        if let Some(ingress) = self.load_ingress()? {
            let result = self.reconcile_ingress(&ingress).await;
            if let Err(error) = &result {
                self.publish_ingress_error(&ingress, error.to_api().message);
            }
            return result;
        }
        let host_info = self.cluster_network.host_info.current();
        let pool = self.cluster_network.publish_local_member()?;
        (self.cluster_network.network).retain_peer_storage_servers(|host| pool.member(host).is_some());
        let local_addrs = local_addresses();
        let host_addresses = remote_host_addresses(&pool, host_info.id, &local_addrs);
        let domain = PoolDomain::read(&self.cluster_network.records);
        let topology = ClusterTopology {
            published_ports: domain.iter().flat_map(PoolDomain::instance_ports).collect(),
            host_prefixes6: ipv6_prefixes(&host_addresses),
            host_addresses: host_addresses.iter().copied().filter_map(as_ipv4).collect(),
            lan: self.cluster_network.lan(),
            ..ClusterTopology::default()
        };
        let keys =
            MeshKeys::load(&self.cluster_network.state_dir)?.filter(|_| self.cluster_network.is_enabled);
        let (Some(keys), Some(subnet)) = (keys, HostSubnet::for_host(&pool, host_info.id)) else {
            return self.tear_down(topology).await;
        };
        if keys.pool() != pool.id {
            // The keys belong to another pool; joining this pool's cluster network was never requested.
            MeshKeys::remove(&self.cluster_network.state_dir)?;
            self.cluster_network.services.clear()?;
            return self.tear_down(topology).await;
        }
        let mesh = MeshInterface {
            address: subnet.mesh_address(),
            ipv6: subnet.ipv6(subnet.mesh_address()).filter(|_| has_ipv6()),
            port: keys.port(),
        };
        if !keys.has_etcd_credentials_for(mesh.address) {
            // The next pass publishes the new certificate.
            keys.clone()
                .with_etcd_credentials(host_info.id, mesh.address)?
                .save(&self.cluster_network.state_dir)?;
            self.cluster_network.wake.notify_one();
        }
        // Ignore the etcd credentials, so that a new certificate does not reconnect every peer.
        let keys = keys.without_etcd_credentials();
        let peers: Vec<&PoolMember> = (pool.active_members())
            .filter(|member| member.machine != host_info.id && member.link.is_some())
            .collect();
        (self.cluster_network.announced())
            .retain(|host_id, _| peers.iter().any(|member| member.machine == *host_id));
        self.cluster_network.reconcile_addresses(&pool).await;
        let remote_instances = self.cluster_network.remote_instances_by_host();
        let removed = removed_hosts(&pool, host_info.id);
        self.mesh = Some(mesh);
        // Load the firewall before the interface can receive traffic.
        let topology = ClusterTopology {
            mesh: Some(mesh),
            remote_instances: remote_instances.values().flatten().cloned().collect(),
            removed_hosts: removed.iter().map(|host| host.address).collect(),
            ingress_routes: self.cluster_network.ingress_routes(&pool, domain.as_ref()),
            virtual_ip: pool.upkeep.as_ref().and_then(|settings| settings.address),
            isolated_networks: self.cluster_network.peer_networks.hosts_by_network(&pool),
            ..topology
        };
        (self.cluster_network)
            .assign_virtual_ip_ports(topology.virtual_ip.is_some(), &topology.remote_instances)
            .await;
        self.cluster_network.network.set_topology(topology).await?;
        wireguard::create().await?;
        wireguard::assign_addresses(mesh).await?;
        self.ensure_server(&keys, mesh, &peers, &removed).await?;
        self.sync_peers(&pool, &keys, (&peers, &removed), &local_addrs, &remote_instances)
            .await?;
        self.cluster_network
            .links
            .update(&local_addrs, self.tunnels(&pool));
        self.publish_status(match self.cluster_network.standing() {
            PoolStanding::Removed(removal) => Some(removal.to_string()),
            _ => None,
        });
        Ok(())
    }

    /// Removes the interface and all peer state.
    async fn tear_down(&mut self, topology: ClusterTopology) -> Result<(), ClusterNetworkError> {
        self.mesh = None;
        self.server = None;
        self.peers.clear();
        self.gateways.clear();
        self.cluster_network.clients().clear();
        self.cluster_network.announced().clear();
        self.cluster_network.network.addresses().set_problems(Vec::new());
        self.cluster_network.assign_virtual_ip_ports(false, &[]).await;
        wireguard::remove().await?;
        self.cluster_network.network.set_topology(topology).await?;
        self.cluster_network.host_info.set_cluster_network_status(None);
        Ok(())
    }

    /// Starts the peer API server, or updates the certificates that it accepts.
    async fn ensure_server(
        &mut self,
        keys: &MeshKeys,
        mesh: MeshInterface,
        peers: &[&PoolMember],
        removed: &[RemovedHost],
    ) -> Result<(), ClusterNetworkError> {
        let certificates = peers.iter().filter_map(|member| member.link.as_ref());
        let member_certificates: BTreeSet<String> = certificates
            .map(|peer_config| peer_config.certificate.clone())
            .collect();
        let mut certificates = member_certificates.clone();
        certificates.extend(removed.iter().map(|host| host.certificate.clone()));
        if let Some(server) = &self.server
            && server.keys == *keys
            && server.mesh == mesh
        {
            server.members.set(member_certificates);
            server.accepted.set(certificates);
            return Ok(());
        }
        // The keys or the address changed, so every peer must be reconnected.
        self.server = None;
        self.peers.clear();
        let (accepted, members) = (
            PinnedCertificates::new(certificates),
            PinnedCertificates::new(member_certificates),
        );
        let tls = tls::server_config(keys, Arc::clone(&accepted))?;
        let listener = TcpListener::bind((mesh.address, mesh.port)).await;
        let listener = listener.map_err(|error| ClusterNetworkError::PortInUse {
            port: mesh.port,
            reason: error.to_string(),
        })?;
        let cluster_network = Arc::clone(&self.cluster_network);
        let announce = async move { cluster_network.run_announcer().await };
        let cluster_network = Arc::clone(&self.cluster_network);
        let monitor_links = async move { cluster_network.links.monitor(mesh.address).await };
        let server_task = tokio::spawn(serve_peers(
            listener,
            tls,
            self.routers.clone(),
            Arc::clone(&members),
        ));
        self.server = Some(PeerServer {
            keys: keys.clone(),
            mesh,
            accepted,
            members,
            _server_task: AbortOnDropHandle::new(server_task),
            _announce_task: AbortOnDropHandle::new(tokio::spawn(announce)),
            _links_task: AbortOnDropHandle::new(tokio::spawn(monitor_links)),
        });
        Ok(())
    }

    /// Updates WireGuard's peers: adds new hosts, tries other endpoints for unreachable ones, and removes
    /// those that left.
    async fn sync_peers(
        &mut self,
        pool: &ClusterConfig,
        keys: &MeshKeys,
        (peers, removed): (&[&PoolMember], &[RemovedHost]),
        local_addrs: &[LocalAddress],
        remote_instances: &BTreeMap<Uuid, Vec<RemoteInstance>>,
    ) -> Result<(), ClusterNetworkError> {
        let current = wireguard::read().await?;
        if current.private_key != Some(keys.wireguard_key()) || current.listen_port != keys.port() {
            wireguard::set_identity(keys.wireguard_key(), keys.port()).await?;
        }
        let now = Instant::now();
        let current: BTreeMap<WireGuardKey, &get::Peer> = (current.peers.iter())
            .map(|peer| (peer.public_key, peer))
            .collect();
        let mut stale_keys: BTreeSet<WireGuardKey> = current.keys().copied().collect();
        let mut changes = Vec::new();
        let mut attempts = Vec::new();
        let previous_addrs = std::mem::replace(&mut self.local_addrs, local_addrs.to_vec());
        self.peers
            .retain(|host_id, _| peers.iter().any(|member| member.machine == *host_id));
        (self.cluster_network.clients()).retain(|host_id, _| self.peers.contains_key(host_id));
        for member in peers {
            let Some((peer_config, key, subnet)) = parse_peer(pool, member) else {
                continue;
            };
            stale_keys.remove(&key);
            let is_known = (self.peers.get(&member.machine)).is_some_and(|existing| {
                existing.member.link == member.link && existing.member.number == member.number
            });
            if !is_known {
                let poll_task =
                    self.spawn_poller(keys, member.machine, peer_config, subnet.mesh_address())?;
                let peer = Peer {
                    member: PoolMember::clone(member),
                    discovery: EndpointDiscovery::new(now),
                    _poll_task: poll_task,
                };
                self.peers.insert(member.machine, peer);
            }
            let Some(peer) = self.peers.get_mut(&member.machine) else {
                continue;
            };
            peer.member.addresses.clone_from(&member.addresses);
            let instances = remote_instances
                .get(&member.machine)
                .map_or(&[][..], Vec::as_slice);
            let allowed_ips = peer_allowed_ips(subnet, instances);
            let attempt = match current.get(&key) {
                // After an agent restart, the peers that the previous agent configured are still in place.
                Some(current) => {
                    if !has_allowed_ips(current, &allowed_ips) {
                        // The peer's instances changed. Update its allowed IPs without resetting the session,
                        // which etcd depends on after a failover.
                        let allowed_ips = allowed_ips.clone();
                        changes.push(PeerChange::Set(WireGuardPeer {
                            key,
                            endpoint: None,
                            allowed_ips,
                        }));
                    }
                    // A tunnel with several links moves when it loses one. A search would reset its session.
                    let can_move = !self.cluster_network.links.status(member.machine).is_empty();
                    let before = if can_move { local_addrs } else { &previous_addrs };
                    peer.discovery.observe(current, (before, local_addrs), now);
                    peer.discovery.next_attempt(now)
                }
                None => Some(0),
            };
            if let Some(attempt) = attempt {
                attempts.push(EndpointAttempt {
                    key,
                    allowed_ips,
                    addresses: &member.addresses,
                    port: peer_config.port,
                    hostnames: &peer_config.hosts,
                    number: attempt,
                });
            }
        }
        for host in removed {
            stale_keys.remove(&host.key);
            let peer = host.peer();
            if !current
                .get(&host.key)
                .is_some_and(|current| has_allowed_ips(current, &peer.allowed_ips))
            {
                // Recreate the peer to clear its endpoint: this host responds to it but never initiates.
                changes.extend([PeerChange::Remove(host.key), PeerChange::Set(peer)]);
            }
        }
        attempts.extend(self.ingress_attempts(pool, &current, &mut stale_keys, now));
        let attempts = attempts.into_iter().map(|attempt| attempt.resolve(local_addrs));
        for resolved in futures::future::join_all(attempts).await {
            // Recreate the peer: WireGuard rejects a peer whose clock went backwards since its last
            // handshake.
            changes.extend([PeerChange::Remove(resolved.key), PeerChange::Set(resolved)]);
        }
        changes.extend(stale_keys.into_iter().map(PeerChange::Remove));
        if changes.is_empty() {
            return Ok(());
        }
        wireguard::apply_changes(changes).await
    }

    /// Returns the endpoint attempts that are due for ingress gateways, and removes the gateways' keys from
    /// `stale_keys`.
    fn ingress_attempts<'a>(
        &mut self,
        pool: &'a ClusterConfig,
        current: &BTreeMap<WireGuardKey, &get::Peer>,
        stale_keys: &mut BTreeSet<WireGuardKey>,
        now: Instant,
    ) -> Vec<EndpointAttempt<'a>> {
        let mut attempts = Vec::new();
        self.gateways
            .retain(|host, _| pool.enabled_gateways().any(|gateway| gateway.machine == *host));
        for gateway in pool.enabled_gateways() {
            let (Some(key), Some(address)) = (decode_key(&gateway.key), pool.gateway_address(gateway.number))
            else {
                continue;
            };
            stale_keys.remove(&key);
            let allowed_ips = vec![(address.into(), 32)];
            let discovery = self
                .gateways
                .entry(gateway.machine)
                .or_insert_with(|| EndpointDiscovery::new(now));
            let attempt = match current.get(&key) {
                Some(current) if has_allowed_ips(current, &allowed_ips) => {
                    discovery.record_rx_bytes(current.rx_bytes, now);
                    discovery.next_attempt(now)
                }
                _ => Some(0),
            };
            attempts.extend(attempt.map(|number| EndpointAttempt {
                key,
                allowed_ips,
                addresses: &[],
                port: gateway.port,
                hostnames: &gateway.hosts,
                number,
            }));
        }
        attempts
    }

    /// Registers a client for a peer and spawns the task that polls its announcements.
    fn spawn_poller(
        &self,
        keys: &MeshKeys,
        host: Uuid,
        peer_config: &PeerConfig,
        address: Ipv4Addr,
    ) -> Result<AbortOnDropHandle<()>, ClusterNetworkError> {
        let connector = PeerConnector {
            address: (address, peer_config.port).into(),
            tls: tls::client_config(
                keys,
                PinnedCertificates::new(BTreeSet::from([peer_config.certificate.clone()])),
            )?,
        };
        (self.cluster_network.clients()).insert(host, Client::new(Arc::new(connector.clone())));
        let cluster_network = Arc::clone(&self.cluster_network);
        let polling = async move { cluster_network.follow_announcements(host, connector).await };
        Ok(AbortOnDropHandle::new(tokio::spawn(polling)))
    }

    /// Returns the tunnels to the peers that are up.
    fn tunnels(&self, pool: &ClusterConfig) -> BTreeMap<Uuid, Tunnel> {
        let now = Instant::now();
        let up = (self.peers.values()).filter(|peer| peer.discovery.state(now) == PeerState::Up);
        let tunnels = up.filter_map(|peer| {
            let (peer_config, key, subnet) = parse_peer(pool, &peer.member)?;
            let tunnel = Tunnel {
                key,
                port: peer_config.port,
                address: subnet.mesh_address(),
            };
            Some((peer.member.machine, tunnel))
        });
        tunnels.collect()
    }

    /// Publishes the cluster network status in the host information.
    fn publish_status(&self, error_message: Option<String>) {
        let now = Instant::now();
        let hosts = self.peers.values().map(|peer| ClusterPeer {
            machine: peer.member.machine,
            name: peer.member.name.clone(),
            state: peer.discovery.state(now),
            links: self.cluster_network.links.status(peer.member.machine),
        });
        self.cluster_network
            .host_info
            .set_cluster_network_status(self.mesh.map(|mesh| ClusterNetworkStatus {
                address: mesh.address,
                port: mesh.port,
                machines: hosts.collect(),
                trouble: error_message,
            }));
    }
}

/// Returns a member's peer configuration, WireGuard key and subnet, or `None` if any of them is invalid.
fn parse_peer<'a>(
    pool: &ClusterConfig,
    member: &'a PoolMember,
) -> Option<(&'a PeerConfig, WireGuardKey, HostSubnet)> {
    let peer_config = member.link.as_ref()?;
    Some((
        peer_config,
        decode_key(&peer_config.key)?,
        HostSubnet::for_host(pool, member.machine)?,
    ))
}

/// Returns whether a WireGuard peer's allowed IPs are exactly `allowed_ips`.
fn has_allowed_ips(peer: &get::Peer, allowed_ips: &[(IpAddr, u8)]) -> bool {
    let current = peer.allowed_ips.iter();
    let current: BTreeSet<_> = current
        .map(|network| (network.ipaddr, network.cidr_mask))
        .collect();
    current == allowed_ips.iter().copied().collect()
}

/// Returns the addresses of the pool's other hosts, except those that this host also has.
fn remote_host_addresses(pool: &ClusterConfig, host: Uuid, local: &[LocalAddress]) -> BTreeSet<IpAddr> {
    let others = pool.active_members().filter(|member| member.machine != host);
    let addresses = others.flat_map(|member| member.addresses.iter().copied());
    addresses
        .filter(|address| !local.iter().any(|local| local.address == *address))
        .collect()
}

fn as_ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// Returns the /64 prefixes of the IPv6 addresses among `addresses`.
fn ipv6_prefixes(addresses: &BTreeSet<IpAddr>) -> BTreeSet<Ipv6Addr> {
    let prefixes = addresses.iter().filter_map(|address| match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(address) => Some(network_address6(*address, POOL_PREFIX_LEN6)),
    });
    prefixes.collect()
}

/// Returns a peer's allowed IPs: its subnet, its own address, and the instances that migrated to it.
fn peer_allowed_ips(subnet: HostSubnet, remote_instances: &[RemoteInstance]) -> Vec<(IpAddr, u8)> {
    let (network_address, host_address) = (subnet.network_address(), subnet.mesh_address());
    let mut allowed_ips = vec![(network_address.into(), 24), (host_address.into(), 32)];
    if let (Some(network_address), Some(host_address)) =
        (subnet.ipv6(network_address), subnet.ipv6(host_address))
    {
        allowed_ips.extend([
            (network_address.into(), HOST_PREFIX_LEN6),
            (host_address.into(), 128),
        ]);
    }
    for migrated in remote_instances
        .iter()
        .filter(|remote| !subnet.contains(remote.address))
    {
        allowed_ips.push((migrated.address.into(), 32));
        allowed_ips.extend(migrated.ipv6.map(|ipv6| (ipv6.into(), 128)));
    }
    allowed_ips
}

/// One attempt to find a working endpoint for a peer.
struct EndpointAttempt<'a> {
    key: WireGuardKey,
    allowed_ips: Vec<(IpAddr, u8)>,
    /// The peer's interface addresses, which are tried before its host names.
    addresses: &'a [IpAddr],
    port: u16,
    hostnames: &'a [String],
    /// The attempt's sequence number, which selects the candidate.
    number: usize,
}

impl EndpointAttempt<'_> {
    async fn resolve(self, local_addrs: &[LocalAddress]) -> WireGuardPeer {
        WireGuardPeer {
            key: self.key,
            endpoint: self.endpoint(local_addrs).await,
            allowed_ips: self.allowed_ips,
        }
    }

    /// Returns the candidate for this attempt. The most likely come first: the peer's interface addresses
    /// and the LAN, then its configured host names.
    async fn endpoint(&self, local_addrs: &[LocalAddress]) -> Option<SocketAddr> {
        let candidates = endpoint_candidates(self.addresses, self.port, local_addrs);
        let index = self.number % (candidates.len() + self.hostnames.len()).max(1);
        if let Some(endpoint) = candidates.get(index) {
            return Some(*endpoint);
        }
        let hostname = self.hostnames.get(index - candidates.len())?;
        let lookup = tokio::net::lookup_host((hostname.as_str(), self.port));
        let resolved = tokio::time::timeout(DNS_LOOKUP_TIMEOUT, lookup)
            .await
            .ok()?
            .ok()?;
        order_endpoints(resolved.collect(), local_addrs).first().copied()
    }
}
