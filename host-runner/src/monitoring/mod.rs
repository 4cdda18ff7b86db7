//! Host health checks, incidents, the notifications that report them, the history of hosts and instances, and the
//! Prometheus exporter.

pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod incidents;
pub(crate) mod metrics;
pub(crate) mod notifications;
pub(crate) mod prometheus;
