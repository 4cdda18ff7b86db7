//! The initial state of a practice pool.

use serde::{Deserialize, Serialize};
use ts_rs::TS;

use crate::{Seconds, TimedAction};

/// The pool at the start of a run, and what will happen to it whatever the user does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct PoolSetup {
    /// Seed for all randomness.
    pub seed: u32,
    /// Time at which the run starts.
    pub start_s: Seconds,
    /// The hosts, all powered on.
    pub hosts: Vec<HostConfig>,
    /// The templates that the user can drag.
    pub templates: Vec<InstanceTemplate>,
    /// Instances that exist at the start. Running ones have finished booting.
    pub instances: Vec<InitialInstance>,
    /// Services that exist at the start, with their minimum number of members.
    pub services: Vec<ServiceConfig>,
    /// Request rates of instance groups and services.
    pub traffic: Vec<Traffic>,
    /// Pool-wide settings.
    pub automation: Automation,
    /// Actions that happen by themselves, such as a power failure. They do not count as the user's.
    pub schedule: Vec<TimedAction>,
}

/// Hardware of a simulated host. All of it is allocatable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct HostConfig {
    /// Unique name.
    pub name: String,
    /// Hardware threads.
    pub threads: u32,
    /// Memory.
    pub memory_mib: u32,
    /// Disk space.
    pub disk_mib: u32,
    /// Power draw while idle.
    pub idle_watts: f64,
    /// Power draw at full load.
    pub full_watts: f64,
}

/// Size and behaviour of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct InstanceTemplate {
    /// Template name. Instances are named `NAME-1`, `NAME-2` and so on.
    pub name: String,
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Memory.
    pub memory_mib: u32,
    /// Disk size.
    pub disk_mib: u32,
    /// Time from power-on until the instance serves requests.
    pub boot_s: u32,
    /// The instance's own CPU load, to which its share of its group's [`Traffic`] is added.
    pub load: Load,
    /// The group that shares traffic with this instance.
    pub group: Option<String>,
    /// Whether a hard anti-affinity rule keeps the group's instances on different hosts.
    pub spread: bool,
}

/// CPU load over time, in percent of an instance's vCPUs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
#[ts(rename = "LoadPattern")]
pub enum Load {
    /// Always the same.
    Constant {
        /// The load.
        percent: f64,
    },
    /// A daily cycle with some noise.
    Daily {
        /// Load twelve hours from the peak.
        low_percent: f64,
        /// Load at the peak.
        high_percent: f64,
        /// Hour of the peak.
        peak_hour: f64,
    },
    /// Random bursts.
    Bursts {
        /// Load between bursts.
        low_percent: f64,
        /// Load during a burst.
        high_percent: f64,
    },
}

/// An instance that exists at the start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct InitialInstance {
    /// Unique name.
    pub name: String,
    /// Name of its template.
    pub template: String,
    /// Name of its host.
    pub host: String,
    /// Whether it is running.
    pub running: bool,
    /// Its replication, with a replica that is current at the start.
    pub replication: Option<Replication>,
}

/// Periodic replication of an instance's disk, which HA needs to restart it on another host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Replication {
    /// Name of the host that stores the replica.
    pub host: String,
    /// Replication interval.
    pub every_minutes: u32,
}

/// Identical instances behind a load balancer, kept at their size by the autoscaler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct ServiceConfig {
    /// Unique name, which is also the members' group.
    pub name: String,
    /// Size and behaviour of a member.
    pub template: InstanceTemplate,
    /// Minimum number of members.
    pub members_min: u32,
    /// Maximum number of members.
    pub members_max: u32,
    /// Target CPU utilization for autoscaling.
    pub cpu_percent: Option<u32>,
}

/// Requests that the serving instances of a group share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Traffic {
    /// Name of the group or service.
    pub group: String,
    /// Demand over time, in time order. There is none before the first step.
    pub steps: Vec<TrafficStep>,
}

/// The demand from one point in time until the next step.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct TrafficStep {
    /// Start of the step.
    pub from_s: Seconds,
    /// Hardware threads needed to serve all requests.
    pub threads: f64,
}

/// What the pool does by itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Automation {
    /// Whether replicated instances fail over.
    pub high_availability: bool,
    /// Whether instances are migrated to balance the load.
    pub rebalancing: bool,
    /// Whether hosts are drained and suspended while they are not needed.
    pub power_saving: bool,
}
