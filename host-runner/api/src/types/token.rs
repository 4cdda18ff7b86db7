use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{HostFacts, HostUsage, Instance, Timestamp};

/// The most tokens that a pool remembers, those that are revoked included.
pub const TOKENS_MAX: usize = 1_000;
/// The most groups that one token is limited to.
pub const TOKEN_GROUPS_MAX: usize = 32;
/// The header in which one machine tells another for whom it asks.
pub const ON_BEHALF_HEADER: &str = "millpond-on-behalf-of";

/// What a token lets its holder do. Each right stands for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum TokenRight {
    /// See machines, instances and services, but for the secrets in them: user-data, keys and passwords.
    Look,
    /// Start, stop and restart instances.
    Switch,
    /// Make, change and delete instances, their snapshots, and services.
    Change,
    /// One that this version does not know; it allows nothing.
    #[serde(other)]
    Unknown,
}

/// A key to the pool for a program, or for a person who may not manage its machines. Its secret is nowhere but with its holder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct PoolToken {
    /// Its id.
    pub id: Uuid,
    /// Grows by one with each change.
    pub generation: u32,
    /// What it is for.
    pub name: String,
    /// The SHA-256 of its secret, in hexadecimal digits.
    pub digest: String,
    /// What it allows.
    pub rights: Vec<TokenRight>,
    /// The groups whose instances it is for; none for all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<String>>", optional)]
    #[schema(required = false)]
    pub groups: Vec<String>,
    /// When it was made.
    pub created_at: Timestamp,
    /// When it ends; absent where it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ends_at: Option<Timestamp>,
    /// Whether somebody has taken it back.
    #[serde(default)]
    pub revoked: bool,
}

/// Body of `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CreateToken {
    /// What it is for, such as `ci`.
    pub name: String,
    /// What it allows.
    pub rights: Vec<TokenRight>,
    /// The groups whose instances it is for; none for all of them, and for services.
    #[serde(default)]
    #[schema(required = false)]
    pub groups: Vec<String>,
    /// When it ends; absent where it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub ends_at: Option<Timestamp>,
}

/// A token that was just made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct CreatedToken {
    /// What the pool remembers of it.
    pub token: PoolToken,
    /// What its holder shows. Nobody can tell it a second time.
    pub secret: String,
}

/// A machine, as the pool's own interface tells of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PooledMachine {
    /// Its id.
    pub id: Uuid,
    /// What people call it.
    pub name: String,
    /// What it is; absent while it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<Box<HostFacts>>,
    /// How loaded it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<HostUsage>,
}

/// An instance with its machine, as the pool's own interface tells of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PooledInstance {
    /// The machine that has it.
    pub machine: Uuid,
    /// What people call that.
    pub machine_name: String,
    /// The instance, as its machine tells of it.
    #[serde(flatten)]
    pub instance: Instance,
}

/// Something that has happened on a machine, as the pool's own interface tells of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolEvent {
    /// The machine.
    pub machine: Uuid,
    /// What people call that.
    pub machine_name: String,
    /// What has happened.
    #[serde(flatten)]
    pub body: PoolEventBody,
}

/// What has happened there.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum PoolEventBody {
    /// The machine answers: at the beginning of a stream, and after each silence.
    MachineHeard {
        /// All its instances, in the place of those that were told of before.
        instances: Vec<Instance>,
    },
    /// It does not answer, or has left the pool. Nothing is known of its instances.
    MachineSilent,
    /// An instance is new there, or anything but its usage has changed.
    InstanceChanged {
        /// The instance now.
        instance: Box<Instance>,
    },
    /// An instance is not there any more: it was deleted, has moved, or is in a group that the token is not for.
    InstanceGone {
        /// Its id.
        id: Uuid,
    },
    /// Something that this version does not know.
    #[serde(other)]
    Unknown,
}
