//! Everything that a user or a lesson can do to a practice pool. Objects are identified by name.

use planner::Refusal;
use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::Seconds;
use crate::limits::NAME_CHARS_MAX;
use crate::setup::{Automation, HostConfig, InstanceTemplate, Load, Replication, ServiceConfig};

/// An action and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct TimedAction {
    /// When the action happens.
    pub at_s: Seconds,
    /// The action.
    pub action: Action,
}

/// A change to the pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
#[expect(
    missing_docs,
    reason = "the fields are names of hosts, instances and services"
)]
pub enum Action {
    /// Adds an empty host.
    AddHost { host: HostConfig },
    /// Removes a host that has no instances.
    RemoveHost { host: String },
    /// Cuts a host's power without warning.
    PowerOffHost { host: String },
    /// Boots a host that is off, or wakes a suspended one.
    PowerOnHost { host: String },
    /// Suspends a host that runs no instances.
    SuspendHost { host: String },
    /// Closes a host to new instances, or opens it again.
    SetDraining { host: String, draining: bool },
    /// Fills the free space on a host's disk, or frees it again.
    SetDiskFull { host: String, full: bool },
    /// Cuts `hosts` off from the other hosts and from the clients. An empty list heals the network.
    Partition { hosts: Vec<String> },
    /// Creates and starts an instance. The planner chooses the host unless one is given.
    CreateInstance {
        template: InstanceTemplate,
        name: Option<String>,
        host: Option<String>,
    },
    /// Starts a stopped instance.
    StartInstance { instance: String },
    /// Stops an instance, which releases its memory and keeps its disk.
    StopInstance { instance: String },
    /// Deletes an instance and its replica.
    DeleteInstance { instance: String },
    /// Changes an instance's size, which restarts it if it is running.
    ResizeInstance {
        instance: String,
        vcpus: u32,
        memory_mib: u32,
    },
    /// Migrates an instance, live if it is running.
    MigrateInstance { instance: String, host: String },
    /// Changes an instance's own CPU load.
    SetLoad { instance: String, load: Load },
    /// Enables, changes or disables an instance's replication.
    SetReplication {
        instance: String,
        replication: Option<Replication>,
    },
    /// Starts an unreachable instance from its replica, as an administrator does without HA.
    PromoteReplica { instance: String },
    /// Creates or updates a service.
    SetService { service: ServiceConfig },
    /// Deletes a service and its members.
    DeleteService { service: String },
    /// Replaces the traffic of a group or service from now on.
    SetTraffic { group: String, threads: f64 },
    /// Changes the pool-wide settings.
    SetAutomation { automation: Automation },
    /// Runs the migrations of each step after those of the previous step, then suspends hosts.
    ExecutePlan {
        wake: Vec<String>,
        steps: Vec<Vec<PlannedMigration>>,
        suspend: Vec<String>,
    },
}

/// One migration of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct PlannedMigration {
    /// Name of the instance.
    pub instance: String,
    /// Name of the destination host.
    pub host: String,
}

/// Why one host cannot take an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostRefusal {
    /// Name of the host.
    pub host: String,
    /// The planner's reason.
    pub refusal: Refusal,
}

/// Why an action was refused. A refused action changes nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS, thiserror::Error)]
#[serde(tag = "code", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ActionError {
    #[error("there is no host named {name}")]
    NoSuchHost { name: String },
    #[error("there is no instance named {name}")]
    NoSuchInstance { name: String },
    #[error("there is no service named {name}")]
    NoSuchService { name: String },
    #[error("there is no template named {name}")]
    NoSuchTemplate { name: String },
    #[error("the name {name:?} must have 1 to {NAME_CHARS_MAX} lowercase letters, digits or hyphens")]
    InvalidName { name: String },
    #[error("the name {name} is already in use")]
    NameInUse { name: String },
    #[error("{instance} does not fit: {}", describe_refusals(.refusals))]
    DoesNotFit {
        instance: String,
        refusals: Vec<HostRefusal>,
    },
    #[error("{host} is unreachable")]
    HostUnreachable { host: String },
    #[error("{host} is reachable; migrate the instance instead")]
    HostReachable { host: String },
    #[error("{host} has no quorum; restore a majority of the voting hosts first")]
    NoQuorum { host: String },
    #[error("{instance} is already on {host}; choose another host")]
    SameHost { instance: String, host: String },
    #[error("a plan is being executed; wait until it ends")]
    PlanInProgress,
    #[error("{host} still has instances; migrate or delete them first")]
    HostNotEmpty { host: String },
    #[error("{instance} is migrating; wait until the migration ends")]
    Migrating { instance: String },
    #[error("{instance} has no replica on a reachable host")]
    NoReplica { instance: String },
    #[error("{field} must be between {min} and {max}")]
    OutOfRange { field: String, min: f64, max: f64 },
    #[error("a practice pool can have at most {max} {what}")]
    TooMany { what: String, max: u32 },
}

fn describe_refusals(refusals: &[HostRefusal]) -> String {
    let reasons = refusals
        .iter()
        .map(|refused| format!("{}: {}", refused.host, refused.refusal));
    reasons.collect::<Vec<_>>().join("; ")
}
