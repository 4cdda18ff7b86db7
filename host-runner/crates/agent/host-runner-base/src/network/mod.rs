//! Instance networking on this host: addresses, tap devices, the nftables firewall, and DHCP and DNS through
//! dnsmasq.
//!
//! Each instance has a stable address in the pool network. The network is routed, not bridged: each guest's
//! tap device is its gateway, with the same IP and MAC address on every tap of every host. All guest traffic
//! therefore passes the host's firewall under the name of its tap, no guest can impersonate another, and a
//! guest's cached gateway entry stays valid after a migration.
//!
//! ```text
//! pond77-1-3                    the tap device of 10.77.1.3
//! table inet millpond           the firewall, including NAT for port forwards
//! tables millpond_rules         the instances' and groups' own firewall rules
//! STATE/addresses.json          which instance holds each address, on any host
//! RUNTIME/network/leases        static DHCP assignments for dnsmasq
//!                given         dnsmasq's lease database
//!                names         DNS records for instances
//!                dnsmasq.pid   dnsmasq's process ID
//!                enabled-*     which IP forwarding switches Millpond turned on
//! ```
//!
//! A guest's other NICs are switched instead: see [`SwitchPort`].
//!
//! The cluster network connects the hosts and supplies the [`ClusterTopology`].
//!
//! All of this exists only while guests need it and, like them, outlives the agent.

mod address;
mod address_reservations;
mod address_table;
pub mod command;
mod conflicts;
mod conntrack;
mod dnsmasq;
mod filter;
mod firewall;
mod firewall_isolation;
#[cfg(test)]
mod firewall_tests;
mod firewall_verdicts;
mod foreign_firewalls;
mod forwarding;
pub mod host_config;
mod host_firewall;
mod instance_firewall;
mod interface_setup;
mod interfaces;
mod isolated;
mod isolated_id;
mod lan;
mod lan_topology;
mod port_reservations;
mod private_dnsmasq;
mod remote_peers;
mod routing_rules;
mod ruleset_generation;
mod sealed;
mod server_names;
mod storage_access;
#[cfg(test)]
mod storage_access_tests;
mod storage_servers;
mod switch_port;
mod tap;
mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{ClusterConfig, GroupFirewall, PortForward, Timestamp, VirtualIpPort};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use self::address::{
    HOST_PREFIX_LEN6, HostSubnet, INTERFACE_PREFIX, InstanceAddress, MESH_INTERFACE, POOL_PREFIX_LEN6,
    network_address6, pool_network, shared_source_networks,
};
pub use self::conflicts::NetworkStatus;
pub use self::dnsmasq::DNS_PORT;
pub use self::filter::PROBE_MARK;
pub use self::host_firewall::allow_guest_traffic;
pub use self::interface_setup::set_up_interfaces;
pub use self::interfaces::{is_container_interface, is_unplugged, wired_speed};
pub use self::isolated_id::IsolatedNetworkId;
pub use self::port_reservations::PortReservation;
pub use self::remote_peers::{ClusterTopology, IngressRoute, IngressTarget, MeshInterface};
pub use self::switch_port::{SwitchPort, SwitchedNetwork};
pub use self::tap::{has_ipv6, is_wireless};
pub use self::uplink::list_uplinks;

use self::address::has_conflicting_route;
use self::address_reservations::AddressReservations;
use self::filter::{PacketFilter, Policies};
use self::forwarding::IpFamily;
use self::interfaces::HostInterface;
use self::port_reservations::PortReservationTable;
use self::storage_access::StorageAccess;
use self::storage_servers::StorageServers;
use crate::state::db::InstanceRecord;
use crate::state::mac_address::MacAddress;
use crate::state::port_forwards::{PortForwards, Transport};
use crate::state::registry::{InstanceRecords, InstanceRegistry};
use crate::storage::pools::StoragePools;
use crate::sys::fs::FileError;
use crate::sys::periodic::Periodic;

/// TCP port on which etcd serves clients in the cluster network.
pub const ETCD_CLIENT_PORT: u16 = 7775;
/// TCP port on which etcd members connect to each other.
pub const ETCD_PEER_PORT: u16 = 7776;

/// The only guest port that the firewall opens to all hosts. They probe it to learn whether a guest is running.
pub const GUEST_PROBE_PORT: u16 = 22;

/// UDP ports that the host needs as soon as a guest runs: DHCP, DHCPv6, DNS and VXLAN.
pub const RESERVED_UDP_PORTS: [u16; 5] = [67, 547, dnsmasq::DHCP_PORT, DNS_PORT, isolated::VXLAN_PORT];

/// Interval between checks for stopped guests and for a missing firewall.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(3);
/// One pass in this many also checks everything else that other programs may have changed.
const PASSES_PER_FULL_CHECK: u32 = 5;
/// The kernel's IPv4 routing table.
const ROUTE_TABLE_PATH: &str = "/proc/net/route";

/// Guests' MTU, which leaves space for WireGuard's headers and authentication tag between hosts.
pub const MTU: u32 = 1420;

/// Returns the MTU of the network that a port is on.
pub fn port_mtu(port: &SwitchPort) -> u32 {
    match &port.network {
        SwitchedNetwork::Isolated(_) => isolated::MTU,
        SwitchedNetwork::Lan { uplink, .. } => uplink::mtu(uplink.as_deref()),
    }
}

/// An instance's network interface in the pool network.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each flag controls different rules")]
struct Nic {
    instance: Uuid,
    created_at: Timestamp,
    /// The instance's name.
    name: String,
    /// The instance's isolation group: it can reach no instance outside it.
    group: Option<String>,
    address: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
    mac: MacAddress,
    /// Whether a guest may be attached to the tap device.
    is_up: bool,
    /// Whether another host owns the instance, so that a guest still running here must be disconnected.
    is_fenced: bool,
    /// Whether the guest is still migrating to this host. Until it arrives, its packets are routed to the
    /// source.
    is_incoming: bool,
    /// The instance's TCP port forwards on this host.
    forwards: Vec<PortForward>,
    udp_forwards: Vec<PortForward>,
    /// The guest ports whose forwards admit clients outside the LAN.
    public_ports: BTreeSet<(Transport, u16)>,
    /// The virtual IP ports that are forwarded to the instance.
    virtual_ip_ports: Vec<VirtualIpPort>,
    /// Whether a NIC on a LAN gives the guest its default route.
    has_lan_route: bool,
    /// Whether a fixed address names the guest's DNS servers.
    has_own_dns: bool,
    /// Whether the instance is a service member, whose forwarded ports other hosts must reach.
    is_service_member: bool,
}

impl Nic {
    fn all_forwards(&self) -> std::vec::IntoIter<(Transport, PortForward)> {
        let (tcp, udp) = (self.forwards.clone(), self.udp_forwards.clone());
        PortForwards { tcp, udp }.forwards()
    }

    fn is_public(&self, transport: Transport, forward: PortForward) -> bool {
        self.public_ports.contains(&(transport, forward.guest))
    }

    fn from_record(record: &InstanceRecord) -> Option<Self> {
        let launch = record.launch.as_ref()?;
        let is_fenced = is_owned_elsewhere(record);
        let is_up = launch.has_port && !launch.ended && !is_fenced;

        // What the spec no longer allows is closed at once, before the reconciler has updated the launch.
        let forwards = |transport: Transport| -> Vec<PortForward> {
            let is_allowed = |port: &PortForward| {
                let mut requests = transport.requests(&record.spec).iter();
                requests.any(|request| request.guest == port.guest && (request.open || !port.open))
            };
            let assigned = launch.forwards(transport).iter().copied();
            assigned.filter(|port| is_up && is_allowed(port)).collect()
        };

        // The DHCP server of a LAN is taken to name a router.
        let fixed_addresses = || record.spec.lans().map(|lan| lan.fixed_address.as_ref());
        let has_lan_route = fixed_addresses().any(|fixed| fixed.is_none_or(|fixed| fixed.gateway.is_some()));
        let has_own_dns = fixed_addresses().flatten().any(|fixed| !fixed.dns.is_empty());

        Some(Self {
            instance: record.id,
            created_at: record.created_at,
            name: record.spec.name.clone(),
            group: record.spec.placement.group.clone(),
            address: launch.address?,
            ipv6: launch.ipv6,
            mac: *record.macs.first()?,
            is_up,
            is_fenced: is_fenced && launch.has_port && !launch.ended,
            is_incoming: record.is_incoming(),
            forwards: forwards(Transport::Tcp),
            udp_forwards: forwards(Transport::Udp),
            public_ports: public_ports(record),
            virtual_ip_ports: if is_fenced {
                Vec::new()
            } else {
                launch.pool_ports(&record.spec)
            },
            has_lan_route,
            has_own_dns,
            is_service_member: record.spec.placement.service.is_some(),
        })
    }
}

fn public_ports(record: &InstanceRecord) -> BTreeSet<(Transport, u16)> {
    let of_transport = |transport: Transport| {
        let public = transport.requests(&record.spec).iter().filter(|port| port.public);
        public.map(move |port| (transport, port.guest))
    };
    Transport::ALL.into_iter().flat_map(of_transport).collect()
}

/// Why the instance network cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A program cannot be started.
    #[error("cannot run {program}")]
    Spawn {
        /// The program.
        program: &'static str,
        /// The operating system's error.
        #[source]
        err: std::io::Error,
    },
    /// A program failed or produced invalid output.
    #[error("{program} failed: {message}")]
    CommandFailed {
        /// The program.
        program: &'static str,
        /// The program's error message.
        message: String,
    },
    /// Instances cannot be attached to the host's LAN.
    #[error("cannot attach instances to this host's LAN: {reason}")]
    LanUnavailable {
        /// Why the uplink is unsuitable.
        reason: String,
    },
    /// The devices of an isolated network cannot be set up.
    #[error("cannot set up an isolated network: {reason}")]
    IsolatedNetworkUnavailable {
        /// The error of the step that failed.
        reason: String,
    },
    /// Two different isolated networks have the same VXLAN network identifier.
    #[error(
        "the ID of the isolated network of NIC {number} collides with another on this host; rename the network"
    )]
    IsolatedNetworkCollision {
        /// The NIC's position, counting from 1.
        number: usize,
    },
    /// The firewall rules of an instance or its group cannot be loaded.
    #[error("cannot load the firewall rules: {reason}")]
    RulesNotLoaded {
        /// The error of `nft`.
        reason: String,
    },
    /// Every tap number is in use.
    #[error("too many guests on this host have NICs outside the pool network")]
    TooManyGuests,
    /// A program took too long.
    #[error("{program} timed out after {} s", command::COMMAND_TIMEOUT.as_secs())]
    TimedOut {
        /// The program.
        program: &'static str,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Why an instance gets no address in the pool network.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The pool assigns this host no subnet.
    #[error("this host has no address range in the pool network {network}")]
    NoSubnet {
        /// The pool network.
        network: String,
    },
    /// The host has another route for the pool network.
    #[error("another route on this host overlaps the pool network {network}")]
    RouteConflict {
        /// The pool network.
        network: String,
    },
    /// Every address is in use.
    #[error("all of this host's addresses in the pool network are in use")]
    Exhausted,
}

impl AddressError {
    /// Returns what the administrator can do about the error.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NoSubnet { .. } => "add the host to the pool again",
            Self::RouteConflict { .. } => "remove or narrow that route (see `ip route`)",
            Self::Exhausted => "delete an instance, or use another host",
        }
    }
}

/// Manages the instance network on this host. All changes go through this type.
#[derive(Debug)]
pub struct PoolNetwork {
    dir: PathBuf,
    registry: Arc<InstanceRegistry>,
    /// Addresses allocated to starting instances, which the instance database may not have yet.
    allocated: Mutex<BTreeMap<Uuid, Ipv4Addr>>,
    addresses: AddressReservations,
    /// Tap numbers allocated to starting instances, likewise.
    tap_numbers: Mutex<BTreeMap<Uuid, u16>>,
    reservations: Mutex<PortReservationTable>,
    /// Host interfaces that the administrator exempted from isolation.
    allowed_interfaces: BTreeSet<String>,
    service_ports: Mutex<Option<BTreeSet<u16>>>,
    /// The groups that have firewall rules, by name.
    group_firewalls: Mutex<BTreeMap<String, GroupFirewall>>,
    filter: PacketFilter,
    storage_servers: StorageServers,
    /// The UDP port forwards that the kernel's connection tracking is known to agree with.
    udp_routes: Mutex<BTreeSet<UdpRoute>>,
    /// `None` until the cluster network has reported it. Until then the previous agent's firewall stays in
    /// place.
    topology: Mutex<Option<ClusterTopology>>,
    /// The plan that was last applied, or `None` if unknown. The lock serializes changes, each of which runs
    /// several programs.
    applied: tokio::sync::Mutex<Option<NetworkPlan>>,
    /// Triggers reconciliation ahead of the next interval.
    wake: Notify,
    /// Signals that a guest was attached to an isolated network.
    joined_isolated_network: Notify,
}

/// A UDP port forward: its host port, whether it is open and whether public, and its target.
type UdpRoute = (u16, bool, bool, Ipv4Addr, u16);

/// The desired state of the host's network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NetworkPlan {
    nics: Vec<Nic>,
    /// The running guests' NICs outside the pool network.
    ports: Vec<SwitchPort>,
    /// The isolated networks of `ports`.
    switches: Vec<isolated::Switch>,
    /// The servers on those of them that belong to a rehearsal.
    sealed_servers: Vec<sealed::SealedServer>,
    interfaces: Vec<HostInterface>,
    /// The families that the host forwards only because Millpond needs it.
    owned_forwarding: BTreeSet<IpFamily>,
    /// The ports on which the load balancer serves services; `None` until it has reported them.
    service_ports: Option<BTreeSet<u16>>,
    topology: ClusterTopology,
    policies: Policies,
    storage: StorageAccess,
}

impl NetworkPlan {
    fn active_nics(&self) -> impl Iterator<Item = &Nic> {
        self.nics.iter().filter(|nic| nic.is_up)
    }

    fn has_guests(&self) -> bool {
        self.active_nics().next().is_some()
    }

    /// Returns the IP families that the host must forward.
    fn forwarded_families(&self) -> &'static [IpFamily] {
        if self.active_nics().any(|nic| nic.ipv6.is_some()) {
            &[IpFamily::V4, IpFamily::V6]
        } else if self.has_guests() || self.topology.virtual_ip.is_some() {
            &[IpFamily::V4]
        } else {
            &[]
        }
    }

    /// Returns the pool networks in use on this host, as address and prefix length.
    fn networks(&self) -> BTreeSet<(IpAddr, u8)> {
        let guests = self.active_nics().map(|nic| (nic.address, nic.ipv6));
        let mut networks = BTreeSet::new();
        for (ipv4, ipv6) in guests.chain(self.topology.mesh.map(|mesh| (mesh.address, mesh.ipv6))) {
            networks.insert((pool_network(ipv4).into(), 16));
            networks
                .extend(ipv6.map(|ipv6| (network_address6(ipv6, POOL_PREFIX_LEN6).into(), POOL_PREFIX_LEN6)));
        }
        networks
    }

    /// Returns whether any traffic can arrive from the pool network or from an isolated network.
    fn needs_firewall(&self) -> bool {
        self.has_guests() || !self.switches.is_empty() || self.topology.mesh.is_some()
    }
}

impl PoolNetwork {
    /// Creates the manager without changing the host's network.
    pub fn new(runtime_dir: &Path, registry: &Arc<InstanceRegistry>) -> Self {
        Self {
            dir: runtime_dir.join("network"),
            registry: Arc::clone(registry),
            allocated: Mutex::default(),
            addresses: AddressReservations::default(),
            tap_numbers: Mutex::default(),
            reservations: Mutex::default(),
            allowed_interfaces: BTreeSet::new(),
            service_ports: Mutex::default(),
            group_firewalls: Mutex::default(),
            filter: PacketFilter::default(),
            storage_servers: StorageServers::default(),
            udp_routes: Mutex::default(),
            topology: Mutex::default(),
            applied: tokio::sync::Mutex::default(),
            wake: Notify::new(),
            joined_isolated_network: Notify::new(),
        }
    }

    /// Exempts these host interfaces from isolation.
    #[must_use]
    pub fn with_allowed_interfaces(mut self, interfaces: &[String]) -> Self {
        self.allowed_interfaces.extend(interfaces.iter().cloned());
        self
    }

    /// Keeps the pool's address reservations in `state_dir`.
    #[must_use]
    pub fn with_stored_addresses(self, state_dir: &Path) -> Self {
        Self {
            addresses: AddressReservations::open(state_dir),
            ..self
        }
    }

    /// Keeps guests from the servers of these storage pools, and remembers those of the other hosts in `state_dir`.
    #[must_use]
    pub fn with_storage_pools(self, pools: &Arc<StoragePools>, state_dir: &Path) -> Self {
        Self {
            storage_servers: StorageServers::open(pools, state_dir),
            ..self
        }
    }

    pub fn addresses(&self) -> &AddressReservations {
        &self.addresses
    }

    fn allocated(&self) -> MutexGuard<'_, BTreeMap<Uuid, Ipv4Addr>> {
        self.allocated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tap_numbers(&self) -> MutexGuard<'_, BTreeMap<Uuid, u16>> {
        self.tap_numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn topology(&self) -> MutexGuard<'_, Option<ClusterTopology>> {
        self.topology.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn service_ports(&self) -> MutexGuard<'_, Option<BTreeSet<u16>>> {
        self.service_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the load balancer's `ports` to guests. Pass only ports that it has bound: guests reach whatever
    /// listens on them.
    pub fn set_service_ports(&self, ports: BTreeSet<u16>) {
        let mut current = self.service_ports();
        if current.as_ref() != Some(&ports) {
            *current = Some(ports);
            self.request_reconcile();
        }
    }

    /// Stores the cluster topology and updates the firewall to match. Must succeed before the WireGuard
    /// interface is configured.
    pub async fn set_topology(&self, topology: ClusterTopology) -> Result<(), NetworkError> {
        *self.topology() = Some(topology);
        self.apply_changes().await
    }

    /// Brings the network up to date without waiting for the next pass. Does nothing until the topology is
    /// known, which it never is if this agent does not manage the network.
    pub async fn apply_changes(&self) -> Result<(), NetworkError> {
        if self.topology().is_none() {
            return Ok(());
        }
        let mut applied = self.applied.lock().await;
        let plan = self.build_plan().await;
        if applied.as_ref() == Some(&plan) {
            return Ok(());
        }
        self.apply(&mut applied, plan).await.map(log_port_failures)
    }

    /// Allocates an instance's address: its previous one if possible, otherwise the first free one in this
    /// host's subnet.
    ///
    /// # Errors
    /// Fails if the host has no subnet, the subnet is exhausted, or another route overlaps it.
    pub async fn allocate_address(
        &self,
        record: &InstanceRecord,
        pool: &ClusterConfig,
        host: Uuid,
    ) -> Result<InstanceAddress, AddressError> {
        let network = pool.ipv4.clone();
        let Some(subnet) = HostSubnet::for_host(pool, host) else {
            return Err(AddressError::NoSubnet { network });
        };
        if has_route_conflict(subnet.network_address()) {
            return Err(AddressError::RouteConflict { network });
        }
        // An instance that came from another host keeps its address from that host's subnet.
        let has_migrated = record.intent.epoch > 0 || record.intent.incoming_migration.is_some();
        let previous = record.address().filter(|address| {
            subnet.contains(*address) || (has_migrated && subnet.is_instance_address(*address))
        });
        if previous.is_none() {
            self.addresses.wait_for_peers(pool, host).await;
        }
        // Read the records before the reservations: an instance that leaves is handed over, then removed.
        let in_use = self
            .registry
            .read(|records| other_instance_addresses(record.id, records));
        let in_use = in_use.await;
        let has_ipv6 = has_ipv6() && !dnsmasq::is_dhcpv6_port_in_use() && conflicts::allows_ipv6().await;
        let mut allocated = self.allocated();
        if let Some(replaced) = record.intent.reinstalled_from {
            allocated.remove(&replaced.id);
        }
        let is_free = |address: &Ipv4Addr| {
            let mut allocation = allocated.iter();
            !in_use.contains(address)
                && !allocation.any(|(id, allocation)| *id != record.id && allocation == address)
                && !tap::has_guest(*address)
        };
        let address = self.addresses.choose(pool, host, (record, previous), is_free);
        let address = address.ok_or(AddressError::Exhausted)?;
        allocated.insert(record.id, address);
        let ipv6 = subnet.ipv6(address).filter(|_| has_ipv6);
        Ok(InstanceAddress { ipv4: address, ipv6 })
    }

    /// Allocates the number that names the devices of a starting guest's [`SwitchPort`]s.
    ///
    /// # Errors
    /// Fails if every number is in use.
    pub async fn allocate_tap_number(&self, instance: Uuid) -> Result<u16, NetworkError> {
        let recorded = self.registry.read(|records| {
            let launches = records.values().filter_map(|record| record.launch.as_ref());
            let running = launches.filter(|launch| !launch.ended);
            running.filter_map(|launch| launch.tap_number).collect()
        });
        let mut in_use: BTreeSet<u16> = recorded.await;
        let mut allocated = self.tap_numbers();
        allocated.remove(&instance);
        in_use.extend(allocated.values());
        let number = switch_port::free_tap_number(&in_use, &tap::list_interfaces());
        let number = number.ok_or(NetworkError::TooManyGuests)?;
        allocated.insert(instance, number);
        Ok(number)
    }

    /// Creates the tap devices for a guest that is about to start, and updates the firewall and DNS. The
    /// instance database must already hold its launch. `is_multiqueue` has an entry for each NIC.
    ///
    /// # Errors
    /// Fails if a required program is missing or reports an error, or if a NIC cannot be connected.
    pub async fn attach(&self, instance: Uuid, is_multiqueue: &[bool]) -> Result<(), NetworkError> {
        let is_multiqueue = |index: usize| is_multiqueue.get(index) == Some(&true);
        let mut applied = self.applied.lock().await;
        *applied = None;
        let Some(record) = self.registry.get(instance).await else {
            return Ok(());
        };
        if let Some(nic) = Nic::from_record(&record).filter(|nic| nic.is_up) {
            let address = InstanceAddress {
                ipv4: nic.address,
                ipv6: nic.ipv6,
            };
            tap::create(address, is_multiqueue(0)).await?;
            if !nic.is_incoming {
                tap::connect(address, nic.mac).await?;
            }
            dnsmasq::remove_stale_leases(&self.dir, &nic).await;
        }
        for port in SwitchPort::of_running_guest(&record) {
            match port.isolated_network() {
                Some(network) => {
                    let ports = self.switch_ports().await;
                    let mut others = ports.iter().filter_map(SwitchPort::isolated_network);
                    if others.any(|other| other.collides_with(network)) {
                        let number = port.index + 1;
                        return Err(NetworkError::IsolatedNetworkCollision { number });
                    }
                    self.joined_isolated_network.notify_one();
                }
                None => lan::clear_observed_addresses(port.mac).await?,
            }
            port.create_tap(is_multiqueue(port.index)).await?;
        }
        let plan = self.build_plan().await;
        let failures = self.apply(&mut applied, plan).await?;
        first_failure_of(instance, failures)
    }

    /// Directs traffic to a guest that has just migrated to this host.
    ///
    /// # Errors
    /// Fails if `ip` is missing or reports an error, or if a NIC cannot be connected.
    pub async fn connect(&self, instance: Uuid) -> Result<(), NetworkError> {
        let Some(record) = self.registry.get(instance).await else {
            return Ok(());
        };
        if let Some(nic) = Nic::from_record(&record).filter(|nic| nic.is_up) {
            let address = InstanceAddress {
                ipv4: nic.address,
                ipv6: nic.ipv6,
            };
            tap::connect(address, nic.mac).await?;
        }
        if SwitchPort::of_running_guest(&record).is_empty() {
            return Ok(());
        }
        // The guest is paused meanwhile, so leave everything else to the next pass.
        let mut applied = self.applied.lock().await;
        *applied = None;
        let ports = self.switch_ports().await;
        let topology = self.topology().clone().unwrap_or_default();
        let mut own_switches = isolated::switches(&ports, &topology);
        own_switches.retain(|switch| switch.has_port_of(instance));
        // New peers have to wait for the firewall.
        for switch in &own_switches {
            switch.connect_ports().await?;
        }
        if record.spec.lans().next().is_none() {
            return Ok(());
        }
        let policies = self.policies().await;
        first_failure_of(
            instance,
            lan::apply(&self.dir, &ports, &self.filter, &policies).await?,
        )
    }

    /// Returns the isolated networks that guests on this host are attached to.
    pub async fn isolated_networks(&self) -> BTreeSet<IsolatedNetworkId> {
        let networks = self.registry.read(|records| {
            let ports = records.values().flat_map(SwitchPort::of_running_guest);
            ports.filter_map(|port| port.isolated_network()).collect()
        });
        networks.await
    }

    /// Waits until [`isolated_networks`](Self::isolated_networks) may have grown. Supports one waiter.
    pub async fn joined_isolated_network(&self) {
        self.joined_isolated_network.notified().await;
    }

    async fn switch_ports(&self) -> Vec<SwitchPort> {
        let ports = |records: &InstanceRecords| switch_port::existing_ports(records.values());
        self.registry.read(ports).await
    }

    /// Releases the host ports reserved for `instance`, and for any guest that stopped since the last pass,
    /// so that the instance's next guest can use them. They stay free for as long as the caller holds
    /// `records`.
    pub fn release_ports(&self, instance: Uuid, records: &InstanceRecords) {
        self.reserve_ports(records.values().filter(|record| record.id != instance));
    }

    /// Returns the UDP ports that the agent has reserved. They can appear to be in use just after their release:
    /// a child that is being spawned has a copy of the socket until its `exec`, and only a listener can be shut down.
    pub fn reserved_udp_ports(&self) -> BTreeSet<u16> {
        (self.reservations.lock().unwrap_or_else(PoisonError::into_inner)).udp_ports()
    }

    /// Reserves exactly these instances' host ports. Never uses a [`NetworkPlan`], which is seconds old by
    /// the time it is applied: by then a port may belong to the next guest.
    fn reserve_ports<'a>(&self, records: impl Iterator<Item = &'a InstanceRecord>) {
        let wanted = (records.filter_map(Nic::from_record)).flat_map(|nic| {
            let forwards = nic.all_forwards();
            forwards.map(move |(transport, port)| (nic.instance, transport, port))
        });
        (self.reservations.lock().unwrap_or_else(PoisonError::into_inner)).set(wanted);
    }

    /// Requests reconciliation without waiting for the next interval.
    pub fn request_reconcile(&self) {
        self.wake.notify_one();
    }

    /// Reconciles the network with the instance database until `cancel` fires: removes the tap devices of
    /// stopped guests, and restores whatever other programs have removed.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut schedule = Periodic::fixed_rate(RECONCILE_INTERVAL, &cancel);
        let mut passes = 0;
        while schedule.next_pass_or(self.wake.notified()).await {
            if self.topology().is_none() {
                continue;
            }
            let mut applied = self.applied.lock().await;
            let plan = self.build_plan().await;
            self.record_lan_addresses(&plan).await;
            let is_unchanged = applied.as_ref() == Some(&plan);
            passes = (passes + 1) % PASSES_PER_FULL_CHECK;
            if is_unchanged && self.filter.is_intact().await && self.is_intact(&plan, passes == 0).await {
                continue;
            }
            if is_unchanged {
                tracing::warn!("part of the instance network is missing; restoring it");
            }
            match self.apply(&mut applied, plan).await {
                Ok(failures) => log_port_failures(failures),
                Err(error) => tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot reconcile the instance network"
                ),
            }
        }
    }

    /// Records the LAN addresses that instances were observed to use.
    async fn record_lan_addresses(&self, plan: &NetworkPlan) {
        if !lan::is_in_use(&plan.ports) {
            return;
        }
        let observed = lan::observed_addresses().await;
        let mut addresses = BTreeMap::new();
        for port in &plan.ports {
            if let Some(address) = observed.get(&port.mac) {
                // Show the address of the instance's first LAN NIC that has one.
                addresses.entry(port.instance).or_insert(*address);
            }
        }
        for (instance, address) in addresses {
            let update = |record: &mut InstanceRecord| record.runtime.lan_address = Some(address);
            self.registry.record_observed(instance, update).await;
        }
    }

    async fn build_plan(&self) -> NetworkPlan {
        let (nics, instance_ids): (Vec<Nic>, BTreeSet<Uuid>) = (self.registry)
            .read(|records| {
                let nics = records.values().filter_map(Nic::from_record).collect();
                (nics, records.keys().copied().collect())
            })
            .await;
        self.allocated().retain(|id, _| instance_ids.contains(id));
        self.tap_numbers().retain(|id, _| instance_ids.contains(id));
        let (ports, policies) = (self.switch_ports().await, self.policies().await);
        let topology = self.topology().clone().unwrap_or_default();
        let sealed_servers = (self.registry)
            .read(|records| sealed::servers(&ports, records, &topology.remote_instances))
            .await;
        let mut plan = NetworkPlan {
            nics,
            sealed_servers,
            switches: isolated::switches(&ports, &topology),
            ports,
            service_ports: self.service_ports().clone(),
            topology,
            policies,
            ..NetworkPlan::default()
        };
        if plan.needs_firewall() {
            plan.storage = self.storage_access().await;
            plan.interfaces = interfaces::list_for_firewall(&self.allowed_interfaces).await;
            plan.owned_forwarding = forwarding::owned_families(&self.dir, plan.forwarded_families());
        }
        plan
    }

    /// Returns whether the firewall is still loaded and, if `full_check` is set, whether everything else is
    /// still in place.
    async fn is_intact(&self, plan: &NetworkPlan, full_check: bool) -> bool {
        if full_check && !lan::is_intact(&plan.ports).await {
            return false;
        }
        if !plan.needs_firewall() {
            return !lan::is_in_use(&plan.ports) || lan::is_table_loaded().await;
        }
        let rest_is_intact = async {
            // systemd-networkd deletes routing rules that it did not create.
            routing_rules::sync(&plan.networks()).await;
            let was_blocked = conflicts::add_docker_rules().await.unwrap_or_else(|error| {
                tracing::warn!(%error, "another firewall drops guest traffic");
                false
            });
            !was_blocked
                && plan.switches.iter().all(isolated::Switch::is_intact)
                && (plan.sealed_servers.iter()).all(|server| server.is_intact(&self.dir))
                && (plan.switches.is_empty() || isolated::is_bridge_table_loaded().await)
                && (!plan.has_guests() || dnsmasq::is_up_to_date(&self.dir, &plan.nics))
                && plan
                    .forwarded_families()
                    .iter()
                    .all(|family| family.is_forwarded())
        };
        firewall::is_loaded().await && (!full_check || rest_is_intact.await)
    }

    /// Applies `plan` to the host, and records it in `applied` on success. Returns the instances with a
    /// NIC that cannot be connected to its network.
    async fn apply(
        &self,
        applied: &mut Option<NetworkPlan>,
        plan: NetworkPlan,
    ) -> Result<PortFailures, NetworkError> {
        *applied = None;
        let fenced = plan.nics.iter().filter(|nic| nic.is_fenced);
        let fenced: Vec<Ipv4Addr> = fenced.map(|nic| nic.address).collect();
        let in_use = plan
            .active_nics()
            .map(|nic| nic.address)
            .chain(fenced.iter().copied());
        tap::remove_unused(&in_use.collect()).await?;
        tap::disconnect(&fenced).await?;
        switch_port::remove_unused(&plan.ports).await?;
        sealed::remove_unused(&self.dir, &plan.sealed_servers).await?;
        isolated::remove_unused(&plan.switches).await?;
        if !plan.needs_firewall() && !interfaces::others_may_forward(&self.allowed_interfaces) {
            forwarding::restore(&self.dir)?;
        }
        // Load the rules and the firewall first: they protect guests, and the host from guests.
        let mut failures = self.filter.apply_to_pool(&plan).await;
        if plan.needs_firewall() {
            // An exception to the isolation must not take effect without the rules that precede it.
            let without_exceptions = (!failures.is_empty()).then(|| NetworkPlan {
                policies: Policies::new(),
                ..plan.clone()
            });
            firewall::load(without_exceptions.as_ref().unwrap_or(&plan)).await?;
            conflicts::add_docker_rules().await?;
            routing_rules::sync(&plan.networks()).await;
        } else if firewall::is_loaded().await {
            routing_rules::sync(&BTreeSet::new()).await;
            conflicts::remove_docker_rules().await?;
            firewall::remove().await?;
        }
        self.forget_stale_udp_flows(&plan).await;
        failures.extend(lan::apply(&self.dir, &plan.ports, &self.filter, &plan.policies).await?);
        failures.extend(isolated::apply(&plan.switches).await);
        failures.extend(sealed::apply(&self.dir, &plan.sealed_servers).await);
        forwarding::enable(&self.dir, plan.forwarded_families())?;
        if plan.has_guests() {
            dnsmasq::ensure_running(&self.dir, &plan.nics, &plan.topology.remote_instances).await?;
        } else {
            dnsmasq::stop(&self.dir).await;
        }
        self.registry
            .read(|records| self.reserve_ports(records.values()))
            .await;
        *applied = Some(plan);
        Ok(failures)
    }

    /// Makes the clients of added, changed and removed UDP port forwards meet the current NAT rules.
    async fn forget_stale_udp_flows(&self, plan: &NetworkPlan) {
        let mut routes: BTreeSet<UdpRoute> = BTreeSet::new();
        for nic in plan.active_nics() {
            let forwards = nic.udp_forwards.iter();
            routes.extend(forwards.map(|port| {
                let is_public = nic.is_public(Transport::Udp, *port);
                (port.host, port.open, is_public, nic.address, port.guest)
            }));
        }
        let known = || self.udp_routes.lock().unwrap_or_else(PoisonError::into_inner);
        let ports: BTreeSet<u16> = known()
            .symmetric_difference(&routes)
            .map(|route| route.0)
            .collect();
        if ports.is_empty() {
            return;
        }
        let forgotten = tokio::task::spawn_blocking(move || conntrack::forget_udp_flows(&ports)).await;
        match forgotten.map_err(std::io::Error::other).and_then(|result| result) {
            Ok(()) => *known() = routes,
            Err(error) => tracing::warn!(%error, "cannot reset the flows of changed UDP port forwards"),
        }
    }
}

/// The instances with a NIC that cannot be connected to its network, each with the cause.
type PortFailures = Vec<(Uuid, NetworkError)>;

fn log_port_failures(failures: PortFailures) {
    for (instance, error) in failures {
        tracing::warn!(%instance, error = &error as &dyn std::error::Error, "cannot connect a NIC to its network");
    }
}

fn first_failure_of(instance: Uuid, failures: PortFailures) -> Result<(), NetworkError> {
    let own = failures.into_iter().find(|(failed, _)| *failed == instance);
    own.map_or(Ok(()), |(_, error)| Err(error))
}

/// Returns whether another host owns the instance, so that a guest still running here must be disconnected.
fn is_owned_elsewhere(record: &InstanceRecord) -> bool {
    let has_migrated = record
        .active_migration()
        .is_some_and(|migration| migration.is_committed);
    record.intent.superseded_by.is_some() || has_migrated
}

/// Returns the interface of the default route.
pub fn default_route_interface() -> Option<String> {
    address::default_route_interface(&std::fs::read_to_string(ROUTE_TABLE_PATH).unwrap_or_default())
}

/// Returns whether another route on this host overlaps the pool network that contains `address`.
pub fn has_route_conflict(address: Ipv4Addr) -> bool {
    has_conflicting_route(
        &std::fs::read_to_string(ROUTE_TABLE_PATH).unwrap_or_default(),
        address,
    )
}

/// Returns the address that a port forward listens on: all addresses if it is `open`, otherwise loopback.
pub fn forward_listen_address(open: bool) -> Ipv4Addr {
    if open {
        Ipv4Addr::UNSPECIFIED
    } else {
        Ipv4Addr::LOCALHOST
    }
}

/// Returns the name of the tap device for the guest with this address.
pub fn tap_name_for(address: Ipv4Addr) -> String {
    address::tap_name(address)
}

/// Returns the names of the tap devices of an instance's guest, or `None` if it has user-mode networking.
pub fn guest_tap_names(record: &InstanceRecord) -> Option<Vec<String>> {
    let launch = record.launch.as_ref()?;
    let pool_tap = launch.address.filter(|_| launch.has_port).map(tap_name_for);
    let mut names: Vec<String> = pool_tap.into_iter().collect();
    names.extend(
        SwitchPort::of_running_guest(record)
            .iter()
            .map(SwitchPort::tap_name),
    );
    (!names.is_empty()).then_some(names)
}

fn other_instance_addresses(id: Uuid, records: &InstanceRecords) -> BTreeSet<Ipv4Addr> {
    let others = records.values().filter(|other| other.id != id);
    others.filter_map(InstanceRecord::address).collect()
}
