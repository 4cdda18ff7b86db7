//! Host health checks, the notifications that report their problems, the metrics history and the Prometheus
//! exporter.

pub(crate) mod health;
pub(crate) mod metrics;
pub(crate) mod notifications;
pub(crate) mod prometheus;
