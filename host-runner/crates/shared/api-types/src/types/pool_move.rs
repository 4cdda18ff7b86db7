//! Moving an instance to another pool.
//!
//! An administrator of the destination opens an *arrival*, which lets one SSH key deliver one instance. The source
//! host then sends the disks with the replication protocol, and commits the arrival.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::Timestamp;
use crate::ApiError;

/// `Upgrade` protocol of the connection through which a source host delivers an instance.
pub const ARRIVAL_PROTOCOL: &str = "millpond-arrival";

/// Body of `PUT /v1/pool-arrivals/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OpenArrival {
    /// ID of the instance, which it keeps.
    pub instance: Uuid,
    /// Name of the instance.
    pub name: String,
}

/// State of an arrival. Only `open` can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArrivalState {
    /// The destination accepts the instance's disks.
    Open,
    /// The destination has taken the instance over.
    Committed,
    /// The destination has discarded what it received, and will never take the instance over.
    Aborted,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// A host's permission for another pool to deliver one instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolArrival {
    /// Arrival ID.
    pub id: Uuid,
    /// ID of the instance.
    pub instance: Uuid,
    /// Name of the instance.
    pub name: String,
    /// ID of the destination host.
    pub machine: Uuid,
    /// Current state.
    pub state: ArrivalState,
    /// Why the destination could not take the instance over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// When the arrival was opened.
    pub opened_at: Timestamp,
    /// Which members of an instance the destination's agent knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_revision: Option<super::ApiRevision>,
}

/// Asks the destination to take the instance over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitArrival {
    /// Time of the checkpoint that was taken after the guest had exited. The destination must have this one.
    pub taken_at: Timestamp,
    /// Whether to start the instance.
    pub start: bool,
}

/// An SSH server, and the account on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SshEndpoint {
    /// Host name or IP address.
    pub address: String,
    /// TCP port.
    pub port: u16,
    /// User name.
    pub user: String,
    /// The server's public host key, as its type and its Base64 text. No other key is accepted.
    pub host_key: String,
}

/// Body of `PUT /v1/instances/{id}/pool-move`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartPoolMove {
    /// ID of the arrival that is open on the destination.
    pub arrival: Uuid,
    /// How the source host reaches the destination.
    pub destination: SshEndpoint,
    /// The OpenSSH private key that the destination accepts for this arrival. It is deleted after the move.
    pub private_key: String,
}

impl fmt::Debug for StartPoolMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartPoolMove")
            .field("arrival", &self.arrival)
            .field("destination", &self.destination)
            .finish_non_exhaustive()
    }
}
