//! The observable state of a practice pool, and its measurements.

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::Seconds;
use crate::setup::{Automation, HostConfig, InstanceTemplate, Replication, ServiceConfig};

/// The pool at one point in time. IDs are derived from the order of creation, and match those in the planner's
/// results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Snapshot {
    /// The current time.
    pub now_s: Seconds,
    /// The hosts, in order of creation.
    pub hosts: Vec<HostStatus>,
    /// The instances, in order of creation.
    pub instances: Vec<InstanceStatus>,
    /// The services.
    pub services: Vec<ServiceStatus>,
    /// Every group that has or had traffic or instances.
    pub groups: Vec<GroupStatus>,
    /// Pool-wide settings.
    pub automation: Automation,
    /// Measurements since the start.
    pub totals: Totals,
}

/// Power state of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum PowerState {
    /// Running.
    On,
    /// Without power.
    Off,
    /// Booting or resuming.
    Booting,
    /// Suspended to save power.
    Suspended,
}

/// State of a host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[expect(clippy::struct_excessive_bools, reason = "independent conditions")]
pub struct HostStatus {
    /// Host ID.
    pub id: Uuid,
    /// Its hardware.
    pub config: HostConfig,
    /// Power state.
    pub power: PowerState,
    /// When it last became reachable or unreachable.
    pub changed_at_s: Seconds,
    /// Whether a partition cuts it off from the clients.
    pub isolated: bool,
    /// Whether it is a voting member of the cluster store, which exists only with HA.
    pub is_voter: bool,
    /// Whether it is on and, with HA, reaches a majority of the cluster store's voters.
    pub has_quorum: bool,
    /// Whether it is closed to new instances.
    pub draining: bool,
    /// Whether [`Action::SetDiskFull`](crate::Action::SetDiskFull) has filled its disk.
    pub disk_full: bool,
    /// Memory allocated to running and incoming instances.
    pub memory_allocated_mib: u32,
    /// Disk space allocated to instances and replicas.
    pub disk_allocated_mib: u32,
    /// Hardware threads in use.
    pub used_threads: f64,
    /// Current power draw.
    pub watts: f64,
}

/// Run state of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// Powered on, but not serving yet.
    Booting,
    /// Serving.
    Running,
    /// Stopped by the user.
    Stopped,
    /// Paused, because its host's disk is full.
    Paused,
    /// Should run but does not: its host is off or has fenced it.
    Down,
}

/// State of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct InstanceStatus {
    /// Instance ID.
    pub id: Uuid,
    /// Instance name.
    pub name: String,
    /// Its current size and behaviour.
    pub template: InstanceTemplate,
    /// Name of its host.
    pub host: String,
    /// Name of the service that it is a member of.
    pub service: Option<String>,
    /// Run state.
    pub state: RunState,
    /// When it was created.
    pub created_at_s: Seconds,
    /// When it entered its state.
    pub changed_at_s: Seconds,
    /// The migration in progress.
    pub migration: Option<MigrationStatus>,
    /// Its replication.
    pub replication: Option<Replication>,
    /// Time of its replica's data.
    pub replicated_at_s: Option<Seconds>,
    /// Hardware threads that it wants.
    pub demanded_threads: f64,
    /// Hardware threads that it gets.
    pub used_threads: f64,
    /// Total time for which it should have served clients and did not.
    pub downtime_s: u32,
    /// Total time span of the writes that failovers discarded.
    pub lost_writes_s: u32,
}

/// A migration in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct MigrationStatus {
    /// Name of the destination host.
    pub host: String,
    /// Start time.
    pub started_at_s: Seconds,
    /// Completion time.
    pub ends_at_s: Seconds,
}

/// State of a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct ServiceStatus {
    /// Service ID.
    pub id: Uuid,
    /// Its configuration.
    pub config: ServiceConfig,
    /// The size that the autoscaler wants.
    pub desired_members: u32,
}

/// Traffic and measurements of an instance group or a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct GroupStatus {
    /// Group name.
    pub name: String,
    /// Hardware threads that its traffic needs now.
    pub demanded_threads: f64,
    /// Hardware threads of traffic that it serves now.
    pub served_threads: f64,
    /// Current mean response time; absent without traffic or without a serving instance.
    pub latency_ms: Option<f64>,
    /// Total time for which some of its traffic was not served.
    pub shortfall_s: u32,
    /// Share of all its traffic so far that was not served.
    pub dropped_percent: f64,
    /// Total time for which its instances were powered on.
    pub instance_hours: f64,
}

/// Measurements since the start of the run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, TS)]
pub struct Totals {
    /// Energy that the hosts used.
    pub energy_kwh: f64,
    /// Total time for which instances were powered on.
    pub instance_hours: f64,
    /// Mean CPU utilization of the hosts that were on.
    pub cpu_utilization_percent: f64,
    /// Share of the instances' CPU demand that their hosts could not supply (steal time).
    pub cpu_steal_percent: f64,
    /// Number of migrations started.
    pub migrations: u32,
    /// Number of instances restarted from their replicas.
    pub failovers: u32,
    /// Sum of all instances' downtime, including deleted instances.
    pub downtime_s: u32,
}

/// One point of the pool's charts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, TS)]
pub struct Sample {
    /// Time of the sample.
    pub at_s: Seconds,
    /// CPU utilization of the hosts that are on.
    pub cpu_utilization_percent: f64,
    /// Share of the CPU demand that is not supplied.
    pub cpu_steal_percent: f64,
    /// Allocated share of the memory of the hosts that are on.
    pub memory_percent: f64,
    /// Mean response time over all served traffic; absent without any.
    pub latency_ms: Option<f64>,
    /// Total power draw.
    pub watts: f64,
    /// Number of instances that serve clients.
    pub running_instances: u32,
}
