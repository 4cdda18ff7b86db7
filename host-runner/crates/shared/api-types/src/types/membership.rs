//! Requests that add a host to a pool or remove it.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{ClusterConfig, PoolMember};

/// Body of `POST /v1/pool/join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EnterPool {
    /// The pool to join: the response of `GET /v1/pool` from one of its members, unchanged.
    pub pool: ClusterConfig,
    /// The host's name in the pool. Defaults to its host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// SSH destination at which desktop apps find the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether the host also joins the cluster network. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_network: Option<bool>,
    /// Additional host names or IP addresses at which peers can reach the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub hosts: Vec<String>,
}

impl EnterPool {
    /// Creates a request to join `pool` and its cluster network.
    pub fn new(pool: ClusterConfig) -> Self {
        Self {
            pool,
            name: None,
            address: None,
            cluster_network: None,
            hosts: Vec::new(),
        }
    }
}

/// Response of `POST /v1/pool/join`, and body of `PUT /v1/pool/members/{id}`. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NewMember {
    /// ID of the pool that the host has joined.
    pub pool: Uuid,
    /// The host's entry, with its public keys.
    pub member: PoolMember,
}

/// Query parameters of `DELETE /v1/pool/members/{id}`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveMemberQuery {
    /// Removes a host that cannot be reached, without checking what it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
}
