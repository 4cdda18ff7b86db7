//! Configuration and membership of a pool (cluster).

use std::net::{IpAddr, Ipv4Addr};

pub use planner::ha::STORE_HOSTS_MIN;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    ChangedObject, Field, FieldVersions, IngressGateway, MergedByField, PoolToken, Timestamp,
    WitnessContainer,
};

/// Highest host number in a pool. The number is an octet of the addresses that the host assigns.
pub const HOST_NUMBER_MAX: u32 = 254;
/// Maximum number of member entries per pool. Hosts that have left are listed until their place is needed.
pub const POOL_MEMBERS_MAX: usize = 1000;
/// Maximum length of a pool, host or site name, in characters.
pub const POOL_TEXT_CHARS_MAX: usize = 100;
/// Maximum number of hosts in the cluster store (etcd). More would only slow down consensus.
pub const STORE_HOSTS_MAX: usize = 7;
/// Maximum length of each of a member's address lists.
pub const MEMBER_ADDRESSES_MAX: usize = 32;
/// Maximum length of an etcd certificate, in characters.
pub const CERTIFICATE_CHARS_MAX: usize = 4000;

/// Configuration of a pool (cluster). Every host stores a complete copy, so a client can read it from any
/// host.
///
/// No copy is authoritative. Differing copies are [merged](Self::merged), with the same result on every host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PoolIdentity)]
pub struct ClusterConfig {
    /// Pool ID, which never changes.
    pub id: Uuid,
    /// Incremented on every change to the name or subnets. Members have their own generations.
    pub generation: u32,
    /// Display name.
    pub name: String,
    /// IPv4 subnet of the pool's instances, such as `10.77.0.0/16`. Host 3 assigns the addresses that start
    /// with `10.77.3`.
    pub ipv4: String,
    /// IPv6 prefix of the pool's instances, such as `fd4c:91aa:7b20::/48`.
    pub ipv6: String,
    /// Hosts, sorted by ID. Hosts that have left stay in the list, so that a merge does not add them again.
    pub members: Vec<PoolMember>,
    /// Configuration of the cluster store (etcd). Absent if the pool never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub store: Option<ClusterStoreConfig>,
    /// Ingress gateways, sorted by host ID. Disabled gateways stay in the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<IngressGateway>>", optional)]
    #[schema(required = false)]
    pub doors: Vec<IngressGateway>,
    /// Automation settings. Absent if they were never set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upkeep: Option<PoolAutomation>,
    /// API tokens. Revoked tokens stay in the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<PoolToken>>", optional)]
    #[schema(required = false)]
    pub tokens: Vec<PoolToken>,
}

/// Automatic rebalancing, power saving and virtual IP of a pool. The agents apply these settings even if the
/// UI is closed.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PoolUpkeep)]
pub struct PoolAutomation {
    /// Incremented on every change.
    pub generation: u32,
    /// Whether running instances are migrated automatically to balance the load.
    pub balance: bool,
    /// Whether unneeded hosts are suspended, and woken on demand.
    #[serde(default)]
    pub save_power: bool,
    /// Virtual IP, which one of the available hosts holds at any time. Services and open port forwards are
    /// reachable at this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub address: Option<Ipv4Addr>,
    /// Whether HA fails over after 10 seconds instead of 22. A stall of 5 seconds then stops a host's protected instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub fast_failover: bool,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for PoolAutomation {
    type Settings = Self;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            Field::REST,
            Field::at("/balance"),
            Field::at("/save_power"),
            Field::at("/address"),
            Field::at("/fast_failover"),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        Self {
            generation: 0,
            field_versions: None,
            ..*self
        }
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        *self = Self {
            generation: self.generation,
            field_versions: self.field_versions.take(),
            ..settings
        };
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::PoolSetting, "automation".to_owned())
    }

    fn whole_version(&self) -> i64 {
        self.generation.into()
    }

    fn raise_version(&mut self) {
        self.generation = self.generation.saturating_add(1);
    }

    fn rank(&self) -> impl Ord {
        self
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

/// Status of the pool's virtual IP on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HostPoolAddress)]
pub struct VirtualIpStatus {
    /// Whether this host currently holds the virtual IP.
    pub is_here: bool,
    /// Why this host cannot hold the virtual IP. Absent if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// Body of `PUT /v1/upkeep`. Absent fields are left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = SetUpkeep)]
pub struct SetPoolAutomation {
    /// Whether running instances are migrated automatically to balance the load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub balance: Option<bool>,
    /// Whether unneeded hosts are suspended, and woken on demand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub save_power: Option<bool>,
    /// Whether HA fails over after 10 seconds instead of 22.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub fast_failover: Option<bool>,
    /// Virtual IPv4 address of the pool. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
}

/// Membership of the cluster store (etcd). The store holds the state that needs consensus, such as which host
/// may run an HA-protected instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PoolStore)]
pub struct ClusterStoreConfig {
    /// Incremented on every change. The higher generation wins a merge.
    pub generation: u32,
    /// IDs of the member hosts, and of the witness container if it is a member. Empty if the cluster store has been disabled.
    pub machines: Vec<Uuid>,
    /// Generation in which the etcd cluster was created. It stays the same when members are replaced.
    /// Defaults to `generation`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub since: Option<u32>,
    /// IDs of the members that joined as replacements after the etcd cluster was created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub joined: Vec<Uuid>,
    /// The witness container. It stays while the cluster store is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub witness: Option<Box<WitnessContainer>>,
}

impl ClusterStoreConfig {
    /// Returns the generation in which the etcd cluster was created.
    pub fn initial_generation(&self) -> u32 {
        self.since.unwrap_or(self.generation)
    }
}

/// A host's entry in the cluster configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolMember {
    /// Host ID, as in [`HostInfo`](super::HostInfo).
    pub machine: Uuid,
    /// Incremented on every change to this entry.
    pub generation: u32,
    /// Whether the host has left the pool.
    #[serde(default)]
    pub left: bool,
    /// Host number, 1 to 254, unique within the pool.
    pub number: u32,
    /// The host's display name when it joined.
    pub name: String,
    /// The host's location, such as `office` or `cellar`. Absent if not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub site: Option<String>,
    /// SSH destination used by the desktop app that added the host. Absent for that app's own computer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub address: Option<String>,
    /// When the host joined. If two hosts claim the same number, the one that joined later is renumbered.
    pub joined_at: Timestamp,
    /// IP addresses that the host reports for itself. The pool's instances cannot reach them.
    #[serde(default)]
    #[ts(as = "Vec<String>")]
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<IpAddr>,
    /// Keys and endpoints for the cluster network. Absent if the host has not joined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub link: Option<PeerConfig>,
    /// Present while the host is suspended by a plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub asleep: Option<HostSuspension>,
    /// When another host took this one's place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub replaced_at: Option<Timestamp>,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

/// What people edit of a [`PoolMember`]. The rest is state, of which the later copy counts.
#[doc(hidden)]
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberSettings {
    site: Option<String>,
}

impl MergedByField for PoolMember {
    type Settings = MemberSettings;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[Field::REST, Field::at("/site")];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        MemberSettings {
            site: self.site.clone(),
        }
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        self.site = settings.site;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::Host, self.name.clone())
    }

    fn whole_version(&self) -> i64 {
        self.generation.into()
    }

    fn raise_version(&mut self) {
        self.generation = self.generation.saturating_add(1);
    }

    fn rank(&self) -> impl Ord {
        // `left` outranks `generation`, so a removed host can return only by joining again, not by updating its own entry.
        (self.joined_at, self.left, self.generation, self)
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }
}

/// Wake-on-LAN state of a host that a plan has suspended.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = MemberAsleep)]
pub struct HostSuspension {
    /// When the host was suspended.
    pub since: Timestamp,
    /// MAC addresses for Wake-on-LAN.
    pub wakes_on: Vec<String>,
    /// Whether a wake-up was requested. Hosts on the same network send magic packets until the host wakes.
    #[serde(default)]
    pub called: bool,
}

/// The public keys and endpoints that peers need to connect to a host on the cluster network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = MemberLink)]
pub struct PeerConfig {
    /// WireGuard public key, Base64-encoded.
    pub key: String,
    /// SHA-256 fingerprint of the agent's certificate, in hex.
    pub certificate: String,
    /// WireGuard UDP port. Inside the cluster network, the agent listens on the TCP port with the same
    /// number.
    pub port: u16,
    /// Host names or IP addresses at which the host is reachable, in addition to its own addresses.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// The host's etcd certificate, as Base64-encoded DER. Older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub store_certificate: Option<String>,
}

/// Summary of the pool that a host belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PoolPlace)]
pub struct PoolMembership {
    /// Pool ID.
    pub id: Uuid,
    /// Pool name.
    pub name: String,
    /// Fingerprint of the host's cluster configuration. Hosts with equal revisions have identical
    /// configurations.
    pub revision: String,
    /// The host's number in the pool.
    pub number: u32,
    /// The host's location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub site: Option<String>,
    /// The pool's enabled ingress gateways.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<IngressGateway>>", optional)]
    #[schema(required = false)]
    pub doors: Vec<IngressGateway>,
    /// The pool's automation settings. Absent if they were never set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub upkeep: Option<PoolAutomation>,
    /// IDs of the hosts that plans have suspended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<Uuid>>", optional)]
    #[schema(required = false)]
    pub asleep: Vec<Uuid>,
    /// ID of the pool's witness container, once it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub witness_container: Option<Uuid>,
}

/// Body of `PUT /v1/pool`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinPool {
    /// Cluster configuration, which must list the host as a member. If the host is already in this pool, it
    /// is merged with the host's copy.
    pub pool: ClusterConfig,
}
