//! The Prometheus exporter: the host's state as metrics, and the optional TCP listener that serves them.
//!
//! Each host reports only itself and its own instances, so a scrape never waits for another host.

mod exposition;
mod host;
mod instances;
pub mod listener;
mod pool;
mod protection;
mod tasks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::{BackupStatus, HostInfo, HostUsage, Instance, Task, TaskKind, TaskState, Timestamp};

use self::exposition::Exposition;
use super::metrics::UsageCounters;

/// The media type of [`render`]'s output.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The state that a scrape reports.
#[derive(Debug)]
pub struct ScrapeInputs {
    pub now: Timestamp,
    pub host: Arc<HostInfo>,
    /// `None` until the first sample.
    pub usage: Option<HostUsage>,
    pub counters: Arc<UsageCounters>,
    pub instances: Vec<Instance>,
    /// The instances whose replicas' hosts have said that they could not start them.
    pub refused_replicas: BTreeSet<uuid::Uuid>,
    pub backups: BackupStatus,
    pub tasks: Vec<Task>,
    /// Number of tasks that have ended since the agent started.
    pub finished_tasks: HashMap<(TaskKind, TaskState), u64>,
}

/// Returns the metrics in Prometheus's text format.
pub fn render(inputs: &ScrapeInputs) -> Result<String, prometheus::Error> {
    collect(inputs).encode()
}

fn collect(inputs: &ScrapeInputs) -> Exposition {
    let mut exposition = Exposition::default();
    host::collect(&mut exposition, inputs);
    instances::collect(&mut exposition, inputs);
    protection::collect(&mut exposition, inputs);
    pool::collect(&mut exposition, &inputs.host);
    tasks::collect(&mut exposition, inputs);
    exposition
}
