//! What happened in a practice pool, and why.

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::Seconds;
use crate::action::{ActionError, HostRefusal};

/// An entry in the pool's event log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Event {
    /// When it happened.
    pub at_s: Seconds,
    /// What happened.
    pub kind: EventKind,
}

/// What started a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// An action of the user or of the lesson's schedule.
    User,
    /// Automatic rebalancing.
    Rebalancing,
    /// Power saving.
    PowerSaving,
    /// A service's autoscaler.
    Autoscaling,
}

/// An event, with the figures that explain it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "event", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the fields are names, or figures with their unit")]
pub enum EventKind {
    /// A host joined the pool.
    HostAdded { host: String },
    /// A host left the pool.
    HostRemoved { host: String },
    /// A host lost power.
    HostPoweredOff { host: String },
    /// A host finished booting or resuming.
    HostReady { host: String },
    /// A host was suspended.
    HostSuspended { host: String, cause: Cause },
    /// A suspended host was woken.
    HostWoken { host: String, cause: Cause },
    /// A host's disk became full, or has space again.
    DiskFullChanged { host: String, full: bool },
    /// The network was partitioned, or healed if `hosts` is empty.
    NetworkChanged { hosts: Vec<String> },
    /// A host no longer reaches a majority of the voters.
    QuorumLost {
        host: String,
        reachable: u32,
        voters: u32,
    },
    /// A host reaches a majority of the voters again.
    QuorumRegained { host: String },
    /// An instance was placed on a host.
    InstanceCreated {
        instance: String,
        host: String,
        cause: Cause,
    },
    /// An instance finished booting.
    InstanceReady { instance: String, host: String },
    /// An instance was stopped.
    InstanceStopped { instance: String, host: String },
    /// An instance was deleted.
    InstanceDeleted {
        instance: String,
        host: String,
        cause: Cause,
    },
    /// A host without quorum killed an HA-protected instance when its lease expired.
    InstanceFenced {
        instance: String,
        host: String,
        lease_s: u32,
    },
    /// An instance was started from its replica.
    FailedOver {
        instance: String,
        from: String,
        to: String,
        waited_s: u32,
        lost_writes_s: u32,
    },
    /// A host learned that its instance was failed over in its absence, and discarded its outdated copy.
    InstanceYielded { instance: String, host: String },
    /// A failover or a service needs a host, and none fits.
    PlacementFailed {
        instance: String,
        refusals: Vec<HostRefusal>,
    },
    /// A migration started. The percentages are the two hosts' CPU utilization.
    MigrationStarted {
        instance: String,
        from: String,
        to: String,
        cause: Cause,
        from_cpu_percent: f64,
        to_cpu_percent: f64,
    },
    /// A migration completed.
    Migrated {
        instance: String,
        from: String,
        to: String,
        duration_s: u32,
    },
    /// A migration was abandoned, because a host became unreachable, lost quorum or ran out of disk space.
    MigrationFailed { instance: String, to: String },
    /// A plan was abandoned, because one of its migrations was refused.
    PlanAborted { instance: String, error: ActionError },
    /// The autoscaler changed a service's desired size.
    ServiceScaled {
        service: String,
        from: u32,
        to: u32,
        cpu_percent: Option<f64>,
        target_percent: Option<u32>,
    },
}
