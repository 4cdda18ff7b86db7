//! Host health checks, incidents, the history of hosts and instances, and the Prometheus exporter.

pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod incidents;
pub(crate) mod metrics;
pub(crate) mod prometheus;
