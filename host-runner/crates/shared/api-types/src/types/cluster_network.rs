//! The cluster network (a WireGuard mesh between hosts) and the state that peers gossip over it.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::instance::is_zero;
use super::{ClusterConfig, Service, Timestamp};

/// Body of `PUT /v1/link`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LinkHost)]
pub struct JoinClusterNetwork {
    /// Additional host names or IP addresses at which peers can reach the host, such as the public address of
    /// a rented host.
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// Status of the cluster network on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HostLinks)]
pub struct ClusterNetworkStatus {
    /// The host's address on the cluster network.
    #[ts(as = "String")]
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// WireGuard UDP port.
    pub port: u16,
    /// The other hosts on the cluster network.
    pub machines: Vec<ClusterPeer>,
    /// Why the cluster network is down. Absent if it is up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// Another host on the cluster network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = LinkedMachine)]
pub struct ClusterPeer {
    /// Host ID.
    pub machine: Uuid,
    /// Display name.
    pub name: String,
    /// State of the connection to the peer.
    pub state: PeerState,
    /// The links to the peer, best first. Empty unless there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PeerLink>>", optional)]
    #[schema(required = false)]
    pub links: Vec<PeerLink>,
}

/// A subnet in which a host and its peer both have a wired interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct PeerLink {
    /// This host's interface, such as `eno1`.
    pub interface: String,
    /// The peer's address in the subnet.
    #[ts(as = "String")]
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// The speed of the slower end, in Mbit/s. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub mbit_per_s: Option<u32>,
    /// Whether the peer answers pings on the link. `connecting` until it first does.
    pub state: PeerState,
    /// Whether the link carries the traffic between the two hosts.
    pub is_active: bool,
}

/// An IPv4 address on one of a host's wired interfaces.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct WiredAddress {
    /// Name of the interface.
    pub interface: String,
    /// The address.
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// Prefix length of its subnet.
    pub prefix_len: u8,
    /// The interface's speed in Mbit/s, or zero if unknown.
    pub mbit_per_s: u32,
}

/// Reachability of a peer on the cluster network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// The peer is reachable.
    Up,
    /// Not connected yet; each of the peer's addresses is being tried.
    Connecting,
    /// The peer is unreachable: it stopped responding or was never found.
    Silent,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The state that a host publishes to its peers, so that their instances can reach its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Neighbours)]
pub struct PeerAnnouncement {
    /// ID of the publishing host.
    pub machine: Uuid,
    /// The host's copy of the cluster configuration.
    pub pool: ClusterConfig,
    /// The host's instances that have an address.
    pub instances: Vec<RemoteInstance>,
    /// The host's copy of the pool's services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
    /// The CPU models that the host can run with hardware virtualization, and its `cpu_features`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub cpu_models: Vec<String>,
    /// IDs of the isolated networks that the host's guests are attached to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub isolated_networks: Vec<String>,
    /// The addresses of the storage servers that the host uses, from which every host keeps its guests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>, required = false)]
    pub storage_servers: Vec<std::net::IpAddr>,
    /// The host's wired addresses, among which each peer finds its links to the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub wired_addresses: Vec<WiredAddress>,
    /// The host's copy of the pool's address reservations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<AddressReservation>>,
    /// Opaque value that changes whenever any other field does.
    pub revision: String,
}

/// Reserves an address on the pool network for an instance. Of two entries for one instance, the one with the
/// higher `epoch` wins, and then the one with the higher `version`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct AddressReservation {
    /// Instance ID.
    pub instance: Uuid,
    /// Distinguishes the instance from another one that was created with the same ID.
    pub created_at: Timestamp,
    /// The instance's ownership epoch.
    pub epoch: u32,
    /// Higher than that of every entry that its author knew.
    pub version: u64,
    /// ID of the host that owns the instance, and releases the address.
    pub host: Uuid,
    /// The IPv4 address. Absent once it is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub address: Option<Ipv4Addr>,
    /// Instance name. Empty once the address is released.
    pub name: String,
}

/// An instance, as published to other hosts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = Neighbour)]
pub struct RemoteInstance {
    /// When the instance was created. If two instances share a name, it resolves to the older one.
    pub created_at: Timestamp,
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// The instance's group, whose other members may reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// IPv4 address on the pool network.
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// IPv6 address on the pool network, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "ipv6")]
    pub ipv6: Option<Ipv6Addr>,
    /// Ownership epoch. If two hosts have the instance, the higher epoch wins.
    #[serde(default)]
    pub moves: u32,
    /// ID of the service that the instance is a member of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Uuid>,
    /// The service revision that the instance was created from.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub revision: u32,
    /// Ports on the pool's virtual IP that are forwarded to the instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub ports: Vec<VirtualIpPort>,
}

/// A TCP port forward from the pool's virtual IP to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = PoolPort)]
pub struct VirtualIpPort {
    /// Port on the virtual IP.
    pub pool: u16,
    /// Guest port.
    pub guest: u16,
    /// Whether clients on the Internet are admitted too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub public: bool,
}

/// Query parameters of `GET /v1/neighbours`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PeerAnnouncementQuery {
    /// The revision that the caller already has. If set, the request long-polls for a few seconds until the
    /// revision changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<String>,
}

/// A host's clock, which its peers compare with their own. Response of `GET /v1/clock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReading {
    /// The time that the clock shows.
    pub now: Timestamp,
    /// Whether the host trusts it, which it does not for a while after a jump.
    pub is_steady: bool,
}

/// A host's answer in a round of gossip. Response of `GET /v1/gossip/{digest}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipDigests {
    /// The host's clock.
    pub clock: ClockReading,
    /// The digest of each gossiped store, by name. Absent if all of them equal the caller's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stores: Option<BTreeMap<String, String>>,
}

/// Tells a peer whether to fetch a host's announcement. Response of `GET /v1/neighbours/digests/{known}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncementDigest {
    /// The revision of the host's announcement.
    pub revision: String,
    /// Changes with the host's quota charges.
    pub charges: String,
}

/// The deletions that a host's gossiped stores no longer list. Response of `GET /v1/tombstones`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TombstoneSet {
    /// Opaque value that is equal on hosts with equal sets.
    pub revision: String,
    /// The version at which each entry was deleted, by its key. Empty if the caller already has this revision.
    pub deleted: BTreeMap<Uuid, u64>,
}
