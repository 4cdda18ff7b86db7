//! Rehearsals: copies of instances that run for a while in a sealed network, with their originals' addresses.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Bounds, InstanceSpec, Timestamp, is_throwaway, throwaway_id};

const DAY_S: u32 = 24 * 60 * 60;
const NAME_PREFIX: &str = "rehearsal-";

/// How long a rehearsal may last, in seconds from its start or its last extension.
pub const REHEARSAL_LIFETIME_S: Bounds = Bounds {
    min: 10,
    max: 7 * DAY_S,
};

/// Returns the name of a rehearsal, which is also the group of its copies.
pub fn rehearsal_name(rehearsal: Uuid) -> String {
    format!("{NAME_PREFIX}{:08x}", rehearsal.as_u128() & u128::from(u32::MAX))
}

/// Returns the ID of an instance's copy in a rehearsal. There is one at most, because a second would have its address.
pub fn rehearsal_copy_id(rehearsal: Uuid, original: Uuid) -> Uuid {
    throwaway_id(Uuid::from_u128(rehearsal.as_u128() ^ original.as_u128()))
}

/// Returns whether the instance with this ID and spec is a copy in a rehearsal.
pub fn is_rehearsal_copy(id: Uuid, spec: &InstanceSpec) -> bool {
    let group = spec.placement.group.as_deref();
    is_throwaway(id) && group.is_some_and(|group| group.starts_with(NAME_PREFIX))
}

/// Body of `POST /v1/rehearsals/{id}/copies`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RehearseInstance {
    /// ID of the original.
    pub instance: Uuid,
    /// Name of the copy.
    pub name: String,
    /// Where its data comes from.
    pub source: RehearsalSource,
    /// Seconds until the copy is discarded: from 10 to 604,800, which is a week.
    pub lifetime_s: u32,
    /// The address that DHCP gives its first LAN interface, usually the original's `lan_address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub lan_address: Option<Ipv4Addr>,
}

/// The data of a copy in a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RehearsalSource {
    /// The ID of a snapshot of the original, which must be on this host.
    Snapshot(Uuid),
    /// A restore point.
    Backup {
        /// Backup ID.
        backup: String,
        /// ID of the host whose repository has the backup.
        machine: Uuid,
    },
}

/// Response of `POST /v1/rehearsals/{id}/copies`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedRehearsalCopy {
    /// Instance ID of the copy. One from a backup exists once its `restore` task has opened that.
    pub id: Uuid,
}

/// Body of `POST /v1/rehearsals/{id}/extend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExtendRehearsal {
    /// The least number of seconds from now until the copies are discarded: from 10 to 604,800.
    pub lifetime_s: u32,
}

/// An instance's part in a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RehearsalCopy {
    /// Rehearsal ID. The rehearsal's name is the instance's group.
    pub rehearsal: Uuid,
    /// ID of the original.
    pub original: Uuid,
    /// The original's name, by which the other copies find this one.
    pub original_name: String,
    /// The time of the snapshot or backup that it started from.
    pub data_at: Timestamp,
    /// The original's pool address, which the copy has in the sealed network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub address: Option<Ipv4Addr>,
    /// The same for its LAN address, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(as = "Option<String>", optional)]
    #[schema(value_type = Option<String>, format = "ipv4")]
    pub lan_address: Option<Ipv4Addr>,
    /// When it is discarded, unless the rehearsal is extended.
    pub expires_at: Timestamp,
    /// Whether its host has warned of that.
    pub is_expiring: bool,
}
