//! The witness container: a voting member of the cluster store that is not a host, typically on a NAS.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{ClusterConfig, HostInfo, Timestamp};

/// The pool's witness container, in the cluster configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
pub struct WitnessContainer {
    /// Its ID among the voters. Each join code has a new one.
    pub id: Uuid,
    /// Where the hosts reach it, such as `192.168.1.5:7777`.
    pub address: String,
    /// ID of the host that issued the join code. No other accepts it.
    pub invited_by: Uuid,
    /// When the join code was issued.
    pub invited_at: Timestamp,
    /// SHA-256 of the join code, in hex.
    pub code_digest: String,
    /// Its etcd certificate, as Base64-encoded DER. Absent until it has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub certificate: Option<String>,
}

/// Body of `POST /v1/failover/witness`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct InviteWitness {
    /// Name or IP address of the computer that will run the container, with a port unless that is 7777.
    pub address: String,
}

/// What starts a witness container. It cannot be retrieved again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WitnessInvitation {
    /// The Compose file. Its join code works once, within 24 hours.
    pub compose: String,
}

/// The witness container, as seen by one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct WitnessStatus {
    /// Where the hosts reach it.
    pub address: String,
    /// Its state.
    pub state: WitnessState,
    /// Why it has not joined or does not work, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub trouble: Option<String>,
}

/// State of the witness container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum WitnessState {
    /// The pool waits for it to join.
    Invited,
    /// It did not join in time, and needs a new code.
    Expired,
    /// It has joined, and will vote once HA needs it.
    Standby,
    /// It votes in the cluster store.
    Voting,
    /// It does not respond, or should vote and does not.
    Unavailable,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl ClusterConfig {
    /// Returns the witness container, whether or not it has joined.
    pub fn witness_container(&self) -> Option<&WitnessContainer> {
        self.store.as_ref()?.witness.as_deref()
    }

    /// Returns the ID of the witness container, if it has joined.
    pub fn joined_witness(&self) -> Option<Uuid> {
        let witness = self.witness_container()?;
        witness.certificate.is_some().then_some(witness.id)
    }
}

impl HostInfo {
    /// Returns the ID of the pool's witness container, if it has joined.
    pub fn joined_witness(&self) -> Option<Uuid> {
        self.pool.as_ref()?.witness_container
    }

    /// Returns the ID of the pool's witness container, if this host sees it vote.
    pub fn voting_witness(&self) -> Option<Uuid> {
        let voting = self.failover.as_ref()?.voting.as_ref()?;
        self.joined_witness().filter(|witness| voting.contains(witness))
    }
}
