use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::instance::is_zero;
use super::{PoolIdentity, Service, Timestamp};

/// Body of `PUT /v1/link`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkHost {
    /// Where the machine is found besides its own addresses: host names or addresses, such as the public one of a rented machine.
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// How a machine is linked with the others of its pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct HostLinks {
    /// Its own address on the links.
    #[ts(as = "String")]
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// The UDP port that it opens.
    pub port: u16,
    /// The other machines that are linked.
    pub machines: Vec<LinkedMachine>,
    /// Why the links are not there; absent where they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// Another machine, as seen over a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct LinkedMachine {
    /// Its id.
    pub machine: Uuid,
    /// What people call it.
    pub name: String,
    /// Whether it is heard.
    pub state: PeerState,
}

/// Whether a linked machine is heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// It is.
    Up,
    /// Not yet: it is tried at each of its addresses.
    Connecting,
    /// It was, and is no more, or has never been found.
    Silent,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// What a machine tells the others that it is linked with: all that they need so that their instances find its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Neighbours {
    /// Who says so.
    pub machine: Uuid,
    /// What it knows of the pool.
    pub pool: PoolIdentity,
    /// Its instances that have addresses.
    pub instances: Vec<Neighbour>,
    /// What it knows of the pool's services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
    /// Changes with all of this.
    pub revision: String,
}

/// An instance, as those on other machines know it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Neighbour {
    /// When it was made: of two with one name the older one answers to it.
    pub created_at: Timestamp,
    /// Its id.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// Its group; the others of it may reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Its address.
    #[schema(value_type = String, format = "ipv4")]
    pub address: Ipv4Addr,
    /// Its IPv6 address, where it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "ipv6")]
    pub ipv6: Option<Ipv6Addr>,
    /// How often it has changed its machine: where two machines have it, the one with the greater number is right.
    #[serde(default)]
    pub moves: u32,
    /// The service that it works for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Uuid>,
    /// Which revision of that it was made as.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub revision: u32,
    /// The ports of the pool's address that lead to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub ports: Vec<PoolPort>,
}

/// A TCP port of the pool's address that leads to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct PoolPort {
    /// The port of the pool's address.
    pub pool: u16,
    /// The port in the guest.
    pub guest: u16,
}

/// The parameters of `GET /v1/neighbours`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct NeighboursQuery {
    /// The revision that the caller has: the answer waits until there is another, for some seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<String>,
}
