//! Discrete-event simulator for evaluating placement and consolidation policies.
//!
//! It models hosts, instances with load traces, arrivals and departures, host failures and recoveries, the
//! cost of live migration, and power as a function of utilization. Runs are deterministic: there is no clock
//! or I/O, and all randomness is seeded.

mod engine;
mod metrics;
pub mod planetlab;
pub mod policies;
mod power;
mod report;
mod scenario;
#[cfg(test)]
mod tests;
mod time;
pub mod traces;
pub mod tune;
mod world;

pub use metrics::Totals;
pub use power::{POINTS_MAX, PowerCurve, PowerCurveError};
pub use report::{Point, Report};
pub use scenario::{
    Failure, HOSTS_MAX, HostGroup, INSTANCES_MAX, InstanceGroup, Load, Scenario, ScenarioError, WORK_MAX, run,
};
pub use time::Millis;
pub use world::{Guest, HISTORY_MIN, Host, HostSpec, InstanceSpec, MemoryMode, Migration, World};
