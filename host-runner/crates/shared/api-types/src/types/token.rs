//! API tokens, and the pool-wide API that they give access to.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{HostInfo, HostUsage, Instance, Timestamp};

/// Maximum number of valid tokens per pool. Revoked and expired ones are listed until their place is needed.
pub const TOKENS_MAX: usize = 1_000;
/// Maximum number of groups that a token can be restricted to.
pub const TOKEN_GROUPS_MAX: usize = 32;
/// Header that names the original caller when one host forwards a request to another.
pub const ON_BEHALF_HEADER: &str = "millpond-on-behalf-of";

/// A permission of an API token. No permission implies another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum TokenRight {
    /// Read: view hosts, instances and services, except for user-data, keys and passwords.
    Look,
    /// Power: start, stop and restart instances.
    Switch,
    /// Write: create, update and delete instances, snapshots and services.
    Change,
    /// A permission added in a newer version. It grants nothing.
    #[serde(other)]
    Unknown,
}

/// An API token for a program, or for a user who may not administer the hosts. The pool does not store its
/// secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolToken {
    /// Token ID.
    pub id: Uuid,
    /// Incremented on every change.
    pub generation: u32,
    /// Name that describes the token's purpose.
    pub name: String,
    /// SHA-256 of the secret, in hex.
    pub digest: String,
    /// Granted permissions.
    pub rights: Vec<TokenRight>,
    /// Instance groups that the token is restricted to. Empty means unrestricted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub groups: Vec<String>,
    /// When the token was created.
    pub created_at: Timestamp,
    /// When the token expires. Absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ends_at: Option<Timestamp>,
    /// Whether the token has been revoked.
    #[serde(default)]
    pub revoked: bool,
}

/// Body of `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CreateToken {
    /// Name that describes the token's purpose, such as `ci`.
    pub name: String,
    /// Permissions to grant.
    pub rights: Vec<TokenRight>,
    /// Instance groups to restrict the token to. If empty, the token covers all instances and services.
    #[serde(default)]
    #[schema(required = false)]
    pub groups: Vec<String>,
    /// When the token expires. Absent if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ends_at: Option<Timestamp>,
}

/// A newly created API token with its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CreatedToken {
    /// The token as the pool stores it.
    pub token: PoolToken,
    /// The secret that the holder authenticates with. It cannot be retrieved again.
    pub secret: String,
}

/// A host in the pool-wide API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PooledMachine)]
pub struct PooledHost {
    /// Host ID.
    pub id: Uuid,
    /// Display name.
    pub name: String,
    /// Host properties. Absent while the host is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<Box<HostInfo>>,
    /// Resource usage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<HostUsage>,
}

/// An instance and its host in the pool-wide API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PooledInstance {
    /// ID of the instance's host.
    pub machine: Uuid,
    /// Display name of the instance's host.
    pub machine_name: String,
    /// The instance, as reported by its host.
    #[serde(flatten)]
    pub instance: Instance,
}

/// An event in the pool-wide API, with the host on which it occurred.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolEvent {
    /// Host ID.
    pub machine: Uuid,
    /// Display name of the host.
    pub machine_name: String,
    /// The event.
    #[serde(flatten)]
    pub body: PoolEventBody,
}

/// An event on one of the pool's hosts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum PoolEventBody {
    /// The host is reachable. Sent at the start of a stream and after each outage.
    MachineHeard {
        /// All instances on the host. Replaces those reported earlier.
        instances: Vec<Instance>,
    },
    /// The host is unreachable or has left the pool. The state of its instances is unknown.
    MachineSilent,
    /// An instance appeared on the host, or changed in anything other than its usage.
    InstanceChanged {
        /// The instance's current state.
        instance: Box<Instance>,
    },
    /// An instance was deleted, was migrated away, or now belongs to a group that the token does not cover.
    InstanceGone {
        /// Instance ID.
        id: Uuid,
    },
    /// An event kind added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A host's request to reserve a name for an instance that is being created or renamed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NameClaim {
    /// The name.
    pub name: String,
    /// ID of the instance.
    pub instance: Uuid,
    /// Whether the reservation ends.
    pub is_released: bool,
}
