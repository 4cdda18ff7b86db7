//! Ingress gateways, which forward public TCP ports to a pool's instances and services.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{ChangedObject, Field, FieldVersions, MergedByField, PeerState};

/// Maximum number of enabled ingress gateways per pool.
pub const INGRESS_GATEWAYS_MAX: usize = 16;
/// Maximum number of forwarded ports per ingress gateway.
pub const INGRESS_PORTS_MAX: usize = 64;

/// A host with a public address that forwards ports to the pool's instances and services. It is not a pool
/// member: the pool's hosts accept only traffic for those ports from it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = PoolDoor)]
pub struct IngressGateway {
    /// Host ID of the gateway, as in [`HostInfo`](super::HostInfo).
    pub machine: Uuid,
    /// Incremented on every change to this entry.
    pub generation: u32,
    /// Whether the gateway is disabled.
    #[serde(default)]
    pub closed: bool,
    /// Gateway number, 2 to 254. Gateway 2 of the pool 10.77.0.0/16 has the address 10.77.0.2 on the cluster
    /// network.
    pub number: u32,
    /// Display name.
    pub name: String,
    /// WireGuard public key, Base64-encoded.
    pub key: String,
    /// WireGuard UDP port.
    pub port: u16,
    /// Host names or IP addresses at which the gateway is reachable.
    pub hosts: Vec<String>,
    /// Forwarded ports.
    pub ports: Vec<IngressPort>,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(skip)]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for IngressGateway {
    /// A disabled gateway counts as deleted.
    type Settings = Option<Self>;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[Field::REST, Field::at("/name"), Field::admitted("/ports")];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        (!self.closed).then(|| Self {
            generation: 0,
            number: 0,
            field_versions: None,
            ..self.clone()
        })
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        let Some(settings) = settings else {
            (self.closed, self.ports) = (true, Vec::new());
            return;
        };
        *self = Self {
            generation: self.generation,
            number: self.number,
            field_versions: self.field_versions.take(),
            ..settings
        };
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::Gateway, self.name.clone())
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

    fn is_within_limits(&self) -> bool {
        let distinct: BTreeSet<u16> = self.ports.iter().map(|forward| forward.port).collect();
        self.ports.len() <= INGRESS_PORTS_MAX && distinct.len() == self.ports.len()
    }
}

/// A TCP port that an ingress gateway forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = DoorPort)]
pub struct IngressPort {
    /// Listening port on the gateway.
    pub port: u16,
    /// ID of the target instance or service.
    pub leads_to: Uuid,
    /// Target port: a guest port for an instance, or the service's own port.
    pub guest: u16,
}

/// Body of `PUT /v1/door`. This is all the information that an ingress gateway receives about a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OpenDoor)]
pub struct IngressConfig {
    /// The gateway's address on the cluster network.
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// Hosts to forward traffic to.
    pub machines: Vec<IngressBackend>,
    /// TCP ports to listen on. The gateway probes the hosts to find out which of them serve each port.
    pub ports: Vec<u16>,
}

/// A host that an ingress gateway forwards traffic to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = DoorMachine)]
pub struct IngressBackend {
    /// Host ID.
    pub machine: Uuid,
    /// The host's address on the cluster network.
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// WireGuard public key, Base64-encoded.
    pub key: String,
}

/// Status of a host that acts as an ingress gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = HostDoor)]
pub struct IngressStatus {
    /// WireGuard public key, Base64-encoded.
    pub key: String,
    /// WireGuard UDP port.
    pub port: u16,
    /// Status of each forwarded port.
    pub ports: Vec<IngressPortStatus>,
    /// Status of each backend host.
    pub machines: Vec<IngressBackendStatus>,
    /// Why the gateway is not forwarding traffic. Absent if it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// Status of a port on an ingress gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = DoorPortState)]
pub struct IngressPortStatus {
    /// Listening port on the gateway.
    pub port: u16,
    /// Whether the port has a healthy backend.
    pub answers: bool,
    /// Whether another program on the gateway already uses the port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub taken: bool,
}

/// Reachability of a host from an ingress gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = DoorMachineState)]
pub struct IngressBackendStatus {
    /// Host ID.
    pub machine: Uuid,
    /// State of the connection to the host.
    pub state: PeerState,
}
