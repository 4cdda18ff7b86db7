//! Incidents: the record of one host failure, from its detection until the pool is protected again.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::Timestamp;

/// Number of incidents that a pool keeps.
pub const INCIDENTS_MAX: usize = 100;

/// A host with the name that it had at the time, which outlives its membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct NamedHost {
    /// Host ID.
    pub id: Uuid,
    /// Display name.
    pub name: String,
}

/// The failure of one host in a pool with HA. Every host stores a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct Incident {
    /// Incident ID.
    pub id: Uuid,
    /// Position among the pool's incidents, from 1. It orders them even if a clock was wrong.
    pub number: u32,
    /// Incremented on every change. Of two copies, the higher revision is newer.
    pub revision: u32,
    /// The host that failed.
    pub host: NamedHost,
    /// What has become of that host.
    pub host_state: FailedHostState,
    /// Time of the host's last heartbeat.
    pub failed_at: Timestamp,
    /// When nothing was left to do. `null` while the incident is open.
    pub resolved_at: Option<Timestamp>,
    /// Seconds until HA restarts the waiting instances. `null` if none is waiting.
    pub failover_in_s: Option<u32>,
    /// The instances that were on the host or had their replica there, except stateless members of services without HA.
    pub instances: Vec<AffectedInstance>,
    /// What is left to do to be protected again, most urgent first.
    pub remaining: Vec<RemainingStep>,
    /// What happened, oldest first.
    pub timeline: Vec<IncidentEvent>,
    /// The notifications that have been sent.
    pub notification: IncidentNotification,
}

impl Incident {
    /// Returns whether something is left to do.
    pub fn is_open(&self) -> bool {
        self.resolved_at.is_none()
    }

    /// Combines copies from several hosts into the newest revision of each incident, newest incident first.
    pub fn merge(copies: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut incidents: Vec<Self> = copies.into_iter().collect();
        incidents.sort_by_key(|incident| (incident.id, std::cmp::Reverse(incident.revision)));
        incidents.dedup_by_key(|incident| incident.id);
        incidents.sort_by_key(|incident| std::cmp::Reverse((incident.number, incident.id)));
        incidents
    }
}

/// What has become of a failed host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum FailedHostState {
    /// It is still unreachable.
    Down,
    /// It is back.
    Returned,
    /// It was removed from the pool.
    Removed,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An instance in an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct AffectedInstance {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// Progress of its recovery.
    pub state: AffectedState,
    /// The host that has the instance, or that is to start it.
    pub host: NamedHost,
    /// Seconds of writes that the failover lost. `null` before a failover, and after a restore from backup.
    pub lost_s: Option<u32>,
    /// Time of the last backup from before the failure, if it has newer data than the instance continued with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub newer_backup_at: Option<Timestamp>,
    /// Why the start failed.
    pub error: Option<String>,
    /// Whether its replication and HA work again, as far as it has any.
    pub is_protected: bool,
}

/// Progress of an instance in an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum AffectedState {
    /// HA restarts it when the countdown ends.
    Waiting,
    /// Another host is starting it.
    Starting,
    /// Another host has taken it over.
    FailedOver,
    /// Its host returned before another took it over.
    Resumed,
    /// It was not interrupted, but its replica was on the failed host.
    ReplicaLost,
    /// It is down, because HA does not protect it.
    NotProtected,
    /// It is down, because its synchronous replica lacks writes.
    ReplicaStale,
    /// It is down, because the host of its replica is unreachable too.
    ReplicaUnreachable,
    /// It is down, because too many hosts are unreachable or HA was disabled.
    FailoverSuspended,
    /// It is down, because the host of its replica cannot start it.
    StartFailed,
    /// It is down, because its host was removed. It can be restored, or given up.
    Lost,
    /// It was deleted or given up.
    Gone,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl AffectedState {
    /// Returns whether HA is still working on the instance.
    pub fn is_pending(self) -> bool {
        matches!(self, Self::Waiting | Self::Starting)
    }

    /// Returns whether the instance stays down until someone acts.
    pub fn is_down(self) -> bool {
        matches!(
            self,
            Self::NotProtected
                | Self::ReplicaStale
                | Self::ReplicaUnreachable
                | Self::FailoverSuspended
                | Self::StartFailed
                | Self::Lost
        )
    }
}

/// Something that is left to do in an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct RemainingStep {
    /// What to do.
    pub kind: RemainingStepKind,
    /// Names of the instances, backup jobs or host concerned.
    pub names: Vec<String>,
}

/// What is left to do in an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum RemainingStepKind {
    /// Fail over or restore the instances that are down.
    RecoverInstances,
    /// Bring the host back, or replace it.
    RestoreHost,
    /// Get enough voting hosts for HA to survive another failure.
    RestoreVoters,
    /// Wait for the instances' replicas, or choose another host for them.
    RestoreReplicas,
    /// Give the backup jobs whose target was the host another target.
    MoveBackups,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// An entry in an incident's timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct IncidentEvent {
    /// When it was observed, by the clock of the host that recorded it.
    pub at: Timestamp,
    /// What happened.
    pub kind: IncidentEventKind,
    /// The instance as it was then, for an event of an instance.
    pub instance: Option<AffectedInstance>,
}

/// What happened in an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum IncidentEventKind {
    /// The host sent its last heartbeat.
    HostFailed,
    /// The pool noticed the failure.
    Detected,
    /// An instance entered another state.
    InstanceChanged,
    /// An instance is protected again.
    InstanceProtected,
    /// The summary was sent to the notification target.
    Notified,
    /// The host is back.
    HostReturned,
    /// The host was removed from the pool.
    HostRemoved,
    /// Nothing is left to do.
    Resolved,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// The notifications that have been sent for an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum IncidentNotification {
    /// None yet.
    Pending,
    /// The summary. The resolution follows.
    Sent,
    /// No more will be sent.
    Done,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

/// Query parameters of `GET /v1/incidents`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct IncidentQuery {
    /// Whether to leave out the resolved incidents.
    #[serde(default)]
    #[param(required = false)]
    pub open: bool,
}
